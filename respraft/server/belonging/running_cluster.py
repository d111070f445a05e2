"""`restore` and `recover` found a cluster. They first ask whether the old one runs: both would grant locks.

The question is RAFT.STATUS, with the login that a node uses to join. Members that the answers name are asked,
too. If a client port gives no answer, the peer port shows whether the node runs.
"""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from respraft.config import NO_ADDRESS, Config, ConfigError, parse_address
from respraft.net.certificates import certificates_of
from respraft.net.resolver import RESOLVER, LookupFailed
from respraft.net.tls import Outgoing
from respraft.peer.handshake import ANONYMOUS, FOR_IDENTIFICATION, NONCE_BYTES, Dialing
from respraft.peer.identify import NodeNotFound, identify
from respraft.raft.configuration import Member
from respraft.raft.message import NOBODY
from respraft.resp.errors import ReplyError
from respraft.server.belonging.joining import members_in
from respraft.server.belonging.node_client import LoginRefused, NoAnswer, ask, fields_of

ANSWER_S: Final = 3.0
"""How long one port may take, with its DNS lookup."""

ELECTION_S_MAX: Final = 10.0
"""The longest wait for followers to notice that their leader is gone."""

RETRY_S: Final = 0.2


class _Node(NamedTuple):
    client: str
    peer: str = NO_ADDRESS


class _Status(NamedTuple):
    node_id: int
    leader_id: int
    voters: set[int]
    members: list[_Node]


def refuse_if_running(
    configs: Iterable[Config], warn: Callable[[str], None], logged: Sequence[Member] = ()
) -> None:
    """Raise ConfigError if the other members of one of these nodes serve, or may do so.

    `logged` are the members that the node's own log has.
    """

    async def ask_all() -> list[str]:
        return await asyncio.gather(*[each.sign_of_life() for each in inquiries])

    inquiries = [_Inquiry(config, logged) for config in configs]
    if sign := next(filter(None, asyncio.run(ask_all())), ""):
        raise ConfigError(
            f"{sign}. This node would start a second cluster, and both would accept writes. To bring it back "
            "into the running cluster, use `respraft repair --rejoin`. To replace that cluster, stop all "
            "nodes first. --even-if-running skips this check. Nothing was changed"
        )
    if silent := sorted({address for each in inquiries for address in each.silent}):
        warn(f"warning: no answer from {', '.join(silent)}. Make sure that no old node comes back there")


class _Inquiry:
    """Asks the other members of one node."""

    def __init__(self, config: Config, logged: Sequence[Member]) -> None:
        self._config = config
        self._certificates = certificates_of(config)
        self._listed = [_Node(each.client, each.peer) for each in config.cluster.members]
        self._listed += [_Node(each.client, each.peer) for each in logged]
        self._asked: set[_Node] = set()
        self._answers: dict[str, _Status] = {}
        self._closed: list[str] = []  # About the nodes that run, but do not tell their status.
        self.silent: set[str] = set()
        """Addresses that neither answer nor refuse the connection."""

    async def sign_of_life(self) -> str:
        """Return why the cluster seems to run, or ""."""
        end_s = time.monotonic() + min(3 * self._config.raft.election_timeout_ms / 1000, ELECTION_S_MAX)
        while True:
            self._asked, self._answers, self._closed = set(), {}, []
            await asyncio.gather(
                *map(self._ask, self._listed), *map(self._ask_name, self._config.cluster.join)
            )
            if proof := self._proof():
                return proof
            if not (hint := self._hint()) or time.monotonic() >= end_s:
                return hint
            await asyncio.sleep(RETRY_S)

    def _proof(self) -> str:
        for address, status in self._answers.items():
            if status.leader_id == status.node_id != NOBODY:
                return f"the cluster is running: its leader, node {status.node_id}, answers at {address}"
        running = {status.node_id for status in self._answers.values() if status.voters}
        if any(2 * len(status.voters & running) > len(status.voters) for status in self._answers.values()):
            places = ", ".join(sorted(self._answers))
            return f"the cluster is running: a quorum answers at {places}, and can elect a leader"
        return ""

    def _hint(self) -> str:
        """Return a sign that may pass: a leader may just have ended, and a node may be starting."""
        for address, status in self._answers.items():
            if status.leader_id != NOBODY:
                return f"the cluster is running: {address} follows the leader, node {status.leader_id}"
        return min(self._closed, default="")

    async def _ask_name(self, name: str) -> None:
        """Ask each address of a name in `cluster.join`."""
        host, port = parse_address(name)
        try:
            hosts = await asyncio.wait_for(RESOLVER.resolve(host), ANSWER_S)
        except (LookupFailed, TimeoutError):
            self.silent.add(name)
            return
        addresses = [f"[{each}]:{port}" if ":" in each else f"{each}:{port}" for each in hosts]
        await asyncio.gather(*[self._ask(_Node(each)) for each in addresses])

    async def _ask(self, node: _Node) -> None:
        if node in self._asked or node.peer == self._config.announced[0]:
            return
        self._asked.add(node)
        try:
            status = self._answers[node.client] = await asyncio.wait_for(self._status(node.client), ANSWER_S)
        except (LoginRefused, ReplyError) as error:
            self._closed.append(
                f"the cluster may be running: {node.client} does not tell its leader ({error})"
            )
        except (NoAnswer, TimeoutError, TypeError, ValueError, KeyError, AttributeError) as error:
            if await self._answers_peers(node.peer):
                self._closed.append(
                    f"the cluster may be running: a node answers at the peer port {node.peer}"
                )
            elif node.client != NO_ADDRESS and not isinstance(error.__cause__, ConnectionRefusedError):
                self.silent.add(node.client)
        else:
            if not self._proof():
                await asyncio.gather(*map(self._ask, status.members))

    async def _status(self, address: str) -> _Status:
        config = self._config
        reply = await ask(
            address,
            "RAFT.STATUS",
            timeout_s=ANSWER_S,
            password=config.client.requirepass,
            raw_password=config.raw_password,
            tls=Outgoing(config.client.tls, self._certificates),
        )
        status = fields_of(reply)
        members = members_in(status)
        return _Status(
            status[b"node_id"] or NOBODY,
            status[b"leader_id"] or NOBODY,
            {each[b"id"] for each in members if each[b"voter"]},
            [_Node(each[b"client"].decode(), each[b"peer"].decode()) for each in members],
        )

    async def _answers_peers(self, address: str) -> bool:
        """Tell whether a node refuses a handshake there. That needs no secret."""
        if address == NO_ADDRESS:
            return False
        handshake = Dialing(
            own=ANONYMOUS,
            to=NOBODY,
            check=lambda _peer: None,
            nonce=secrets.token_bytes(NONCE_BYTES),
            secret=None,
            purpose=FOR_IDENTIFICATION,
        )
        peer = self._config.peer
        tls = Outgoing(peer.tls, self._certificates)
        short = replace(peer, handshake_timeout_ms=int(ANSWER_S * 500))  # For connecting, and for the answer.
        with contextlib.suppress(NodeNotFound, TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                await identify(parse_address(address), handshake=handshake, config=short, tls=tls)
        return handshake.refusal is not None
