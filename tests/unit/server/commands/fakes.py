"""A connection and a node that only exist in memory, for the tests of LOCAL commands."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import cast

from respraft.config import ClientConfig, ClusterConfig, Config, HttpConfig, NodeConfig, PeerConfig
from respraft.engine.acl import User
from respraft.engine.command_stats import Meter, Usage
from respraft.engine.definition import Definition
from respraft.engine.scripting import ScriptUsage
from respraft.engine.table import CommandTable
from respraft.raft.ready import Role
from respraft.replica.conf_change import Action
from respraft.replica.reconfiguration import ChangeDone
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, Reply, encode
from respraft.server.clients.auth import Accounts
from respraft.server.clients.multi import Transaction, Watch
from respraft.server.clients.tracking import Tracking, TrackingTable
from respraft.server.cluster.backup_source import BackupSource, Snapshots
from respraft.server.commands.table import COMMANDS, execute
from respraft.server.commands.views import Ask, ClientView, LocalReply, NoReply
from respraft.server.pubsub.change_feed import ChangeFeed
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.runtime.deferred import Deferred
from respraft.server.runtime.effect_queue import EffectQueue
from respraft.server.runtime.output_limits import OutputLimits
from respraft.server.runtime.scheduler import LongWork, Scheduler
from respraft.server.stats.errorstats import ErrorCounts
from respraft.server.stats.events import EventLog
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.rates import Rates
from respraft.server.stats.slowlog import SlowLog
from respraft.server.stats.status import (
    Counters,
    DatabaseSize,
    MemberStatus,
    NodeState,
    NodeStatus,
    SnapshotStatus,
)
from tests.unit.commands.keyspace import Keyspace

CONFIG = Config(
    node=NodeConfig(id=1, data_dir=Path("/data/node-1")),
    client=ClientConfig(listen="127.0.0.1:7001", max_clients=500, idle_timeout_s=60),
    peer=PeerConfig(listen="127.0.0.1:7101"),
    http=HttpConfig(listen="127.0.0.1:7201"),
    cluster=ClusterConfig(id="demo"),
)


def member(node_id: int) -> MemberStatus:
    return MemberStatus(
        id=node_id,
        peer=f"127.0.0.1:710{node_id}",
        client=f"127.0.0.1:700{node_id}",
        voter=True,
        becoming="",
        match_index=40 + node_id,
        connected=True,
        conn_oks=2,
        conn_errors=1,
        last_conn_secs=5,
    )


STATUS = NodeStatus(
    node_id=1,
    replaces=0,
    cluster_id="demo",
    state=NodeState.UP,
    membership="settled",
    next_node_id=4,
    role=Role.LEADER,
    term=3,
    leader_id=1,
    leader_addr="127.0.0.1:7001",
    voted_for=1,
    first_index=1,
    last_index=42,
    last_term=3,
    commit_index=41,
    applied_index=40,
    feature_level=1,
    members=(member(1), member(2), replace(member(3), connected=False, last_conn_secs=None)),
    fsync_count=30,
    fsync_max_us=900,
    fsync_avg_us=300,
    fsync_recent_us=280,
    log_file_bytes=12345,
    disk_free_bytes=5_000_000_000,
    disk_full=False,
    data_differs=False,
    unloadable_items=0,
    clock_ms=1_700_000_000_123,
    snapshot_index=35,
    snapshot_term=2,
    snapshots_created=4,
    snapshots_received=1,
    proxy_reqs=7,
    proxy_outstanding_reqs=2,
)


def make_history() -> ChangeFeed:
    """Return a history without changes."""
    effects = EffectQueue(want=lambda _kinds: None, call_soon=lambda _call: None)
    return ChangeFeed(
        effects, applied_index=lambda: 1, revisions_max=lambda: 10, call_later=lambda _delay, _call: None
    )


def make_tracking() -> TrackingTable:
    """Return a table that hears of no changes."""
    effects = EffectQueue(want=lambda _kinds: None, call_soon=lambda _call: None)
    return TrackingTable(effects, COMMANDS, lambda _id: None, subscribes=bool)


def make_slow_log() -> SlowLog:
    """Return a log for which no command takes time."""
    return SlowLog(Meter(), lambda: CONFIG.client, lambda: 1.5, lambda _call: None)


def make_effects() -> EffectQueue:
    """Return a queue that gets no effects."""
    return EffectQueue(want=lambda _kinds: None, call_soon=lambda _call: None)


def make_slow_readers() -> OutputLimits:
    """Return the default limits for subscribers. No time passes."""
    return OutputLimits(lambda: CONFIG.client, time_s=lambda: 0.0, warn=lambda _text: None)


def make_subscriptions(tell: Callable[[int, bytes], None] = lambda _peer, _data: None) -> Subscriptions:
    """Return subscriptions that get no messages."""
    return Subscriptions(
        make_effects(),
        make_slow_readers(),
        tell=tell,
        call_soon=lambda _call: None,
        when_used=lambda _used: None,
        warn=lambda _text: None,
    )


class FakeTimers:
    """Time that the test moves."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.handles: list[asyncio.TimerHandle] = []

    def time(self) -> float:
        return self.now_s

    def call_at(self, when: float, callback: Callable[[], None]) -> asyncio.TimerHandle:
        loop = cast(asyncio.AbstractEventLoop, SimpleNamespace(get_debug=bool, _timer_handle_cancelled=id))
        self.handles.append(asyncio.TimerHandle(when, callback, (), loop))
        return self.handles[-1]

    def call_later(self, delay: float, callback: Callable[..., None], *args: object) -> asyncio.TimerHandle:
        return self.call_at(self.now_s + delay, partial(callback, *args))

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds
        due = [handle for handle in self.handles if handle.when() <= self.now_s]
        self.handles = [handle for handle in self.handles if handle not in due]
        for handle in due:
            if not handle.cancelled():
                handle._run()


