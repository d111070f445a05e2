"""Carry out RAFT.CLUSTER and RAFT.NODE: create or join a cluster, and change its members.

Most methods return a `Deferred` reply, which always gets a value: when the change is complete, or when it has
failed.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final, cast

from respraft.bootstrap.client_port import CannotConnect, NoAnswer, ask, login_of
from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.joining import Joining, client_addresses, found
from respraft.bootstrap.roles import awaits_report, objection
from respraft.config import is_wildcard
from respraft.node.node import ConsensusNode
from respraft.peer.identify import NodeNotFound
from respraft.raft.configuration import Configuration
from respraft.raft.message import NOBODY, NodeId
from respraft.raft.ready import NotLeader, TransferRefused
from respraft.replica.answer import Answer, Refusal
from respraft.replica.membership.addresses import vacant_host
from respraft.replica.membership.conf_change import (
    Action,
    AddMember,
    DemoteMember,
    MoveMember,
    PromoteMember,
    RemoveMember,
)
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.resp.errors import ReplyError, no_leader
from respraft.resp.replies import OK, Reply, SimpleString
from respraft.runtime.deferred import Deferred
from respraft.runtime.jobs import Tasks, until
from respraft.runtime.refusals import NO_CLUSTER, change_error, refusal_error
from respraft.status.node_view import NodeView
from respraft.storage.rejoin import REJOIN_NOTE

CHANGE_TIMEOUT_MS: Final = 15_000.0
"""How long to wait for a change of members. After that, the reply says that the outcome is unknown. A change
takes a few round trips, and the time to connect to new nodes."""

INVITATION_S: Final = 60.0
"""How long to wait for a node that was asked to join. If it needs longer to catch up, it continues by
itself."""

REPORTS_S: Final = 2.5
"""How long a change of a role waits for better reports. Each node sends one a second."""

LOOK_S: Final = 0.02

_log: Final = logging.getLogger("respraft.server")


class ChangeClient:
    """The `NodeClient` that waits for one change of members."""

    def __init__(self, then: Callable[[ChangeDone], Reply]) -> None:
        """`then` makes the reply when the change is complete."""
        self.reply = Deferred()
        self._then = then

    def answer(self, answer: Answer) -> None:
        """Take the result of the change."""
        if answer.refusal is not None:
            self.reply.resolve(_refused(answer.refusal))
            return
        done = answer.replies[0]
        assert isinstance(done, ChangeDone)
        self.reply.resolve(change_error(done) if done.code else self._then(done))

    def abort(self) -> None:
        """Answer with an error, because `answer` raised one."""
        self.reply.resolve(ReplyError("ERR", "internal error"))


class _TransferReply:
    """Waits for the end of a leadership transfer, and replies to the client."""

    def __init__(self) -> None:
        self.reply = Deferred()

    def answer(self, answer: Answer) -> None:
        """Take the result."""
        failed = answer.refusal is not None
        self.reply.resolve(ReplyError("ERR", "transfer timed out") if failed else OK)

    def abort(self) -> None:
        """Do nothing. `answer` has raised an error, because the connection of the client is broken."""


async def reply_of(deferred: Deferred) -> Reply:
    """Wait for a reply in a coroutine."""
    done: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
    deferred.when_resolved(lambda reply: None if done.cancelled() else done.set_result(reply))
    return await done


def voters_of(node: ConsensusNode[Any]) -> tuple[NodeId, ...]:
    """Return the voters of the newest configuration in a node's log."""
    configuration = node.replica.status().raft.configuration
    return () if configuration is None else configuration.voters()


