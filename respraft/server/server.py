"""The Redis server of a node: the state that its clients share, such as users, subscriptions and watches.

Local commands see its parts through `ServerView` (`commands/views.py`), and connections through `Owner`
(`connections/interface.py`). `ports.py` lets clients in, and `gateway.py` passes their commands on.
"""

import asyncio
import logging
import time
from dataclasses import replace
from functools import partial
from typing import Any

from respraft.bootstrap.guard import ClusterGuard
from respraft.compat import Compat, at_level
from respraft.config import REPLICA, Config, parse_address
from respraft.engine.catalog.table import CommandTable
from respraft.engine.effects import USERS_CHANGED
from respraft.engine.served_machine import ServedMachine
from respraft.keyspace.pieces import ROW_BYTES
from respraft.keyspace.slots import Slots
from respraft.net.limited_log import LimitedLog
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.status import LongReadStatus, LongWriteStatus
from respraft.resp.replies import Encoded
from respraft.runtime.bus import Bus
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.hangs import BEAT_S, Hangs
from respraft.runtime.jobs import TICK_S, Jobs
from respraft.runtime.output_limits import OutputLimits
from respraft.runtime.scheduler import LongWork, Scheduler
from respraft.runtime.services import Service, Services
from respraft.server.clients.auth import Accounts
from respraft.server.clients.blocked_client import Request
from respraft.server.clients.busy import Busy
from respraft.server.clients.cache_guard import CacheGuard
from respraft.server.clients.disabled import DisabledCommands
from respraft.server.clients.draining import Draining
from respraft.server.clients.drivers import Drivers
from respraft.server.clients.login_check import LoginCheck
from respraft.server.clients.pause import Pause
from respraft.server.clients.peer_passwords import PeerPasswords
from respraft.server.clients.proxies import Proxies
from respraft.server.clients.shelved import ShelvedClients
from respraft.server.clients.switchover import Switchover
from respraft.server.clients.tracking import TrackingTable
from respraft.server.clients.waiting import WaitingClients
from respraft.server.clients.watch import WatchedKeys
from respraft.server.commands.client import describe
from respraft.server.commands.sentinel import SwitchMasterEvents
from respraft.server.commands.views import ClientView
from respraft.server.connections.connection import ClientConnection
from respraft.server.connections.registry import ConnectionRegistry
from respraft.server.gateway import Gateway
from respraft.server.pubsub.keyspace_notifications import KeyspaceNotifications
from respraft.server.pubsub.remote_subscribers import RemoteSubscribers
from respraft.server.pubsub.service import PubSub
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.remote.service import Remote
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.stats import Stats
from respraft.services.admin import Admin
from respraft.services.groups import Groups
from respraft.services.node_reports import Views
from respraft.services.saving.persistence import flush_soon
from respraft.sharding.standing import Standing
from respraft.status.audit import Audit
from respraft.status.events import EventLog
from respraft.status.node_view import NodeView
from respraft.status.risks import LACKS_PASSWORD


