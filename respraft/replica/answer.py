"""What a client receives for its bundle of commands: the replies, or a refusal."""

import enum
from collections.abc import Iterable, Sequence

from respraft.raft.message import Index
from respraft.replica.bundle import Bundle, Client, writes_and_reads
from respraft.replica.state_machine import Command, Reply


class Refusal(enum.Enum):
    """Why a bundle gets an error instead of replies. Each reason says whether its writes were executed."""

    NO_LEADER = enum.auto()
    """No leader was found in time: not executed."""
    BUSY = enum.auto()
    """Too many bytes are in flight: not executed."""
    LONG_WRITE = enum.auto()
    """A long write has kept these commands waiting for too long: not executed."""
    NO_CLUSTER = enum.auto()
    """This node is not a member of a cluster: not executed."""
    NO_SLOTS = enum.auto()
    """The server may not serve the slots of a sharded cluster: not executed."""
    LOADING = enum.auto()
    """This node applies its log after a start: not executed."""
    STALLED = enum.auto()
    """The disk of this node hangs: not executed."""
    REPLY_LOST = enum.auto()
    """A snapshot contained the commands, but has no replies: executed once."""
    OUTCOME_UNKNOWN = enum.auto()
    """Sent to a leader, but not applied in time: executed once or never."""
    READ_UNCONFIRMED = enum.auto()
    """The leader was not confirmed in time: the bundle has only reads, and none was executed."""
    NOT_HANDED_OVER = enum.auto()
    """The wanted node did not become leader in time."""


class Answer:
    """The replies to a client's bundle of commands, in order, or its refusal."""

    def __init__(
        self,
        client: Client,
        count: int,
        replies: Sequence[Reply],
        refusal: Refusal | None = None,
        unrun: Sequence[Command] = (),
        index: Index = 0,
        position: int = 0,
    ) -> None:
        self.client = client
        self.count = count
        """Number of commands; the same as len(replies) unless refused."""
        self.replies = replies
        """If refused: to the commands that had run before, which are the first ones."""
        self.refusal = refusal
        self.unrun = unrun
        """Commands that did not fit into the turn, or lost their place. The client submits them again."""
        self.index = index
        """The log entry with the bundle's writes; 0 if it has none."""
        self.position = position
        """The position of the first write in that entry."""

    def with_replies(self, count: int, replies: Sequence[Reply], unrun: Sequence[Command]) -> Answer:
        """Return a copy in which these three fields differ."""
        return Answer(self.client, count, replies, self.refusal, unrun, self.index, self.position)

    def check(self, commands: int) -> None:
        """Raise AssertionError unless each of so many commands has a reply, is refused, or is `unrun`.

        Replies have no ids. With one too few or too many, all later commands would get wrong ones.
        """
        missing = self.count - len(self.replies)
        if self.count + len(self.unrun) != commands or missing < 0 or (missing and self.refusal is None):
            raise AssertionError(
                f"a bundle of {commands} commands has got {len(self.replies)} of {self.count} replies, and "
                f"{len(self.unrun)} reads to submit again. This is a defect of respraft: report it"
            )


def answer_of(bundle: Bundle, replies: Sequence[Reply], index: Index = 0, position: int = 0) -> Answer:
    """Return the answer to a bundle from the replies to its commands, or to the first ones of its reads."""
    unrun = [command for _, command in bundle.reads[len(replies) :]] if len(replies) < bundle.count else ()
    if bundle.replies:
        replies = [*bundle.replies, *replies]
    return Answer(bundle.client, len(replies), replies, None, unrun, index, position)


def cut_short(bundle: Bundle) -> Answer:
    """Return the answer to a bundle whose remaining writes do not run. No read precedes them."""
    unrun = writes_and_reads(bundle.writes, bundle.reads)
    return Answer(bundle.client, len(bundle.replies), bundle.replies, None, unrun)


def refuse(bundles: Iterable[Bundle], reason: Refusal) -> list[Answer]:
    """Return an answer for each bundle that gives its client `reason` instead of the missing replies."""
    return [
        Answer(bundle.client, len(bundle.replies) + bundle.count, bundle.replies, reason)
        for bundle in bundles
    ]
