"""A connection and a server in memory, for the tests of local commands. Most parts are the real ones."""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path
from types import SimpleNamespace
from typing import cast

from respraft.compat import CURRENT
from respraft.config import ClientConfig, ClusterConfig, Config, HttpConfig, NodeConfig, PeerConfig
from respraft.engine.acl.rules import User
from respraft.engine.acl.users import Users
from respraft.engine.catalog.table import CommandTable
from respraft.engine.command_stats import Meter
from respraft.net.limited_log import LimitedLog
from respraft.raft.ready import Role
from respraft.replica.membership.conf_change import Action
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, Reply, encode
from respraft.runtime.bus import Send
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.hangs import Hangs
from respraft.runtime.output_limits import OutputLimits
from respraft.runtime.scheduler import LongWork, Scheduler
from respraft.server.clients.auth import Accounts
from respraft.server.clients.blocking import BlockedClients
from respraft.server.clients.busy import Busy
from respraft.server.clients.disabled import DisabledCommands
from respraft.server.clients.draining import Draining
from respraft.server.clients.drivers import Driver, Drivers
from respraft.server.clients.login_check import LoginCheck
from respraft.server.clients.multi import Transaction, Watch
from respraft.server.clients.pause import Pause
from respraft.server.clients.proxies import Proxies
from respraft.server.clients.shelved import ShelvedClients
from respraft.server.clients.switchover import Switchover
from respraft.server.clients.tracking import Tracking, TrackingTable
from respraft.server.clients.waiting import WaitingClients
from respraft.server.clients.watch import WatchedKeys
from respraft.server.commands.client import run_for_peer
from respraft.server.commands.dispatch import execute
from respraft.server.commands.table import COMMANDS
from respraft.server.commands.views import Ask, LocalReply, NoReply
from respraft.server.connections.upstream import Upstream
from respraft.server.pubsub.change_feed import ChangeFeed
from respraft.server.pubsub.history_fetch import HistoryFetch
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.remote.fanout import FanOut
from respraft.server.remote.sentinel_ports import SentinelPorts
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.slowlog import SlowLog
from respraft.server.stats.stats import Stats
from respraft.services.backups.source import BackupSource
from respraft.services.saving.persistence import Persistence
from respraft.services.saving.sync import Syncs
from respraft.services.wait_replicas import ReplicaWaits
from respraft.sharding.standing import Standing
from respraft.status.audit import Audit
from respraft.status.events import EventLog
from respraft.status.node_status import (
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
    clock_step_ms=0,
    snapshot_index=35,
    snapshot_term=2,
    snapshots_created=4,
    snapshots_received=1,
    proxy_reqs=7,
    proxy_outstanding_reqs=2,
)


def ignore(*_arguments: object) -> None:
    """Stand for a callback that no test looks at."""


def make_slow_log() -> SlowLog:
    """Return a log for which no command takes time."""
    return SlowLog(Meter(), lambda: CONFIG.client, lambda: 1.5, lambda _call: None)


def make_effects() -> EffectQueue:
    """Return a queue that gets no effects."""
    return EffectQueue(want=lambda _kinds: None, call_soon=lambda _call: None)


def make_output_limits() -> OutputLimits:
    """Return the default limits for subscribers. No time passes."""
    return OutputLimits(lambda: CONFIG.client, time_s=lambda: 0.0, warn=lambda _text: None)


