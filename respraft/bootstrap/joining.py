"""Create a cluster (RAFT.CLUSTER INIT) or join one (RAFT.CLUSTER JOIN).

    joining node                              a member (`inquiry.py`)
      RAFT.STATUS ─────────────────────────>  cluster id, members, the next free id
      stores that id on disk
      RAFT.NODE ADD id peer client INCARNATION ...
                                              the leader connects to the node, and adds it as a member
      <──────────── log entries, over peer links ──────
      has applied the entry that makes it a member, and has caught up

The node stores its id before it tells the id to others. It can still take another id while its log is empty.

The node asks again until the change of members is committed. Before that, an entry in its own log does not
prove that it is a member. If the leader dies before a majority has this entry, the other nodes may replace
it. Errors that may disappear by themselves are logged, and the node tries again. Other errors end the
attempt.

**No second vote.** A node that joins by itself first asks to be added with the id that it has. The leader
refuses an id that belongs or belonged to another data directory, and the node takes a new one. Until then,
members refuse it.

**No lost write.** A replacement is an ordinary change of the voters. It needs a quorum of the old voters,
without the replaced one, and the new node votes only when it has caught up. Without a quorum, the node waits.

**No new vote.** A replacement has the role of the member that it replaces. The leader sees to that. The node
also asks for that role, in case it has had to remove that member first. A learner that was removed replaces
nobody, and goes by its own note (`arrival.keep_role`).

**No living member is replaced.** The leader must find the new node at the member's own address, and must not
have heard from the member for an election timeout (`replica/membership/reconfiguration.py`).
"""

import asyncio
import contextlib
import logging
import math
import secrets
import time
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from respraft.bootstrap.client_port import LoginRefused, NoAnswer
from respraft.bootstrap.decision import Act, Decision, decide, takes_members
from respraft.bootstrap.facts import Answer, Heard, Listed, Program
from respraft.bootstrap.inquiry import ASK_S, Inquiry
from respraft.bootstrap.own import disk_of, is_listed, own_addresses, settings_of
from respraft.config import Config, ConfigError, is_exposed, is_wildcard, parse_address
from respraft.node.node import ConsensusNode
from respraft.presence import exists
from respraft.raft.configuration import Member
from respraft.raft.message import NOBODY, NodeId
from respraft.resp.errors import ReplyError
from respraft.runtime.refusals import ID_USED, UNREACHABLE
from respraft.storage.directory import touch_durably
from respraft.storage.files import File
from respraft.storage.rejoin import LEARNER_NOTE

ADD_S: Final = 15.0
"""How long to wait until this node is added. Then the node asks again; a repeated request has no effect."""
RETRY_S: Final = 0.3
LOOK_S: Final = 0.02
"""How often to check whether this node is a member."""
UNREACHABLE_ROUNDS_MAX: Final = 3
"""How often to try all given addresses before giving up."""

# Errors that disappear by themselves, for example because another change is in progress or there is no
# leader.
PASSING: Final = frozenset({"INPROG", "CLUSTERDOWN", "TIMEOUT", "BUSY", "LOADING"})

_log: Final = logging.getLogger("respraft.server")


class NotYet(ReplyError):
    """No member can add this node now."""

    def __init__(self, decision: Decision, heard: Heard) -> None:
        super().__init__("CLUSTERDOWN", decision.reason)
        self.act = decision.act
        self.is_fault = not all(each.is_absent for each in heard.silences)
        """Something refuses this node, or is no node."""


class Dropped(Exception):
    """The cluster has added this node and removed it again, before it had got a log."""


def found(node: ConsensusNode[Any], cluster_id: str) -> str:
    """Create a cluster with this node as its only member, and return the cluster's id.

    Raises:
        ReplyError: The node belongs to a cluster already, or the id or an address is not valid.
    """
    check_alone(node)
    configured = node.config.cluster.id
    if cluster_id and configured and cluster_id != configured:
        raise ReplyError("ERR", f"cluster.id is {configured!r} in this node's configuration")
    name = cluster_id or configured or secrets.token_hex(16)
    if not (len(name) <= 64 and all(each.isalnum() or each in "-_." for each in name) and name.isascii()):
        raise ReplyError("ERR", "invalid cluster id: it must be 1 to 64 letters, digits, '-', '_' or '.'")
    peer, client = own_addresses(node)
    _take_place(node, node.config.node.id or 1, name)
    node.found(peer, client)
    _log.info("created cluster %s as node %d", name, node.node_id)
    return name


