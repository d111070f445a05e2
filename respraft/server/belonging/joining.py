"""Create a cluster (RAFT.CLUSTER INIT) or join one (RAFT.CLUSTER JOIN).

    joining node                              a member, at its client address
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

`respraft repair --rejoin` leaves a data directory without a node id, and a note with the addresses of members
(`storage/rejoin.py`). The node then joins by itself, and repeats that until it succeeds (`rejoin`). The
members add it with a new id and remove its old id in one change. When that is committed, the note is deleted.

`auto_join.py` has the rules for a node with `cluster.join`.
"""

import asyncio
import logging
import math
import secrets
import time
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeAlias

from respraft.config import Config, ConfigError, is_wildcard, parse_address
from respraft.node.node import ConsensusNode
from respraft.raft.configuration import Member
from respraft.raft.message import NOBODY, NodeId
from respraft.resp.errors import ReplyError
from respraft.server.belonging.node_client import CannotConnect, NoAnswer, ask, fields_of, login_of
from respraft.server.runtime.refusals import ID_USED, UNREACHABLE
from respraft.storage.rejoin import Rejoin, check_rejoin, read_rejoin, remove_rejoin

ASK_S: Final = 5.0
"""How long to wait for the reply to RAFT.STATUS."""
ADD_S: Final = 15.0
"""How long to wait until this node is added. Then the node asks again; a repeated request has no effect."""
RETRY_S: Final = 0.3
REJOIN_RETRY_S: Final = 1.0
LOOK_S: Final = 0.02
"""How often to check whether this node is a member."""
UNREACHABLE_ROUNDS_MAX: Final = 3
"""How often to try all given addresses before giving up."""

# Errors that disappear by themselves, for example because another change is in progress or there is no
# leader.
PASSING: Final = frozenset({"INPROG", "CLUSTERDOWN", "TIMEOUT", "BUSY", "LOADING"})

Status: TypeAlias = dict[bytes, Any]
"""The reply to RAFT.STATUS, or a member in it."""

_log: Final = logging.getLogger("respraft.server")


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


def is_listed(node: ConsensusNode[Any]) -> bool:
    """Return whether the committed list of members contains this node, as a voter or as a learner."""
    configuration = node.replica.status().applied_configuration
    return configuration is not None and configuration.member(node.node_id) is not None


def own_addresses(node: ConsensusNode[Any]) -> tuple[str, str]:
    """Return the addresses for other nodes and for clients. Raises ReplyError if nobody can use them."""
    addresses = node.config.announced
    for key, address in zip(("peer", "client"), addresses, strict=True):
        if is_wildcard(address):
            raise ReplyError(
                "ERR",
                f"invalid node address: {key}.listen is {address}, which others cannot connect to. Set "
                f"{key}.announce in the configuration of this node",
            )
    return addresses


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
            voter: False: the node stays a learner.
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
        self._login = partial(login_of, node)
        self._addresses = list(addresses)
        identity = node.log_store.identity()
        self._replaces = identity.replaces
        configured = 0 if self._replaces else node.config.node.id
        self._fixed_id = node_id or configured
        self._id_taken = False  # True: another node has the id that was chosen last.
        self._voter = voter
        self._in_place_at = [address.encode() for address in in_place_at]
        self._peer, self._client = own_addresses(node)
        self._tried_elsewhere = False
        self._logged = ""
        self._timed_out = False  # A node has accepted a connection, and has not told its status in time.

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
        address, status = await self.ask_a_member()
        self._adopt(address, status)
        args = ["RAFT.NODE", "ADD", str(self._node.node_id), self._peer, self._client]
        args += ["INCARNATION", f"{self._node.log_store.identity().incarnation:x}"]
        args += [] if self._voter else ["LEARNER"]
        replaces = self._replaced(status)
        args += ["REPLACES", str(replaces)] if replaces else []
        try:
            await ask(address, *args, timeout_s=ADD_S, **self._login())
        except NoAnswer as error:
            if not any(int(each[b"id"]) == self._node.node_id for each in members_in(status)):
                _log.warning("joining: %s; asking again", error)  # Otherwise it waits for the data.
            return False
        except ReplyError as error:
            # Another node that joins at the same time may have got the same free id.
            self._id_taken = error.code == ID_USED and not self._fixed_id
            if error.code == UNREACHABLE and self._go_elsewhere(status):
                return False
            if error.code not in PASSING and not self._id_taken:
                raise ReplyError(error.code, f"{error.text} (answer of the node at {address})") from error
            if error.text != self._logged:
                self._logged = error.text
                _log.info("joining: %s %s; asking again", error.code, error.text)
            if error.code == "INPROG":
                await self._make_way(address, status)
            return False
        if replaces:
            _log.info(
                "joining: this node takes the place of node %d, as node %d", replaces, self._node.node_id
            )
        return True

    async def _make_way(self, address: str, status: Status) -> None:
        """Called if another change of the members is in progress. The operator sees to it."""

    def _replaced(self, status: Status) -> NodeId:
        """Return the id of the member that this node replaces; NOBODY if it replaces none."""
        if self._replaces or not self._in_place_at:
            return self._replaces
        at_our_address = [int(each[b"id"]) for each in self._at_own_address(status)]
        return at_our_address[0] if at_our_address and at_our_address[0] != self._node.node_id else NOBODY

    def _at_own_address(self, status: Status) -> list[Status]:
        return [each for each in members_in(status) if each[b"peer"].decode() == self._peer]

    def _go_elsewhere(self, status: Status) -> bool:
        """Use the addresses that the cluster has for the replaced node, which may have moved.

        Called if the leader cannot reach this node at the address in its configuration file.

        Returns:
            Whether there are other addresses to try. They are those of the replaced member, which is found by
            its id or by a peer address in the configuration file.
        """
        if not self._in_place_at or self._tried_elsewhere:
            return False
        self._tried_elsewhere = True
        for member in members_in(status):
            if int(member[b"id"]) == self._replaces or member[b"peer"] in self._in_place_at:
                _log.info("joining: not reached at %s; trying %s", self._peer, member[b"peer"].decode())
                self._peer, self._client = member[b"peer"].decode(), member[b"client"].decode()
                return True
        return False

    async def ask_a_member(self) -> tuple[str, Status]:
        """Return the first address where a member of a cluster answers, and its status."""
        errors: list[str] = []
        for round_ in range(UNREACHABLE_ROUNDS_MAX):
            errors = []
            for address in self._addresses:
                if status := await self._status_at(address, errors):
                    return address, status
            if round_ + 1 < UNREACHABLE_ROUNDS_MAX:
                await asyncio.sleep(RETRY_S)
        raise ReplyError("ERR", f"no member of a cluster answers: {'; '.join(errors)}")

    async def _status_at(self, address: str, errors: list[str]) -> Status | None:
        """Return the status of the member at an address. If there is none, add the reason to `errors`.

        The result is then {} if a node says that it belongs to no cluster, and None otherwise.
        """
        try:
            status = fields_of(await ask(address, "RAFT.STATUS", timeout_s=ASK_S, **self._login()))
            if status[b"members"]:
                return status
            errors.append(f"{address}: this node belongs to no cluster")
            return {}
        except NoAnswer as error:
            errors.append(str(error))
            self._timed_out |= isinstance(error.__cause__, TimeoutError) and not isinstance(
                error, CannotConnect
            )
        except ReplyError as error:
            errors.append(f"{address}: {error.text}")
        except (TypeError, ValueError, KeyError):
            errors.append(f"{address}: this is not a respraft node")
        return None

    def _adopt(self, address: str, status: Status) -> None:
        """Choose an id in the cluster that has this status. Raises ReplyError if it is the wrong cluster."""
        node = self._node
        cluster_id = status[b"cluster_id"].decode()
        configured = node.config.cluster.id
        if configured and configured != cluster_id:
            raise ReplyError(
                "ERR",
                f"the node at {address} belongs to cluster {cluster_id!r}, but cluster.id is {configured!r} "
                "in the configuration of this node",
            )
        _take_place(node, self._choose_id(status), cluster_id)
        node.contact({int(each[b"id"]): each[b"peer"].decode() for each in members_in(status)})

    def _choose_id(self, status: Status) -> NodeId:
        node = self._node
        keeps = node.cluster_id == status[b"cluster_id"].decode() and not self._id_taken
        return self._fixed_id or (node.node_id if keeps else NOBODY) or int(status[b"next_node_id"])

    def _is_member(self) -> bool:
        configuration = self._node.replica.status().applied_configuration
        member = configuration.member(self._node.node_id) if configuration is not None else None
        if configuration is None or member is None:
            return False
        return not self._voter or (member.voter and configuration.settled)