def make_subscriptions(send: Send = lambda _peer, _data: None) -> Subscriptions:
    """Return subscriptions that get no messages."""
    return Subscriptions(
        make_effects(), make_output_limits(), send=send, call_soon=ignore, when_used=ignore, warn=ignore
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
    driver: Driver = field(default_factory=Driver)
    authenticated: bool = True
    user: User = field(default_factory=lambda: make_accounts().default)
    at_sentinel: bool = False
    stale_reads: bool = False
    no_evict: bool = False
    no_touch: bool = False
    reply_mode: str = "on"
    transaction: Transaction | None = None
    tracking: Tracking | None = None
    watch: Watch = field(default_factory=Watch)
    closes: bool = False
    aborted: bool = False

    def push(self, data: bytes) -> None:
        raise NotImplementedError

    def hold_messages(self) -> None:
        """Nothing overtakes here."""

    def renew_check(self) -> None: ...

    def stop(self) -> None:
        self.closes = True

    def abort(self) -> None:
        self.closes = self.aborted = True

    def close_after_reply(self) -> None:
        self.closes = True


@cache
def _no_users() -> Users:
    """Return the users of a keyspace that no test can change. Each client would otherwise make one."""
    return Keyspace().machine.users


def make_accounts(
    requirepass: str = "", table: CommandTable = COMMANDS, users: Users | None = None
) -> Accounts:
    """Return the accounts of a node. By default, its state has no users."""
    stored = users or _no_users()
    return Accounts(
        lambda _client: table,
        effects=make_effects(),
        users=lambda: stored,
        requirepass=requirepass,
        clients=(),
        audit=Audit(int),
        dismiss=ignore,
        expel=ignore,
        describe=lambda _client, _command: b"",
        keeps_channels=lambda _client, _user_named: True,
        has_caught_up=lambda: True,
        flush=ignore,
        now_ms=float,
        wall_ms=int,
        log_max=lambda: 128,
    )


def says_reads(args: list[bytes]) -> bool:
    """Take the script `reads` for one that says that it only reads."""
    return args[1] == b"reads"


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

    def change_role(self, action: Action, reports: object) -> Deferred:
        return self.change(action, lambda _done: OK)

    def transfer_leadership(self, to: int) -> Reply:
        self.asked.append(("transfer", to))
        return OK

    def _note(self, *asked: object) -> Deferred:
        self.asked.append(asked)
        return Deferred()


class FakeStats(Stats):
    """The real counters, with fixed figures in place of those of a node."""

    def __init__(self, keyspace: Keyspace, status: NodeStatus, events: EventLog) -> None:
        self.status = status
        services = SimpleNamespace(node=SimpleNamespace(machine=keyspace.machine))
        super().__init__(services, lambda: CONFIG.client, Counters, ignore, views=ignore, events=events)
        self._reset_at = Counters()
        self.run_id = "0123456789" * 4
        self.startup_bytes = 1000

    def uptime_s(self) -> float:
        return 100_000.5

    def wall_ms(self) -> int:
        return 1_700_000_000_123

    def next_time_us(self) -> int:
        return 1_700_000_000_123_456

    def raft_status(self) -> NodeStatus:
        return self.status

    def snapshots(self) -> list[SnapshotStatus]:
        time_ms = 1_700_000_000_000
        return [SnapshotStatus(number=2, index=35, term=2, time_ms=time_ms, size_bytes=54321, sent_to=(3,))]

    def database_sizes(self) -> Mapping[int, DatabaseSize]:
        return {3: DatabaseSize(keys=1, expires=0), 0: DatabaseSize(keys=10, expires=2)}

    def totals(self) -> Counters:
        return Counters(
            commands=99, connections=8, rejected=1, input_bytes=1000, output_bytes=2000, hits=7, misses=3
        )


class FakeServer(Upstream):
    """One node with the clients 1, 2 and 3. Commands come from client 1 unless a test says otherwise."""

    now_ms = 90_500.0
    compat = CURRENT
    slots = None
    upstream = property(lambda self: self)
    is_congested = False

    def is_standalone(self, _client: object) -> bool:
        return self.config.client.standalone

    def standing(self) -> Standing:
        return Standing.SERVING

    def revisions_for_repair(self) -> None:
        return None

    def data_weight(self) -> int:
        return 0

    def has_indexes(self) -> bool:
        return False

    def __init__(
        self,
        *,
        config: Config = CONFIG,
        table: CommandTable = COMMANDS,
        status: NodeStatus = STATUS,
        clients: list[FakeClient] | None = None,
        events: EventLog | None = None,
    ) -> None:
        self.config = config
        self.table = table
        self.descriptions = {}
        self.clients = clients or [FakeClient(id=each, address=f"127.0.0.1:5000{each}") for each in (1, 2, 3)]
        self.keyspace = Keyspace()
        self.machine = self.keyspace.machine
        self.admin, self.remote, self.pubsub = (
            SimpleNamespace(),
            SimpleNamespace(),
            SimpleNamespace(cuts=None),
        )
        self.timers = timers = FakeTimers()
        self.soon: list[Callable[[], None]] = []
        """What runs in the next pass of the event loop."""
        self.flushes: list[Callable[[], None]] = []
        """For each flush of the state, what is called at its end."""
        self.stops = False
        self.admin.stop = partial(setattr, self, "stops", True)
        self.clock_s = 0.0
        self.scheduler = Scheduler(self.call_soon, lambda: self.clock_s)
        self.long_work = LongWork(self.scheduler)
        self.limited_log = LimitedLog(lambda: 0.0)
        self.effects = EffectQueue(want=ignore, call_soon=self.call_soon)
        self.output_limits = make_output_limits()
        self.drivers = Drivers()
        self.admin.guard = SimpleNamespace(
            is_lone_founder=bool, awaits_init="", succession=SimpleNamespace(own_recoveries=tuple)
        )
        self.admin.syncs = Syncs()
        self.admin.persistence = Persistence(
            SimpleNamespace(
                compact=lambda done, **_: self.flushes.append(done),
                states=SimpleNamespace(flushed_s=1_700_000_000),
            )
        )
        self.stats = FakeStats(self.keyspace, status, events or EventLog())
        self.monitors = Monitors(table, self.output_limits, time_s=lambda: 1.5, when_used=ignore)
        self.hangs = Hangs(clock_s=float, cpu_s=float, applied_index=int, leads=bool, submit=ignore)
        self.subscriptions = make_subscriptions()
        self.pubsub.change_feed = ChangeFeed(
            make_effects(), newest_revision=lambda: (2 << 20) - 1, revisions_max=lambda: 10, call_later=ignore
        )
        self.pubsub.history_fetch = HistoryFetch(
            self.pubsub.change_feed, send=ignore, is_ready=bool, message_bytes_max=0
        )
        self.accounts = make_accounts(config.client.requirepass, table)
        self.draining = Draining(lambda: None, lambda: 0, COMMANDS.check)
        self.busy = Busy(lambda: self.config.client.busy_reply_ms, list)
        self.login_check = LoginCheck(config.client, lambda: table, self.accounts)
        self.disabled = DisabledCommands(frozenset(), dict, lambda _level: True, lambda: None)
        self.blocked = BlockedClients(self, self.effects, timers, self.stats.meter, table.lookup)
        self.shelved = ShelvedClients(timers, self.effects)
        self.waiting = WaitingClients(cut_off_ms=lambda: 0, is_stalled=lambda: False)
        self.proxies = Proxies(
            None,
            SimpleNamespace(proxy_obstacle=lambda: "it is a fake", count_connection_records=int),
            self.subscriptions,
            node_id=int,
            is_lone_founder=bool,
            peer_port=0,
            will_be_sharded=False,
            has_automatic_timers=False,
            call_later=ignore,
            call_soon=ignore,
        )
        self.pause = Pause(timers, ignore, says_reads)
        self.switchover = Switchover(
            timers,
            self.pause,
            send=ignore,
            direct_clients=list,
            is_transferring=bool,
            leads=bool,
            embargo_blocked=ignore,
            announce=ignore,
        )
        self.tracking = TrackingTable(make_effects(), table, ignore, subscribes=bool)
        self.watches = WatchedKeys(self.effects, holders_of=lambda _key: set(), newest_revision=lambda: 1)
        self.admin.backups = BackupSource(None)
        self.admin.cluster = FakeCluster()
        self.remote.sentinel_ports = SentinelPorts("", ignore)
        self.remote.fanout = FanOut(timers, send=ignore, answer=partial(run_for_peer, self))
        self.remote.replica_waits = ReplicaWaits(
            timers, send=ignore, applied_index=lambda: 1, guaranteed=lambda: 1
        )

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.soon.append(callback)

    def check_serving(self) -> tuple[bool, str]:
        return True, "ready"

    def holds_writes(self) -> bool:
        return False

    def reconfigure(self, config: Config) -> None:
        self.config = config

    @property
    def killed(self) -> list[int]:
        return [client.id for client in self.clients if client.aborted]

    @property
    def caller(self) -> FakeClient:
        return self.clients[0]

    def run(self, line: bytes) -> LocalReply:
        """Execute the words of a line for client 1."""
        return self.run_words(line.split())

    def run_words(self, words: list[bytes]) -> LocalReply:
        found = self.table.check(words)
        return found if isinstance(found, ReplyError) else execute(self, self.caller, words, found)

    def run_turns(self) -> int:
        """Do the work that is divided into turns. Return how many turns it took."""
        count = 0
        while self.soon:
            self.soon.pop()()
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
