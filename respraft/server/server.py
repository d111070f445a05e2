"""The Redis server of a node. It connects the clients, the node and the LOCAL commands.

    server/connections/connection.py    the commands of one client
    node/         the replica, which executes the other commands
    local/        the LOCAL commands
    server/stats/status.py     what RAFT.STATUS, INFO and the health checks show

`Server` implements two interfaces: `client_socket.Owner` for the clients, and `ServerView` for the LOCAL
commands.
"""

import logging
import secrets
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from respraft.config import Config
from respraft.engine.command_stats import Usage
from respraft.engine.definition import Definition
from respraft.engine.effects import PLACE_BITS
from respraft.engine.ready_keys import ReadyKeys
from respraft.engine.scripting import ScriptUsage
from respraft.engine.state_machine import KeyspaceMachine
from respraft.engine.table import CommandTable
from respraft.net.listener import Listener, open_port
from respraft.node.node import ConsensusNode
from respraft.node.replies import give
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import Client, CommandGroup
from respraft.replica.state_machine import Command
from respraft.resp.errors import ReplyError, diverged
from respraft.resp.replies import OK, Reply
from respraft.server.clients.blocking import BlockedClients
from respraft.server.clients.multi import Watch
from respraft.server.clients.tracking import TrackingTable
from respraft.server.clients.watch import AbsentKeys
from respraft.server.cluster.backup_source import BackupSource
from respraft.server.cluster.commit_hints import CommitHints
from respraft.server.cluster.consistency_check import ConsistencyCheck
from respraft.server.cluster.fanout import FanOut, Part
from respraft.server.cluster.fingerprint_check import FingerprintCheck
from respraft.server.cluster.members import Cluster, transfer_leadership
from respraft.server.cluster.wait_replicas import ReplicaWaits, certain_copies
from respraft.server.commands.client import describe, run_for_others
from respraft.server.commands.sentinel import SwitchMasterEvents
from respraft.server.commands.table import execute
from respraft.server.commands.views import Ask, ClientView, LocalReply
from respraft.server.connections.connection import ClientConnection
from respraft.server.connections.registry import Connections
from respraft.server.pubsub.change_feed import SETTING, ChangeFeed
from respraft.server.pubsub.keyspace_notifications import KeyspaceNotifications, present_setting
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.runtime.bus import Bus
from respraft.server.runtime.deferred import Deferred
from respraft.server.runtime.effect_queue import EffectQueue
from respraft.server.runtime.refusals import refusal_error
from respraft.server.stats import status
from respraft.server.stats.events import EventLog
from respraft.server.stats.memory import resident_bytes
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.status import Counters, DatabaseSize, NodeStatus, SnapshotStatus

SUBSCRIBERS: Final = b"s"
POSITIONS: Final = b"p"
DIGESTS: Final = b"d"
FINGERPRINTS: Final = b"f"
QUESTIONS: Final = b"q"
INTERESTS: Final = b"i"
"""Topics of notices."""

NO_CLUSTER: Final = "No Raft Cluster"
"""Error text for a node that belongs to no cluster, as in RedisRaft."""

_log: Final = logging.getLogger("respraft.server")


