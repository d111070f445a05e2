"""Simulated clients. Each sends groups of pipelined commands to any node, one group at a time.

Each value is used in only one command. So a value in the log or in a reply identifies the command that wrote
it. DEL gets such a value as a second key. INCR has no value, so increments are counted.

Commands on values of all types have databases of their own (`all_types.py`, `tests/support/elements.py`), and
so have transactions and scripts (`tests/support/accounts.py`), and large collections that come and go
(`churn.py`).
"""

import random
from collections import deque
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from functools import partial
from typing import Any, Final, Protocol

from msgspec import structs

from respraft.commands.registry import KEYSPACE
from respraft.engine.catalog.definition import Definition, Kind
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import Watched, decode_transaction, encode_transaction
from respraft.raft.message import NodeId
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import CommandGroup
from respraft.replica.reservations import Reservations
from respraft.resp.errors import ReplyError
from tests.simulation import all_types, churn, queues, workers
from tests.simulation.linearizability import Operation
from tests.simulation.machine import DROPPED, as_sent, is_dropped
from tests.simulation.node import SimulatedNode, World
from tests.support.accounts import Accounts, Customer
from tests.support.accounts import Operation as AccountOperation
from tests.support.elements import Elements

REGISTERS: Final = (b"r1", b"r2")
COUNTERS: Final = (b"c1", b"c2")
FADING: Final = (b"e1", b"e2")
"""Keys that may get a TTL."""
KEYS: Final = REGISTERS + COUNTERS + FADING

NOT_EXECUTED: Final = (
    Refusal.NO_LEADER,
    Refusal.BUSY,
    Refusal.LONG_WRITE,
    Refusal.NO_CLUSTER,
    Refusal.LOADING,
    Refusal.STALLED,
)
"""Refusals that promise that no command of the group was or will be executed."""

STRINGS_DATABASES: Final = (0, 1)
"""Their commands are on strings, with the keys above."""
ELEMENTS_DATABASE: Final = 4
"""Its commands are those of `Elements`."""
ACCOUNTS_DATABASE: Final = 5
"""Its operations are those of `Accounts`."""

PRODUCING: Final = 0.3
"""Share of groups that fill job queues, if the run has workers."""

COSTLY_PAUSES: Final = 3
"""After a group on large collections or job queues, a client pauses so many times as long."""

TEXT_MAX: Final = 1000
"""The trace has this much of a group's commands and of their replies."""

Command = tuple[bytes, ...]


class Outcome(Enum):
    """What the client knows about its group."""

    WAITING = auto()
    ANSWERED = auto()
    REFUSED = auto()  # Not executed.
    UNKNOWN = auto()


class Group:
    """Commands that one client sent together."""

    def __init__(
        self,
        client: "Client | ReadsBehind",
        node: SimulatedNode,
        database: int,
        commands: list[Command],
        on_accounts: Sequence[AccountOperation] = (),
    ) -> None:
        """`on_accounts` has the operation of each command in ACCOUNTS_DATABASE."""
        self.client = client
        self.node_id = node.id
        self.life = node.lives
        self.database = database
        self.commands = commands
        self.outcome = Outcome.WAITING
        self.asked_us = 0
        self.stale = False  # It only reads, and an older state is sufficient.
        self.earlier: Sequence[Any] = ()  # Replies to its first commands, if the others were submitted again.
        self.reply_lost = False  # The client was told that the only write was executed.
        self.submitted: CommandGroup | None = None
        self.behind: ReadsBehind | None = None
        self.unexecuted: Sequence[int] = ()  # The places of the commands that are known not to have run.
        self.on_accounts = on_accounts
        self.operations: list[Operation] = []
        last: dict[bytes, Operation] = {}
        for name, *words in commands:
            key, *rest = words or [b""]
            place = b"%s@%d" % (key, database)
            operation = Operation((name, place, *rest), client.history.stamp(), last.get(place))
            last[place] = operation
            self.operations.append(operation)

    def __repr__(self) -> str:
        if self.on_accounts:
            return " / ".join(map(str, self.on_accounts))
        commands = b" / ".join(map(b" ".join, self.commands))
        return f"{commands[:TEXT_MAX].decode(errors='replace')} @{self.database}"

    def answered(self, answer: Answer) -> None:
        """The node has answered the group."""
        self.client.answered(self, answer)

    def writes(self) -> list[Command]:
        """Return the commands that write."""
        return [command for command in self.commands if is_write(command)]


