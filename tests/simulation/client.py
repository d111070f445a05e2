"""Simulated clients. Each sends bundles of pipelined commands to any node, one bundle at a time.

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

from respraft.commands.registry import KEYSPACE
from respraft.engine.catalog.definition import Definition, Kind
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import Watched, decode_transaction, encode_transaction
from respraft.library.methods import CALL, QUERY
from respraft.raft.message import NodeId
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.reads.reservations import Reservations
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
"""Refusals that promise that no command of the bundle was or will be executed."""

STRINGS_DATABASES: Final = (0, 1)
"""Their commands are on strings, with the keys above."""
ELEMENTS_DATABASE: Final = 4
"""Its commands are those of `Elements`."""
ACCOUNTS_DATABASE: Final = 5
"""Its operations are those of `Accounts`."""

PRODUCING: Final = 0.3
"""Share of bundles that fill job queues, if the run has workers."""

COSTLY_PAUSES: Final = 3
"""After a bundle on large collections or job queues, a client pauses so many times as long."""

TEXT_MAX: Final = 1000
"""The trace has this much of a bundle's commands and of their replies."""

Command = tuple[bytes, ...]


class Outcome(Enum):
    """What the client knows about its bundle."""

    WAITING = auto()
    ANSWERED = auto()
    REFUSED = auto()  # Not executed.
    UNKNOWN = auto()