def members_in(status: Status) -> list[Status]:
    """Return the members in a reply to RAFT.STATUS."""
    return [fields_of(each) for each in status[b"members"]]


# -- After a repair --------------------------------------------------------------------------------


def configured(config: Config) -> Config:
    """Return the configuration with the addresses that the node had before the repair.

    Raises:
        StartRefused: The note of the repair cannot be read.
    """
    note = read_rejoin(config.node.data_dir)
    if note is None:
        return config
    return replace(
        config,
        peer=replace(config.peer, advertise=note.peer),
        client=replace(config.client, advertise=note.client),
    )


def note_of(node: ConsensusNode[Any]) -> Rejoin | None:
    """Return the note of a repair, if this node has to join again. Log which node this one has replaced.

    Raises:
        StartRefused: A repair was interrupted.
    """
    identity, data_dir = node.log_store.identity(), node.config.node.data_dir
    note = read_rejoin(data_dir)
    if note is not None:
        check_rejoin(data_dir, note, identity)
    if identity.replaces and identity.node_id:
        _log.info(
            "this node is node %d. It replaces node %d, which lost data or was removed. The configuration "
            "may keep the old id",
            identity.node_id,
            identity.replaces,
        )
    return note


async def rejoin(node: ConsensusNode[Any], note: Rejoin, file: Config) -> None:
    """Join the cluster again. Run this as a task, and cancel it when the node stops.

    Args:
        node: This node, with the addresses in the note.
        note: The note of the repair.
        file: The configuration as it is in the file. Its addresses are newer than those in the note if the
            node had moved before the repair.
    """
    own = [address for address in (file.peer.announce, file.peer.advertise, file.peer.listen) if address]
    contacts = list(dict.fromkeys([*file.cluster.join, *note.contacts]))
    _log.info(
        "this node lost data and joins its cluster again: asking %s for a new id",
        " or ".join(contacts),
    )
    logged = ""
    while not is_listed(node):
        if node.replica.status().removed:
            _log.warning(
                "this node was removed from the cluster while it joined. Run `respraft repair --rejoin` again"
            )
            return
        try:
            await Joining(node, contacts, in_place_at=own).join()
        except ReplyError as error:
            if error.text != logged:
                logged = error.text
                _log.warning("cannot join the cluster yet; trying again every second: %s", logged)
            await asyncio.sleep(REJOIN_RETRY_S)
    remove_rejoin(node.config.node.data_dir)
    _log.info("joined the cluster again as node %d", node.node_id)