class Server(Service):
    name = "upkeep of clients"

    def __init__(
        self,
        services: Services,
        table: CommandTable,
        standalone: CommandTable,
        *,
        admin: Admin,
        groups: Groups,
        effects: EffectQueue,
        remote: Remote,
        views: Views,
        events: EventLog,
    ) -> None:
        """Prepare to serve the commands of `table`, and those of `standalone` where `is_standalone` holds."""
        node, loop = services.node, asyncio.get_running_loop()
        self.node = node
        self.replica = node.replica
        self.machine: ServedMachine = node.machine
        self.admin = admin
        self.groups = groups
        self.effects = effects
        self.remote = remote
        dumps = admin.persistence.dumps
        self.config = node.config if dumps is None else replace(node.config, storage=dumps.file.storage)
        self.table = self._at_level(table)
        self.descriptions: dict[tuple[bytes, Compat | None], Encoded] = {}
        self.limited_log = LimitedLog(time.monotonic, logging.getLogger("respraft.clients"))
        self.scheduler = Scheduler(loop.call_soon)
        self.long_work = LongWork(self.scheduler)
        self.output_limits = OutputLimits(
            lambda: self.config.client, time_s=time.monotonic, warn=self.limited_log.warn
        )
        self.clients: ConnectionRegistry = ConnectionRegistry(
            self, node.replica, lambda: node.node_id, loop.call_soon
        )
        self.pause = Pause(loop, self.clients.renew_checks, self.machine.only_reads)
        self.stats = Stats(
            services,
            lambda: self.config.client,
            self.clients.totals,
            loop.call_soon,
            views=views,
            events=events,
        )
        switch_master = self._create_pubsub(services, loop)
        self._create_logins(self._at_level(standalone))
        self.upstream: Gateway = Gateway(self, services, self.clients, admin.guard, groups)
        self.blocked = self.upstream.blocked
        self._create_client_state(loop)
        self._create_failover(services.bus, admin.guard, switch_master, loop)
        self.replica.readiness.start(services.unready)

    def _at_level(self, table: CommandTable) -> CommandTable:
        return CommandTable(table.commands, self._allows, refused=table.refused, absent=table.absent)

    def _create_pubsub(self, services: Services, loop: asyncio.AbstractEventLoop) -> SwitchMasterEvents:
        self.subscriptions: Subscriptions = Subscriptions(
            self.effects,
            self.output_limits,
            send=services.bus.sender(RemoteSubscribers),
            call_soon=loop.call_soon,
            when_used=lambda is_used: switch_master.start() if is_used else switch_master.stop(),
            warn=self.limited_log.warn,
            notifications=KeyspaceNotifications(
                self.machine.settings, lambda: self.config.client.notify_keyspace_events, self.newest_revision
            ),
        )
        announce = partial(self.subscriptions.announce, self.is_standalone)
        switch_master: SwitchMasterEvents = SwitchMasterEvents(
            loop, services.status, announce, lambda: self.switchover.must_wait
        )
        self.pubsub = PubSub(services, self.effects, self.subscriptions)
        return switch_master

    def _create_logins(self, standalone: CommandTable) -> None:
        self.disabled = DisabledCommands(
            self.config.redis.disabled,
            self.machine.disabled_commands,
            self._allows,
            self.clients.renew_checks,
        )
        self.effects.listen(self.disabled, USERS_CHANGED)
        usable = self.disabled.usable
        self.accounts: Accounts = Accounts(
            lambda client: usable(standalone if self.is_standalone(client) else self.table),
            effects=self.effects,
            users=lambda: self.machine.users,
            requirepass=self.config.client.requirepass,
            clients=self.clients,
            audit=Audit(lambda: self.replica.applied_index),
            dismiss=self.clients.dismiss,
            expel=self.clients.expel,
            describe=partial(describe, self),
            keeps_channels=self.subscriptions.all_allowed,
            has_caught_up=lambda: self.replica.has_session,
            flush=partial(flush_soon, self.node),
            now_ms=lambda: self.now_ms,
            wall_ms=self.stats.wall_ms,
            log_max=lambda: self.config.client.acl_log_max,
        )
        self.login_check = LoginCheck(self.config.client, partial(usable, self.table), self.accounts)

    def _create_client_state(self, loop: asyncio.AbstractEventLoop) -> None:
        self.busy = Busy(lambda: self.config.client.busy_reply_ms, self._long_commands)
        self.drivers = Drivers()
        self.shelved = ShelvedClients(loop, self.effects)
        self.watches = WatchedKeys(
            self.effects,
            holders_of=lambda key: self.upstream.ready_keys().holders_of(key),
            newest_revision=self.newest_revision,
            time_ms=lambda: self.replica.log_time_ms,
            leads_and_has_applied=self.replica.leads_and_has_applied,
            withholds_effects=lambda: self.node.driver.withholds_effects,
        )
        self.tracking = TrackingTable(
            self.effects,
            self.table,
            self.clients.by_id.get,
            subscribes=self.subscriptions.has,
            long_readers=self._long_readers,
            first_revision=self.machine.first_revision,
        )
        self.tracking.limit(self.config.client.tracking_keys_max)
        self.monitors = Monitors(
            self.table, self.output_limits, time_s=time.time, when_used=self._monitors_changed
        )

    def _create_failover(
        self,
        bus: Bus,
        guard: ClusterGuard,
        switch_master: SwitchMasterEvents,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        """Create the parts that move clients to another node."""
        replica, membership, peer = self.replica, self.replica.membership, self.config.announced[0]
        self.draining = Draining(lambda: self.slots, self._other_leader, self.table.check)
        self.proxies = Proxies(
            replica,
            self.machine,
            self.subscriptions,
            node_id=lambda: self.node.node_id,
            is_lone_founder=guard.is_lone_founder,
            is_in_doubt=guard.is_in_doubt,
            recoveries=guard.succession.own_recoveries,
            peer_port=parse_address(peer)[1] if peer and self.config.cluster.secret else 0,
            will_be_sharded=self.config.node.sharded or self.config.node.group > 0,
            has_automatic_timers=self.config.automatic_timers,
            call_soon=loop.call_soon,
            call_later=loop.call_later,
        )
        self.hangs = Hangs(
            clock_s=self.scheduler.clock_s,
            cpu_s=time.thread_time,
            applied_index=lambda: replica.applied_index,
            leads=lambda: replica.leading.active,
            submit=self.node.driver.submit,
        )
        self.waiting = WaitingClients(
            cut_off_ms=lambda: replica.readiness.cut_off_ms,
            is_stalled=lambda: (
                replica.health.refuses_reads
                or self.has_lost_slots()
                or membership.has_yielded
                or membership.is_superseded
            ),
            has_left=lambda: membership.removed or (membership.has_yielded and bool(guard.doubt)),
        )
        self.switchover: Switchover = Switchover(
            loop,
            self.pause,
            send=bus.sender(Switchover),
            direct_clients=lambda: [each for each in self.clients if each not in self.proxies],
            is_transferring=lambda: replica.leading.transfer.is_open,
            leads=lambda: replica.leading.active,
            embargo_blocked=partial(setattr, self.blocked, "embargoes_direct"),
            announce=switch_master.look,
        )
        self._peer_passwords = PeerPasswords(self.accounts, self.node.trust, bus.sender(PeerPasswords))
        bus.receive(self.switchover, self._peer_passwords)
        replica.leading.transfer.on_begin = self._transfer_begins

    # -- Service -------------------------------------------------------------------------------------

    def start(self, jobs: Jobs) -> None:
        for work in (
            self.accounts.audit.tick,
            self.accounts.report_unreadable,
            self.clients.close_idle,
            self.clients.watch_outputs,
            self.proxies.tick,
            CacheGuard(self.tracking, self.node.driver.submit).tick,
            self._move_clients,
        ):
            jobs.every(TICK_S, work)
        jobs.every(BEAT_S, self.hangs.beat, at_once=True)

    def _move_clients(self) -> None:
        self._peer_passwords.tick()
        self.switchover.tick(has_subscribers=self.subscriptions.awaits_announcement)
        self.upstream.notice_removal()
        if self.waiting.must_leave:
            self.clients.close_waiting()

    def in_view(self, view: NodeView) -> NodeView:
        return view.amended(
            pause_ms=round(self.pause.remaining_s() * 1000),
            clients_full=not self.clients.room(),
            outdated_logins=len(self.accounts.outdated),
            risks=(*view.risks, LACKS_PASSWORD) if self.accounts.borrows_password else view.risks,
        )

    # -- ServerView ----------------------------------------------------------------------------------

    @property
    def now_ms(self) -> float:
        return self.upstream.now_ms

    @property
    def slots(self) -> Slots | None:
        return self.machine.slots

    def standing(self) -> Standing:
        return self.upstream.standing()

    def revisions_for_repair(self) -> tuple[int, int] | None:
        return self.machine.revisions_for_repair(self.replica.log_time_ms)

    def data_weight(self) -> int:
        size = self.node.state_size()
        return size.rows + size.file_bytes // ROW_BYTES

    @property
    def compat(self) -> Compat:
        wait = self.replica.level_wait
        return at_level(wait.level) if wait.active else self.replica.compat

    def is_standalone(self, client: ClientView) -> bool:
        config = self.config.client
        is_misled = client.driver.wants_standalone and config.follower_role != REPLICA
        is_wanted = config.standalone or is_misled or client in self.proxies
        return is_wanted and not client.at_sentinel and self.slots is None

    def check_serving(self) -> tuple[bool, str]:
        (is_ready, reason), obstacle = self.replica.readiness.check(), self.groups.obstacle()
        return (False, obstacle) if is_ready and obstacle else (is_ready, reason)

    def reconfigure(self, config: Config) -> None:
        was_wanted, self.config = self.busy.is_wanted, config
        if self.busy.is_wanted != was_wanted:
            self.clients.renew_checks()
        self.admin.persistence.configure(config.storage, is_current=self.check_serving()[0])
        self.subscriptions.follow_setting()
        self.stats.slow_log.configure()
        self.tracking.limit(config.client.tracking_keys_max)

    # -- Callbacks of the parts ----------------------------------------------------------------------

    def newest_revision(self) -> int:
        return self.machine.newest_revision(self.replica.applied_index)

    def has_lost_slots(self) -> bool:
        standing = self.standing()
        return not standing.has_slots and standing is not Standing.WITHOUT_MAP

    def _allows(self, level: int) -> bool:
        wait = self.replica.level_wait
        return self.replica.allows(level) or (wait.active and level <= wait.level)

    def _other_leader(self) -> NodeId:
        return NOBODY if self.replica.leader == self.node.node_id else self.replica.leader

    def _transfer_begins(self) -> None:
        """A node whose disk hangs answers nothing, so its clients should leave at once."""
        if not self.replica.health.stall and (self.slots is None or self.slots.has_all):
            self.switchover.begin()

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
        self.machine.show_scripts(self.monitors.show_script if self.monitors else None)
