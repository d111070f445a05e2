"""A batch: the groups of commands that go into one log entry. `payload.py` has its form in the log.

The payload holds the writes only. The batch keeps the groups, and with them the reads and the clients.
"""

from collections.abc import Sequence

from respraft.raft.message import Index
from respraft.replica.answer import Answer, Refusal, answer_of, refuse
from respraft.replica.command_group import Client, CommandGroup
from respraft.replica.payload import EMPTY, KIND_BATCH, KIND_LONG, Body
from respraft.replica.state_machine import AttachedRead, Command, Reply


class Batch:
    """The groups of this node's clients that go into one log entry, in the order in which they arrived."""

    __slots__ = (
        "_body",
        "bytes_total",
        "created_ms",
        "groups",
        "handed_ms",
        "sequence",
        "writes_total",
    )

    def __init__(self, created_ms: float) -> None:
        self.groups: list[CommandGroup] = []
        self.writes_total = 0
        self.bytes_total = 0  # The size of the requests.
        self.created_ms = created_ms
        self.handed_ms = 0.0  # When a sequence was given; 0 before.
        self.sequence = 0
        self._body: Body | None = None

    @property
    def is_long(self) -> bool:
        """Whether the batch becomes a long entry. Then it has one group, and only its first write runs."""
        return bool(self.groups) and self.groups[0].is_long

    def add(self, group: CommandGroup) -> None:
        """Append a client's group."""
        self.groups.append(group)
        self.writes_total += len(group.writes)
        self.bytes_total += group.request_bytes

    def withdraw(self, client: Client) -> CommandGroup | None:
        """Remove the group of `client` from a batch that was not sent to a leader.

        Returns:
            The group, if it was here and none of its commands has run.
        """
        for place, group in enumerate(self.groups):
            if group.client is client and not group.replies:
                del self.groups[place]
                self.writes_total -= len(group.writes)
                self.bytes_total -= group.request_bytes
                self._body = None
                return group
        return None

    def payload(self, session: int, pack_bytes_min: int) -> bytes:
        """Return the log payload under `session` and this batch's sequence. The body is encoded once.

        Args:
            session: This node's session.
            pack_bytes_min: See `RaftConfig`.
        """
        if self._body is None:
            commands, databases = self.writes()
            if self.is_long:
                del commands[1:], databases[1:]
            self._body = Body(commands, databases, pack_bytes_min)
        return self._body.payload(session, self.sequence, KIND_LONG if self.is_long else KIND_BATCH)

    def writes(self) -> tuple[list[Command], list[int]]:
        """Return the writes of all groups, and the database of each. No databases: all are 0."""
        commands: list[Command] = []
        databases: list[int] = []
        some_elsewhere = any(group.database for group in self.groups)
        for group in self.groups:
            commands += group.writes
            if some_elsewhere:
                databases += [group.database] * len(group.writes)
        return commands, databases

    def attached_reads(self) -> list[AttachedRead]:
        """Return the reads of all groups, with their positions among the writes of the batch."""
        reads: list[AttachedRead] = []
        writes_before = 0
        for group in self.groups:
            for position, command in group.reads:
                reads.append((writes_before + position, group.database, command))
            writes_before += len(group.writes)
        return reads

    def take_rest(self, replies: list[Reply]) -> tuple[list[CommandGroup], list[CommandGroup]]:
        """Remove the groups of which not all commands have run, because the log entry has ended early.

        Args:
            replies: The replies so far. Those of the returned groups are removed.

        Returns:
            The groups that have not begun, and the one that has, if there is one. It keeps its replies.
        """
        place = start = 0
        while place < len(self.groups) and start + self.groups[place].count <= len(replies):
            start += self.groups[place].count
            place += 1
        rest = self.groups[place:]
        del self.groups[place:]
        begun, replies[start:] = replies[start:], []
        if not rest or not begun:
            return rest, []
        rest[0].keep(begun)
        return rest[1:], rest[:1]

    def answers(self, replies: Sequence[Reply], index: Index) -> list[Answer]:
        """Divide `replies`, in the order of execution, among the groups. A refused batch has none left.

        Args:
            replies: The replies of the whole batch.
            index: The log entry of the batch.
        """
        groups = self.groups
        if len(groups) == 1:
            return [answer_of(groups[0], replies, index)]
        out = []
        start = position = 0
        for group in groups:
            count = group.count
            out.append(answer_of(group, replies[start : start + count], index, position))
            start += count
            position += len(group.writes)
        return out

    def refuse(self, reason: Refusal) -> list[Answer]:
        """Answer all groups with `reason`, and remove them from the batch.

        If the batch is sent again under its sequence, it is empty. The commands may still run if a payload
        that was sent before is in a log already.
        """
        answers = refuse(self.groups, reason)
        self.groups = []
        self._body = EMPTY
        return answers

    def move_groups(self) -> "Batch":
        """Return a new batch with all groups. This one keeps its sequence, and is empty from now on."""
        moved = Batch(self.created_ms)
        for group in self.groups:
            moved.add(group)
        self.groups, self.bytes_total, self._body = [], 0, EMPTY
        return moved

    def lose_replies(self, *, has_begun: bool) -> tuple[list[Answer], list[CommandGroup]]:
        """Handle a batch that another node applied, so that its replies are not known here.

        Args:
            has_begun: Its first write is known to have run.

        Returns:
            A refusal for each group with writes, and the groups without writes, which can be read again.
        """
        groups, self.groups = self.groups, []
        # Later writes have not run if the log entry has ended early.
        reason = Refusal.REPLY_LOST if has_begun and self.writes_total == 1 else Refusal.OUTCOME_UNKNOWN
        lost = refuse([group for group in groups if group.writes], reason)
        return lost, [group for group in groups if not group.writes]
