"""A node of a cluster in your own asyncio program. `blocking.py` has the same node for other programs.

    node = respraft.AsyncNode(Bank(), respraft.Configuration(id=1, directory="data/1", members=members))
    async with node:
        print(await node.call(Bank.add, "ada", 5))

Every node accepts writes and reads, and finds the leader by itself. An acknowledged write is on the disks of
a majority, and is executed once on every node. Reads are linearizable: they see all writes that were
acknowledged before.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from dataclasses import replace
from types import TracebackType
from typing import Any, Concatenate, Final, Generic, Self

import msgspec

from respraft import assembly
from respraft.bootstrap.former_peers import FormerPeers
from respraft.config import Config, ConfigError
from respraft.config.memory import fitted, host_bytes
from respraft.config.open_files import shares, with_room_for_clients
from respraft.engine.catalog.table import CommandTable
from respraft.library.adapter import Fresh, UserMachine, is_of_earlier_release
from respraft.library.agreement import Agreement
from respraft.library.attributes import defaults_with_equal_unions, share_what_is_no_state
from respraft.library.call import Call, error_of, node_failed, typed_error
from respraft.library.configuration import Configuration, Member
from respraft.library.directory import has_commands_to_repeat, refuse_server, refuse_snapshot_of_server
from respraft.library.dispatch import NO_NAME, NOT_YET
from respraft.library.divergence import MANUAL, StateCheck
from respraft.library.errors import (
    ChangeRefused,
    CommandError,
    Loading,
    NoLeader,
    NotLeader,
    NotMember,
    OutcomeUnknown,
    SnapshotFailed,
    Stopped,
)
from respraft.library.inspection import Entry, Status, entry_of, status_of
from respraft.library.machine import Context, Machine
from respraft.library.methods import DEFINITIONS, Method, Methods, checked_size
from respraft.library.variables import M, P, R
from respraft.library.waiting import Freshness, Lead, Waits, Watch
from respraft.net.certificates import certificates_of
from respraft.node.node import ConsensusNode
from respraft.node.preflight import exposures, http_exposure
from respraft.node.trust import check_new_node
from respraft.raft import ready as raft
from respraft.raft.configuration import Member as RaftMember
from respraft.raft.message import NOBODY, Index, NodeId
from respraft.raft.quorum import Quorum
from respraft.replica.answer import Refusal
from respraft.replica.membership.conf_change import SetMembers
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.resp.errors import ReplyError
from respraft.runtime.jobs import until
from respraft.runtime.services import Service, Services
from respraft.server.commands.table import EVERY_SERVER
from respraft.server.ports import ClientPorts
from respraft.services.integrity.fingerprint_check import FingerprintCheck
from respraft.storage.interface import DirectoryInUse, LogStore, StartRefused
from respraft.storage.state_interface import StateStore

COMMAND_OVERHEAD_BYTES: Final = 16
"""Added to the size of each command, for the limit on commands in progress."""

CHANGE_S: Final = 60.0
"""Default timeout for a change of members. New members receive the whole state first."""

DRAIN_S: Final = 5.0
"""How long a stopping node waits for commands in progress."""

CATCH_UP_S: Final = 1.0
"""How long it waits to apply all acknowledged writes, so that the next code need not."""

PAUSE_S: Final = 0.02
PAUSE_S_MAX: Final = 0.25
"""Between two tries of a call that was not executed. The pause doubles."""

STAGGER: Final = 0.3
"""A node takes its snapshots earlier by up to this share, by its id. So nodes do not pause together."""

_SOUGHT: Final = (
    "a cluster seeks a member with this id at this address, so this node founds no second one. If it has "
    "lost its directory, give it a new id and `join` instead of `members`, and call set_members on a member"
)

_log: Final = logging.getLogger("respraft.library")


class AsyncNode(Generic[M]):
    """A node of a cluster. Call all methods on the event loop on which you call `start`."""

    def __init__(
        self, machine: M, configuration: Configuration, *, log_store: LogStore | None = None
    ) -> None:
        """Prepare a node. It does nothing before `start`.

        Args:
            machine: A new state machine, with the same state on every node. Use it only through the node from
                now on.
            configuration: The configuration of this node.
            log_store: Where the node stores its Raft log. Close it yourself after `stop`. None: in RocksDB,
                in the directory of the configuration. The state is always stored there.

        Raises:
            ConfigError: A value of the configuration is invalid. The message says what is valid.
            SnapshotFailed: The state machine could not create a snapshot.
            TypeError: A typed method has an annotation that msgspec does not support.
            ValueError: A command of the state machine has the name of a command that every node has.
        """
        if not isinstance(machine, Machine):
            raise TypeError(
                f"{machine!r} is no object of a subclass of respraft.Machine. Pass Bank(), not Bank"
            )
        if 0 < configuration.version_max < machine.__oldest_version__:
            raise ConfigError(
                "version_max is below the oldest_version of the state machine: raise or remove it"
            )
        self._methods = Methods(type(machine))
        own = [each.spec for each in machine.own_commands]
        taken = {spec.name for spec in EVERY_SERVER} & {spec.name for spec in own}
        if taken:
            names = ", ".join(sorted(name.decode("ascii") for name in taken))
            raise ValueError(
                f"the machine cannot define {names}: every node already has a command with this name"
            )
        typed = [each for each in DEFINITIONS if all(each.name != spec.name for spec in own)]
        self._table = CommandTable([*EVERY_SERVER, *own, *(typed if self._methods.by_name else ())])
        self._machine = machine
        share_what_is_no_state(machine)
        self._fresh = Fresh.of(machine)
        self._configuration = configuration
        self._stagger = 1 - STAGGER * (configuration.id * 0.618 % 1)
        config = _within_open_files(fitted(configuration.to_config(), host_bytes()))
        self._config = _flushing_earlier(config, self._stagger)
        self._log_store = log_store
        self._node: ConsensusNode[UserMachine] | None = None
        self._services: Services
        self._waits = Waits(self._serving, self._call)
        self._agreement: Agreement
        self._checks: tuple[StateCheck, FingerprintCheck]
        self._home: tuple[int, asyncio.AbstractEventLoop] | None = None  # Where it runs.
        self._ports: ClientPorts | None = None
        self._stopped: asyncio.Event | None = None
        self._calls: set[Call] = set()
        self._former_peers: FormerPeers
        self._ended = "the node has not been started"  # Why it is not running.

    # -- Start and stop -------------------------------------------------------------------------------

    async def start(self) -> None:
        """Open the directory, listen on the ports, and connect to the other nodes.

        There may be no leader yet. Writes and reads wait for one. A new cluster forms when all of its members
        run. An only member waits 1.5 seconds at its first start, in case former peers dial it. After `stop`
        you can start the node again.

        Raises:
            StartRefused: The node must not use this directory. The message says why, and what to do.
            ConfigError: The first members of a new cluster include a learner, or `client_tls` of a new node
                cannot serve its peers.
            StorageFailed: The directory cannot be opened.
            OSError: An address or the Unix socket is in use or not available.
        """
        if self._node is not None:
            raise RuntimeError("the node is running already")
        if self._config.implies_peer_tls:
            await asyncio.to_thread(self._check_tls)
        # Opening continues if the caller cancels `start`. Then the directory must be closed again.
        opening = asyncio.ensure_future(
            asyncio.to_thread(
                ConsensusNode,
                self._config,
                self._user_machine,
                log_store=self._log_store,
                failed=self._failed,
                check=self._prepare_directory,
            )
        )
        try:
            node = await asyncio.shield(opening)
        except asyncio.CancelledError:
            opening.add_done_callback(_close_unused)
            raise
        except DirectoryInUse:
            raise DirectoryInUse(
                f"data directory {self._config.node.data_dir} is in use by another process. Each node needs "
                "its own. If a web server starts several workers, run the node in a process of its own, and "
                "let the workers use respraft.Client"
            ) from None
        node.check_received = lambda store: refuse_snapshot_of_server(store.get)
        for exposure in exposures(self._config):
            _log.warning("%s", exposure)
        if note := http_exposure(self._config):
            _log.info("%s", note)
        self._services = services = Services(node)
        try:
            self._former_peers = FormerPeers(node)
            await node.listen()
            self._former_peers.begin()
            members = self._configuration.members
            if len(members) == 1 and await self._is_sought(node, members[0]):
                raise StartRefused(_SOUGHT)
            listed, self._ports = assembly.of_library(services, self._table)
            services.add([*listed, *self._own_services(node)])
            await services.open()
            if node.replica.membership.joining:
                node.contact({each.id: each.peer for each in self._configuration.join})
            services.start()
        except BaseException:
            await self._close(node)
            raise
        self._node, self._home = node, (os.getpid(), asyncio.get_running_loop())

    def _check_tls(self) -> None:
        check_new_node(self._config, certificates_of(self._config), joins=bool(self._configuration.join))

    async def stop(self) -> None:
        """Finish calls in progress, flush the state, compact the log and close all files.

        If this node is the leader, another node becomes the leader first.

        Calls that are not finished in 5 seconds raise OutcomeUnknown. If the node is not running, this does
        nothing.
        """
        if self._home is not None and self._home[0] != os.getpid():
            return
        node, self._node = self._node, None
        if node is None:
            if self._stopped is not None and not self._stopped.is_set():
                await self._stopped.wait()
            return
        self._ended, self._stopped = "the node has been stopped", asyncio.Event()
        self._waits.end_leads()
        try:
            if node.failure is None:
                await self._drain(node)
        finally:  # Also if the caller is cancelled.
            for call in list(self._calls):
                call.fail(OutcomeUnknown("the node was stopped before it had the reply"))
            try:
                await self._close(node)
            finally:
                self._stopped.set()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.stop()

    # -- Commands ------------------------------------------------------------------------------------

    async def call(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """Call a typed method, and return a copy of its result: `await node.call(Bank.add, "ada", 5)`.

        A write is executed once on every node. A read sees all writes that were acknowledged before. The node
        calls its own method with the name of `method`, which may also have `command` and annotations.

        Raises:
            TypeError: The arguments do not fit the annotations. Nothing was executed.
            CommandError: The method refused the call or raised an exception. Nothing was changed.
            NotUpgraded: Some member does not have the method or an argument yet.
            NotExecuted, OutcomeUnknown, ReplyLost, NodeFailed, ValueError: See `write` and `read`.
        """
        found = self._methods.find(method)
        return await self._call(found, found.pack(args, kwargs), None, stale=False)  # type: ignore[no-any-return]

    def watch(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncGenerator[R]:
        """Yield the result of a typed read, and then each changed one: `async for x in node.watch(...)`.

        The first result is linearizable, so it waits for a leader. The node repeats the read after it has
        applied entries, and once a second. It skips results that a slow consumer has missed, and never goes
        back. A node that is cut off yields nothing new.

        Raises:
            CommandError: The method refused the call or raised an exception. This ends the iteration.
            NotMember, NodeFailed, Stopped: This node does not serve any more.
        """
        return AsyncCalls(self, None, stale=False).watch(method, *args, **kwargs)

    def using(self, *, timeout: float | None = None, stale: bool = False) -> AsyncCalls[M]:
        """Return an object whose `call` and `watch` have options: `node.using(timeout=1).call(...)`.

        Args:
            timeout: How many seconds to wait. For `watch`, that concerns the first result.
            stale: A read accepts a state that is up to `max_stale_ms` old, and needs no leader.
        """
        return AsyncCalls(self, timeout, stale=stale)

    @contextlib.asynccontextmanager
    async def leading(self) -> AsyncIterator[Lead]:
        """Wait until this node leads, and run a block while it does: `async with node.leading() as lead`.

        The state then has all committed writes. When the node loses the leadership or stops, the block is
        cancelled, and the `async with` ends without an exception.

        Raises:
            NotMember, NodeFailed, Stopped: This node does not serve any more.
        """
        async with self._waits.leading() as lead:
            yield lead

    async def write(self, command: bytes, timeout: float | None = None) -> Any:
        """Execute a command once on every node. Return what `Machine.apply` returned on this node.

        Args:
            command: The argument for `apply`.
            timeout: How many seconds to wait. None: `timeout_s` of the configuration.

        Raises:
            CommandError: The state machine refused the command or raised an exception. Nothing was changed.
            NotExecuted: The command was not executed, and will not be: NoLeader, NotMember, Busy, Loading or
                Stopped.
            OutcomeUnknown: The command was sent, but there was no reply in time. It is executed once, or
                never. If you send it again, it may be executed twice.
            ReplyLost: The command was executed once, while this node was not connected.
            NodeFailed: This node has failed and stopped. The command is executed once, or never.
            TypeError: The command is not bytes.
            ValueError: The command is longer than 64 MiB.
        """
        return await self._with_bytes(command, timeout, write=True, stale=False)

    async def read(self, query: bytes, timeout: float | None = None, *, stale: bool = False) -> Any:
        """Return what `read` of the state machine returns on this node.

        The state then contains all writes that were acknowledged before this call.

        Args:
            query: The argument for `read`.
            timeout: How many seconds to wait. None: `timeout_s` of the configuration.
            stale: Accept a state that is up to `max_stale_ms` old. This is faster, and needs no leader.

        Raises:
            CommandError: The state machine refused the query or raised an exception.
            NotExecuted: The node could not make sure that its state is new enough: NoLeader, ReadTimeout,
                NotMember, Busy, Loading or Stopped.
            NodeFailed: This node has failed and stopped.
            ValueError: The query is longer than 64 MiB.
        """
        return await self._with_bytes(query, timeout, write=False, stale=stale)

    async def transfer_leadership(self, to: NodeId | None = None) -> None:
        """Make another node the leader. Writes and reads in progress continue without an error.

        Args:
            to: The new leader, which must be a voter. None: the one with the most complete log.

        Raises:
            NotLeader: This node is not the leader.
            ChangeRefused: No other node can become the leader, or none did so in time.
            NodeFailed, Stopped: This node is not running.
        """
        node = self._running()
        call = Call(node, asyncio.get_running_loop().create_future(), 0)
        try:
            node.transfer_leadership(to or NOBODY, call)
        except raft.NotLeader:
            raise NotLeader(self.leader()) from None
        except raft.TransferRefused as refusal:
            raise ChangeRefused(str(refusal)) from None
        await self._answer_of(call)

    async def set_members(self, members: Sequence[Member], timeout: float = CHANGE_S) -> None:
        """Replace the members of the cluster, in one change. Call this on any node.

        Start new members first. In their configuration, `members` is empty and `join` names the present
        members. They receive the log, and become voters when they have caught up. Until then the old members
        vote. Members that are not in the new list leave the cluster forever. Never use their ids again.

        A node without a cluster founds one with the nodes in the list, if the list contains the node itself.

        Args:
            members: The new list of all members.
            timeout: How many seconds the whole change may take.

        Raises:
            ChangeRefused: Nothing was changed. The message says why: for example, a new node cannot be
                reached, an id is or was in use, or another change is in progress.
            NotExecuted: Nothing was changed: NoLeader, NotMember, Busy or Stopped.
            OutcomeUnknown: The change has not finished in time, but may continue. Call this method again with
                the same list.
            NodeFailed: This node has failed and stopped.
        """
        own = next((member for member in members if member.id == self._configuration.id), None)
        is_sought = own is not None and await self._is_sought(self._running(), own)
        node = self._running()
        if node.replica.membership.joining and own is not None:
            if is_sought:
                raise ChangeRefused(_SOUGHT)
            self._found(node, own)
        wanted = tuple(RaftMember(each.id, each.peer, each.client, 0, each.voter) for each in members)
        call = Call(node, asyncio.get_running_loop().create_future(), 0)
        refusal = node.change_members(SetMembers(wanted), call, timeout * 1000)
        if refusal is not None:
            raise error_of(refusal, node)
        try:
            done: ChangeDone = await self._answer_of(call)
        except NotMember as error:  # This very change may have removed the node.
            raise OutcomeUnknown(f"{error}. Ask a member whether the change was made") from None
        if done.code:
            raise ChangeRefused(done.text)

    async def discard_state(self, timeout: float = CHANGE_S) -> None:
        """Replace the state of this node by a copy of the leader's. This settles a tie (`Status.diverged`).

        If this node leads, another one becomes the leader first.

        Args:
            timeout: How many seconds the copy may take.

        Raises:
            ChangeRefused: No other node leads, or has sent its state in time. This node keeps its own.
            NodeFailed, Stopped: This node is not running.
        """
        self._running()
        await self._checks[0].discard(timeout)
        self._running()

    # -- Views ---------------------------------------------------------------------------------------

    def leader(self) -> NodeId | None:
        """Return the id of the leader, or None if this node knows no leader.

        Raises:
            Stopped: The node is not running.
        """
        leader = self._viewed().replica.leader
        return None if leader == NOBODY else leader

    def status(self) -> Status:
        """Return the status of this node and its cluster.

        Raises:
            Stopped: The node is not running.
        """
        node = self._viewed()
        states, fingerprints = self._checks
        return status_of(node, diverged=states.differs or fingerprints.undecided)

    def entry(self, index: Index) -> Entry:
        """Return a committed entry of the log.

        Raises:
            NoSuchEntry: The log of this node does not contain the entry. The message says what it contains.
            Stopped: The node is not running.
        """
        return entry_of(self._viewed(), index)

    # -- Internals -----------------------------------------------------------------------------------

    def _prepare_directory(self, store: StateStore, log: LogStore) -> None:
        configuration, machine, is_new = self._configuration, self._machine, not log.last_index()
        refuse_server(
            self._config.node.data_dir, store.get, log, {each.spec.name for each in machine.own_commands}
        )
        if learners := [each.id for each in configuration.members if not each.voter]:
            text = (
                f"member {learners[0]} has voter=False, but the first members of a cluster are all voters. "
                "Leave it out of members, and add it with set_members"
            )
            if is_new:
                raise ConfigError(text)
            _log.warning("%s. Unless that was done, it has a vote", text)
        if is_new and 0 < configuration.version_max < machine.__code_version__ and configuration.members:
            _log.warning(
                "version_max holds back only an upgrade. A new cluster begins with the version of its code"
            )
        if not is_new and is_of_earlier_release(store):
            _warn_of_other_python(type(machine), repeats_writes=has_commands_to_repeat(store.get, log))
        self._fresh.store_as_first(store, machine.__code_version__ if is_new else None)

    def _user_machine(self, store: StateStore) -> UserMachine:
        return UserMachine(
            store,
            self._machine,
            fresh=self._fresh,
            stagger=self._stagger,
            has_callers=lambda: bool(self._calls),
        )

    def _own_services(self, node: ConsensusNode[UserMachine]) -> list[Service]:
        send, call_soon = self._services.bus.sender, asyncio.get_running_loop().call_soon
        version_max = self._configuration.version_max
        agreement = self._agreement = Agreement(
            node, send=send(Agreement), version_max=version_max, call_soon=call_soon
        )
        states = StateCheck(node, send=send(StateCheck))
        fingerprints = FingerprintCheck(
            node, send=send(FingerprintCheck), give_up=states.replace_state, manual=MANUAL
        )
        self._checks = states, fingerprints

        def changed() -> None:
            agreement.changed()
            self._waits.notify()

        node.machine.changed, node.machine.keep_alive = changed, node.driver.keep_alive
        return [agreement, states, fingerprints, Freshness(node, self._waits.notify)]

    def _viewed(self) -> ConsensusNode[UserMachine]:
        if self._node is None:
            raise Stopped(self._ended)
        if self._node.failure is not None:
            raise node_failed(self._node.failure)
        return self._node

    def _running(self) -> ConsensusNode[UserMachine]:
        node = self._viewed()
        if self._home != (os.getpid(), asyncio.get_running_loop()):
            raise RuntimeError(
                "the node runs on another event loop, or in another process, so it could never answer here. "
                "In threads use respraft.Node, and in other processes respraft.AsyncClient"
            )
        return node

    def _serving(self, node: ConsensusNode[UserMachine] | None = None) -> ConsensusNode[UserMachine]:
        """Return the node if waiting for it makes sense. `node` is the one of an earlier call."""
        running = self._running()
        if node not in (None, running):
            raise Stopped("the node has been stopped")
        if running.replica.membership.removed or running.replica.membership.refused:
            raise error_of(Refusal.NO_CLUSTER, running)
        return running

    async def _is_sought(self, node: ConsensusNode[UserMachine], own: Member) -> bool:
        """Tell whether a cluster dials this node although its log is empty. Wait until one would have."""
        if node.log_store.last_index() or own.peer.endswith(":0"):
            return False
        return await self._former_peers.have_dialled()

    @staticmethod
    def _found(node: ConsensusNode[UserMachine], own: Member) -> None:
        try:
            node.found(own.peer, own.client)
        except raft.AlreadyStarted as refusal:
            raise ChangeRefused(str(refusal)) from None

    def _deadline(self, timeout: float | None) -> float:
        return asyncio.get_running_loop().time() + (
            self._configuration.timeout_s if timeout is None else timeout
        )

    async def _with_bytes(self, command: bytes, timeout: float | None, *, write: bool, stale: bool) -> Any:
        if not hasattr(command, "__bytes__"):
            try:
                memoryview(command).release()
            except TypeError:
                raise TypeError(
                    f"write and read take bytes, not {type(command).__name__}. To pass Python values, use a "
                    "method with @respraft.write or @respraft.read, and `call`"
                ) from None
        # The caller may change a bytearray while the node waits for a leader.
        args = [NO_NAME, bytes(command)]
        reply = await self._execute(args, self._deadline(timeout), write=write, stale=stale)
        if isinstance(reply, ReplyError):
            raise CommandError(reply.text, reply.code)
        return reply

    async def _call(self, method: Method, command: list[bytes], timeout: float | None, *, stale: bool) -> Any:
        """Execute a typed method. Wait while this node loads, or the method is about to be logged."""
        until_s, pause_s, write = self._deadline(timeout), PAUSE_S, method.is_write
        while True:
            try:
                reply = await self._execute(command, until_s, write=write, stale=stale and not write)
            except Loading:
                if asyncio.get_running_loop().time() + 2 * pause_s > until_s:
                    raise
            else:
                if not isinstance(reply, ReplyError):
                    return method.outcome(reply)
                if reply.code != NOT_YET or asyncio.get_running_loop().time() + 2 * pause_s > until_s:
                    raise typed_error(reply)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    async def _execute(self, args: list[bytes], until_s: float, *, write: bool, stale: bool) -> Any:
        size, loop = checked_size(args), asyncio.get_running_loop()
        while True:
            call = Call(self._running(), loop.create_future(), size + COMMAND_OVERHEAD_BYTES)
            call.submit(args, write=write, stale=stale)
            timer = loop.call_at(until_s, call.expire_write if write else call.expire_read)
            try:
                return await self._answer_of(call)
            except NoLeader:
                # The node waits for a leader for a limited time (`client.park_ms`). The caller's timeout may
                # be longer.
                if loop.time() >= until_s:
                    raise
            finally:
                timer.cancel()

    async def _pass_barrier(self) -> None:
        """Wait until the state has all acknowledged writes. Raises what a read raises."""
        await self._execute([b"PING"], self._deadline(CATCH_UP_S), write=False, stale=False)

    async def _answer_of(self, call: Call) -> Any:
        self._calls.add(call)
        try:
            return await call.future
        finally:
            self._calls.discard(call)

    def _failed(self, error: BaseException) -> None:
        """End all calls, because the node has failed."""
        self._services.cancel_jobs()
        self._waits.end_leads()
        self._waits.notify()
        for call in list(self._calls):
            call.fail(node_failed(error))
        if self._ports is not None:
            self._ports.abort()

    async def _drain(self, node: ConsensusNode[UserMachine]) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(node.hand_over(), DRAIN_S)
        in_flight = [call.future for call in self._calls]
        if in_flight:
            await asyncio.wait(in_flight, timeout=DRAIN_S)
        if self._ports is not None:
            await self._ports.drain(DRAIN_S)
        replica, barrier = node.replica, node.driver.reserve_barrier()

        def has_caught_up() -> bool:
            reached = {node.node_id, *replica.membership.linked}
            has_quorum = Quorum(replica.membership.newest).has_quorum(reached) and replica.leader != NOBODY
            is_sound = node.failure is None and not (
                replica.snapshots.state_is_wrong or replica.membership.closed
            )
            return replica.passed_barrier >= barrier or not (has_quorum and is_sound)

        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(until(has_caught_up, PAUSE_S / 4), CATCH_UP_S)

    async def _close(self, node: ConsensusNode[UserMachine]) -> None:
        if self._ports is not None:
            await self._ports.drain(0)
            self._ports = None
        try:
            await self._services.stop()
            await node.stop()
            _compact(node)
        except SnapshotFailed as error:
            _log.error("%s. The next start replays the log instead", error, exc_info=error.__cause__)
        finally:
            node.close()


class AsyncCalls(Generic[M]):
    """What `AsyncNode.using` returns."""

    def __init__(self, node: AsyncNode[M], timeout: float | None, *, stale: bool) -> None:
        self._node = node
        self._timeout = timeout
        self._stale = stale

    async def call(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """See `AsyncNode.call`."""
        found = self._node._methods.find(method)
        command = found.pack(args, kwargs)
        return await self._node._call(found, command, self._timeout, stale=self._stale)  # type: ignore[no-any-return]

    def watch(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncGenerator[R]:
        """See `AsyncNode.watch`."""
        found = self._node._methods.find(method)
        watch = Watch(found, found.pack(args, kwargs))

        async def results() -> AsyncGenerator[R]:
            while True:
                yield (await self._node._waits.next_result(watch, self._timeout, stale=self._stale))[0]

        return results()


def _warn_of_other_python(kind: type, *, repeats_writes: bool) -> None:
    """Releases before 0.8.0 have not recorded their Python."""
    if repeats_writes:
        _log.warning(
            "an earlier release has logged writes that this node now applies again. If it ran on another "
            "Python, a write may get another result: sum() of floats has changed in 3.12. Check the "
            'state: see "Upgrade respraft" in docs/library-more.md'
        )
    for name in defaults_with_equal_unions(kind):
        _log.warning(
            "the default of attribute %s repeats a union of types. If it is spelled Union[...], and an older "
            "Python has stored the state, the attribute may now have wrong types. Give that union one name, "
            'and start from a copy of the old directory: see "Upgrade respraft" in docs/library-more.md',
            name,
        )


def _compact(node: ConsensusNode[UserMachine]) -> None:
    """Remove the applied entries of a stopped node. Its next code might give them another meaning."""
    log, replica = node.log_store, node.replica
    is_flushed = node.failure is None and not replica.snapshots.state_is_wrong
    if is_flushed and log.first_index() <= replica.applied_index <= log.last_index():
        stored, index = log.hard_state(), replica.applied_index
        log.append(
            msgspec.structs.replace(stored, commit=max(stored.commit, index)), [], first_index=index + 1
        )


def _flushing_earlier(config: Config, share: float) -> Config:
    raft = config.raft
    entries, size = (
        each if each < 1 << 14 else int(each * share) for each in (raft.compact_entries, raft.compact_bytes)
    )
    return replace(config, raft=replace(raft, compact_entries=entries, compact_bytes=size))


def _within_open_files(config: Config) -> Config:
    """Leave a quarter of the file descriptors to the program. Its limit is its own, and is not raised."""
    if not (config.client.listen or config.client.unixsocket):
        return config
    within = shares()
    config, warning = with_room_for_clients(config, within, spare=within.limit // 4)
    if warning:
        _log.warning("%s", warning)
    return config


def _close_unused(opening: asyncio.Future[ConsensusNode[UserMachine]]) -> None:
    if not opening.cancelled() and opening.exception() is None:
        opening.result().close()
