"""A node with `cluster.join` finds its place in a cluster without an operator.

    the node                          it
    is a member                       just runs
    is empty, and a cluster answers   joins, in the place of a dead member that has its peer address
    is empty, and none answers        asks again. Listed nodes form one if all are empty (`bootstrap.py`)
    is removed while it takes part    stays out
    was removed before its start      stays out. With `cluster.rejoin_after_removal`, it sets its data aside,
                                      starts again, and is empty

**No second vote.** The node first asks to be added with the id that it has. The leader refuses an id that
belongs or belonged to another data directory, and the node takes a new one. Until then, members refuse it.

**No lost write.** The replacement is an ordinary change of the voters. It needs a quorum of the old voters,
without the replaced one, and the new node votes only when it has caught up. Without a quorum, the node waits.

**No second cluster.** The listed node that would form one never does so after it has seen a node with data.
Its data directory has a note of that, because the other node may be away at the next look. It also waits
while only some addresses of a name answer: the others may be pods that check their logs, or are cut off.

**No living member is replaced.** The leader must find the new node at the member's own address, and must not
have heard from the member for an election timeout (`replica/reconfiguration.py`).
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable
from typing import Any, Final

from respraft.config import is_exposed, parse_address
from respraft.net.resolver import RESOLVER, LookupFailed
from respraft.node.node import ConsensusNode
from respraft.raft.message import NOBODY, NodeId
from respraft.resp.errors import ReplyError
from respraft.server.belonging.joining import ASK_S, Joining, Status, is_listed, members_in
from respraft.server.belonging.node_client import NoAnswer, ask
from respraft.server.runtime.refusals import ID_USED, UNREACHABLE
from respraft.storage.directory import sync_directory
from respraft.storage.rejoin import mark_removed

CLUSTER_SEEN: Final = "cluster-seen"
"""The name of that note."""

RETRY_S: Final = 0.5
LOOK_S: Final = 0.05
REMIND_S: Final = 60.0
"""Time between two log lines about the same problem."""

_log: Final = logging.getLogger("respraft.server")


class NoCluster(ReplyError):
    """No node that has ever been a member answers, and none is silent that might be one."""


class Dropped(Exception):
    """The cluster has added this node and removed it again, before it had got a log."""


class SelfJoining(Joining):
    """The attempts of a node to join the cluster at `cluster.join`. `join` may be called again."""

    def __init__(self, node: ConsensusNode[Any]) -> None:
        """Raises ReplyError if the node has no address that others can use."""
        super().__init__(node, node.config.cluster.join)
        self._fixed_id = NOBODY
        self._had_term = False  # When the node last asked to be added.
        self._seen = node.config.node.data_dir / CLUSTER_SEEN
        self._has_seen = self._seen.exists()
        self._unheard: set[str] = set()  # Nodes that DNS has, and that have not told their status.

    def _check_may_join(self) -> None:
        """A listed node may join, too."""

    async def ask_a_member(self) -> tuple[str, Status]:
        """Ask all addresses at once, and return the first member that knows a leader."""
        errors: list[str] = []
        others: list[str] = []
        self._timed_out = False
        self._unheard.clear()
        asking = [asyncio.create_task(self._ask_all_of(name, errors)) for name in self._addresses]
        try:
            for answers in asyncio.as_completed(asking):
                for address, status in await answers:
                    self._note_cluster()
                    if status.get(b"leader_id") and status.get(b"state") == b"up":
                        return address, status
                    others.append(address)
        finally:
            for task in asking:
                task.cancel()
        if others:
            raise ReplyError(
                "CLUSTERDOWN",
                f"the node at {min(others)} has the data of a cluster, but knows no leader. Start the other "
                "members. If a majority has lost its data, run `respraft recover` on a survivor",
            )
        text = f"no member of a cluster answers: {'; '.join(sorted(set(errors)))}"
        if self._has_seen:
            raise ReplyError(
                "CLUSTERDOWN",
                f"{text}. One has answered before, so this node forms no new cluster. If all data is lost, "
                f"delete {self._seen} and restart this node",
            )
        if self._unheard:
            unheard = ", ".join(sorted(self._unheard))
            raise ReplyError(
                "CLUSTERDOWN", f"{text}. No cluster forms while {unheard} may have the data of one"
            )
        raise ReplyError("CLUSTERDOWN", text) if self._timed_out else NoCluster("ERR", text)

    def _note_cluster(self) -> None:
        """Remember that a cluster exists, if this is the node that would form one."""
        node = self._node
        first = min([member.id for member in node.config.cluster.members], default=None)
        if self._has_seen or node.node_id != first or node.replica.status().raft.last_index:
            return
        self._has_seen = True
        try:
            self._seen.touch()
            sync_directory(self._seen.parent)
        except OSError as error:
            _log.warning("cannot write %s: %s", self._seen, error)

    async def _ask_all_of(self, name: str, errors: list[str]) -> list[tuple[str, Status]]:
        """Return the members at all IP addresses of a name, such as that of a headless service."""
        host, port = parse_address(name)
        try:
            hosts = await RESOLVER.resolve(host)
        except LookupFailed as error:
            errors.append(str(error))
            return []
        addresses = [f"[{each}]:{port}" if ":" in each else f"{each}:{port}" for each in hosts]
        found = await asyncio.gather(*[self._status_at(address, errors) for address in addresses])
        answers = dict(zip(addresses, found, strict=True))
        if all(name != member.client for member in self._node.config.cluster.members):
            # A node may listen on only one of its IPv4 and IPv6 addresses.
            families = {each.startswith("[") for each, status in answers.items() if status is not None}
            silent = [each for each, status in answers.items() if status is None]
            self._unheard.update(each for each in silent if each.startswith("[") in families)
        return [(address, status) for address, status in answers.items() if status]

    def _adopt(self, address: str, status: Status) -> None:
        local = [peer for each in members_in(status) if not is_exposed(peer := each[b"peer"].decode())]
        if local and is_exposed(address) and is_exposed(self._peer):
            raise ReplyError(
                "ERR",
                f"a member has the peer address {local[0]}, which other hosts cannot reach. Restart it with "
                "a peer.listen or peer.announce that they can",
            )
        super()._adopt(address, status)

    def _choose_id(self, status: Status) -> NodeId:
        node, config = self._node, self._node.config
        raft = node.replica.status().raft
        taken, self._id_taken = self._id_taken, False
        had_term, self._had_term = self._had_term, raft.term > 0
        if node.node_id and not taken:
            return node.node_id
        if had_term and not raft.last_index:
            raise Dropped
        comes_back = config.cluster.members or config.cluster.rejoin_after_removal
        if node.node_id == config.node.id != NOBODY and not (comes_back or self._at_own_address(status)):
            raise ReplyError(
                ID_USED,
                f"node.id is {node.node_id}, but the cluster has used this id. Leave node.id out, delete "
                f"{config.node.data_dir} and start this node again: the cluster then chooses an id",
            )
        # After `respraft restore`, the ids of the listed nodes are free until those nodes are back.
        return max([int(status[b"next_node_id"]), *[member.id + 1 for member in config.cluster.members]])

    def _replaced(self, status: Status) -> NodeId:
        """Only the address counts. The id in the settings may belong to another node by now."""
        ids = [int(each[b"id"]) for each in self._at_own_address(status)]
        return next((each for each in ids if each != self._node.node_id), NOBODY)

    async def _make_way(self, address: str, status: Status) -> None:
        """Remove an earlier node at this address that was lost while it caught up. Its change never ends."""
        for member in self._at_own_address(status):
            lost = int(member[b"id"]) != self._node.node_id and not member[b"connected"]
            if lost and not member[b"voter"] and member[b"becoming"] == b"voter":
                with contextlib.suppress(NoAnswer, ReplyError):
                    words = ("RAFT.NODE", "REMOVE", str(int(member[b"id"])))
                    await ask(address, *words, timeout_s=ASK_S, **self._login())


class AutoJoin:
    def __init__(self, node: ConsensusNode[Any], start_again: Callable[[], None]) -> None:
        """Prepare, before the node takes part in anything. `start_again` begins to restart the process."""
        self._node = node
        self._start_again = start_again
        raft = node.replica.status().raft
        self._is_new = not raft.last_index and not raft.term
        self._problem = ""
        self._logged_s = 0.0
        self._joins = self._is_new

    @property
    def unready(self) -> str:
        """Why clients should not use this node yet; "" if they can."""
        if not self._joins or self._node.replica.membership.removed:
            return ""
        return f"cannot join the cluster yet: {self._problem}" if self._problem else "joins the cluster"

    async def run(self) -> None:
        """Return when this node is a member, or stays out. Run this as a task."""
        watching = asyncio.create_task(self._was_removed_before())
        try:
            if not self._is_new:
                await asyncio.sleep(RETRY_S)  # A member sees that it is one when it has replayed its log.
            await self._join()
            is_out = await watching
        except Dropped:
            _log.error(
                "this node was removed while it joined. To let it join again, stop it and delete %s",
                self._node.config.node.data_dir,
            )
            is_out = not self._is_new
        finally:
            watching.cancel()
        if is_out and self._node.config.cluster.rejoin_after_removal:
            await self._come_back()
        elif not is_out:
            await self._warn_of_own_cluster()

    async def _join(self) -> None:
        node, joining = self._node, None
        membership = node.replica.membership
        while not is_listed(node) and not membership.removed:
            could_form = membership.can_form
            try:
                joining = joining or SelfJoining(node)
                await joining.join()
            except ReplyError as error:
                if isinstance(error, NoCluster) and could_form:
                    node.form()
                else:
                    self._report(error)
                await self._pause()
        self._joins = False

    async def _pause(self) -> None:
        """Wait before the next attempt, or until all listed nodes have connected or formed a cluster."""
        membership = self._node.replica.membership
        could_form = membership.can_form
        for _ in range(round(RETRY_S / LOOK_S)):
            await asyncio.sleep(LOOK_S)
            if is_listed(self._node) or membership.can_form > could_form:
                return

    async def _was_removed_before(self) -> bool:
        """Return True if this node learns of its removal before it has seen a leader; else False."""
        replica = self._node.replica
        while not (self._is_new or replica.leader != NOBODY or replica.has_session):
            if replica.membership.removed:
                return True
            await asyncio.sleep(LOOK_S)
        return False

    async def _warn_of_own_cluster(self) -> None:
        """A node that was once started without `cluster.join` has founded a cluster, and never joins."""
        node = self._node
        configuration = node.replica.status().applied_configuration
        if configuration is None or configuration.ids() != {node.node_id}:
            return
        with contextlib.suppress(ReplyError):
            address, status = await SelfJoining(node).ask_a_member()
            if status.get(b"cluster_id") != node.cluster_id.encode():
                _log.warning(
                    "this node does not join the cluster at %s, because it is a cluster of its own. To join, "
                    "it needs an empty data directory in place of %s",
                    address,
                    node.config.node.data_dir,
                )

    async def _come_back(self) -> None:
        """Give the data up, but only for a cluster that works. Otherwise it may be the best that is left."""
        while True:
            try:
                await SelfJoining(self._node).ask_a_member()
                mark_removed(self._node.config.node.data_dir)
                break
            except ReplyError as error:
                self._report(error)
            except OSError as error:
                self._report(ReplyError("ERR", str(error)))
            await asyncio.sleep(RETRY_S)
        _log.info("this node was removed, and starts again as a new member (cluster.rejoin_after_removal)")
        self._start_again()

    def _report(self, error: ReplyError) -> None:
        text, peer = error.text, self._node.config.announced[0]
        if error.code == UNREACHABLE and not is_exposed(peer):
            text += f". Other hosts cannot reach {peer}: set peer.listen or peer.announce"
        state = self._node.replica.status()
        is_away = isinstance(error, NoCluster) or error.code == "CLUSTERDOWN"
        if is_away and state.raft.configuration is not None and not state.removed:
            return  # It is probably a member, and `StatusLog` says why it has no leader.
        if text != self._problem or time.monotonic() - self._logged_s > REMIND_S:
            self._problem, self._logged_s = text, time.monotonic()
            _log.warning("cannot join the cluster yet, and keeps trying: %s", text)