def check_alone(node: ConsensusNode[Any]) -> None:
    """Raise ReplyError unless this node belongs to no cluster."""
    state = node.replica.status()
    if state.removed:
        raise ReplyError("NOCLUSTER", state.refused or "")
    if state.raft.configuration is not None or _is_founder(node):
        raise ReplyError("ERR", "Already cluster member")


def _is_founder(node: ConsensusNode[Any]) -> bool:
    return (
        bool(node.config.cluster.members and node.config.node.id) and not node.log_store.identity().replaces
    )


def client_addresses(config: Config, own: Member) -> list[str]:
    """Return where another node may reach the client port of this one, the surest address first.

    The announced address may be one that only clients reach. Nodes do reach the host of the peer address.
    """
    listen = config.client.listen
    if not listen or listen == own.client:
        return [own.client]
    port = parse_address(listen)[1]
    direct = f"{own.peer.rpartition(':')[0]}:{port}" if is_wildcard(listen) else listen
    is_mapped = parse_address(own.peer)[1] != parse_address(config.peer.listen)[1]  # Then all ports are.
    return list(dict.fromkeys([own.client, direct] if is_mapped else [direct, own.client]))


def _take_place(node: ConsensusNode[Any], node_id: NodeId, cluster_id: str) -> None:
    """Store the id of this node. Raises ReplyError if the node has taken part in a cluster with another
    id."""
    if (node.node_id, node.cluster_id) == (node_id, cluster_id):
        return
    raft = node.replica.status().raft
    if raft.last_index or raft.term:
        raise ReplyError(
            "ERR",
            f"this node has taken part in cluster {node.cluster_id!r} as node {node.node_id}. To use it as "
            f"another node, stop it, delete its data directory and start it again",
        )
    config = node.config
    gives_way = bool(config.cluster.join) and node_id != config.node.id
    node.adopt(node_id, cluster_id, replaces=config.node.id if gives_way else NOBODY)