class Cluster:
    """Changes members and leader. A refusal is a ReplyError, which is raised or becomes the reply."""

    def __init__(
        self,
        node: ConsensusNode[Any],
        guard: ClusterGuard,
        farewell: Callable[[NodeId], Awaitable[None]],
    ) -> None:
        """See `Farewell.prepare`."""
        self._node = node
        self._guard = guard
        self._farewell = farewell
        self._login = partial(login_of, node)
        self._tasks = Tasks()
        self._joining = False
        self.is_announcing: Callable[[], bool] = lambda: False
        """Whether this node's new addresses are about to be stored (`announce.py`)."""

    def found(self, cluster_id: str) -> Reply | Deferred:
        """Create a cluster that has only this node. Its default id is `cluster.id`, or a random one."""
        if self._joining:
            raise ReplyError("ERR", "this node is joining a cluster")
        if REJOIN_NOTE.read(self._node.config.node.data_dir):
            raise ReplyError(
                "ERR",
                "this node is a member that has lost its data, and joins its cluster again. Start the other "
                "members. If that cluster is gone for good, start this node with an empty data directory",
            )
        if self._guard.awaits_dials():
            return self._later(self._found_after_dials(cluster_id))
        name = found(self._node, cluster_id)
        self._guard.founded_by_command()
        return SimpleString(f"OK {name}")

    def join(self, addresses: list[str], node_id: NodeId, *, voter: bool) -> Deferred:
        """Join the cluster of the members at these client addresses. NOBODY: the cluster chooses the id."""
        if self._joining:
            raise ReplyError("ERR", "this node is joining a cluster already")
        self._check_tls()
        joining = Joining(self._node, addresses, node_id=node_id, voter=voter)
        self._joining = True

        async def join() -> Reply:
            try:
                await joining.join()
            finally:
                self._joining = False
            return OK

        return self._later(join())

    def change(self, action: Action, then: Callable[[ChangeDone], Reply]) -> Deferred:
        """Ask the leader to change the members. `then` makes the reply when it is done."""
        if isinstance(action, MoveMember):
            return self._later(self._move(action, then, identifies=True))
        if isinstance(action, AddMember):
            self._check_tls()
            if self.is_announcing():
                # The new member would wait for this node at its old address, and so block the move for ever.
                raise ReplyError("INPROG", "this node waits until its new addresses are stored. Try again")
            self._guard.check_takes_members()
        if isinstance(action, RemoveMember):
            return self._later(self._remove(action, then))
        return self._change(action, then)

    def change_role(
        self, action: PromoteMember | DemoteMember, reports: Callable[[], Sequence[NodeView]]
    ) -> Deferred:
        """Ask the leader for a promotion or a demotion, unless the `reports` of the members forbid it."""
        return self._later(self._change_role(action, reports))

    def announce(self, action: MoveMember) -> Deferred:
        """Store the addresses that a member has in its settings. The only member need not reach its own."""
        configuration = self._node.replica.status().raft.configuration
        has_peers = configuration is not None and len(configuration.members) > 1
        return self._later(self._move(action, lambda _done: OK, identifies=has_peers))

    def announce_of_peer(self, action: MoveMember) -> Deferred:
        """Store the addresses that a peer has sent, unless its member still answers at the old one."""
        return self._later(self._move_if_gone(action))

    def vacate(self, action: MoveMember) -> Deferred:
        """Free the addresses that a move would replace, so that members can exchange theirs."""
        nowhere = vacant_host(action.id)
        return self._change(
            MoveMember(action.id, f"{nowhere}:1", action.client and f"{nowhere}:2"), lambda _done: OK
        )

    def invite(self, address: str, node_id: NodeId, *, voter: bool) -> Deferred:
        """Ask the node at the client address `address` to join this cluster."""
        self._check_tls()
        return self._later(self._invite(address, node_id, voter=voter))

    def transfer_leadership(self, to: NodeId) -> Deferred:
        """Transfer leadership to a node, or to the best voter (NOBODY). The reply comes at the end.

        Raises:
            ReplyError: The transfer cannot begin. Nothing has changed.
        """
        client = _TransferReply()
        try:
            self._node.ask_for_transfer(to, client)
        except NotLeader:
            raise no_leader() from None
        except TransferRefused as refusal:
            raise ReplyError("ERR", str(refusal)) from None
        return client.reply

    async def close(self) -> None:
        """Cancel all requests that are in progress."""
        self._tasks.cancel()
        await asyncio.gather(*self._tasks.running, return_exceptions=True)

    def _check_tls(self) -> None:
        if refusal := self._node.trust.tls_refusal:
            raise ReplyError("ERR", f"this node can have no peers: {refusal}")

    def _change(self, action: Action, then: Callable[[ChangeDone], Reply]) -> Deferred:
        client = ChangeClient(then)
        refusal = self._node.change_members(action, client, CHANGE_TIMEOUT_MS)
        if refusal is not None:
            client.reply.resolve(_refused(refusal))
        return client.reply

    async def _found_after_dials(self, cluster_id: str) -> Reply:
        await until(lambda: not self._guard.awaits_dials(), LOOK_S)
        return cast(Reply, self.found(cluster_id))

    async def _remove(self, action: RemoveMember, then: Callable[[ChangeDone], Reply]) -> Reply:
        await self._farewell(action.id)
        reply = await reply_of(self._change(action, then))
        # A handshake may tell this node of its own removal before its log does.
        return OK if action.id == self._node.node_id and self._node.replica.membership.removed else reply

    async def _change_role(
        self, action: PromoteMember | DemoteMember, reports: Callable[[], Sequence[NodeView]]
    ) -> Reply:
        replica = self._node.replica
        asked_s = led_s = time.monotonic()
        while not replica.membership.closed:
            now_s, nodes = time.monotonic(), reports()
            if replica.leader == NOBODY:
                if now_s > asked_s + self._node.config.client.park_ms / 1000:
                    raise no_leader()
                led_s = now_s
            elif reason := objection(action, nodes, replica.leader):
                if now_s > led_s + REPORTS_S:
                    raise ReplyError("ERR", f"{reason}. Nothing was changed")
            elif not awaits_report(action, nodes, 1000 * (now_s - asked_s)):
                break
            await asyncio.sleep(5 * LOOK_S)
        reply = await reply_of(self._change(action, lambda _done: OK))
        if isinstance(action, DemoteMember) and not isinstance(reply, ReplyError):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(4 * self._node.config.raft.election_timeout_ms / 1000):
                    await until(lambda: replica.leader not in (NOBODY, action.id), LOOK_S)
        return reply

    async def _move(
        self, action: MoveMember, then: Callable[[ChangeDone], Reply], *, identifies: bool
    ) -> Reply:
        """Check that the member answers at its new peer address, then store its addresses.

        Other nodes could not reach it at a wrong one. Its client address may be one that only clients reach,
        and may lead to another node from here.
        """
        configuration = self._node.replica.status().raft.configuration
        if configuration is not None and configuration.member(action.id) is not None:
            try:
                self._check_addresses(configuration, action)
                if action.peer and identifies:
                    await self._node.network.identify(action.id, action.peer)
            except NodeNotFound as error:
                raise ReplyError("ERR", f"invalid node address: {error}. Nothing was changed") from error
        return await reply_of(self._change(action, then))

    async def _move_if_gone(self, action: MoveMember) -> Reply:
        """A copy of a data directory passes for the member, but lacks its newest writes and votes."""
        configuration = self._node.replica.status().raft.configuration
        member = configuration.member(action.id) if configuration is not None else None
        if member is not None and member.peer != action.peer:
            with contextlib.suppress(NodeNotFound):
                await self._node.network.identify(member.id, member.peer)
                raise ReplyError(
                    "ERR",
                    f"it still answers at {member.peer}. If the node at {action.peer} runs on a copy of its "
                    "data directory, stop that node, and let it join with an empty one",
                )
        return await self._move(action, lambda _done: OK, identifies=True)

    def _check_addresses(self, configuration: Configuration, action: MoveMember) -> None:
        """Raise NodeNotFound if a new address is certainly wrong."""
        for address in (action.peer, action.client):
            if address and is_wildcard(address):
                raise NodeNotFound(f"nobody can connect to {address}")
        for member in configuration.members if action.client else ():
            if member.id != action.id and member.client == action.client:
                raise NodeNotFound(
                    f"{action.client} belongs to node {member.id} of cluster {self._node.cluster_id!r}"
                )
            if action.client == ((action.peer if member.id == action.id else "") or member.peer):
                raise NodeNotFound(f"{action.client} is the peer address of node {member.id}")

    async def _invite(self, address: str, node_id: NodeId, *, voter: bool) -> Reply:
        configuration = self._node.replica.status().raft.configuration
        own = configuration.member(self._node.node_id) if configuration is not None else None
        if own is None:
            raise ReplyError("NOCLUSTER", NO_CLUSTER)
        args = ["RAFT.CLUSTER", "JOIN", *client_addresses(self._node.config, own)]
        args += ["ID", str(node_id)] if node_id != NOBODY else []
        args += [] if voter else ["LEARNER"]
        try:
            await ask(address, *args, timeout_s=INVITATION_S, **self._login())
            status = await ask(address, "RAFT.STATUS", timeout_s=INVITATION_S, **self._login())
            return [int(status[status.index(b"node_id") + 1]), self._node.cluster_id.encode()]
        except CannotConnect as error:
            raise ReplyError("ERR", f"invalid node address: {error}") from error
        except (NoAnswer, ValueError, AttributeError, TypeError) as error:
            raise ReplyError("TIMEOUT", f"outcome unknown, see RAFT.NODE LIST: {error}") from error
        except ReplyError as error:
            raise ReplyError(error.code, f"{error.text} (answer of the node at {address})") from error

    def _later(self, work: Coroutine[Any, Any, Reply]) -> Deferred:
        reply = Deferred()

        async def run() -> None:
            try:
                reply.resolve(await work)
            except ReplyError as error:
                reply.resolve(error)
            except asyncio.CancelledError:
                reply.resolve(ReplyError("ERR", "this node is stopping"))
                raise
            except Exception:
                _log.exception("a request to change the members failed")
                reply.resolve(ReplyError("ERR", "internal error; see the log of this node"))

        self._tasks.spawn(run())
        return reply


def _refused(refusal: Refusal) -> ReplyError:
    if refusal is Refusal.NO_LEADER:
        return no_leader()
    if refusal is Refusal.OUTCOME_UNKNOWN:
        return ReplyError("TIMEOUT", "outcome unknown: the change may still happen; see RAFT.NODE LIST")
    return refusal_error(refusal)
