"""A node of a cluster in your own asyncio program. `blocking.py` has the same node for other programs.

    node = respraft.AsyncNode(Counter(), respraft.Configuration(id=1, directory="data/1", members=members))
    async with node:
        print(await node.write(b"5"))
        print(await node.read(b"value"))

Every node accepts writes and reads, and finds the leader by itself. An acknowledged write is on the disks of
a majority, and is executed once on every node. Reads are linearizable: they see all writes that were
acknowledged before.
"""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from types import TracebackType
from typing import Any, Final, Self

from respraft import assembly
from respraft.config import Config
from respraft.config.memory import fitted, host_bytes
from respraft.config.open_files import shares, with_room_for_clients
from respraft.engine.catalog.table import CommandTable
from respraft.library.adapter import NO_NAME, UserMachine, pieces_of
from respraft.library.attributes import share_what_is_no_state
from respraft.library.call import Call, error_of, node_failed
from respraft.library.configuration import Configuration, Member
from respraft.library.errors import (
    ChangeRefused,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    SnapshotFailed,
    Stopped,
)
from respraft.library.inspection import Entry, Status, entry_of, status_of
from respraft.library.machine import Machine
from respraft.node.node import ConsensusNode
from respraft.node.preflight import exposures
from respraft.raft import ready as raft
from respraft.raft.configuration import Member as RaftMember
from respraft.raft.message import NOBODY, Index, NodeId
from respraft.replica.membership.conf_change import SetMembers
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.runtime.services import Services
from respraft.server.commands.table import EVERY_SERVER
from respraft.server.ports import ClientPorts
from respraft.storage.interface import LogStore

COMMAND_BYTES_MAX: Final = 64 << 20
"""Maximum size of a command or query. Redis clients have the same limit."""

COMMAND_OVERHEAD_BYTES: Final = 16
"""Added to the size of each command, for the limit on commands in progress."""

CHANGE_S: Final = 60.0
"""Default timeout for a change of members. New members receive the whole state first."""

DRAIN_S: Final = 5.0
"""How long a stopping node waits for commands in progress."""

_log: Final = logging.getLogger("respraft.library")


