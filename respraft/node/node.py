"""The consensus part of a node: a replica with its storage, its driver and its connections to the peers.

    node = ConsensusNode(config, machine)    open the data directory and check it; nothing runs yet
    await node.listen()                      listen on the peer port
    node.start()                             begin to handle input and to connect to the peers
    node.chores()                            call them a few times a second (`services/consensus.py`)
    await node.stop()                        end all that, and flush the state
    node.close()                             close the files

The Redis server (`server/`) and the library (`library/`) are built on this class. They pass bundles of
commands to `submit`, each with a `NodeClient` that gets the answer. This package knows no Redis commands.

The process may be killed at any moment. The next start then replays the log entries after the last flush.
"""

import asyncio
import contextlib
import logging
import random
import secrets
import shutil
import sys
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NoReturn

from respraft.config import SECRETS_MAX, Config, is_wildcard
from respraft.config.file_watch import Poll
from respraft.config.memory import index_bytes
from respraft.config.open_files import shares
from respraft.config.secrets import SecretFile
from respraft.net.certificates import certificates_of
from respraft.net.resolver import NameCheck
from respraft.net.tls import ToPeers
from respraft.node.defects import Defects
from respraft.node.disk_probe import DiskProbes
from respraft.node.driver import Driver
from respraft.node.fatal import die_in_doubt, die_of_log, die_of_state
from respraft.node.held_level import check_hold
from respraft.node.housekeeping import Housekeeping, as_buffered
from respraft.node.interface import BusReceiver, EffectReceiver, NodeClient, SystemClocks
from respraft.node.log_writer import StoreWriter
from respraft.node.replies import give
from respraft.node.retention_log import log_loss
from respraft.node.rollback_note import RollbackNote
from respraft.node.snapshots import StateThread
from respraft.node.startup import check_format, check_state, start_replica
from respraft.node.status_log import StatusLog
from respraft.node.trust import PeerTrust
from respraft.peer.callers import Callers
from respraft.peer.codec import Codec, PeerProtocolError
from respraft.peer.group_link import GroupLink
from respraft.peer.interface import Caller, Introduction, Objection
from respraft.peer.interface import Identity as PeerSelf
from respraft.peer.network import PeerNetwork, refuse_group
from respraft.raft.message import NOBODY, HeartbeatRequest, NodeId
from respraft.raft.ready import NotLeader, TransferRefused
from respraft.raft.violations import Violation
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.compaction import margin_bytes
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.conf_change import Action
from respraft.replica.message import BusMessage
from respraft.replica.retention import SMALL_STATE_BYTES, Disk, room_for_log
from respraft.replica.state_machine import Effect, Machine
from respraft.replica.status import ReplicaMessage, ReplicaStatus
from respraft.storage.directory import DataDirectory, lacks_hard_links
from respraft.storage.disk_waits import DiskWaits
from respraft.storage.files import File
from respraft.storage.interface import LogStore
from respraft.storage.log import open_log
from respraft.storage.log_check import CHECKED_BYTES_MAX
from respraft.storage.log_head import adopt_log, start_log
from respraft.storage.read_ahead import ReadAhead
from respraft.storage.rejoin import check_copy, give_up_copy
from respraft.storage.state import RocksStateStore
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_interface import StateStore, StoreSize
from respraft.storage.state_thread import ThreadedStateStore

SILENT_TICKS: Final = 300
"""A follower that has not answered for so long is away, although it is connected."""

REFUSED_REPEAT_S: Final = 30.0
"""How often a node that the cluster refuses logs the reason, so that it is near the end of the log."""

_log: Final = logging.getLogger("respraft.node")