class Joining:
    """One attempt of this node to join a cluster. Call `join` once."""

    def __init__(
        self,
        node: ConsensusNode[Any],
        addresses: Sequence[str],
        *,
        node_id: NodeId = NOBODY,
        voter: bool = True,
        in_place_at: Sequence[str] = (),
    ) -> None:
        """Prepare to join.

        Args:
            node: This node, which belongs to no cluster.
            addresses: Client addresses of members. One that answers is enough.
            node_id: The id for this node. NOBODY: the id in its configuration, or the next free id.
            voter: False: the node stays a learner, as with `cluster.learner`, unless it replaces a voter.
            in_place_at: Only for a node that joins again after it lost its data: the peer addresses in its
                configuration file. They identify the member that the node replaces.

        Raises:
            ReplyError: This node cannot join a cluster.
        """
        self._node = node
        self._check_may_join()
        for address in addresses:
            try:
                parse_address(address)
            except ConfigError as error:
                raise ReplyError("ERR", f"invalid node address: {error}") from error
        self._inquiry = Inquiry.of(node)
        self._addresses = list(addresses)
        identity = node.log_store.identity()
        self._replaces = identity.replaces
        configured = 0 if self._replaces else node.config.node.id
        self._fixed_id = node_id or configured
        self._id_taken = False  # True: another node has the id that was chosen last.
        self._voter = voter and not node.config.cluster.learner
        self._learner = LEARNER_NOTE.read(node.config.node.data_dir)
        self._in_place_at = list(in_place_at)
        self._peer, self._client = own_addresses(node)
        self._tried_elsewhere = False
        self._logged = ""

    def _check_may_join(self) -> None:
        """Raise ReplyError if this node is or was a member. An uncommitted change does not count."""
        node = self._node
        if _is_founder(node) or is_listed(node) or node.replica.status().raft.configuration is None:
            check_alone(node)
        elif node.replica.status().removed:
            raise ReplyError("NOCLUSTER", node.replica.status().refused or "")

    async def join(self) -> None:
        """Join, and return when this node is a member and has caught up.

        Raises:
            ReplyError: The node is not a member, and further attempts would not help.
        """
        added_s = -math.inf  # When a member last reported that it has added this node.
        while not self._is_member():
            if self._node.replica.status().removed:
                raise ReplyError("ERR", "this node was removed while it joined")
            if is_listed(self._node) or time.monotonic() < added_s + ADD_S:
                await asyncio.sleep(LOOK_S)
            elif await self._added():
                added_s = time.monotonic()
            else:
                await asyncio.sleep(RETRY_S)
        _log.info("joined cluster %s as node %d", self._node.cluster_id, self._node.node_id)

    async def _added(self) -> bool:
        """Ask a member once to add this node. Return False if that failed and another attempt may succeed."""
        member = await self.ask_a_member()
        if member is None:
            return False
        self._adopt(member)
        args = ["RAFT.NODE", "ADD", str(self._node.node_id), self._peer, self._client]
        args += ["INCARNATION", f"{self._node.log_store.identity().incarnation:x}"]
        replaces = self._replaced(member)
        self._inherit_role(member, replaces)
        args += [] if self._voter else ["LEARNER"]
        args += ["REPLACES", str(replaces)] if replaces else []
        try:
            await self._inquiry.ask(member.contact, *args, timeout_s=ADD_S)
        except LoginRefused as error:
            raise ReplyError("ERR", str(error)) from error
        except NoAnswer as error:
            if member.member(self._node.node_id) is None:
                _log.warning("joining: %s; asking again", error)  # Otherwise it waits for the data.
            return False
        except ReplyError as error:
            # Another node that joins at the same time may have got the same free id.
            self._id_taken = error.code == ID_USED and not self._fixed_id
            if error.code == UNREACHABLE and self._go_elsewhere(member):
                return False
            if error.code not in PASSING and not self._id_taken:
                advice = ". Give the user default +raft.node" if error.code == "NOPERM" else ""
                raise ReplyError(
                    error.code, f"{error.text} (answer of the node at {member.address}){advice}"
                ) from error
            self._say(f"{error.code} {error.text}")
            if error.code == "INPROG" and replaces:
                await self._make_way(member)
            return False
        if replaces:
            _log.info(
                "joining: this node takes the place of node %d, as node %d", replaces, self._node.node_id
            )
        return True

    def _inherit_role(self, member: Answer, replaces: NodeId) -> None:
        """The role outlasts this attempt, because `_make_way` may remove the member that had it."""
        replaced = [each for each in member.members if each.id == replaces or each.peer == self._peer]
        if replaces and replaced:
            self._voter = any(each.voter or each.is_catching_up for each in replaced)
        elif self._learner is not None and self._learner.origin in (0, member.origin):
            self._voter = False

    def _say(self, problem: str) -> None:
        if problem != self._logged:
            self._logged = problem
            _log.info("joining: %s; asking again", problem)

    async def _make_way(self, member: Answer) -> None:
        """Remove an earlier node at this address that was lost while it caught up. Its change never ends."""
        for each in self._at_own_address(member):
            if each.id != self._node.node_id and each.is_catching_up and not each.is_connected:
                with contextlib.suppress(NoAnswer, ReplyError):
                    await self._inquiry.ask(
                        member.contact, "RAFT.NODE", "REMOVE", str(each.id), timeout_s=ASK_S
                    )

    def _replaced(self, member: Answer) -> NodeId:
        """Return the id of the member that this node replaces; NOBODY if it replaces none."""
        if not self._in_place_at:
            return self._replaces
        there = self._at_own_address(member) or [
            each for each in member.members if each.peer in self._in_place_at
        ]
        return next((each.id for each in there if each.id != self._node.node_id), self._replaces)

    def _at_own_address(self, member: Answer) -> list[Listed]:
        return [each for each in member.members if each.peer == self._peer]

    def _go_elsewhere(self, member: Answer) -> bool:
        """Use the addresses that the cluster has for the replaced node, which may have moved.

        Called if the leader cannot reach this node at the address in its configuration file.

        Returns:
            Whether there are other addresses to try. They are those of the replaced member, which is found by
            its id or by a peer address in the configuration file.
        """
        if not self._in_place_at or self._tried_elsewhere:
            return False
        self._tried_elsewhere = True
        for each in member.members:
            if each.id == self._replaces or each.peer in self._in_place_at:
                _log.info("joining: not reached at %s; trying %s", self._peer, each.peer)
                self._peer, self._client = each.peer, each.client
                return True
        return False

    async def ask_a_member(self) -> Answer | None:
        """Return a member that can add this node; None if there is one later. Raises ReplyError."""
        for rounds_left in reversed(range(UNREACHABLE_ROUNDS_MAX)):
            heard = await self._hear()
            decision = self._decide(heard)
            if any(answer.members for answer in heard.answers):
                if decision.member is None and decision.reason:
                    self._say(decision.reason)
                return decision.member
            if rounds_left:
                await asyncio.sleep(RETRY_S)
        raise ReplyError("ERR", decision.reason)

    async def _hear(self) -> Heard:
        return await self._inquiry.hear(
            self._addresses, suffices=lambda answer: takes_members(answer) and not answer.is_lone_founder
        )

    def _decide(self, heard: Heard, *, can_form: bool = False, has_seen: bool = False) -> Decision:
        settings = replace(settings_of(self._node, self._addresses), can_form=can_form)
        disk = disk_of(self._node, has_seen_cluster=has_seen, is_repaired=bool(self._in_place_at))
        return decide(Program.SERVER, disk, settings, heard)

    def _adopt(self, member: Answer) -> None:
        """Choose an id in the cluster of this member. Raises ReplyError if it is the wrong cluster."""
        node = self._node
        configured = node.config.cluster.id
        if configured and configured != member.cluster_id:
            raise ReplyError(
                "ERR",
                f"the node at {member.address} belongs to cluster {member.cluster_id!r}, but cluster.id is "
                f"{configured!r} in the configuration of this node",
            )
        _take_place(node, self._choose_id(member), member.cluster_id)
        if member.is_emptied:
            node.when_claimed()
        node.contact({each.id: each.peer for each in member.members})

    def _choose_id(self, member: Answer) -> NodeId:
        node = self._node
        keeps = node.cluster_id == member.cluster_id and not self._id_taken
        return self._fixed_id or (node.node_id if keeps else NOBODY) or member.next_node_id

    def _is_member(self) -> bool:
        configuration = self._node.replica.status().applied_configuration
        member = configuration.member(self._node.node_id) if configuration is not None else None
        if configuration is None or member is None:
            return False
        return configuration.settled or not (member.voter or member.id in configuration.planned_voters)