def _as_command(operation: AccountOperation) -> Command:
    """Return an operation as the server gives it to a node."""
    if not operation.atomic:
        return operation.commands[0]
    watched = [
        Watched(ACCOUNTS_DATABASE, account, seen.revision) for account, seen in operation.watched.items()
    ]
    commands = [list(command) for command in operation.commands]
    return tuple(encode_transaction(commands, [ACCOUNTS_DATABASE] * len(commands), watched))


def is_write(command: Command) -> bool:
    """Tell whether a command goes through the log."""
    if command[0] == TRANSACTION:
        return any(is_write(tuple(each)) for each in decode_transaction(list(command)).commands)
    definition = KEYSPACE.check(list(command))
    assert isinstance(definition, Definition), definition
    return definition.kind is Kind.WRITE


class History(Protocol):
    """Receives the groups whose results are final."""

    elements: Elements
    accounts: Accounts
    workload: all_types.Workload
    jobs: Iterator[int]
    """Numbers for the jobs in queues."""

    def stamp(self) -> int:
        """Return the next number in the order of all events."""

    def ended(self, group: Group) -> None:
        """A group has ended. `group.outcome` has the result."""


class ReadsBehind:
    """Reads that arrive while their connection has a group in flight. They reserve barriers."""

    def __init__(self, first: Group, node: SimulatedNode) -> None:
        self.history = first.client.history
        self._node, self._life, self._database = node, first.life, first.database
        self._in_flight: Group | None = first
        self._waiting: deque[Group] = deque()
        self._arrived = 0
        self._reservations = Reservations()
        self._last = {operation.key: operation for operation in first.operations}

    def arrive(self, key: bytes) -> None:
        """Send GET, if something is still in flight."""
        if self._in_flight is not None and self._is_connected():
            group = Group(self, self._node, self._database, [(b"GET", key)])
            [read] = group.operations
            read.before, self._last[read.key] = self._last.get(read.key), read
            self._node.give(lambda: self._reserve(group))

    def ended(self, group: Group) -> None:
        """Continue behind a group. After a refusal, the client closes the connection."""
        self._in_flight = self._waiting[0] if self._waiting and group.outcome is Outcome.ANSWERED else None
        if self._in_flight is not None and self._is_connected():
            self._node.give(self._submit)

    def answered(self, group: Group, answer: Answer) -> None:
        if answer.refusal is None and not answer.unrun and not is_dropped(answer.replies[0]):
            group.outcome = Outcome.ANSWERED
            group.operations[0].reply = as_sent(answer.replies[0])
            group.operations[0].returned = self.history.stamp()
            self.history.ended(group)
        self.ended(group)

    def _is_connected(self) -> bool:
        return self._node.up and self._node.lives == self._life

    def _reserve(self, group: Group) -> None:
        self._waiting.append(group)
        self._arrived += 1
        self._reservations.add(self._arrived, self._node.driver.reserve_barrier())

    def _submit(self) -> None:
        number, group = self._arrived - len(self._waiting) + 1, self._waiting.popleft()
        group.submitted = CommandGroup(group, group.database, [], [(0, list(group.commands[0]))], 0)
        group.submitted.barrier = self._reservations.for_group(number, self._node.replica.passed_barrier)[1]
        if self._node.room.submit(group.submitted) is not None:
            self.ended(group)