class Server(Connections):
    """The clients of one node."""

    def __init__(
        self,
        node: ConsensusNode[Any],
        *,
        table: CommandTable,
        keyspace: KeyspaceMachine | None = None,
        stop: Callable[[], None] | None = None,
        events: EventLog | None = None,
    ) -> None:
        """Prepare to serve clients.

        Args:
            node: Executes the commands. It must listen for peers already. The caller starts it, before or
                after `listen`.
            table: The commands. The node's machine executes those that are not LOCAL.
            keyspace: The node's machine, if it is a keyspace.
            stop: Begins to stop the process, if this server may do that.
            events: Gets what this process logs. None: no command shows it.
        """
        table = CommandTable(table.commands, node.replica.allows, refused=table.refused)
        super().__init__(node.config.client, table, keyspace.meter if keyspace else None)
        self.node = node
        self.node_config = node.config
        self.replica = node.replica
        self.driver = node.driver
        self.cluster = Cluster(node)
        self.run_id = secrets.token_hex(20)
        self.startup_bytes = resident_bytes()
        self.saves = 0
        self.events = events or EventLog()
        self._stop = stop
        self._keyspace = keyspace
        self._reset_at = self.totals()  # By CONFIG RESETSTAT.
        self._started_s = time.monotonic()
        self._listener: Listener | None = None
        node.give = self._give
        self.effects = node.effects = EffectQueue(
            want=node.machine.want_effects,
            call_soon=self._loop.call_soon,
            inherited_index=lambda: self.replica.inherited_index,
        )
        self._absent_keys = AbsentKeys(self.effects, lambda key: self.stocks().holders_of(key))
        self.waiting = BlockedClients(self, self.effects, self._loop, self.slow_log.meter, table.lookup)
        self.key_events = KeyspaceNotifications(
            lambda: present_setting(self.settings(), self.client_config), self.effects
        )
        self.notices = notices = node.notices = Bus(node.notify)
        self.subscriptions = Subscriptions(
            self.effects,
            self.slow_readers,
            tell=notices.sender(SUBSCRIBERS),
            call_soon=self._loop.call_soon,
            when_used=self._subscriptions_used,
            warn=self.limited_log.warn,
        )
        self._ask_nodes(notices)
        self.comparing: ConsistencyCheck | None = None
        self.divergence: FingerprintCheck | None = None
        self._leader_news = SwitchMasterEvents(self._loop, self.raft_status, self.subscriptions.publish)
        self.history = ChangeFeed(
            self.effects,
            applied_index=lambda: self.replica.applied_index,
            revisions_max=lambda: self.settings().get(SETTING, 0),
            call_later=self._loop.call_later,
        )
        self.downloads = BackupSource(node.states)
        has_read = None if keyspace is None else keyspace.has_read
        self.tracking = TrackingTable(
            self.effects, self.table, self._clients.get, subscribes=self.subscriptions.has, has_read=has_read
        )
        self.tracking.limit(self.client_config.tracking_keys_max)
        self.monitors = Monitors(
            self.table, self.slow_readers, time_s=time.time, when_used=self._monitors_changed
        )
        if keyspace is not None:
            self._join(keyspace, notices)

    def _ask_nodes(self, notices: Bus) -> None:
        """Create what asks the other nodes and answers them."""
        self.copies = ReplicaWaits(
            self._loop,
            tell=notices.sender(POSITIONS),
            applied_index=lambda: self.replica.applied_index,
            certain=self._certain_copies,
        )
        self.everywhere = FanOut(
            self._loop,
            tell=notices.sender(QUESTIONS),
            answer=partial(run_for_others, self),
            understood=lambda: self.replica.compat.fans_out_client_commands,
        )
        self._interests = CommitHints(
            self.effects,
            tell=notices.sender(INTERESTS),
            other_leader=lambda: NOBODY if self.replica.leading.active else self.replica.leader,
            report_commit=self._report_commit,
        )
        notices.receive(INTERESTS, self._interests)
        notices.receive(SUBSCRIBERS, self.subscriptions.neighbours)
        notices.receive(POSITIONS, self.copies)
        notices.receive(QUESTIONS, self.everywhere)

    def _join(self, keyspace: KeyspaceMachine, notices: Bus) -> None:
        """Let this server and its keyspace know of each other."""
        self.comparing = ConsistencyCheck(self.node, tell=notices.sender(DIGESTS), scan=keyspace.begin_scan)
        notices.receive(DIGESTS, self.comparing)
        self.divergence = FingerprintCheck(
            self.node, tell=notices.sender(FINGERPRINTS), give_up=self.comparing.replace_state
        )
        notices.receive(FINGERPRINTS, self.divergence)
        keyspace.count_receivers(self.subscriptions.receivers)
        self.pause.only_reads = keyspace.only_reads
        self.accounts.follow(
            lambda: keyspace.users,
            self.effects,
            describe=partial(describe, self),
            keeps_channels=self._keeps_channels,
            host=self,
        )

    # -- Start and stop ------------------------------------------------------------------------------

    async def listen(self, address: str) -> None:
        """Accept clients at `address`. Raises OSError."""
        tls, certificates = self.node.config.client.tls, self.node.certificates
        self._listener = await open_port(self.accept, address, tls, certificates, self.limited_log.warn)

    async def drain(self, seconds: float) -> None:
        """Accept no more clients, and wait up to `seconds` until the commands in flight are answered."""
        await self.cluster.close()
        if self._listener is not None:
            self._listener.close()
        self.pause.end()  # First, because the commands that it held may begin to wait.
        self.waiting.close()
        self.copies.close()
        self.downloads.close()
        await self.end_clients(seconds)

    def abort(self) -> None:
        """Accept no more clients, and close all connections at once."""
        if self._listener is not None:
            self._listener.close()
        self.abort_clients()

    # -- client_socket.Owner -------------------------------------------------------------------------

    @property
    def node_id(self) -> NodeId:
        """The id of this node."""
        return self.node.node_id

    @property
    def now_ms(self) -> float:
        """Monotonic time at the beginning of the current turn."""
        return self.driver.now_ms

    @property
    def is_congested(self) -> bool:
        """Whether so many writes wait for their commit that client sockets should not be read."""
        return self.replica.congested

    def may_only_read(self, args: Command) -> bool:
        """Tell whether a script should run without a log entry."""
        return self._keyspace is not None and self._keyspace.may_only_read(args)

    def submit(self, group: CommandGroup) -> Refusal | None:
        """Give a client's group to the node."""
        # Cluster clients send READONLY to every node, and take the leader's replies for the newest data. No
        # MOVED tells them when their node stops leading.
        if group.stale and not self.replica.follows_since(group.client.created_ms):
            group.stale = False
        refusal = self.driver.submit(group)
        if refusal is None:
            self.waiting.submitted(group)
        return refusal

    def disconnected(self, client: ClientConnection) -> None:
        """Remove a client and its waiting reads."""
        self.unwatch(client)
        self.waiting.leave(client)
        self.copies.leave(client)
        self.downloads.end(client)
        self.pause.leave(client)
        self.monitors.remove(client)
        self.subscriptions.disconnected(client)
        self.tracking.end(client)
        self.history.forget(client)
        if client.in_flight:
            self.replica.client_gone(client)
        super().disconnected(client)

    def execute_local(
        self, client: ClientView, args: Command, definition: Definition | None = None
    ) -> LocalReply:
        """Run a LOCAL command, or one that may have to wait for a key."""
        self.local_commands += 1
        if definition is None or definition.waits is None:
            return execute(self, client, args, definition)
        try:
            return self.waiting.wait(client, client.database, definition, args)
        except ReplyError as error:
            return error.caught()

    def withdraw(self, client: Client) -> bool:
        """Drop the group of a client, unless it may have been executed. Tell whether writes were dropped."""
        self.replica.client_gone(client)
        return self.replica.withdraw(client)

    def stocks(self) -> ReadyKeys:
        """Return what the keys of this node hold for blocked clients."""
        assert self._keyspace is not None, "other machines have no commands that wait"
        return self._keyspace.stocks(self.replica.log_time_ms)

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        """Return the error reply for refused commands."""
        if refusal is Refusal.LOADING and self.replica.snapshots.state_is_wrong:
            return diverged()
        refused = self.replica.status().refused if refusal is Refusal.NO_CLUSTER else None
        return refusal_error(refusal, no_cluster=refused or NO_CLUSTER)

    # -- accounts.Host -------------------------------------------------------------------------------

    def has_caught_up(self) -> bool:
        """Tell whether this node has applied all entries that were committed before its start."""
        return self.replica.has_session

    def expel(self, client: ClientConnection) -> None:
        """Close a connection at once, and drop its commands."""
        self.withdraw(client)
        client.abort()
        self.disconnected(client)

    def keep_users(self) -> None:
        """Flush the state, so that a start without a leader finds the present passwords."""
        self.replica.snapshots.want_flush(cut_all=False)
        self.driver.wake()

    # -- local.ServerView ----------------------------------------------------------------------------

    @property
    def uptime_s(self) -> float:
        """Seconds since the start."""
        return time.monotonic() - self._started_s

    def wall_ms(self) -> int:
        """Unix time of this node's clock, or the log's time if that is later."""
        return max(self.replica.log_time_ms, time.time_ns() // 1_000_000)

    def watch(self, client: ClientView, keys: Sequence[bytes]) -> Ask:
        """Watch keys for a client: read their revisions, and listen for changes of those that are absent."""

        def note(revisions: Sequence[Reply]) -> Reply:
            for key, revision in zip(keys, revisions, strict=True):
                assert isinstance(revision, int), "RAFT.REVISION cannot fail"
                if client.watch.revisions.setdefault((client.database, key), revision) == 0:
                    self._absent_keys.add(client.watch, client.database, key, self.replica.applied_index)
            return OK

        return Ask(note, reads=[[b"RAFT.REVISION", key] for key in keys])

    @property
    def blocked_clients(self) -> int:
        """How many clients wait for a key, for other nodes, or for the end of a pause."""
        return len(self.waiting) + len(self.copies) + len(self.pause)

    def is_blocked(self, client: ClientView) -> bool:
        """Return whether a client is one of them."""
        return client in self.waiting or client in self.copies or client in self.pause

    def unblock(self, client: Client, error: ReplyError | None) -> bool:
        """End the wait of a client for a key or for other nodes."""
        return self.waiting.unblock(client, error) or self.copies.unblock(client, error)

    def ask_others(self, args: Command, make_reply: Callable[[list[Part]], Reply]) -> Reply | Deferred:
        """Let the other nodes run CLIENT LIST, KILL or UNBLOCK."""
        return self.everywhere.ask(args, make_reply)

    def wait_for_copies(
        self, client: ClientView, count: int, timeout_ms: int, make_reply: Callable[[int], Reply]
    ) -> Reply | Deferred:
        """Wait until so many other nodes have all writes that this node has applied."""
        return self.copies.wait(client, count, timeout_ms, make_reply)

    def when_all_know(self, reply: Reply) -> Reply | Deferred:
        """Return a reply when all connected nodes have applied what this node has applied."""
        return self.copies.wait_for_all(reply)

    def settle_watch(self, client: ClientView) -> Deferred:
        """Return a reply that comes when `client.watch` shows all entries that this node has applied."""
        if self.replica.compat.exact_revisions:
            client.watch.unseen = self.replica.applied_index + 1 << PLACE_BITS
        return self.effects.when_delivered()

    def unwatch(self, client: ClientView) -> None:
        """Forget the keys that a client watches."""
        if client.watch.revisions:
            self._absent_keys.remove(client.watch)
            client.watch = Watch()

    def clients(self) -> Iterable[ClientView]:
        """All connections, by id."""
        return list(self._clients.values())

    def kill(self, client: ClientView) -> None:
        """Close a connection at once."""
        if client.id in self._clients:
            self._clients[client.id].abort()

    def raft_status(self) -> NodeStatus:
        """Return a snapshot of this node."""
        undecided = any(check is not None and check.undecided for check in (self.comparing, self.divergence))
        return status.node_status(self.node, data_differs=undecided, unloadable_items=self.unloadable_items())

    def unloadable_items(self) -> int:
        """Return how many stored users, settings and function libraries this node cannot load."""
        return 0 if self._keyspace is None else self._keyspace.unloadable_items()

    def database_sizes(self) -> Mapping[int, DatabaseSize]:
        """Return the databases that are not empty."""
        return {
            number: DatabaseSize(keys=keys, expires=expires)
            for number, (keys, expires) in (self._keyspace.sizes() if self._keyspace else {}).items()
        }

    def script_usage(self) -> ScriptUsage:
        """Return how many scripts and functions there are, and what they need."""
        return ScriptUsage(0, 0, 0, 0) if self._keyspace is None else self._keyspace.script_usage()

    def totals(self) -> Counters:
        """Return the counters since the start of the process."""
        peers = self.node.network.status().values()
        totals = replace(
            super().totals(),
            peer_input_bytes=sum([peer.bytes_received for peer in peers]),
            peer_output_bytes=sum([peer.bytes_sent for peer in peers]),
        )
        if self._keyspace is None:
            return totals
        lookups = self._keyspace.meter.lookups
        return replace(
            totals,
            expired_keys=self._keyspace.expired_keys,
            evicted_bytes=self._keyspace.evicted_bytes,
            hits=lookups.hits,
            misses=lookups.misses,
        )

    def counters(self) -> Counters:
        """Return the counters since the last CONFIG RESETSTAT."""
        return self.totals().since(self._reset_at)

    def reset_counters(self) -> None:
        """Let `counters` begin at 0 again."""
        self._reset_at = self.totals()
        self.slow_log.meter.reset()
        self.errors.reset()

    def usage(self) -> Mapping[str, Usage]:
        """Return how this node has used the commands of the keyspace."""
        return self.slow_log.meter.usage()

    def settings(self) -> Mapping[str, int]:
        """Return the replicated settings."""
        return self._keyspace.settings() if self._keyspace else {}

    def reconfigure(self, config: Config) -> None:
        """Use another configuration from now on."""
        self.node_config = config
        self.client_config = config.client
        self.key_events.follow_setting()
        self.slow_log.configure()
        self.tracking.limit(config.client.tracking_keys_max)

    def snapshot_now(self) -> Deferred:
        """Flush the state to disk and delete the beginning of the log. The reply comes when this is done."""
        waiting = Deferred()

        def done() -> None:
            self.saves -= 1
            waiting.resolve(OK)

        self.saves += 1
        self.node.compact(done)
        return waiting

    @property
    def last_save_s(self) -> int:
        """When the state was last written to disk, or the process began."""
        return self.node.states.flushed_s

    def shut_down(self) -> bool:
        """Begin to stop the process, if this server may do that."""
        if self._stop is None:
            return False
        self._stop()
        return True

    def snapshots(self) -> Iterable[SnapshotStatus]:
        """Return the snapshots that this node keeps."""
        return status.snapshots(self.node)

    def transfer_leadership(self, to: NodeId) -> Reply | Deferred:
        """Hand leadership over. The reply comes when this has succeeded or failed."""
        return transfer_leadership(self.node, to)

    # -- Own -----------------------------------------------------------------------------------------

    def accept(self) -> ClientConnection:
        """Make the protocol object for a new connection."""
        client = super().accept()
        if self.monitors:
            client.show = self.monitors.show
        return client

    def _keeps_channels(self, client: ClientConnection) -> bool:
        """Return whether a client may listen to all channels that it has subscribed to."""
        subscriptions, user = self.subscriptions, client.user
        return all(
            user.allows_channel(name, is_pattern=names is subscriptions.patterns)
            for names in (subscriptions.channels, subscriptions.shard_channels, subscriptions.patterns)
            for name in names.of(client)
        )

    def _tick(self) -> None:
        super()._tick()
        self._interests.tick()

    def _report_commit(self, follower: NodeId) -> None:
        self.driver.wake()
        self.replica.leading.report_commit(follower)

    def _certain_copies(self) -> int:
        configuration = self.replica.status().raft.configuration
        return certain_copies(configuration.voters() if configuration else (), self.node.node_id)

    def _monitors_changed(self) -> None:
        for client in self._clients.values():
            client.show = self.monitors.show if self.monitors else None
        if self._keyspace is not None:
            self._keyspace.show_scripts(self.monitors.show_script if self.monitors else None)

    def _subscriptions_used(self, used: bool) -> None:
        """Publish what comes from this node only while somebody could get it."""
        if used:
            self.key_events.start(self.subscriptions.publish)
            self._leader_news.start()
        else:
            self.key_events.stop()
            self._leader_news.stop()

    def _give(self, answers: Iterable[Answer]) -> None:
        """Give the answers of a turn to the clients. A turn that has applied entries may have none."""
        self.accounts.renew_if_changed()  # Some answers may be forbidden by now.
        answers = self.waiting.take_answers(answers)
        self.answer_late()  # Workers come first, so that they wait again when the next pushes arrive.
        give(answers)
        self.answer_late()
        self.resume_paused()