class SelfJoining(Joining):
    """The attempts of a node to join the cluster at `cluster.join`. `join` may be called again."""

    def __init__(self, node: ConsensusNode[Any]) -> None:
        """Raises ReplyError if the node has no address that others can use."""
        super().__init__(node, node.config.cluster.join)
        self._fixed_id = NOBODY
        self._had_term = False  # When the node last asked to be added.
        self._seen = node.config.node.data_dir / File.CLUSTER_SEEN
        self._has_seen = exists(self._seen)

    def _check_may_join(self) -> None:
        """A listed node may join, too."""

    async def ask_a_member(self) -> Answer | None:
        """Return a member that can add this node; None if this node is a member by now. Raises NotYet."""
        can_form = self._node.replica.membership.can_form  # The answers must be younger than that.
        heard = await self._hear()
        if any(answer.members for answer in heard.answers):
            self._note_cluster()
        decision = self._decide(heard, can_form=can_form, has_seen=self._has_seen)
        if decision.member is None and decision.act is not Act.RUN:
            raise NotYet(decision, heard)
        return decision.member

    def _note_cluster(self) -> None:
        """Remember that a cluster exists, if this is the node that would form one."""
        node = self._node
        first = min([member.id for member in node.config.cluster.members], default=None)
        if self._has_seen or node.node_id != first or node.replica.status().raft.last_index:
            return
        self._has_seen = True
        try:
            touch_durably(self._seen)
        except OSError as error:
            _log.warning("cannot write %s: %s", self._seen, error)

    def _adopt(self, member: Answer) -> None:
        local = [each.peer for each in member.members if not is_exposed(each.peer)]
        if local and is_exposed(member.address) and is_exposed(self._peer):
            raise ReplyError(
                "ERR",
                f"a member has the peer address {local[0]}, which other hosts cannot reach. Restart it with "
                "a peer.listen or peer.announce that they can",
            )
        super()._adopt(member)

    def _choose_id(self, member: Answer) -> NodeId:
        node, config = self._node, self._node.config
        raft = node.replica.status().raft
        taken, self._id_taken = self._id_taken, False
        had_term, self._had_term = self._had_term, raft.term > 0
        if node.node_id and not taken:
            return node.node_id
        if had_term and not raft.last_index:
            raise Dropped
        comes_back = config.cluster.members or config.cluster.rejoin_after_removal
        if node.node_id == config.node.id != NOBODY and not (comes_back or self._at_own_address(member)):
            raise ReplyError(
                ID_USED,
                f"node.id is {node.node_id}, but the cluster has used this id. Leave node.id out, delete "
                f"{config.node.data_dir} and start this node again: the cluster then chooses an id",
            )
        # After `respraft restore`, the ids of the listed nodes are free until those nodes are back.
        return max([member.next_node_id, *[each.id + 1 for each in config.cluster.members]])

    def _replaced(self, member: Answer) -> NodeId:
        """Only the address counts. The id in the settings may belong to another node by now."""
        return next(
            (each.id for each in self._at_own_address(member) if each.id != self._node.node_id), NOBODY
        )