class ConsensusNode[M: Machine]:
    """One node, from its data directory to its peers. Call it only on the thread of its event loop."""

    driver: Driver
    """Exists from `listen` on, like `network` and `states`."""
    network: PeerNetwork[ReplicaMessage]
    states: StateThread

    def __init__(
        self,
        config: Config,
        machine: Callable[[StateStore], M],
        *,
        log_store: LogStore | None = None,
        failed: Callable[[BaseException], None] | None = None,
        arithmetic: int = 0,
        check: Callable[[StateStore, LogStore], None] = lambda _store, _log_store: None,
    ) -> None:
        """Open the data directory and create the replica from it. Needs no event loop.

        Args:
            config: This node's configuration. From the sections `client` and `http` the node uses only the
                limits on commands in progress.
            machine: Creates the state machine on a store. The node opens and closes the store.
            log_store: An open log, which the caller closes. None: the log in the data directory.
            failed: Called once, on the loop, after the node has stopped because of a storage error or an
                unexpected error. The node then answers no more clients. None: such an error ends the process.
            arithmetic: See `Identity.arithmetic`.
            check: Sees state and log before the state machine does, and may raise StartRefused.

        Raises:
            StartRefused: The node must not start with this directory. Nothing was changed.
            StorageFailed: The directory or a database cannot be opened.
        """
        self.config = config
        self.certificates = certificates_of(config)
        """For all ports of the node."""
        self._effects: EffectReceiver | None = None
        self.bus: BusReceiver | None = None
        self.serve_group: Callable[[GroupLink], None] = refuse_group
        """Gets the links that other groups of a sharded cluster have dialled, and inquiries."""
        self._arithmetic = arithmetic
        self.failure: BaseException | None = None
        """The error that has stopped the node."""
        self._failed = failed
        self._refusal_logged_s = 0.0
        self._has_driver = False  # `listen` has created driver, network and states.
        self._closing: asyncio.Task[None] | None = None  # Closes a node that has failed.
        self._defects = Defects()  # Of the node's threads.
        self.callers: Final = Callers(time.monotonic)
        self.when_refused: Callable[[NodeId], None] = lambda _peer: None
        """Is called whenever the node at a peer's address refuses this one."""
        self.when_claimed: Callable[[], None] = lambda: None
        """Is called with a proof that this node belongs in a group of a sharded cluster."""
        self.check_received: Callable[[StateStore], None] = lambda _store: None
        """Sees the state of another node before it is installed, and may raise StartRefused."""
        self.needs_login: Callable[[], bool] = lambda: False
        """Tells whether clients need a password."""
        self.is_stopping = False
        """The owner sets it when the node is told to stop. Lost peers are no warning from then on."""
        self._announcer = StatusLog(config, clock=time.monotonic)
        self.names: Final = NameCheck()
        self._housekeeping = Housekeeping(margin_bytes(config.raft), time.monotonic())
        self._secret_file = SecretFile("cluster.secret_file", config.cluster.secret_file, SECRETS_MAX)
        self._credentials = self._polls()
        with contextlib.ExitStack() as opened:
            check_copy(config.node.data_dir)
            check_hold(config, log_store)
            if log_store is None:
                log_store = log = open_log(
                    config.node.data_dir,
                    config.node.id,
                    config.cluster.id,
                    memory_bytes=config.node.memory_bytes,
                    checked_bytes_max=CHECKED_BYTES_MAX,
                )
                opened.callback(log.close)
                log.allow_payload_files()
            else:
                opened.callback(DataDirectory(config.node.data_dir).close)
                start_log(log_store, config.node.id, config.cluster.id)
            self.log_store = log_store
            self._states = StateDirectories(config.node.data_dir)
            number = log_store.state_number()
            check_state(config.node.data_dir, number, log_store.first_index(), log_store.last_index())
            self._store: StateStore = self._open_state(number)
            opened.callback(self._close_state)
            check(self._store, log_store)
            self.machine = machine(self._store)
            self._buffered = as_buffered(self.machine)
            self.replica = start_replica(config, self.log_store, self.machine)
            self.trust: Final = PeerTrust(
                config, self.certificates, self.replica, log_store, self._needs_login
            )
            self.replica.membership.needs_names = self.needs_names
            stored = self.replica.status().applied_configuration
            self._known_ids = {each.id for each in config.cluster.members} | (
                stored.ids() if stored else set()
            )
            self._rollback_note = RollbackNote(config.node.data_dir, self.replica.membership)
            self._interrupted = self._states.interrupted(number)
            self._states.clean(number, self._interrupted)
            self._opened = opened.pop_all()
        self.lacks_hard_links: Final = lacks_hard_links(config.node.data_dir)
        """Whether the file system of the data directory refuses them. Every checkpoint needs them."""

    # -- Start and stop ------------------------------------------------------------------------------

    async def listen(self) -> None:
        """Listen on the peer port. The node changes nothing before `start`.

        So the caller can open its other ports first, and give up if one of them is in use.

        Raises:
            OSError: The address is in use or not available.
            StartRefused: The node has peers, and its TLS files cannot serve them.
        """
        self.trust.check_start()
        self._loop = loop = asyncio.get_running_loop()
        self.states = self._new_states()
        self.network = self._new_network()
        self.driver = Driver(
            loop=loop,
            clocks=SystemClocks(),
            replica=self.replica,
            log_writer=StoreWriter(
                loop, self.log_store, die=die_of_log if self._failed is None else self._fail_on_thread
            ),
            links=self.network,
            states=self.states,
            deliver=give,
            report=self._report,
            die=die_in_doubt if self._failed is None else self._fail_on_loop,
        )
        data_dir = self.config.node.data_dir
        self._probes = DiskProbes(
            self.replica.health,
            log=data_dir / File.LOG,
            state=data_dir / File.STATES,
            flush=self._flush_under_way,
            report_defect=self._defects.report,
        )
        self._has_driver = True
        if self.config.peer.listen:
            await self.network.start(self.config.peer.listen)

    def attach(self, give: Callable[[Iterable[Answer]], None], effects: EffectReceiver) -> None:
        """Let a server have the answers of each turn, and the effects of applied commands."""
        self.driver.deliver = give
        self._effects = effects

    def start(self) -> None:
        """Begin to handle input and to connect to the peers. Call it after `listen`."""
        if self.lacks_hard_links:
            _log.warning(
                "the file system of %s has no hard links, so backups, snapshots for other nodes and long "
                "commands can fail. Stop the node, and move the directory to ext4 or XFS",
                self.config.node.data_dir,
            )
        self.trust.save()
        self.driver.start()
        self._observe_disk()
        self._probes.start()

    def chores(self) -> list[Callable[[], None]]:
        """Return what the owner must call regularly. Each works even if the others fail."""
        return [
            self.read_credentials,
            lambda: self._announcer.log_changes(
                self.replica.status(), self._connected(), is_stopping=self.is_stopping
            ),
            self._check_names,
            self._observe_disk,
            lambda: self._keep_house(self.replica.status(), self._connected()),
            self._rollback_note.update,
            self.trust.save,
            self._defects.raise_last,
        ]

    def fail_of_storage(self) -> None:
        """Stop because of the storage error that is being handled. Any thread may call this."""
        if self._failed is None:
            die_of_state()
        self._fail_on_thread()

    async def stop(self) -> None:
        """Stop the node and flush the state. May be called at any point after the constructor.

        Commands in progress get no answer, so the caller waits for them first. A node that has failed does
        not flush: its state may be wrong, and the next start creates it again from the log.
        """
        if self._closing is not None:
            await self._closing
            return
        if self._has_driver:
            self.driver.stop()
            self.replica.end_workers()
            await self._close_ends()
        self.machine.flush()

    def close(self) -> None:
        """Close the files. This is the last call."""
        self._opened.close()

    # -- Commands ------------------------------------------------------------------------------------

    def submit(self, bundle: Bundle) -> Refusal | None:
        """Take a client's bundle of commands. Its client is a `NodeClient`. See `Replica.submit`."""
        return self.driver.submit(bundle)

    def transfer_leadership(self, to: NodeId, client: NodeClient) -> None:
        """Transfer leadership from this node to another one. See `Replica.transfer_leadership`."""
        self.driver.wake()
        self.replica.transfer_leadership(to, client)

    def ask_for_transfer(self, to: NodeId, client: NodeClient) -> None:
        """Transfer leadership from any node to node `to`. See `Replica.ask_for_transfer`."""
        self.driver.wake()
        self.replica.ask_for_transfer(to, client)

    def kill_long_write(self, client: NodeClient) -> bool:
        """Ask the leader to drop the long write. See `Gate.kill`."""
        self.driver.wake()
        return self.replica.kill_long_write(client)

    async def hand_over(self, to: NodeId = NOBODY) -> None:
        """If this node leads, transfer leadership to `to` (NOBODY: the best voter), and wait."""
        end = _EndOfTransfer()
        with contextlib.suppress(NotLeader, TransferRefused):
            self.transfer_leadership(to, end)
            await end.reached.wait()

    def compact(self, done: Callable[[], None], *, for_absent: bool = False) -> None:
        """Flush the state, remove the log entries that no connected node needs any more, then call `done`.

        `for_absent` keeps what absent members need, and the margin, unless a snapshot is small.
        """
        self.states.when_flushed(done)
        self.driver.wake()
        snapshots = self.replica.snapshots
        is_large = snapshots.retention.disk.state_bytes > SMALL_STATE_BYTES
        snapshots.want_flush(compact_all=not (for_absent and is_large))

    # -- Membership ----------------------------------------------------------------------------------

    @property
    def node_id(self) -> NodeId:
        """This node's id in its cluster, or NOBODY if it has none yet."""
        return self.replica.identity.node_id

    @property
    def dead_bytes(self) -> int:
        """See `StateStore.dead_bytes`."""
        return self._store.dead_bytes()

    def state_size(self) -> StoreSize:
        """See `StateStore.size`."""
        return self._store.size()

    @property
    def cluster_id(self) -> str:
        """The name of this node's cluster, or "" if it has none yet."""
        return self.log_store.identity().cluster_id

    @property
    def secret(self) -> bytes | None:
        """The cluster secret in use."""
        return self.network.secret if self._has_driver else self.config.cluster.secret.encode() or None

    def needs_names(self) -> bool:
        """Tell whether anybody who lacks the clients' password can pass a handshake on the peer port."""
        cluster = self.config.cluster
        return (not cluster.secret or cluster.secret_optional) and self.needs_login()

    def adopt(self, node_id: NodeId, cluster_id: str, *, replaces: NodeId = NOBODY) -> None:
        """Set id and cluster of this node, durably. Only for a node that was never in a cluster."""
        adopt_log(self.log_store, node_id, cluster_id, replaces)
        self.replica.adopt(node_id)
        self.states.adopt(node_id)
        self.network.adopt(self._peer_self())

    def found(self, peer: str, client: str) -> None:
        """Found a cluster with this node as its only member. See `Membership.found`."""
        self.driver.wake()
        self.replica.membership.found(peer, client)

    def form(self) -> None:
        """Form the cluster of the listed members, because no other one answers. See `Membership.form`."""
        self.driver.wake()
        self.replica.membership.form(none_answers=True)

    def contact(self, members: Mapping[NodeId, str]) -> None:
        """Connect to the members of the cluster that this node joins. See `Membership.contact`."""
        self.driver.wake()
        self.replica.membership.contact(members)

    def change_members(self, action: Action, client: NodeClient, timeout_ms: float) -> Refusal | None:
        """Ask the leader to change the members. See `Membership.ask`."""
        self.driver.wake()
        return self.replica.membership.ask(client, action, self.driver.now_ms, timeout_ms)

    # -- peer.Gatekeeper and peer.Receiver -----------------------------------------------------------

    def check(self, peer: Introduction) -> Objection | None:
        """See `Gatekeeper`."""
        self.driver.wake()  # The peer may have told a new address, and the turn connects to it.
        if not self.cluster_id and self.needs_names():
            return Objection("this node belongs to no cluster, and nobody has told it to join one")
        objection = self.replica.check_peer(_identity_of(peer))
        if objection is None:
            return None
        return Objection(objection.text, removed=objection.removed, older_copy=objection.older_copy)

    def origin(self) -> int:
        """See `Introduction.origin`."""
        return self.replica.membership.origin

    def founders(self) -> tuple[int, ...]:
        """See `Introduction.founders`."""
        return self.replica.membership.founders

    def own_address(self) -> tuple[str, int]:
        """See `Introduction.address` and `configured_at`."""
        return self.replica.membership.own_address

    def committed_address(self) -> str:
        """See `Introduction.committed_address`."""
        return self.replica.membership.committed_address

    def log_is_empty(self) -> bool:
        """See `Introduction.empty`."""
        return self.replica.status().raft.last_index == 0

    def on_message(self, sender: NodeId, incarnation: int, message: ReplicaMessage) -> None:
        """See `Receiver`."""
        if self.failure is not None:
            return
        if type(message) is BusMessage:
            self._take_bus_message(sender, incarnation, message)
            return
        try:
            self.driver.received(sender, incarnation, message)
        except Violation as violation:
            raise PeerProtocolError(f"node {sender} breaks the rules of Raft: {violation}") from violation
        if type(message) is HeartbeatRequest:
            self._rollback_note.update()

    def on_link_up(self, peer: Introduction) -> None:
        """See `Receiver`."""
        self.driver.wake()
        self.replica.link_up(_identity_of(peer))
        self.callers.forget(peer.node_id, peer.origin)
        self._announcer.compare_arithmetic(self._arithmetic, peer)
        if self.bus is not None:
            self.bus.link_up(peer.node_id)

    def on_link_down(self, peer: NodeId, *, by_peer: bool) -> None:
        """See `Receiver`."""
        self.driver.wake()
        self.replica.link_down(peer)
        if self.bus is not None:
            self.bus.link_down(peer)

    def on_refused(self, peer: NodeId, objection: Objection) -> None:
        """See `Receiver`. Logs the reason if the whole cluster refuses this node."""
        self.driver.wake()
        self.when_refused(peer)
        if objection.older_copy:
            self.replica.membership.give_up_vote()
            give_up_copy(self.config.node.data_dir, objection.text)
        self.replica.refused(peer, objection.text, removed=objection.removed)
        is_refused = self.replica.membership.refused and not self.replica.membership.is_superseded
        if is_refused and time.monotonic() - self._refusal_logged_s > REFUSED_REPEAT_S:
            self._refusal_logged_s = time.monotonic()
            _log.error("the cluster refuses this node, so it serves no clients: %s", objection.text)

    def on_dial_refused(self, peer: NodeId) -> None:
        """See `Receiver`. If both connections were closed by the peer as well, its process has ended."""
        if self.network.ended_by_peer(peer):
            self.driver.wake()
            self.replica.peer_gone(peer)

    def notify(self, to: NodeId, data: bytes) -> None:
        """Send a bus message to the server of another node. It may be lost."""
        self.network.send(to, BusMessage(self.node_id, data))
        self.network.flush()

    # -- Private -------------------------------------------------------------------------------------

    def _needs_login(self) -> bool:
        return self.needs_login()

    def _take_bus_message(self, sender: NodeId, incarnation: int, message: BusMessage) -> None:
        if self.bus is None or not self.replica.membership.heeds(sender, incarnation, message):
            return
        try:
            self.bus.on_bus_message(sender, message.data)
        except ValueError as error:
            raise PeerProtocolError(f"node {sender} has sent an invalid bus message: {error}") from error

    def _open_state(self, number: int) -> StateStore:
        storage, path = self.config.storage, self._states.path(number)
        store = RocksStateStore(
            path,
            write_buffer_bytes=2 * storage.state_write_buffer_bytes,  # Twice the size: see `write_down`.
            block_cache_bytes=storage.block_cache_bytes,
            memory_bytes=self.config.node.memory_bytes,
            index_bytes_max=index_bytes(self.config),
            open_files=shares().state + shares().more_state(self.config),
        )
        try:
            check_format(store, path, self.log_store if number == self.log_store.state_number() else None)
            self.check_received(store)
        except BaseException:
            store.close()
            raise
        store.reclaimer.start(self._defects.report)
        store.allow_blob_files()
        return ThreadedStateStore(store, ahead=ReadAhead(store.get_many), waits=DiskWaits(self._keep_alive))

    def _check_names(self) -> None:
        answering = [
            each.address for each in self.network.status().values() if each.connected or each.accepted
        ]
        self.names.look(answering, own=[self.config.announced[0], self.config.peer.listen])

    def _keep_alive(self) -> None:
        if self._has_driver:
            self.driver.keep_alive()

    def _new_network(self) -> PeerNetwork[ReplicaMessage]:
        return PeerNetwork(
            identity=self._peer_self(),
            codec=Codec(ReplicaMessage),
            config=self.config.peer,
            gatekeeper=self,
            is_stopping=lambda: self.is_stopping,
            receiver=self,
            rng=random.Random(secrets.randbits(64)),
            snapshots=self.states,
            serve_group=self._take_group_link,
            called=self._note_caller,
            secret=self.config.cluster.secret.encode() or None,
            secret_optional=self.config.cluster.secret_optional,
            certificates=self.certificates,
            tls=ToPeers(self.config, self.certificates, self.trust.is_strict),
            guard=self.trust,
        )

    def _peer_self(self) -> PeerSelf:
        identity, client = self.log_store.identity(), self.config.announced[1]
        return PeerSelf(
            cluster_id=identity.cluster_id,
            node_id=identity.node_id,
            incarnation=identity.incarnation,
            start_counter=identity.start_counter,
            life=self.replica.identity.nonce,
            level=self.replica.identity.level,
            arithmetic=self._arithmetic,
            held_level=self.config.cluster.feature_level_max,
            client="" if client and is_wildcard(client) else client,
            has_password=bool(self.config.client.requirepass),
        )

    def _new_states(self) -> StateThread:
        return StateThread(
            node_id=self.node_id,
            replica=self.replica,
            machine=self.machine,
            store=self._store,
            number=self.log_store.state_number(),
            directories=self._states,
            network=lambda: self.network,
            open_store=self._open_state,
            replaced=self._state_replaced,
            die=self.fail_of_storage,
            interrupted=self._interrupted,
        )

    def _close_state(self) -> None:
        self._store.close()  # An installed snapshot may have replaced the first store.

    def _flush_under_way(self) -> int:
        store = self._store
        return store.flush_number if isinstance(store, ThreadedStateStore) else 0

    def _state_replaced(self, store: StateStore) -> None:
        self._store = store

    def _take_group_link(self, link: GroupLink) -> None:
        self.serve_group(link)

    def _note_caller(self, caller: Caller) -> None:
        self.callers.note(caller if self.needs_names() else replace(caller, is_trusted=True))

    def _report(self, effects: Sequence[Effect], missed: bool) -> None:
        if self._effects is None:
            return
        if missed:
            self._effects.on_effects_missed()
        if effects:
            self._effects.on_effects(effects)

    def _fail_on_loop(self) -> NoReturn:
        """Stop after an exception inside the replica, whose state in memory may be wrong now."""
        error = sys.exception()
        assert error is not None, "called while an exception is handled"
        self.fail(error)
        raise error

    def _fail_on_thread(self) -> None:
        """Stop after a failed log write or flush. Called on the thread of that write."""
        error = sys.exception()
        assert error is not None, "called while an exception is handled"
        self._loop.call_soon_threadsafe(self.fail, error)

    def fail(self, error: BaseException) -> None:
        """Stop without a flush, and call `failed`."""
        if self.failure is None and self._failed is not None:
            self.failure = error
            if isinstance(error, Exception):
                _log.critical("the node stops because of an error: %s", error, exc_info=error)
            else:
                _log.warning("%r has interrupted the node, so its next start replays the log", error)
            self.driver.stop()
            self._closing = self._loop.create_task(self._close_ends())
            self._failed(error)

    async def _close_ends(self) -> None:
        self._probes.stop()
        await self.network.close()
        await self.states.close()

    def _observe_disk(self) -> None:
        """Let the sizes of state, log and disk decide how much log is kept."""
        snapshots, log_bytes = self.replica.snapshots, self.log_store.status().size_bytes
        room = snapshots.retention.disk.room_bytes
        with contextlib.suppress(OSError):  # If the disk has failed, the next write fails as well.
            free = shutil.disk_usage(self.config.node.data_dir).free
            room = room_for_log(log_bytes, free, self.config.storage.free_bytes_min)
            self.states.review_interrupted(is_disk_short=free < self.config.storage.free_bytes_min)
        disk = Disk(self._store.size().file_bytes, log_bytes, room)
        if snapshots.observe(disk):
            self.driver.wake()
        for loss in snapshots.retention.take_losses():
            log_loss(loss)
            if loss.after_snapshot and self.replica.leading.active:
                self.states.note_failure(loss.member, f"it could not catch up afterwards: {loss.reason}")
        self.states.report_arrival()

    def _connected(self) -> list[NodeId]:
        return [peer.peer for peer in self.network.status().values() if peer.connected]

    def _keep_house(self, status: ReplicaStatus, connected: Collection[NodeId]) -> None:
        housekeeping, snapshots, now_s = self._housekeeping, self.replica.snapshots, time.monotonic()
        if self.failure is not None or status.state_is_wrong:
            return
        applied = status.applied_index
        # `respraft repair` finds the other members in the settings, and in the state on disk.
        ids = status.applied_configuration.ids() if status.applied_configuration else frozenset()
        has_new_members, self._known_ids = not ids <= {self.node_id, *self._known_ids}, self._known_ids | ids
        is_due = housekeeping.flush_is_due(applied, status.durable.index, now_s) or has_new_members
        if is_due and self._buffered is not None:
            self.driver.wake()
            snapshots.want_flush(compact_all=False)
        if housekeeping.is_quiet(now_s):
            self._store.reclaim_soon()
        if housekeeping.aging_is_due(now_s) and self._buffered is not None:
            self._buffered.age_cache()
        raft = status.raft
        members = {member.id for member in raft.configuration.members} if raft.configuration else set()
        silent = {peer.id for peer in raft.peers if peer.heard_ticks_ago > SILENT_TICKS}
        all_there = members <= {self.node_id, *connected} - silent
        log_bytes = snapshots.retention.disk.log_bytes
        if index := housekeeping.unneeded_index(applied, log_bytes, now_s, all_there=all_there):
            self.driver.wake()
            snapshots.drop_margin(index)

    def read_credentials(self, *, forced: bool = False) -> None:
        """Begin to read the TLS files and the cluster secret again if they have changed, or if `forced`."""
        for poll in self._credentials:
            poll.begin(forced=forced)

    def _polls(self) -> list[Poll]:
        polls, tls = [], self.config.tls
        if self.certificates is not None:
            names = ", ".join(filter(None, (tls.certificate_file, tls.key_file, tls.ca_file)))
            polls.append(Poll(f"a file of [tls] ({names})", self.certificates.watch))
        if name := self.config.cluster.secret_file:
            polls.append(Poll(f"cluster.secret_file ({name})", self._read_secret))
        return polls

    def _read_secret(self, *, forced: bool) -> None:
        secret = self._secret_file.changed(forced=forced)
        if secret is not None:
            self.network.secret = secret.encode()


def _identity_of(peer: Introduction) -> PeerIdentity:
    return PeerIdentity(
        peer.node_id,
        peer.incarnation,
        peer.empty,
        peer.origin,
        peer.address,
        peer.configured_at,
        peer.founders,
        peer.life,
        peer.level,
        peer.held_level,
        peer.committed_address,
    )


class _EndOfTransfer(NodeClient):
    """Waits until a transfer of leadership has succeeded or failed."""

    def __init__(self) -> None:
        self.reached = asyncio.Event()

    def answer(self, _answer: Answer) -> None:
        self.reached.set()

    def abort(self) -> None:
        """Never called, because `answer` cannot fail."""