class Client:
    """One client."""

    def __init__(
        self,
        number: int,
        world: World,
        nodes: dict[NodeId, SimulatedNode],
        history: History,
        seed: int,
    ) -> None:
        self.number = number
        self.history = history
        self.group: Group | None = None
        self._world = world
        self._nodes = nodes
        self._rng = random.Random(seed)
        self._home = min(nodes) if self._rng.random() < world.faults.crowd else 0
        self._node_id = self._choose()
        self._reads_only = self._rng.random() < world.faults.readers
        self._customer = Customer(history.accounts, b"client-%d" % number, self._rng, once_in_multi=True)
        self._values = 0
        self._was_costly = False
        self._stopped = False

    def start(self) -> None:
        """Start to send groups."""
        self._think()

    def stop(self) -> None:
        """Send no more groups after the present one."""
        self._stopped = True

    def ask(
        self,
        node: SimulatedNode,
        database: int,
        commands: list[Command],
        on_accounts: Sequence[AccountOperation] = (),
        *,
        stale: bool = False,
    ) -> Group:
        """Send a group now. The node must be up."""
        group = self.group = Group(self, node, database, commands, on_accounts)
        self._was_costly = database in (*churn.DATABASES, queues.DATABASE)
        group.asked_us = self._world.schedule.now_us
        group.stale = stale and not group.writes()
        self._world.say(f"client {self.number} -> n{node.id} {group}")
        node.give(lambda: self._submit(node, group))
        return group

    def answered(self, group: Group, answer: Answer) -> None:
        """The present group is answered."""
        answer.check(len(group.commands) - len(group.earlier))
        if group.outcome is not Outcome.WAITING:
            return  # The client has closed the connection.
        if group.earlier:
            replies = [*group.earlier, *answer.replies]
            answer = structs.replace(answer, count=len(group.earlier) + answer.count, replies=replies)
        if answer.unrun:  # The last reads, behind a long one. The server submits them again, too.
            group.earlier, node = answer.replies, self._nodes[group.node_id]
            self._world.schedule.after(0, lambda: node.give(lambda: self._submit(node, group)))
            return
        group.unexecuted = [place for place, reply in enumerate(answer.replies) if is_dropped(reply)]
        if group.unexecuted and group.on_accounts:
            self._dropped(group.on_accounts[0], answer.replies[0], self._nodes[group.node_id])
        if answer.refusal in NOT_EXECUTED:
            group.unexecuted += range(len(answer.replies), answer.count)
        if len(group.unexecuted) == answer.count:
            self._end(group, Outcome.REFUSED)
            return
        if group.unexecuted or (answer.refusal is not None and answer.replies):  # Only a part has run.
            self._end(group, Outcome.UNKNOWN)
            return
        group.reply_lost = answer.refusal is Refusal.REPLY_LOST
        if answer.refusal is not None:
            self._refused(group, answer.refusal)
            return
        for operation, reply in zip(group.operations, answer.replies, strict=True):
            may_fail = group.database in (
                *all_types.DATABASES,
                *churn.DATABASES,
                queues.DATABASE,
                ACCOUNTS_DATABASE,
            ) and "internal error" not in str(reply)
            assert may_fail or not isinstance(reply, ReplyError), f"{operation.command!r} got {reply}"
            operation.returned = self.history.stamp()
            operation.reply = as_sent(reply)
        for command, reply in zip(group.commands, answer.replies, strict=True):
            if command == all_types.BEGIN_IMPORT and isinstance(reply, int):
                self.history.workload.import_id = reply
        self._end(group, Outcome.ANSWERED)

    def _dropped(self, operation: AccountOperation, reply: Any, node: SimulatedNode) -> None:
        """Follow docs/retries.md: the error of RAFT.ONCE is final, but that of an EXEC around it is not."""
        if node.replica.compat.records_dropped_once and not (operation.atomic and reply is DROPPED):
            self._customer.failed(operation)

    def node_died(self, node_id: NodeId) -> None:
        """A node has died, and its connections with it."""
        group = self.group
        if group is not None and group.node_id == node_id:
            self._end(group, Outcome.UNKNOWN)

    def _submit(self, node: SimulatedNode, group: Group) -> None:
        if group.life != node.lives:
            return
        writes: list[list[bytes]] = []
        reads: list[tuple[int, list[bytes]]] = []
        for command in group.commands[len(group.earlier) :]:
            if is_write(command):
                writes.append(list(command))
            else:
                reads.append((len(writes), list(command)))
        size = sum(len(word) for command in group.commands for word in command)
        group.submitted = CommandGroup(group, group.database, writes, reads, size, stale=group.stale)
        refusal = node.room.submit(group.submitted)
        if refusal is not None:
            self.answered(group, Answer(group, len(writes) + len(reads), (), refusal))

    def _refused(self, group: Group, refusal: Refusal) -> None:
        if refusal is Refusal.READ_UNCONFIRMED:
            assert not group.writes(), "a group with writes got a refusal for reads"
            self._end(group, Outcome.REFUSED)
        else:
            self._end(group, Outcome.REFUSED if refusal in NOT_EXECUTED else Outcome.UNKNOWN)

    def _end(self, group: Group, outcome: Outcome) -> None:
        group.outcome = outcome
        replies = [each.reply for each in group.operations]
        self._world.say(f"client {self.number} <- n{group.node_id} {outcome.name} {replies!s:.{TEXT_MAX}}")
        self.group = None
        self._tell_customer(group)
        self.history.ended(group)
        if group.behind is not None:
            group.behind.ended(group)
        if outcome is not Outcome.ANSWERED:
            self._node_id = self._choose()
        self._think()

    def _tell_customer(self, group: Group) -> None:
        for operation, result in zip(group.on_accounts, group.operations, strict=bool(group.on_accounts)):
            if group.outcome is Outcome.ANSWERED:
                replies: Any = result.reply if operation.atomic else [result.reply]
                self._customer.answered(operation, replies, self.history.stamp())
            elif group.outcome is Outcome.REFUSED:
                self._customer.refused(operation)

    def _choose(self) -> NodeId:
        """Choose a node: always the same one for some clients, otherwise any node, usually a member."""
        configuration = self._world.configuration
        members = sorted(self._nodes) if configuration is None else sorted(configuration.ids())
        if self._home in members:
            return self._home
        return self._rng.choice(members if self._rng.random() < 0.9 else sorted(self._nodes))

    def _think(self) -> None:
        if not self._stopped:
            most_us = self._world.faults.think_ms * 1000 * (COSTLY_PAUSES if self._was_costly else 1)
            self._world.schedule.after(self._rng.randint(0, most_us), self._next)

    def _next(self) -> None:
        if self._stopped or self.group is not None:
            return
        if self._rng.random() < 0.1 or not self._nodes[self._node_id].up:
            self._node_id = self._choose()
        node = self._nodes[self._node_id]
        if not node.up:
            self._think()
            return
        count = self._rng.randint(1, self._world.faults.group_max)
        if self._world.faults.workers and self._rng.random() < PRODUCING:
            group = self.ask(node, queues.DATABASE, workers.draw_group(self._rng, self.history.jobs))
        elif self._world.faults.churn and self._rng.random() < self._world.faults.churn:
            database = self._rng.choice(churn.DATABASES)
            group = self.ask(node, database, churn.draw_group(self._rng, database))
        elif self._world.faults.accounts and self._rng.random() < self._world.faults.accounts:
            operations = self._customer.draw(count, self.history.stamp)
            group = self.ask(node, ACCOUNTS_DATABASE, list(map(_as_command, operations)), operations)
        elif self._world.faults.all_types and self._rng.random() < self._world.faults.all_types:
            group = self._ask_of_all_types(node, count)
        else:
            only_reads = self._reads_only or self._rng.random() < 0.4
            commands = [self._command(only_reads) for _ in range(count)]
            stale = self._rng.random() < self._world.faults.stale
            group = self.ask(node, self._rng.choice((0, 0, 0, 1)), commands, stale=stale)
            if self._world.faults.followed and not stale and self._rng.random() < self._world.faults.followed:
                self._follow(group, node)
        if self._rng.random() < self._world.faults.impatient:
            patience_us = self._rng.randint(0, 100_000)
            self._world.schedule.after(patience_us, lambda: self._hang_up(group))

    def _follow(self, group: Group, node: SimulatedNode) -> None:
        group.behind = ReadsBehind(group, node)
        for _ in range(self._rng.randint(1, 3)):
            key = self._rng.choice((group.commands[-1][1], self._rng.choice(KEYS)))
            delay_us = self._rng.randint(1, 4 * self._world.faults.delay_us)
            self._world.schedule.after(delay_us, partial(group.behind.arrive, key))

    def _ask_of_all_types(self, node: SimulatedNode, count: int) -> Group:
        rng = self._rng
        if rng.random() < 0.15:
            return self.ask(node, ELEMENTS_DATABASE, [self.history.elements.draw(rng) for _ in range(count)])
        commands = [self.history.workload.draw() for _ in range(count)]
        return self.ask(node, rng.choice(all_types.DATABASES), commands)

    def _hang_up(self, group: Group) -> None:
        if group.outcome is Outcome.WAITING:
            self._end(group, Outcome.UNKNOWN)

    def _command(self, only_read: bool) -> Command:
        rng = self._rng
        key = rng.choice(KEYS)
        if only_read or rng.random() < 0.3:
            return (b"GET", key)
        if key in COUNTERS:
            return (b"INCR", key)
        self._values += 1
        value = b"<%d.%d>" % (self.number, self._values)
        if key in FADING and rng.random() < 0.6:
            return (b"SET", key, value, b"PX", b"%d" % rng.choice((20, 100, 400)))
        return rng.choice(
            (
                (b"SET", key, value),
                (b"SET", key, value, b"NX"),
                (b"SET", key, value, b"XX"),
                (b"SET", key, value, b"GET"),
                (b"SETNX", key, value),
                (b"GETSET", key, value),
                (b"APPEND", key, value),
                (b"DEL", key, value),  # No key has this name, so this removes at most one key.
            )
        )