class SentBundle:
    """Commands that one client sent together."""

    def __init__(
        self,
        client: Client | ReadsBehind,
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
        self.submitted: Bundle | None = None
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
        """The node has answered the bundle."""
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
    if command[0] in (CALL, QUERY):
        return command[0] == CALL
    if command[0] == TRANSACTION:
        return any(is_write(tuple(each)) for each in decode_transaction(list(command)).commands)
    definition = KEYSPACE.check(list(command))
    assert isinstance(definition, Definition), definition
    return definition.kind is Kind.WRITE


class History(Protocol):
    """Receives the bundles whose results are final."""

    elements: Elements
    accounts: Accounts
    workload: all_types.Workload
    jobs: Iterator[int]
    """Numbers for the jobs in queues."""

    def stamp(self) -> int:
        """Return the next number in the order of all events."""

    def ended(self, bundle: SentBundle) -> None:
        """A bundle has ended. `bundle.outcome` has the result."""


class ReadsBehind:
    """Reads that arrive while their connection has a bundle in flight. They reserve barriers."""

    def __init__(self, first: SentBundle, node: SimulatedNode) -> None:
        self.history = first.client.history
        self._node, self._life, self._database = node, first.life, first.database
        self._in_flight: SentBundle | None = first
        self._waiting: deque[SentBundle] = deque()
        self._arrived = 0
        self._reservations = Reservations()
        self._last = {operation.key: operation for operation in first.operations}

    def arrive(self, key: bytes) -> None:
        """Send GET, if something is still in flight."""
        if self._in_flight is not None and self._is_connected():
            bundle = SentBundle(self, self._node, self._database, [(b"GET", key)])
            [read] = bundle.operations
            read.before, self._last[read.key] = self._last.get(read.key), read
            self._node.give(lambda: self._reserve(bundle))

    def ended(self, bundle: SentBundle) -> None:
        """Continue behind a bundle. After a refusal, the client closes the connection."""
        self._in_flight = self._waiting[0] if self._waiting and bundle.outcome is Outcome.ANSWERED else None
        if self._in_flight is not None and self._is_connected():
            self._node.give(self._submit)

    def answered(self, bundle: SentBundle, answer: Answer) -> None:
        if answer.refusal is None and not answer.unrun and not is_dropped(answer.replies[0]):
            bundle.outcome = Outcome.ANSWERED
            bundle.operations[0].reply = as_sent(answer.replies[0])
            bundle.operations[0].returned = self.history.stamp()
            self.history.ended(bundle)
        self.ended(bundle)

    def _is_connected(self) -> bool:
        return self._node.up and self._node.lives == self._life

    def _reserve(self, bundle: SentBundle) -> None:
        self._waiting.append(bundle)
        self._arrived += 1
        self._reservations.add(self._arrived, self._node.driver.reserve_barrier())

    def _submit(self) -> None:
        number, bundle = self._arrived - len(self._waiting) + 1, self._waiting.popleft()
        bundle.submitted = Bundle(bundle, bundle.database, [], [(0, list(bundle.commands[0]))], 0)
        bundle.submitted.barrier = self._reservations.for_bundle(number, self._node.replica.passed_barrier)[1]
        if self._node.room.submit(bundle.submitted) is not None:
            self.ended(bundle)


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
        self.bundle: SentBundle | None = None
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
        """Start to send bundles."""
        self._think()

    def stop(self) -> None:
        """Send no more bundles after the present one."""
        self._stopped = True

    def ask(
        self,
        node: SimulatedNode,
        database: int,
        commands: list[Command],
        on_accounts: Sequence[AccountOperation] = (),
        *,
        stale: bool = False,
    ) -> SentBundle:
        """Send a bundle now. The node must be up."""
        bundle = self.bundle = SentBundle(self, node, database, commands, on_accounts)
        self._was_costly = database in (*churn.DATABASES, queues.DATABASE)
        bundle.asked_us = self._world.schedule.now_us
        bundle.stale = stale and not bundle.writes()
        self._world.say(f"client {self.number} -> n{node.id} {bundle}")
        node.give(lambda: self._submit(node, bundle))
        return bundle

    def answered(self, bundle: SentBundle, answer: Answer) -> None:
        """The present bundle is answered."""
        answer.check(len(bundle.commands) - len(bundle.earlier))
        if bundle.outcome is not Outcome.WAITING:
            return  # The client has closed the connection.
        if bundle.earlier:
            replies = [*bundle.earlier, *answer.replies]
            answer = answer.with_replies(len(bundle.earlier) + answer.count, replies, answer.unrun)
        if answer.unrun:  # The last reads, behind a long one. The server submits them again, too.
            bundle.earlier, node = answer.replies, self._nodes[bundle.node_id]
            self._world.schedule.after(0, lambda: node.give(lambda: self._submit(node, bundle)))
            return
        bundle.unexecuted = [place for place, reply in enumerate(answer.replies) if is_dropped(reply)]
        if bundle.unexecuted and bundle.on_accounts:
            self._dropped(bundle.on_accounts[0], answer.replies[0], self._nodes[bundle.node_id])
        if answer.refusal in NOT_EXECUTED:
            bundle.unexecuted += range(len(answer.replies), answer.count)
        if len(bundle.unexecuted) == answer.count:
            self._end(bundle, Outcome.REFUSED)
            return
        if bundle.unexecuted or (answer.refusal is not None and answer.replies):  # Only a part has run.
            self._end(bundle, Outcome.UNKNOWN)
            return
        bundle.reply_lost = answer.refusal is Refusal.REPLY_LOST
        if answer.refusal is not None:
            self._refused(bundle, answer.refusal)
            return
        for operation, reply in zip(bundle.operations, answer.replies, strict=True):
            may_fail = bundle.database in (
                *all_types.DATABASES,
                *churn.DATABASES,
                queues.DATABASE,
                ACCOUNTS_DATABASE,
            ) and "internal error" not in str(reply)
            assert may_fail or not isinstance(reply, ReplyError), f"{operation.command!r} got {reply}"
            operation.returned = self.history.stamp()
            operation.reply = as_sent(reply)
        for command, reply in zip(bundle.commands, answer.replies, strict=True):
            if command == all_types.BEGIN_IMPORT and isinstance(reply, int):
                self.history.workload.import_id = reply
        self._end(bundle, Outcome.ANSWERED)

    def _dropped(self, operation: AccountOperation, reply: Any, node: SimulatedNode) -> None:
        """Follow docs/errors.md: the error of RAFT.ONCE is final, but that of an EXEC around it is not."""
        if node.replica.compat.records_dropped_once and not (operation.atomic and reply is DROPPED):
            self._customer.failed(operation)

    def node_died(self, node_id: NodeId) -> None:
        """A node has died, and its connections with it."""
        bundle = self.bundle
        if bundle is not None and bundle.node_id == node_id:
            self._end(bundle, Outcome.UNKNOWN)

    def _submit(self, node: SimulatedNode, bundle: SentBundle) -> None:
        if bundle.life != node.lives:
            return
        writes: list[list[bytes]] = []
        reads: list[tuple[int, list[bytes]]] = []
        for command in bundle.commands[len(bundle.earlier) :]:
            if is_write(command):
                writes.append(list(command))
            else:
                reads.append((len(writes), list(command)))
        size = sum(len(word) for command in bundle.commands for word in command)
        bundle.submitted = Bundle(bundle, bundle.database, writes, reads, size, stale=bundle.stale)
        refusal = node.room.submit(bundle.submitted)
        if refusal is not None:
            self.answered(bundle, Answer(bundle, len(writes) + len(reads), (), refusal))

    def _refused(self, bundle: SentBundle, refusal: Refusal) -> None:
        if refusal is Refusal.READ_UNCONFIRMED:
            assert not bundle.writes(), "a bundle with writes got a refusal for reads"
            self._end(bundle, Outcome.REFUSED)
        else:
            self._end(bundle, Outcome.REFUSED if refusal in NOT_EXECUTED else Outcome.UNKNOWN)

    def _end(self, bundle: SentBundle, outcome: Outcome) -> None:
        bundle.outcome = outcome
        replies = [each.reply for each in bundle.operations]
        self._world.say(f"client {self.number} <- n{bundle.node_id} {outcome.name} {replies!s:.{TEXT_MAX}}")
        self.bundle = None
        self._tell_customer(bundle)
        self.history.ended(bundle)
        if bundle.behind is not None:
            bundle.behind.ended(bundle)
        if outcome is not Outcome.ANSWERED:
            self._node_id = self._choose()
        self._think()

    def _tell_customer(self, bundle: SentBundle) -> None:
        for operation, result in zip(bundle.on_accounts, bundle.operations, strict=bool(bundle.on_accounts)):
            if bundle.outcome is Outcome.ANSWERED:
                replies: Any = result.reply if operation.atomic else [result.reply]
                self._customer.answered(operation, replies, self.history.stamp())
            elif bundle.outcome is Outcome.REFUSED:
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
        if self._stopped or self.bundle is not None:
            return
        if self._rng.random() < 0.1 or not self._nodes[self._node_id].up:
            self._node_id = self._choose()
        node = self._nodes[self._node_id]
        if not node.up:
            self._think()
            return
        count = self._rng.randint(1, self._world.faults.bundle_max)
        if self._world.faults.workers and self._rng.random() < PRODUCING:
            bundle = self.ask(node, queues.DATABASE, workers.draw_bundle(self._rng, self.history.jobs))
        elif self._world.faults.churn and self._rng.random() < self._world.faults.churn:
            database = self._rng.choice(churn.DATABASES)
            bundle = self.ask(node, database, churn.draw_bundle(self._rng, database))
        elif self._world.faults.accounts and self._rng.random() < self._world.faults.accounts:
            operations = self._customer.draw(count, self.history.stamp)
            bundle = self.ask(node, ACCOUNTS_DATABASE, list(map(_as_command, operations)), operations)
        elif self._world.faults.all_types and self._rng.random() < self._world.faults.all_types:
            bundle = self._ask_of_all_types(node, count)
        else:
            only_reads = self._reads_only or self._rng.random() < 0.4
            commands = [self._command(only_reads) for _ in range(count)]
            stale = self._rng.random() < self._world.faults.stale
            bundle = self.ask(node, self._rng.choice((0, 0, 0, 1)), commands, stale=stale)
            if self._world.faults.followed and not stale and self._rng.random() < self._world.faults.followed:
                self._follow(bundle, node)
        if self._rng.random() < self._world.faults.impatient:
            patience_us = self._rng.randint(0, 100_000)
            self._world.schedule.after(patience_us, lambda: self._hang_up(bundle))

    def _follow(self, bundle: SentBundle, node: SimulatedNode) -> None:
        bundle.behind = ReadsBehind(bundle, node)
        for _ in range(self._rng.randint(1, 3)):
            key = self._rng.choice((bundle.commands[-1][1], self._rng.choice(KEYS)))
            delay_us = self._rng.randint(1, 4 * self._world.faults.delay_us)
            self._world.schedule.after(delay_us, partial(bundle.behind.arrive, key))

    def _ask_of_all_types(self, node: SimulatedNode, count: int) -> SentBundle:
        rng = self._rng
        if rng.random() < 0.15:
            return self.ask(node, ELEMENTS_DATABASE, [self.history.elements.draw(rng) for _ in range(count)])
        commands = [self.history.workload.draw() for _ in range(count)]
        return self.ask(node, rng.choice(all_types.DATABASES), commands)

    def _hang_up(self, bundle: SentBundle) -> None:
        if bundle.outcome is Outcome.WAITING:
            self._end(bundle, Outcome.UNKNOWN)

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
