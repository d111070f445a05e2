"""The Redis server of a node: it creates the parts in the subpackages, and connects them to the node.

Local commands see the parts through `ServerView` (`commands/views.py`), and connections through `Owner`
(`connections/interface.py`).
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.members import Cluster, voters_of
from respraft.bootstrap.own import founded_alone, is_newcomer, proves_no_writes
from respraft.bootstrap.peer_port import PeerPort
from respraft.commands.search.indexes import schema_of
from respraft.compat import Compat, at_level
from respraft.config import OFF, REPLICA, Config, parse_address
from respraft.config.outside import OutsidePath
from respraft.config.schema import socket_mode
from respraft.engine.catalog.table import CommandTable
from respraft.engine.effects import USERS_CHANGED
from respraft.engine.ready_keys import ReadyKeys
from respraft.engine.slot_check import MOVED
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.pieces import ROW_BYTES
from respraft.keyspace.settings import EVENT_LEASE
from respraft.keyspace.slots import Slots
from respraft.migration.redis_files import save_points_of
from respraft.net.limited_log import LimitedLog
from respraft.net.listener import HANDLES, Listener
from respraft.net.tls import Incoming
from respraft.node.node import ConsensusNode
from respraft.node.replies import give
from respraft.peer.group_link import GroupLink
from respraft.peer.handshake import FOR_INQUIRY
from respraft.peer.network import refuse_group
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.answer import Answer, Refusal, refuse
from respraft.replica.bundle import Bundle, Client
from respraft.replica.state_machine import Command
from respraft.replica.status import LongReadStatus, LongWriteStatus
from respraft.resp.errors import ReplyError, diverged
from respraft.resp.replies import Encoded
from respraft.runtime.bus import Bus, Topic
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.hangs import BEAT_S, Hangs
from respraft.runtime.output_limits import OutputLimits
from respraft.runtime.refusals import NO_CLUSTER, refusal_error, with_suspect
from respraft.runtime.scheduler import LongWork, Scheduler
from respraft.search.schema import Schema
from respraft.server.clients.auth import Accounts
from respraft.server.clients.blocked_client import Request
from respraft.server.clients.blocking import BlockedClients
from respraft.server.clients.busy import Busy
from respraft.server.clients.cache_guard import CacheGuard
from respraft.server.clients.disabled import DisabledCommands
from respraft.server.clients.draining import Draining
from respraft.server.clients.drivers import Drivers
from respraft.server.clients.farewell import Farewell
from respraft.server.clients.held import HeldClients
from respraft.server.clients.login_check import LoginCheck
from respraft.server.clients.parked import ParkedCommands
from respraft.server.clients.pause import Pause
from respraft.server.clients.proxies import Proxies
from respraft.server.clients.script_renewal import ScriptRenewal
from respraft.server.clients.switchover import LOOK_S, Switchover
from respraft.server.clients.tracking import TrackingTable
from respraft.server.clients.unlocks import Unlocks
from respraft.server.clients.waiting import WaitingClients
from respraft.server.clients.watch import WatchedKeys
from respraft.server.commands.client import describe, run_for_peer
from respraft.server.commands.raft import run_for_node
from respraft.server.commands.sentinel import SwitchMasterEvents
from respraft.server.commands.standalone import standalone_table
from respraft.server.commands.views import ClientView, ScheduleView
from respraft.server.connections.connection import ClientConnection
from respraft.server.connections.registry import ConnectionRegistry
from respraft.server.connections.upstream import Upstream
from respraft.server.overrides import Overrides
from respraft.server.password_file import PasswordFile
from respraft.server.pubsub.change_feed import SETTING, ChangeFeed
from respraft.server.pubsub.cuts import Cuts
from respraft.server.pubsub.event_lease import EventLease
from respraft.server.pubsub.history_fetch import HistoryFetch
from respraft.server.pubsub.keyspace_notifications import KeyspaceNotifications
from respraft.server.pubsub.older_history import OlderHistory
from respraft.server.pubsub.script_counts import ScriptCounts
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.remote.commit_hints import CommitHints
from respraft.server.remote.fanout import FanOut
from respraft.server.remote.kill import Kills, OfNode
from respraft.server.remote.sentinel_ports import SentinelPorts
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.stats import Stats
from respraft.services.backups.source import BackupSource
from respraft.services.groups import Groups
from respraft.services.integrity.bad_reads import BadReads
from respraft.services.integrity.consistency_check import ConsistencyCheck
from respraft.services.integrity.fingerprint_check import FingerprintCheck
from respraft.services.integrity.skipping import Skipping
from respraft.services.node_reports import Reports
from respraft.services.saving.dumps import Dumps
from respraft.services.saving.last_save import LastSave
from respraft.services.saving.persistence import Persistence
from respraft.services.saving.save_points import SavePoints
from respraft.services.saving.sync import Syncs
from respraft.services.upgrade import Upgrade
from respraft.services.wait_replicas import ReplicaWaits, guaranteed_replicas
from respraft.sharding.ownership import Ownership
from respraft.sharding.standing import Standing
from respraft.status.audit import Audit
from respraft.status.events import EventLog
from respraft.worker.processes import ProcessWorkers

TICK_S: Final = 1.0
"""How often to update the rates, close idle clients and repeat what peers are told."""

DRAIN_S: Final = 5.0
"""How long a stopping node waits for the commands in flight."""

_SERVING: Final = Standing.SERVING

NEEDS_TLS: Final = b"-ERR this port needs TLS. With redis-cli, use --tls\r\n"


class Server(Upstream):
    def __init__(
        self,
        node: ConsensusNode[Any],
        *,
        table: CommandTable,
        keyspace: KeyspaceMachine | None = None,
        stop: Callable[[], None] | None = None,
        events: EventLog | None = None,
        backups: ScheduleView | None = None,
        joining: Callable[[], str] = lambda: "",
        workers: ProcessWorkers | None = None,
        place: ClusterGuard | None = None,
    ) -> None:
        """Prepare to serve clients, on the running event loop.

        Args:
            node: Executes the commands. It must listen for peers already. The caller starts it, before or
                after `listen`.
            table: The commands. The node's state machine executes those that are not local.
            keyspace: The node's state machine, if it is a keyspace.
            stop: Begins to stop the process. None: the process belongs to another program.
            events: Gets what this process logs. None: no command shows it.
            backups: None: this node schedules no backups.
            joining: Returns what this node has to do before clients use it, or "".
            workers: They write RDB files. None: this node writes none.
            place: Looks for other clusters. None: the node knows only those that dial it.
        """
        self.node = node
        self.place = place or ClusterGuard(node)
        self.replica = node.replica
        self.config = node.config
        self.table = CommandTable(table.commands, self._allows, refused=table.refused, absent=table.absent)
        self._standalone_table = standalone_table(table, self._allows) if keyspace else self.table
        self.descriptions: dict[tuple[bytes, Compat | None], Encoded] = {}
        self.stop = stop
        self.backup_schedule = backups
        self.acl_file = OutsidePath(f"client.acl_file ({node.config.client.acl_file})")
        self.config_file = OutsidePath(f"the configuration file ({node.config.file})")
        self.may_only_read: Callable[[Command], bool] = keyspace.may_only_read if keyspace else _never
        self._keyspace = keyspace
        self._joining = joining
        self._knows_removal = False
        self._driver = node.driver
        self._loop = loop = asyncio.get_running_loop()
        self._listeners: list[Listener] = []
        self.limited_log = LimitedLog(time.monotonic, logging.getLogger("respraft.clients"))
        self.scheduler = Scheduler(loop.call_soon)
        self.long_work = LongWork(self.scheduler)
        self.bus = Bus(node.notify)
        self._create_effect_queue()
        self.output_limits = OutputLimits(
            lambda: self.config.client, time_s=time.monotonic, warn=self.limited_log.warn
        )
        self._create_persistence(workers)
        self.clients = ConnectionRegistry(self, node.replica, lambda: node.node_id, loop.call_soon)
        self.pause = Pause(loop, self.clients.renew_checks, keyspace.only_reads if keyspace else _never)
        self.overrides = Overrides(node, self)
        self.password_file = PasswordFile(node, self)
        self.reports = Reports(self.bus.sender(Topic.REPORTS), applied_index=self._applied_index)
        self.stats = Stats(
            node,
            keyspace,
            config=lambda: self.config.client,
            client_totals=self.clients.totals,
            clients_full=lambda: not self.clients.room(),
            pause_s=self.pause.remaining_s,
            data_differs=self._data_differs,
            standing=self.standing,
            rivals=self.place.rivals,
            unjoined=self.place.unjoined,
            overridden=self.overrides.find if keyspace else tuple,
            raft_users=lambda: self.overrides.raft_users,
            old_password_ms=self.password_file.outdated_ms,
            backups=backups.status if backups else None,
            files=self.persistence.status,
            reports=self.reports if keyspace else None,
            events=events or EventLog(),
            call_soon=loop.call_soon,
        )
        self._create_pubsub()
        self._create_client_state()
        self._create_switchover()
        self._create_cluster_work()
        if keyspace is not None:
            self._connect_keyspace(keyspace)
        node.attach(
            give=self._give,
            effects=self.effects,
            bus=self.bus,
            serve_group=self._accept_link,
            unready=self._unready,
            needs_login=self._needs_login,
        )
        loop.call_later(TICK_S, self._tick)
        self._beat()

    def _create_persistence(self, workers: ProcessWorkers | None) -> None:
        node = self.node
        dumps = Dumps(node.config, node.states, workers.new_call, self._changes) if workers else None
        self.persistence = Persistence(node, dumps, needs_log=partial(proves_no_writes, self.node))
        if dumps is not None:
            if not node.log_store.last_index():
                dumps.file.disown(joins=is_newcomer(node))
            storage = replace(self.config.storage, save=save_points_of(self.config, dumps.file.known))
            self.config, dumps.file.storage = replace(self.config, storage=storage), storage
            self.persistence.points = SavePoints(node, dumps, lambda: self.check_serving()[0])
            self.persistence.last_save = LastSave(self, dumps)

    def _create_effect_queue(self) -> None:
        self.effects = EffectQueue(
            want=self.node.machine.want_effects,
            call_soon=self._loop.call_soon,
            first_new_revision=lambda: self._first_revision(self.replica.inherited_index + 1),
            record=self._record_changes,
            record_gap=self._record_gap,
            on_awaited=self._hint_commits,
        )
        self._commit_hints = CommitHints(
            self.effects,
            send=self.bus.sender(Topic.COMMIT_HINTS),
            other_leader=lambda: NOBODY if self.replica.leading.active else self.replica.leader,
            report_commit=self._report_commit,
            report_all=self._report_all_commits,
        )
        self.bus.receive(Topic.COMMIT_HINTS, self._commit_hints)

    def _create_pubsub(self) -> None:
        self.subscriptions = Subscriptions(
            self.effects,
            self.output_limits,
            send=self.bus.sender(Topic.SUBSCRIBERS),
            call_soon=self._loop.call_soon,
            when_used=self._subscriptions_used,
            warn=self.limited_log.warn,
            notifications=KeyspaceNotifications(
                self.settings, lambda: self.config.client.notify_keyspace_events, self._newest_revision
            ),
        )
        self.bus.receive(Topic.SUBSCRIBERS, self.subscriptions.remote)
        cuts = Cuts(
            submit=self._driver.submit,
            hurry=self.replica.hurry_barrier,
            first_revision=self._first_revision,
            newest_revision=self._newest_revision,
            call_later=self._loop.call_later,
        )
        self.cuts: Cuts | None = None if self._keyspace is None else cuts
        self.event_lease = EventLease(
            stored=lambda: self.settings().get(EVENT_LEASE, 0),
            is_supported=lambda: self.compat.keeps_events,
            submit=self._driver.submit,
            when_delivered=self.effects.when_delivered,
        )
        self._switch_master = SwitchMasterEvents(
            self._loop, self.stats.raft_status, self.subscriptions.announce, lambda: self.switchover.must_wait
        )
        self.change_feed = ChangeFeed(
            self.effects,
            newest_revision=self._newest_revision,
            revisions_max=lambda: self.settings().get(SETTING, 0),
            call_later=self._loop.call_later,
        )
        self.history_fetch = HistoryFetch(
            self.change_feed,
            send=self.bus.sender(Topic.WATCH_HISTORY),
            is_ready=lambda: self.replica.readiness.is_ready,
            message_bytes_max=min(self.config.peer.message_bytes_max, self.config.peer.queue_bytes_max),
        )
        self.bus.receive(Topic.WATCH_HISTORY, self.history_fetch)

    def _create_client_state(self) -> None:
        stored = self._keyspace.disabled_commands if self._keyspace else dict
        self.disabled = DisabledCommands(
            self.config.redis.disabled, stored, self._allows, self.clients.renew_checks
        )
        if self._keyspace is not None:
            self.effects.listen(self.disabled, USERS_CHANGED)
        usable = self.disabled.usable
        self.accounts = Accounts(
            lambda client: usable(self._standalone_table if self.is_standalone(client) else self.table),
            effects=self.effects,
            users=lambda: None if self._keyspace is None else self._keyspace.users,
            requirepass=self.config.client.requirepass,
            raw_password=self.config.raw_password,
            clients=self.clients,
            audit=Audit(self._applied_index),
            dismiss=self.clients.dismiss,
            expel=self.clients.expel,
            describe=partial(describe, self),
            keeps_channels=self.subscriptions.all_allowed,
            has_caught_up=lambda: self.replica.has_session,
            flush=self.persistence.flush_soon,
            now_ms=lambda: self.now_ms,
            wall_ms=self.stats.wall_ms,
            log_max=lambda: self.config.client.acl_log_max,
        )
        self.login_check = LoginCheck(self.config.client, partial(usable, self.table), self.accounts)
        self.busy = Busy(lambda: self.config.client.busy_reply_ms, self._long_commands)
        self.draining = Draining(lambda: self.slots, self._other_leader, self.table.check)
        self._create_blocked()
        peer = self.config.announced[0]
        self.proxies = Proxies(
            self.replica,
            self._keyspace,
            self.subscriptions,
            node_id=lambda: self.node.node_id,
            is_lone_founder=partial(founded_alone, self.node),
            is_in_doubt=self._is_in_doubt,
            peer_port=parse_address(peer)[1] if peer and self.config.cluster.secret else 0,
            will_be_sharded=self.config.node.sharded or self.config.node.group > 0,
            has_automatic_timers=self.config.automatic_timers,
            call_soon=self._loop.call_soon,
            call_later=self._loop.call_later,
        )
        self.hangs = Hangs(
            clock_s=self.scheduler.clock_s,
            cpu_s=time.thread_time,
            applied_index=self._applied_index,
            leads=lambda: self.replica.leading.active,
            submit=self._driver.submit,
        )
        self.drivers = Drivers()
        self.syncs = Syncs()
        self.held = HeldClients(self._loop, self.effects)
        self._parked = ParkedCommands(self._loop, must_wait=self._must_park, release=self._release)
        self.waiting = WaitingClients(
            cut_off_ms=lambda: self.replica.readiness.cut_off_ms,
            is_stalled=lambda: (
                self.replica.health.refuses_reads
                or self._has_lost_slots()
                or self.replica.membership.has_yielded
            ),
            has_left=self._has_left,
        )
        self.stats.meter.renew_script = ScriptRenewal(self._driver.submit, self._loop.call_soon).add
        self.watches = WatchedKeys(
            self.effects,
            holders_of=lambda key: self.ready_keys().holders_of(key),
            newest_revision=self._newest_revision,
            log_checks_absence=lambda: self.replica.compat.exact_revisions,
            time_ms=lambda: self.replica.log_time_ms if self.replica.compat.exact_watch else 0,
        )
        self.tracking = TrackingTable(
            self.effects,
            self.table,
            self.clients.by_id.get,
            subscribes=self.subscriptions.has,
            long_readers=self._long_readers,
            first_revision=self._first_revision,
        )
        self.tracking.limit(self.config.client.tracking_keys_max)
        self._cache_guard = CacheGuard(self.tracking, self._driver.submit)
        self.monitors = Monitors(
            self.table, self.output_limits, time_s=time.time, when_used=self._monitors_changed
        )

    def _create_blocked(self) -> None:
        lookup, send = self.table.lookup, self.bus.sender(Topic.WAITERS)
        self.blocked = BlockedClients(self, self.effects, self._loop, self.stats.meter, lookup, send=send)
        self._remote_waiters = remote = self.blocked.queues.remote
        self.bus.receive(Topic.WAITERS, remote)
        self._unlocks = Unlocks(self._loop, remote, lookup, self.ready_keys, self._give)

    def _create_switchover(self) -> None:
        transfer = self.replica.leading.transfer
        self.switchover: Switchover = Switchover(
            self._loop,
            self.pause,
            send=self.bus.sender(Topic.SWITCHOVER),
            direct_clients=lambda: [each for each in self.clients if each not in self.proxies],
            is_transferring=lambda: transfer.is_open,
            leads=lambda: self.replica.leading.active,
            hold_blocked=partial(setattr, self.blocked, "holds_direct"),
            announce=self._switch_master.look,
        )
        self.bus.receive(Topic.SWITCHOVER, self.switchover)
        transfer.on_begin = self._transfer_begins

    def _create_cluster_work(self) -> None:
        node, bus = self.node, self.bus
        farewell = Farewell(
            node, bus.sender(Topic.FAREWELL), clients=self._leavers, switchover=self._await_switchover
        )
        bus.receive(Topic.FAREWELL, farewell)
        self.cluster = Cluster(node, self.place.is_young, farewell.prepare)
        self._peer_port = PeerPort(partial(run_for_node, self))
        self.backups = BackupSource(node.states)
        self.replica_waits = ReplicaWaits(
            self._loop,
            send=bus.sender(Topic.APPLIED_INDEX),
            applied_index=self._applied_index,
            guaranteed=lambda: guaranteed_replicas(voters_of(node), node.node_id),
            report_commit=self._report_commit,
        )
        self.fanout = FanOut(
            self._loop,
            send=bus.sender(Topic.FANOUT),
            answer=partial(run_for_peer, self),
            understood=lambda: node.replica.compat.fans_out_client_commands,
        )
        self._ownership = Ownership(
            needs_map=self.config.node.sharded or self.config.node.group > 0,
            wait_s=self.config.cluster.group_wait_ms / 1000,
        )
        self.groups: Groups = Groups(
            node,
            self.effects,
            self.replica_waits,
            ownership=self._ownership,
            slots=lambda: self.slots,
            status=self.stats.raft_status,
            branch=self.stats.branch,
            when_changed=self._slots_changed,
        )
        self._has_stored_map = self.slots is not None
        self._leave_standalone()
        self.kills = Kills(self._loop, self.fanout, OfNode(node))
        self._older_history = OlderHistory(node, self.change_feed, self.history_fetch)
        self.skipping = Skipping(node)
        self.upgrade = Upgrade(node, bus.sender(Topic.UPGRADE))
        bus.receive(Topic.UPGRADE, self.upgrade)
        self.sentinel_ports = SentinelPorts(
            self.config.client.sentinel_listen,
            bus.sender(Topic.SENTINEL_PORTS),
            self.config.client.sentinel_announce_port,
        )
        bus.receive(Topic.SENTINEL_PORTS, self.sentinel_ports)
        bus.receive(Topic.APPLIED_INDEX, self.replica_waits)
        bus.receive(Topic.FANOUT, self.fanout)
        self.consistency_check: ConsistencyCheck | None = None
        self.fingerprint_check: FingerprintCheck | None = None

    def _connect_keyspace(self, keyspace: KeyspaceMachine) -> None:
        node, bus = self.node, self.bus
        if self.replica.applied_index == 0 or self._upgrades_alone():
            self.replica.level_wait.begin()
        self.consistency_check = digests = ConsistencyCheck(
            node, send=bus.sender(Topic.DIGESTS), scan=keyspace.begin_scan
        )
        self.fingerprint_check = fingerprints = FingerprintCheck(
            node, send=bus.sender(Topic.FINGERPRINTS), give_up=digests.replace_state
        )
        bus.receive(Topic.DIGESTS, digests)
        bus.receive(Topic.FINGERPRINTS, fingerprints)
        bad_reads = BadReads(node.replica.deaths, keyspace.read_quarantine, bus.sender(Topic.BAD_READS))
        bus.receive(Topic.BAD_READS, bad_reads)
        bus.receive(Topic.REPORTS, self.reports)
        keyspace.keep_events(self.subscriptions.notifications.kept_kinds)
        keyspace.count_receivers(self.subscriptions.receivers)
        self.replica.count_subscribers(ScriptCounts(self.subscriptions, keyspace.channels_in).for_batch)
        keyspace.meter.attach(on_slow=self.stats.slow_log.add, running_function=self.busy.running_function)

    # -- Start, stop and configuration ---------------------------------------------------------------

    async def listen(self, address: str, *, as_sentinel: bool = False) -> None:
        """Accept clients at `address`, perhaps only with the commands of a sentinel. Raises OSError."""
        tls, certificates = None, self.node.certificates
        if certificates is not None and self.config.client.tls != OFF:
            tls = Incoming(
                mode=self.config.client.tls,
                context=certificates.for_clients,
                warn=self.limited_log.warn,
                refusal=NEEDS_TLS,
                unused=self.clients.room,
            )
        host, port = parse_address(address)
        accept = self.clients.accept_as_sentinel if as_sentinel else self.clients.accept
        more = [] if as_sentinel else self.config.client.hosts[1:]
        listener = await Listener.open(accept, host, port, tls=tls, handles=HANDLES, more_hosts=more)
        self._listeners.append(listener)

    async def listen_on_unix_socket(self) -> None:
        """Accept clients at `client.unixsocket`. Raises OSError."""
        path, mode = self.config.client.unixsocket, socket_mode(self.config.client.unixsocketperm)
        self._listeners.append(await Listener.open_unix(self.clients.accept, path, mode))

    def redirect_clients(self) -> None:
        """Begin to send the clients of a sharded cluster to the leader, because this node will stop."""
        if self.slots is not None:
            self.draining.active = True
            self.clients.renew_checks()
            self.blocked.redirect(self.draining.redirection)

    def _other_leader(self) -> NodeId:
        return NOBODY if self.replica.leader == self.node.node_id else self.replica.leader

    def close_blocked(self) -> None:
        """Close the blocked clients, and take no new ones. So no consumer gets another job from this node."""
        self.waiting.takes_blocked = False
        self.blocked.unblock_all(refusal_error(Refusal.NO_LEADER))

    async def shut_out(self, spared: int) -> None:
        """Like `drain`, but keep the ports, and the client with the id `spared`. `let_in` undoes it."""
        await self.node.hand_over()
        self.replica.readiness.draining = True
        await self._await_switchover()
        self.clients.is_shut = True
        self.pause.end()
        self.syncs.close()
        self.change_feed.tell_positions()
        await self.clients.drain(DRAIN_S, spared)

    def let_in(self) -> None:
        self.clients.is_shut = self.replica.readiness.draining = False

    async def _await_switchover(self) -> None:
        while self.switchover.is_under_way:  # noqa: ASYNC110 (it polls, too)
            await asyncio.sleep(LOOK_S)

    async def drain(self, seconds: float) -> None:
        """Accept no more clients, and close each one when it has its replies (`ConnectionRegistry.drain`)."""
        await self._await_switchover()
        self._peer_port.close()
        await self.cluster.close()
        for listener in self._listeners:
            listener.close()
        self.pause.end()  # First, because the commands that it held may block.
        self.replica_waits.close()
        self.backups.close()
        self.syncs.close()
        if self.persistence.dumps is not None:
            await self.persistence.dumps.close()
        self.change_feed.tell_positions()
        await self.clients.drain(seconds)
        self.accounts.audit.tick(is_last=True)

    def abort(self) -> None:
        """Accept no more clients, and close all connections at once."""
        for listener in self._listeners:
            listener.close()
        self.clients.abort()

    @property
    def compat(self) -> Compat:
        """The switches of the cluster's feature level, or of the one that a new cluster is about to have."""
        wait = self.replica.level_wait
        return at_level(wait.level) if wait.active else self.replica.compat

    @property
    def slots(self) -> Slots | None:
        """The slots of this group, as this node knows them. None: the cluster is not sharded."""
        return None if self._keyspace is None else self._keyspace.slots

    def is_standalone(self, client: ClientView) -> bool:
        """Tell whether this node describes itself to a client as one plain Redis."""
        config = self.config.client
        is_misled = client.driver.wants_standalone and config.follower_role != REPLICA
        is_wanted = config.standalone or is_misled or client in self.proxies
        return is_wanted and not client.at_sentinel and self.slots is None

    def _leave_standalone(self) -> None:
        """Give all clients the commands of a cluster, if it is sharded."""
        if self.config.client.standalone and self.slots is not None:
            logging.getLogger("respraft.clients").error(
                "client.standalone has no effect, because the cluster is sharded. Set it to false, and let "
                "clients use Cluster mode"
            )
        self.clients.renew_checks()

    def standing(self) -> Standing:
        """Return whether this node may serve keys."""
        if self.slots is None and self._ownership.serves_without_map:
            return _SERVING
        return self.groups.standing()

    def check_serving(self) -> tuple[bool, str]:
        """Return whether this node is ready and serves keys, and the reason in one line."""
        (is_ready, reason), obstacle = self.replica.readiness.check(), self.standing().value
        return (False, obstacle) if is_ready and obstacle else (is_ready, reason)

    def revisions_for_repair(self) -> tuple[int, int] | None:
        """Return `Description.revisions`."""
        keyspace = self._keyspace
        return None if keyspace is None else keyspace.revisions.for_repair(self.replica.log_time_ms)

    def data_weight(self) -> int:
        """Return `Description.weight`."""
        size = self.node.state_size()
        return size.rows + size.file_bytes // ROW_BYTES

    def has_indexes(self) -> bool:
        """Tell whether a database has a search index."""
        return self._keyspace is not None and self._keyspace.has_indexes()

    def schema_of(self, database: int, args: Command) -> Schema | None:
        """Return the schema of the index that an FT.* command names."""
        return None if self._keyspace is None else schema_of(self._keyspace.indexes_of(database), args)

    def _upgrades_alone(self) -> bool:
        """Tell whether this node is about to raise the feature level, as after the restore of an old backup.

        Until then its revisions may be below those of the lost cluster.
        """
        replica = self.replica
        configuration = replica.status().applied_configuration
        is_alone = configuration is not None and len(configuration.members) == 1
        is_older = replica.compat.level < replica.identity.level
        return is_alone and is_older and replica.inherited_index == replica.applied_index

    def _allows(self, level: int) -> bool:
        wait = self.replica.level_wait
        return self.replica.allows(level) or (wait.active and level <= wait.level)

    def settings(self) -> Mapping[str, int]:
        """Return the replicated settings. Empty without a keyspace."""
        return self._keyspace.settings() if self._keyspace else {}

    def reconfigure(self, config: Config) -> None:
        """Use a configuration that CONFIG SET has changed."""
        was_wanted, self.config = self.busy.is_wanted, config
        if self.busy.is_wanted != was_wanted:
            self.clients.renew_checks()
        self.persistence.configure(config.storage, is_current=self.check_serving()[0])
        self.subscriptions.follow_setting()
        self.stats.slow_log.configure()
        self.tracking.limit(config.client.tracking_keys_max)

    # -- Between clients and the replica -------------------------------------------------------------

    @property
    def now_ms(self) -> float:
        """See `Driver.now_ms`."""
        return self._driver.now_ms

    @property
    def is_congested(self) -> bool:
        return self.replica.congested

    def submit(self, commands: Bundle, /) -> Refusal | None:
        """Give a client's commands to the node."""
        if self.place.doubt and self._is_in_doubt():
            self._parked.add(commands, self.config.client.park_ms / 1000)
            return None
        standing = self.standing()
        if standing is not _SERVING and commands.count and not self.replica.membership.closed:
            if standing is Standing.ASKING:
                self._parked.add(commands, self.config.client.park_ms / 1000)
                return None
            if not (standing is Standing.EMPTIED and _only_flushes(commands)):
                return Refusal.NO_SLOTS
        # Cluster clients send READONLY to every node, and take the leader's replies for the newest data. No
        # MOVED tells them when their node stops leading.
        if commands.stale and not (
            self.config.client.max_stale_ms and self.replica.follows_since(commands.client.created_ms)
        ):
            commands.stale = False
        if commands.stale and not commands.writes and self._commit_hints.note_stale_read():
            commands.barrier = self.reserve_barrier()
        refusal = self._driver.submit(commands)
        if refusal is None:
            self.blocked.queues.submitted(commands)
            if self._remote_waiters.lines and _may_reply_late(commands.client):
                self._unlocks.submitted(commands)
        return refusal

    def reserve_barrier(self) -> int:
        """See `Replica.reserve_barrier`."""
        return self._driver.reserve_barrier()

    def _release(self, commands: Bundle) -> None:
        """Submit or refuse parked commands. Their connection may have been closed for an outdated login."""
        client = commands.client
        refusal: Refusal | None
        if self._is_asking() or (
            isinstance(client, ClientConnection) and client.id not in self.clients.by_id
        ):
            refusal = Refusal.NO_LEADER if self._ownership.asked_s is None else Refusal.NO_SLOTS
        elif self._is_in_doubt() and not self.place.doubt_ends_soon():
            refusal = Refusal.NO_CLUSTER
        else:
            refusal = self.submit(commands)
        if refusal is not None:
            self._give(refuse([commands], refusal))

    def withdraw(self, client: Client) -> bool:
        """Drop a client's commands, unless they may have been executed. Tell whether writes were dropped."""
        self.replica.client_gone(client)
        return self._parked.withdraw(client) or self.replica.withdraw(client)

    def holds_writes(self) -> bool:
        """Tell whether new writes wait for a long write."""
        return self.replica.gate.is_closed

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        """Return the error reply for refused commands, and note the refusal for the status."""
        if refusal is Refusal.NO_SLOTS and (obstacle := self.standing().value):
            return ReplyError("CLUSTERDOWN", obstacle)
        if refusal is Refusal.REPLY_LOST and self.slots is not None:  # That reply may have been MOVED.
            refusal = Refusal.OUTCOME_UNKNOWN
        self.stats.refusal.note(refusal)
        if (suspect := self.replica.suspects.entry) is not None:
            return with_suspect(refusal, suspect.index)
        if refusal is Refusal.LOADING and self.replica.snapshots.state_is_wrong:
            return diverged()
        refused = self.replica.status().refused if refusal is Refusal.NO_CLUSTER else None
        return refusal_error(refusal, no_cluster=refused or self.place.doubt or NO_CLUSTER)

    def ready_keys(self) -> ReadyKeys:
        """Return what the keys of this node hold for blocked clients."""
        assert self._keyspace is not None, "other state machines have no blocking commands"
        return self._keyspace.ready_keys(self.replica.log_time_ms)

    def next_log_time_ms(self) -> int:
        """Return about the time that a log entry would get now."""
        self._driver.catch_up()
        return self.replica.next_log_time_ms + int(self._driver.unobserved_ms())

    @property
    def applied_index(self) -> int:
        return self.replica.applied_index

    def _give(self, answers: Iterable[Answer]) -> None:
        """Give the answers of a turn to the clients. It may have none if it applies or waits to apply."""
        clients = self.clients
        self.scheduler.limit_in_flight(is_limited=not self.replica.gate.is_closed)
        self.accounts.renew_if_changed()  # The ACL may forbid some answers by now.
        if self.standing() is not _SERVING and self.slots is not None:
            answers = [_revoked(answer) for answer in answers]
        answers = self.blocked.take_answers(answers)
        if self._unlocks.expected:
            answers = self._unlocks.take_answers(answers)
        clients.answer_late()  # Consumers come first, so that they block again before the next pushes.
        give(answers)
        clients.answer_late()
        clients.resume_reading()
        if self.fingerprint_check is not None and self.fingerprint_check.asleep is not None:
            self.fingerprint_check.wake()
        self._notice_removal()

    def _notice_removal(self) -> None:
        """Close all clients once, after the messages that they are due (`clients/waiting.py`)."""
        if self.replica.membership.removed and not self._knows_removal:
            self._knows_removal = True
            self.effects.when_delivered().when_resolved(lambda _: self._send_clients_away())

    def _send_clients_away(self) -> None:
        self.pause.end()
        self.change_feed.tell_positions()
        self.clients.send_away()

    def _leavers(self) -> list[ClientConnection]:
        """Proxies lose nothing at a removal, and subscribers get their messages until then."""
        others = self.proxies, self.proxies.probes, self.change_feed
        return [
            client
            for client in self.clients
            if not (self.subscriptions.has(client) or any(client in each for each in others))
        ]

    def _has_left(self) -> bool:
        membership = self.replica.membership
        return membership.removed or (membership.has_yielded and bool(self.place.doubt))

    # -- Callbacks of the parts ----------------------------------------------------------------------

    def _beat(self) -> None:
        self._loop.call_later(BEAT_S, self._beat)
        self.hangs.beat()

    def _tick(self) -> None:
        self._loop.call_later(TICK_S, self._tick)
        self.stats.rates.tick()
        self.accounts.audit.tick()
        self.accounts.report_unreadable()
        self.clients.close_idle()
        self.clients.watch_outputs()
        self.proxies.tick()
        self._commit_hints.tick()
        self._cache_guard.tick()
        if self.replica.readiness.is_ready:
            self.event_lease.tick(has_subscribers=bool(self.subscriptions.event_subscribers))
        self.history_fetch.tick()
        self._older_history.tick()
        self.sentinel_ports.tick()
        self.switchover.tick(has_subscribers=self.subscriptions.awaits_announcement)
        self._notice_removal()
        if self.waiting.must_leave:
            self.clients.close_waiting()

    def _transfer_begins(self) -> None:
        """A node whose disk hangs answers nothing, so its clients should leave at once."""
        if not self.replica.health.stall and (self.slots is None or self.slots.has_all):
            self.switchover.begin()

    def _record_changes(self, effects: Sequence[Any]) -> None:
        self.change_feed.record(effects)

    def _record_gap(self) -> None:
        self.change_feed.record_gap()

    def _hint_commits(self, kinds: int) -> None:
        self._commit_hints.tell_leader(kinds)

    def _unready(self) -> str:
        standing = self.standing()
        has_left = standing is not _SERVING and standing.has_left
        if has_left:
            return standing.value
        return self._joining() or (self.place.doubt if self._is_in_doubt() else self.history_fetch.unready)

    def _needs_login(self) -> bool:
        """The users of a redis.conf count before they are stored."""
        config = self.node.config
        has_logins = (
            bool(config.client.requirepass) or config.redis.users is not None or not self.accounts.is_open
        )
        return self._keyspace is not None and has_logins

    def _accept_link(self, link: GroupLink) -> None:
        members = self.replica.membership.newest
        is_alone = members is not None and len(members.members) == 1
        if link.purpose == FOR_INQUIRY:
            self._peer_port.accept(link)
        elif is_alone and self.node.needs_names() and not self.proxies.is_sharded:
            refuse_group(link)  # Nobody who has logged in has named another group.
        else:
            self.groups.accept(link)

    def _is_in_doubt(self) -> bool:
        return bool(self.place.doubt) and not self.replica.membership.closed

    def _must_park(self) -> bool:
        return self._is_in_doubt() or self._is_asking()

    def _is_asking(self) -> bool:
        return self.standing() is Standing.ASKING

    def _has_lost_slots(self) -> bool:
        standing = self.standing()
        return not standing.has_slots and standing is not Standing.WITHOUT_MAP

    def _data_differs(self) -> bool:
        digests, fingerprints = self.consistency_check, self.fingerprint_check
        return (
            digests is not None and fingerprints is not None and (digests.undecided or fingerprints.undecided)
        )

    def _applied_index(self) -> int:
        return self.replica.applied_index

    def _changes(self) -> int:
        return self.replica.counters.commands_applied + self.replica.counters.snapshots_installed

    def _first_revision(self, index: int) -> int:
        return 0 if self._keyspace is None else self._keyspace.revisions.first_of(index)

    def log_tells_time(self) -> bool:
        """Tell whether the log can answer TIME in a transaction."""
        return self._keyspace is not None and self.compat.exact_time

    def _newest_revision(self) -> int:
        return 0 if self._keyspace is None else self._keyspace.revisions.newest(self.replica.applied_index)

    def _slots_changed(self) -> None:
        """Send away the clients that wait for keys or shard channels of other groups."""
        slots = self.slots
        if slots is None or self._has_lost_slots():
            self.clients.close_waiting()
            return
        if not self._has_stored_map:  # So that `submit` has it from the next start on.
            self._has_stored_map = True
            self._leave_standalone()
            self.persistence.flush_soon()
        self.blocked.redirect()
        for client in self.subscriptions.end_shard_channels(slots.serves):
            client.renew_check()

    def _report_commit(self, follower: NodeId) -> None:
        self._driver.wake()
        self.replica.leading.report_commit(follower)

    def _report_all_commits(self, followers: list[NodeId]) -> None:
        self.replica.leading.followers_with_readers = followers

    def _long_commands(self) -> list[LongWriteStatus | LongReadStatus]:
        write = self.replica.gate.status(self.now_ms)
        return [*([write] if write else []), *self.replica.long_reads.running(self.now_ms)]

    def _long_readers(self) -> list[Any]:
        """Return the connections that wait for a long read, also with a blocking command."""
        readers: list[Any] = []
        for client in self.replica.long_reads.clients():
            if isinstance(client, Request):
                readers += [blocked.client for blocked in client.clients]
            elif isinstance(client, ClientConnection):
                readers.append(client)
        return readers

    def _monitors_changed(self) -> None:
        for client in self.clients.by_id.values():
            client.show = self.monitors.show if self.monitors else None
        if self._keyspace is not None:
            self._keyspace.show_scripts(self.monitors.show_script if self.monitors else None)

    def _subscriptions_used(self, used: bool) -> None:
        """Publish this node's own messages only while it has subscribers."""
        if used:
            self._switch_master.start()
        else:
            self._switch_master.stop()


def _revoked(answer: Answer) -> Answer:
    """Withhold the replies of a group that may not serve. `submit` cannot tell before it has the map."""
    if not (answer.replies and isinstance(answer.client, ClientConnection | Request)):
        return answer
    if all(isinstance(reply, ReplyError) and reply.code == MOVED for reply in answer.replies):
        return answer  # Nothing has run.
    return Answer(answer.client, answer.count + len(answer.unrun), (), Refusal.OUTCOME_UNKNOWN)


def _may_reply_late(client: Client) -> bool:
    """A client that tracks keys needs its reply before the effects of later writes."""
    return isinstance(client, ClientConnection) and client.tracking is None


def _only_flushes(commands: Bundle) -> bool:
    """Tell whether this is FLUSHALL. `shard repair` takes an emptied group only without keys."""
    return not commands.reads and all(write[0].upper() == b"FLUSHALL" for write in commands.writes)


def _never(_args: Command) -> bool:
    return False
