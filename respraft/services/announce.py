"""Tell the cluster when a member has restarted with other addresses (`Config.announced`).

The addresses of a member are in the replicated configuration, and all replies take them from there. The data
directory has a note of those that the settings had at the last start. If one of them has changed, the node
asks for the same change as RAFT.NODE MOVE. So that command holds until the settings change. Without a note,
only `client.announce` and `peer.announce` count as changed.

At a new peer address, a node can send to its peers but hears nothing from them, and knows no leader. So it
sends its addresses to all of them over the bus, and the one that leads asks for the change. The leader
first looks at the old address: if the member still answers there, the sender may be a copy of it.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from respraft.bootstrap.joining import PASSING
from respraft.bootstrap.members import Cluster, reply_of
from respraft.config import Config, ConfigError, is_wildcard, parse_address
from respraft.node.node import ConsensusNode
from respraft.raft.configuration import Configuration
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.membership.conf_change import MoveMember
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.runtime.bus import Send, decoded
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.storage.files import File
from respraft.storage.notes import DAMAGE, Note

LOOK_S: Final = 0.05
RETRY_S: Final = 1.0
QUICK_ATTEMPTS: Final = 20
"""Nodes that start together get in each other's way. So the first attempts follow each other closely, and the
node is not ready meanwhile."""

_log: Final = logging.getLogger("respraft.server")


class Addresses(msgspec.Struct, frozen=True):
    """The content of the note and of a bus message. "": no address."""

    peer: str = ""
    client: str = ""


ANNOUNCED_NOTE: Final = Note(File.ANNOUNCED, Addresses, ignores=DAMAGE)


def changed_addresses(config: Config, noted: Addresses | None) -> Addresses:
    """Return the addresses that the cluster has to store, given those of the last start."""
    if noted is None:
        return Addresses(config.peer.announce, config.client.announce)
    now = _usable(config)
    return Addresses(
        now.peer if now.peer != noted.peer else "", now.client if now.client != noted.client else ""
    )


def _usable(config: Config) -> Addresses:
    return Addresses(*["" if not each or is_wildcard(each) else each for each in config.announced])


class Announcer(Service):
    name = "announced addresses"
    topic = b"a"

    def __init__(self, node: ConsensusNode[Any], config: Config, cluster: Cluster, send: Send) -> None:
        """Compare the settings in `config` with the note. `send` sends a bus message."""
        self._node = node
        self._cluster = cluster
        self._send = send
        self._path = config.node.data_dir / File.ANNOUNCED
        self._listed = config.cluster.members
        self._now = _usable(config)
        self._noted = ANNOUNCED_NOTE.read(config.node.data_dir)
        self._changed = changed_addresses(config, self._noted)
        self._attempts = 0
        self._done = self._changed == Addresses()
        self._moving: set[NodeId] = set()  # The peers for which this leader has asked.
        self._logged: dict[NodeId, str] = {}
        cluster.is_announcing = self._is_announcing

    @property
    def unready(self) -> str:
        if not (self._node.replica.leader and self._awaits_change()):
            return ""
        return "waits until the cluster has stored its announced addresses"

    def _awaits_change(self) -> bool:
        return not (self._done or self._attempts >= QUICK_ATTEMPTS or self._is_stored())

    def start(self, jobs: Jobs) -> None:
        jobs.run(self._announce)

    async def _announce(self) -> None:
        """Have the changed addresses stored, and note them."""
        now, changed = self._now, self._changed
        if not self._done:
            # From here on the cluster may have either address, so the next start must tell its own.
            self._note(Addresses("" if changed.peer else now.peer, "" if changed.client else now.client))
        replica = self._node.replica
        while not self._done:
            if replica.membership.removed:
                return
            if not self._differs(replica.status().raft.configuration):
                self._done = replica.has_session and self._is_stored()  # Before that, the log may be behind.
                await asyncio.sleep(LOOK_S)
            elif not await self._ask():
                await asyncio.sleep(LOOK_S if self._attempts < QUICK_ATTEMPTS else RETRY_S)
        self._note(now)

    def _differs(self, configuration: Configuration | None) -> bool:
        """Return whether this node is a member with other addresses than the changed ones."""
        own = configuration.member(self._node.node_id) if configuration is not None else None
        return own is not None and not (
            self._changed.peer in ("", own.peer) and self._changed.client in ("", own.client)
        )

    def _is_announcing(self) -> bool:
        return self._awaits_change() and self._differs(self._node.replica.status().raft.configuration)

    def _is_stored(self) -> bool:
        applied = self._node.replica.status().applied_configuration
        return applied is not None and self._node.node_id in applied.ids() and not self._differs(applied)

    async def _ask(self) -> bool:
        """Ask once for the change. Return whether it is complete."""
        node, changed = self._node, self._changed
        if node.replica.leader != NOBODY:
            self._attempts += 1
            move = MoveMember(node.node_id, changed.peer, changed.client)
            reply = await reply_of(self._cluster.announce(move))
            self._report(move, reply)
            if reply is OK:
                return True
            if self._blocks_exchange():
                await reply_of(self._cluster.vacate(move))
        else:
            await asyncio.sleep(RETRY_S / 4)
        if changed.peer:
            for peer in node.replica.membership.linked:
                self._send(peer, msgspec.json.encode(changed))
        return False

    def _blocks_exchange(self) -> bool:
        """Tell whether this node wants the stored address of a member, and another member wants its own."""
        stored, node_id = self._node.replica.status().raft.configuration, self._node.node_id
        if stored is None or (own := stored.member(node_id)) is None:
            return False
        is_wanted = any(each.peer == own.peer and each.id != node_id for each in self._listed)
        return is_wanted and any(
            each.peer == self._changed.peer and each is not own for each in stored.members
        )

    def _report(self, move: MoveMember, reply: Reply) -> None:
        """Log the outcome of a change, unless it is the same as before."""
        where = _describe(move)
        if not isinstance(reply, ReplyError):
            self._logged.pop(move.id, None)
            _log.info("node %d announces %s, and the cluster has stored that", move.id, where)
        elif reply.code not in PASSING and self._logged.get(move.id) != reply.text:
            self._logged[move.id] = reply.text
            _log.warning(
                "node %d announces %s, but keeps its addresses for now: %s", move.id, where, reply.text
            )

    def _note(self, addresses: Addresses) -> None:
        if addresses == self._noted:
            return
        try:
            ANNOUNCED_NOTE.write(self._path.parent, addresses)
        except OSError as error:
            _log.warning("cannot write %s, so the next start may miss a new address: %s", self._path, error)
        self._noted = addresses

    # -- BusReceiver ---------------------------------------------------------------------------------

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the new addresses of a peer. Ask for the change if this node leads."""
        addresses = decoded(msgspec.json.Decoder(Addresses).decode, data)
        _check([addresses.peer, *filter(None, [addresses.client])])
        if self._node.replica.leader != self._node.node_id or sender in self._moving:
            return
        self._moving.add(sender)
        move = MoveMember(sender, addresses.peer, addresses.client)

        def ended(reply: Reply) -> None:
            self._moving.discard(sender)
            self._report(move, reply)

        self._cluster.announce_of_peer(move).when_resolved(ended)


def _check(addresses: Sequence[str]) -> None:
    try:
        for address in addresses:
            parse_address(address)
    except ConfigError as error:
        raise ValueError(str(error)) from error


def _describe(move: MoveMember) -> str:
    named = ((move.peer, "peers"), (move.client, "clients"))
    return " and ".join(f"{address} to {whom}" for address, whom in named if address)