class AsyncNode:
    """A node of a cluster. Call all methods on the event loop on which you call `start`."""

    def __init__(
        self, machine: Machine, configuration: Configuration, *, log_store: LogStore | None = None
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
            ValueError: A command of the state machine has the name of a command that every node has.
        """
        own = [each.spec for each in machine.own_commands]
        taken = {spec.name for spec in EVERY_SERVER} & {spec.name for spec in own}
        if taken:
            names = ", ".join(sorted(name.decode("ascii") for name in taken))
            raise ValueError(
                f"the machine cannot define {names}: every node already has a command with this name"
            )
        self._table = CommandTable([*EVERY_SERVER, *own])
        self._machine = machine
        share_what_is_no_state(machine)
        self._fresh = list(pieces_of(machine))
        self._configuration = configuration
        self._config = _within_open_files(fitted(configuration.to_config(), host_bytes()))
        self._log_store = log_store
        self._node: ConsensusNode[UserMachine] | None = None
        self._services: Services
        self._ports: ClientPorts | None = None
        self._calls: set[Call] = set()
        self._ended = "the node has not been started"  # Why it is not running.

    # -- Start and stop -------------------------------------------------------------------------------

    async def start(self) -> None:
        """Open the directory, listen on the ports, and connect to the other nodes.

        There may be no leader yet. Writes and reads wait for one. A new cluster forms when all of its members
        run. After `stop` you can start the node again.

        Raises:
            StartRefused: The node must not use this directory. The message says why, and what to do.
            StorageFailed: The directory cannot be opened.
            OSError: An address or the Unix socket is in use or not available.
        """
        if self._node is not None:
            raise RuntimeError("the node is running already")
        # Opening continues if the caller cancels `start`. Then the directory must be closed again.
        opening = asyncio.ensure_future(
            asyncio.to_thread(
                ConsensusNode,
                self._config,
                self._user_machine,
                log_store=self._log_store,
                failed=self._failed,
            )
        )
        try:
            node = await asyncio.shield(opening)
        except asyncio.CancelledError:
            opening.add_done_callback(_close_unused)
            raise
        for exposure in exposures(self._config):
            _log.warning("%s", exposure)
        self._services = services = Services(node)
        try:
            await node.listen()
            listed, self._ports = assembly.of_library(services, self._table)
            services.add(listed)
            await services.open()
            if node.replica.membership.joining:
                node.contact({each.id: each.peer for each in self._configuration.join})
            services.start()
        except BaseException:
            await self._close(node)
            raise
        self._node = node

    async def stop(self) -> None:
        """Finish calls in progress, flush the state and close all files.

        If this node is the leader, another node becomes the leader first.

        Calls that are not finished in 5 seconds raise OutcomeUnknown. If the node is not running, this does
        nothing.
        """
        node, self._node = self._node, None
        if node is None:
            return
        self._ended = "the node has been stopped"
        if node.failure is None:
            await self._drain(node)
        for call in list(self._calls):
            call.fail(OutcomeUnknown("the node was stopped before it had the reply"))
        await self._close(node)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.stop()

    # -- Commands ------------------------------------------------------------------------------------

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
            ValueError: The command is longer than 64 MiB.
        """
        return await self._execute(command, timeout, write=True)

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
        return await self._execute(query, timeout, write=False, stale=stale)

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
        node = self._running()
        own = next((member for member in members if member.id == self._configuration.id), None)
        if node.replica.membership.joining and own is not None:
            self._found(node, own)
        wanted = tuple(RaftMember(each.id, each.peer, each.client, 0, each.voter) for each in members)
        call = Call(node, asyncio.get_running_loop().create_future(), 0)
        refusal = node.change_members(SetMembers(wanted), call, timeout * 1000)
        if refusal is not None:
            raise error_of(refusal, node)
        done: ChangeDone = await self._answer_of(call)
        if done.code:
            raise ChangeRefused(done.text)

    # -- Views ---------------------------------------------------------------------------------------

    def leader(self) -> NodeId | None:
        """Return the id of the leader, or None if this node knows no leader.

        Raises:
            Stopped: The node is not running.
        """
        leader = self._running().replica.leader
        return None if leader == NOBODY else leader

    def status(self) -> Status:
        """Return the status of this node and its cluster.

        Raises:
            Stopped: The node is not running.
        """
        return status_of(self._running())

    def entry(self, index: Index) -> Entry:
        """Return a committed entry of the log.

        Raises:
            NoSuchEntry: The log of this node does not contain the entry. The message says what it contains.
            Stopped: The node is not running.
        """
        return entry_of(self._running(), index)

    # -- Internals -----------------------------------------------------------------------------------

    def _user_machine(self, store: Any) -> UserMachine:
        return UserMachine(store, self._machine, fresh=self._fresh, has_callers=lambda: bool(self._calls))

    def _running(self) -> ConsensusNode[UserMachine]:
        if self._node is None:
            raise Stopped(self._ended)
        if self._node.failure is not None:
            raise node_failed(self._node.failure)
        return self._node

    @staticmethod
    def _found(node: ConsensusNode[UserMachine], own: Member) -> None:
        try:
            node.found(own.peer, own.client)
        except raft.AlreadyStarted as refusal:
            raise ChangeRefused(str(refusal)) from None

    async def _execute(
        self, command: bytes, timeout: float | None, *, write: bool, stale: bool = False
    ) -> Any:
        if len(command) > COMMAND_BYTES_MAX:
            raise ValueError(
                f"the command has {len(command)} bytes, but at most {COMMAND_BYTES_MAX} are allowed"
            )
        command = bytes(command)  # The caller may change a bytearray while the node waits for a leader.
        loop = asyncio.get_running_loop()
        seconds = self._configuration.timeout_s if timeout is None else timeout
        until = loop.time() + seconds
        while True:
            call = Call(self._running(), loop.create_future(), len(command) + COMMAND_OVERHEAD_BYTES)
            call.submit([NO_NAME, command], write=write, stale=stale)
            timer = loop.call_at(until, call.expire_write if write else call.expire_read)
            try:
                return await self._answer_of(call)
            except NoLeader:
                # The node waits for a leader for a limited time (`client.park_ms`). The caller's timeout may
                # be longer.
                if loop.time() >= until:
                    raise
            finally:
                timer.cancel()

    async def _answer_of(self, call: Call) -> Any:
        self._calls.add(call)
        try:
            return await call.future
        finally:
            self._calls.discard(call)

    def _failed(self, error: BaseException) -> None:
        """End all calls, because the node has failed."""
        self._services.cancel_jobs()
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

    async def _close(self, node: ConsensusNode[UserMachine]) -> None:
        if self._ports is not None:
            await self._ports.drain(0)
            self._ports = None
        try:
            await self._services.stop()
            await node.stop()
        except SnapshotFailed as error:
            _log.error("%s. The next start replays the log instead", error, exc_info=error.__cause__)
        finally:
            node.close()


def _within_open_files(config: Config) -> Config:
    """Leave a quarter of the file descriptors to the program. Its limit is its own, and is not raised."""
    if not (config.client.listen or config.client.unixsocket):
        return config
    within = shares()
    config, warning = with_room_for_clients(config, within, spare=within.limit // 4)
    if warning:
        _log.warning("%s", warning)
    return config


def _close_unused(opening: "asyncio.Future[ConsensusNode[UserMachine]]") -> None:
    if not opening.cancelled() and opening.exception() is None:
        opening.result().close()