@dataclass(eq=False)
class FakeClient:
    id: int
    address: str = "127.0.0.1:50001"
    local_address: str = "127.0.0.1:7001"
    created_ms: float = 0.0
    last_active_ms: float = 0.0
    last_command: bytes = b""
    last_local: bytes = b""
    commands_total: int = 0
    query_bytes: int = 0
    output_bytes: int = 0
    connected: bool = True
    name: bytes = b""
    protocol: int = RESP2
    database: int = 0
    lib_name: bytes = b""
    lib_version: bytes = b""
    authenticated: bool = True
    user: User = field(default_factory=lambda: make_accounts().default)
    stale_reads: bool = False
    no_evict: bool = False
    no_touch: bool = False
    reply_mode: str = "on"
    transaction: Transaction | None = None
    tracking: Tracking | None = None
    watch: Watch = field(default_factory=Watch)
    closes: bool = False

    def push(self, data: bytes) -> None:
        raise NotImplementedError

    def hold_messages(self) -> None:
        """Nothing overtakes here."""

    def renew_check(self) -> None: ...

    def stop(self) -> None:
        self.closes = True

    def abort(self) -> None:
        self.closes = True

    def close_after_reply(self) -> None:
        self.closes = True


def make_accounts(requirepass: str = "") -> Accounts:
    """Return the accounts of a node whose state has no users."""
    return Accounts(
        COMMANDS,
        requirepass=requirepass,
        clients=lambda: (),
        dismiss=lambda _client: None,
        now_ms=lambda: 0.0,
        log_max=lambda: 128,
    )


@dataclass
class FakeCluster:
    """Notes what it is asked for, and says that it is done."""

    asked: list[tuple[object, ...]] = field(default_factory=list)
    done: ChangeDone = field(default_factory=lambda: ChangeDone(4, "", ""))

    def found(self, cluster_id: str) -> Reply:
        self.asked.append(("found", cluster_id))
        return OK

    def join(self, addresses: list[str], node_id: int, *, voter: bool) -> Deferred:
        return self._note("join", addresses, node_id, voter)

    def invite(self, address: str, node_id: int, *, voter: bool) -> Deferred:
        return self._note("invite", address, node_id, voter)

    def change(self, action: Action, then: Callable[[ChangeDone], Reply]) -> Deferred:
        reply = Deferred()
        self.asked.append(("change", action))
        reply.resolve(then(self.done))
        return reply

    def _note(self, *asked: object) -> Deferred:
        self.asked.append(asked)
        return Deferred()


@dataclass
class FakePause:
    """Notes the pauses."""

    begun: list[tuple[float, bool]] = field(default_factory=list)
    ended: int = 0

    def begin(self, seconds: float, *, everything: bool) -> None:
        self.begun.append((seconds, everything))

    def end(self) -> None:
        self.ended += 1


@dataclass
class FakeServer:
    """One node with the clients 1, 2 and 3. Commands come from client 1 unless a test says otherwise."""

    table: CommandTable = COMMANDS
    node_config: Config = CONFIG
    run_id: str = "0123456789" * 4
    uptime_s: float = 100_000.5
    startup_bytes: int = 1000
    now_ms: float = 90_500.0
    blocked: dict[int, Reply] = field(default_factory=dict)
    accounts: Accounts = field(default_factory=make_accounts)
    errors: ErrorCounts = field(default_factory=ErrorCounts)
    effects: EffectQueue = field(default_factory=make_effects)
    slow_log: SlowLog = field(default_factory=make_slow_log)
    pause: FakePause = field(default_factory=FakePause)
    monitors: Monitors = field(
        default_factory=lambda: Monitors(
            COMMANDS, make_slow_readers(), time_s=lambda: 1.5, when_used=lambda: None
        )
    )
    turns: list[Callable[[], None]] = field(default_factory=list)
    """What runs in the next pass of the event loop."""
    long_work: LongWork = field(init=False)
    subscriptions: Subscriptions = field(default_factory=make_subscriptions)
    tracking: TrackingTable = field(default_factory=make_tracking)
    history: ChangeFeed = field(default_factory=make_history)
    events: EventLog = field(default_factory=EventLog)
    downloads: BackupSource = field(default_factory=lambda: BackupSource(cast(Snapshots, None)))
    """Nobody takes a snapshot."""
    status: NodeStatus = STATUS
    connections: list[FakeClient] = field(
        default_factory=lambda: [
            FakeClient(id=number, address=f"127.0.0.1:5000{number}") for number in (1, 2, 3)
        ]
    )
    others: list[int | bytes] = field(default_factory=list)
    """What the other nodes reply to CLIENT LIST, KILL and UNBLOCK."""
    killed: list[int] = field(default_factory=list)
    handed_to: list[int] = field(default_factory=list)
    flushes: list[Deferred] = field(default_factory=list)
    cluster: FakeCluster = field(default_factory=FakeCluster)
    keyspace: Keyspace = field(default_factory=Keyspace)
    counters_reset: bool = False
    lately: Rates = field(default_factory=lambda: Rates(Counters, lambda: 0.0))
    saves: int = 0
    last_save_s: int = 1_700_000_000
    stops: bool = False
    is_embedded: bool = False

    def __post_init__(self) -> None:
        self.long_work = LongWork(Scheduler(self.turns.append))

    @property
    def blocked_clients(self) -> int:
        return len(self.blocked)

    def is_blocked(self, client: ClientView) -> bool:
        return client.id in self.blocked

    def unblock(self, client: ClientView, error: ReplyError | None) -> bool:
        if client.id not in self.blocked:
            return False
        self.blocked[client.id] = error
        return True

    def wait_for_copies(
        self, client: ClientView, count: int, timeout_ms: int, make_reply: Callable[[int], Reply]
    ) -> Reply | Deferred:
        if count <= 1:
            return make_reply(1)
        self.blocked[client.id] = timeout_ms
        return Deferred()

    def ask_others(
        self, args: list[bytes], make_reply: Callable[[list[int | bytes]], Reply]
    ) -> Reply | Deferred:
        return make_reply(self.others)

    def when_all_know(self, reply: Reply) -> Reply | Deferred:
        return reply

    def shut_down(self) -> bool:
        self.stops = not self.is_embedded
        return self.stops

    def wall_ms(self) -> int:
        return 1_700_000_000_123

    def execute_local(
        self, client: ClientView, args: list[bytes], definition: Definition | None = None
    ) -> LocalReply:
        return execute(self, client, args, definition)

    def watch(self, _client: ClientView, _keys: Sequence[bytes]) -> Ask:
        return Ask(lambda _replies: OK)

    def settle_watch(self, _client: ClientView) -> Deferred:
        return self.effects.when_delivered()

    def unwatch(self, client: ClientView) -> None:
        client.watch = Watch()

    def clients(self) -> Iterable[ClientView]:
        return list(self.connections)

    def kill(self, client: ClientView) -> None:
        self.killed.append(client.id)

    def raft_status(self) -> NodeStatus:
        return self.status

    def snapshot_now(self) -> Deferred:
        self.flushes.append(Deferred())
        return self.flushes[-1]

    def snapshots(self) -> Iterable[SnapshotStatus]:
        return [
            SnapshotStatus(
                number=2, index=35, term=2, time_ms=1_700_000_000_000, size_bytes=54321, sent_to=(3,)
            )
        ]

    def transfer_leadership(self, to: int) -> Reply | Deferred:
        self.handed_to.append(to)
        return OK

    def database_sizes(self) -> Mapping[int, DatabaseSize]:
        return {3: DatabaseSize(keys=1, expires=0), 0: DatabaseSize(keys=10, expires=2)}

    def script_usage(self) -> ScriptUsage:
        return self.keyspace.machine.script_usage()

    def counters(self) -> Counters:
        totals = Counters(
            commands=99, connections=8, rejected=1, input_bytes=1000, output_bytes=2000, hits=7, misses=3
        )
        return totals.since(totals) if self.counters_reset else totals

    def usage(self) -> Mapping[str, Usage]:
        return self.keyspace.machine.meter.usage()

    def reset_counters(self) -> None:
        self.counters_reset = True

    def settings(self) -> Mapping[str, int]:
        return self.keyspace.machine.settings()

    def reconfigure(self, config: Config) -> None:
        self.node_config = config

    @property
    def caller(self) -> FakeClient:
        return self.connections[0]

    def run(self, line: bytes) -> LocalReply:
        """Execute the words of a line for client 1."""
        return self.run_words(line.split())

    def run_words(self, words: list[bytes]) -> LocalReply:
        return execute(self, self.caller, words)

    def run_turns(self) -> int:
        """Do the work that is divided into turns. Return how many turns it took."""
        count = 0
        while self.turns:
            self.turns.pop()()
            count += 1
        return count

    def wire(self, line: bytes) -> bytes:
        """Execute, and return the bytes of the reply."""
        return self.wire_words(line.split())

    def wire_words(self, words: list[bytes]) -> bytes:
        """Execute a command whose words may be empty, and return the bytes of the reply."""
        reply = self.run_words(words)
        while isinstance(reply, Ask):
            reply = reply.then(
                [*map(self.keyspace.apply, reply.writes), *map(self.keyspace.run, reply.reads)]
            )
        assert not isinstance(reply, NoReply | Deferred)
        return encode(reply, self.caller.protocol)
