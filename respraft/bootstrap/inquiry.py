"""Asks other nodes which cluster they belong to, if any.

With a cluster secret, a question goes to the peer port. If only the client address is known, that port tells
where the peer port is, as it tells a proxy its status: without a login. Without a secret, the question goes
to the client port, with the password of the user `default`.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Final, NamedTuple, Self

import msgspec
from msgspec import msgpack

from respraft.bootstrap import client_port
from respraft.bootstrap.client_port import CannotConnect, LoginRefused, NoAnswer
from respraft.bootstrap.facts import Answer, Contact, Heard, Lack, Listed, Silence
from respraft.bootstrap.peer_port import ELSEWHERE, Request, digests_of
from respraft.compat import TOO_OLD
from respraft.config import Config, ConfigError, parse_address
from respraft.config.defaults import PEER_OFFSET
from respraft.config.values import address_of
from respraft.net.certificates import Certificates
from respraft.net.client import fields_of
from respraft.net.resolver import RESOLVER, LookupFailed
from respraft.net.tls import Outgoing, ToPeers
from respraft.node.node import ConsensusNode
from respraft.peer.failure import OF_ABSENT, cause_of_error
from respraft.peer.group_link import dial
from respraft.peer.handshake import ANONYMOUS, FOR_INQUIRY, NONCE_BYTES, Dialing
from respraft.peer.interface import Caller
from respraft.peer.task_link import LinkLost
from respraft.raft.configuration import Recovery
from respraft.raft.message import NOBODY
from respraft.resp.errors import ReplyError

ASK_S: Final = 5.0
"""How long to wait for the reply to RAFT.STATUS."""

DIAL_MS: Final = 1000
"""For the peer port behind a client address. A load balancer may pass on only the client port."""


class Credentials(NamedTuple):
    config: Config
    certificates: Certificates | None
    secret: bytes | None


class _NoRoute(Exception):
    """The request has not reached the node on its peer port."""


class Inquiry:
    def __init__(
        self, credentials: Callable[[], Credentials], callers: Callable[[], Mapping[str, Caller]] = dict
    ) -> None:
        """`callers` returns the nodes that have told their peer addresses, by client address."""
        self._credentials = credentials
        self._callers = callers

    @classmethod
    def of(cls, node: ConsensusNode[Any]) -> Self:
        """Return one that asks in the name of a node, and knows those that have dialled it."""

        def callers() -> dict[str, Caller]:
            return {each.client: each for each in node.callers.present() if each.is_trusted}

        return cls(lambda: Credentials(node.config, node.certificates, node.secret), callers)

    async def ask(self, contact: Contact, *words: str, timeout_s: float) -> Any:
        """Send a command, and return the reply. The errors are those of `client_port.ask`."""
        config, certificates, secret = self._credentials()
        tls = Outgoing(config.client.tls, certificates)
        request = Request([word.encode() for word in words], digests_of([config.client.requirepass]))
        peer = contact.peer
        if not peer and (caller := self._callers().get(contact.client)) is not None:
            # It has told its stored address, where another node may be by now.
            peer = caller.peer
            request = msgspec.structs.replace(request, meant_for=(caller.node_id, caller.origin))
        if secret and peer:
            with contextlib.suppress(_NoRoute):
                return await self._ask_peer(
                    contact, peer, request, config.peer.handshake_timeout_ms, timeout_s
                )
        if not contact.client:
            raise CannotConnect(f"{contact.peer} does not answer, and its client address is unknown")
        if secret and (told := await client_port.probe(contact.client, tls, timeout_s)) and told.peer_port:
            peer = address_of(parse_address(contact.client)[0], told.peer_port)
            request = msgspec.structs.replace(request, meant_for=(told.node, told.history))
            with contextlib.suppress(_NoRoute):
                return await self._ask_peer(contact, peer, request, DIAL_MS, timeout_s)
        return await client_port.ask(
            contact.client,
            *words,
            timeout_s=timeout_s,
            password=config.client.requirepass,
            tls=tls,
        )

    async def status(self, contact: Contact, timeout_s: float = ASK_S) -> Answer | Silence:
        """Return the node's reply to RAFT.STATUS, or why there is none."""
        address = contact.client or contact.peer
        try:
            status = fields_of(await self.ask(contact, "RAFT.STATUS", timeout_s=timeout_s))
            if "cluster_id" in status and "members_committed" not in status:
                return Silence(contact, Lack.CLOSED, f"{address} runs {TOO_OLD}")
            return _answer(contact, status)
        except LoginRefused as error:
            return Silence(contact, Lack.CLOSED, str(error))
        except ReplyError as error:
            return Silence(contact, Lack.CLOSED, f"{address}: {error.text}")
        except NoAnswer as error:
            cause, lack = error.__cause__, Lack.UNREACHABLE
            if isinstance(cause, ConnectionRefusedError):
                lack = Lack.STOPPED
            elif isinstance(cause, TimeoutError) and not isinstance(error, CannotConnect):
                lack = Lack.HUNG
            is_absent = isinstance(cause, OSError) and cause_of_error(cause) in OF_ABSENT
            return Silence(contact, lack, str(error), is_absent=is_absent)
        except TypeError, ValueError, KeyError, AttributeError:
            return Silence(contact, Lack.UNREACHABLE, f"{address}: this is not a respraft node")

    async def recoveries(self, contact: Contact, timeout_s: float) -> tuple[Recovery, ...]:
        """Return those that have led to the cluster of a node. Raises NoAnswer.

        It needs no login, because the password may have changed since. With a secret, it needs that.
        """
        config, certificates, secret = self._credentials()
        if secret and not config.cluster.secret_optional:
            answer = await self.status(contact._replace(client=""), timeout_s)
            if isinstance(answer, Silence):
                raise NoAnswer(answer.text)
            return answer.recoveries
        told = await client_port.probe(contact.client, Outgoing(config.client.tls, certificates), timeout_s)
        return tuple(map(Recovery._make, told.recoveries)) if told is not None else ()

    async def hear(
        self,
        names: Iterable[str] = (),
        contacts: Iterable[Contact] = (),
        *,
        within_s: float | None = None,
        suffices: Callable[[Answer], bool] = lambda _answer: False,
    ) -> Heard:
        """Ask all addresses of some names, such as that of a headless service, and some contacts, at once.

        It ends early with an answer that suffices. Whoever takes longer than `within_s` is left out.
        """
        found: list[Answer | Silence] = []
        done = asyncio.Event()

        async def at(contact: Contact) -> Answer | Silence:
            found.append(result := await self.status(contact))
            if isinstance(result, Answer) and suffices(result):
                done.set()
            return result

        async def at_name(name: str) -> None:
            listed = {each.client: each.peer for each in self._credentials().config.cluster.members}
            try:
                addresses = await addresses_of(name)
            except LookupFailed as error:
                found.append(Silence(Contact(name), Lack.UNREACHABLE, str(error), is_absent=True))
                return
            peer = listed.get(name, "") if len(addresses) == 1 else ""
            results = await asyncio.gather(*[at(Contact(each, peer)) for each in addresses])
            # A node may listen on only one of its IPv4 and IPv6 addresses.
            families = {each.address.startswith("[") for each in results if isinstance(each, Answer)}
            for each in results:
                if (
                    isinstance(each, Silence)
                    and name not in listed
                    and each.contact.client.startswith("[") in families
                ):
                    found[found.index(each)] = msgspec.structs.replace(each, is_among_others=True)

        async def at_all() -> None:
            try:
                await asyncio.gather(*map(at_name, names), *map(at, contacts))
            finally:
                done.set()

        asking = asyncio.create_task(at_all())
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(within_s):
                    await done.wait()
            if asking.done():
                asking.result()
        finally:
            asking.cancel()
        return Heard(
            [each for each in found if isinstance(each, Answer)],
            [each for each in found if isinstance(each, Silence)],
        )

    async def _ask_peer(
        self, contact: Contact, peer: str, request: Request, dial_ms: int, timeout_s: float
    ) -> Any:
        config, certificates, secret = self._credentials()
        handshake = anonymous_handshake(FOR_INQUIRY, secret)
        limits = replace(config.peer, handshake_timeout_ms=dial_ms)
        try:
            link = await dial(peer, handshake, limits, ToPeers(config, certificates))
        except LinkLost:
            raise _NoRoute from None
        try:
            link.write(msgpack.encode(request))
            async with client_port.replying(contact.client or peer, timeout_s):
                return client_port.parse_reply(await link.next(2 * timeout_s))
        except LinkLost as error:
            raise NoAnswer(f"{peer}: {error}") from None
        except ReplyError as error:
            if error.code == ELSEWHERE:
                raise _NoRoute from None
            raise
        finally:
            link.end("the request is answered")


def anonymous_handshake(purpose: int, secret: bytes | None) -> Dialing:
    """Return the handshake of a dialer that names no cluster, and takes whichever node answers."""
    nonce = secrets.token_bytes(NONCE_BYTES)
    return Dialing(
        own=ANONYMOUS, to=NOBODY, check=lambda _peer: None, nonce=nonce, secret=secret, purpose=purpose
    )


async def addresses_of(name: str) -> list[str]:
    """Return host:port for each IP address of a name with a port. Raises LookupFailed."""
    host, port = parse_address(name)
    return [address_of(each, port) for each in await RESOLVER.resolve(host)]


def _answer(contact: Contact, status: dict[str, Any]) -> Answer:
    members = tuple(
        Listed(
            int(each["id"]),
            each["peer"].decode(),
            each["client"].decode(),
            voter=bool(each["voter"]),
            is_catching_up=not each["voter"] and each.get("becoming") == b"voter",
            is_connected=bool(each["connected"]),
        )
        for each in map(fields_of, status["members"])
    )
    return Answer(
        contact=contact,
        node_id=status["node_id"] or NOBODY,
        cluster_id=status["cluster_id"].decode(),
        state=status["state"].decode(),
        leader_id=status["leader_id"] or NOBODY,
        members=members,
        next_node_id=int(status["next_node_id"]),
        origin=int(status["origin"], 16),
        life=int(status["life"], 16),
        is_lone_founder=bool(status["lone_founder"]),
        is_committed=bool(status["members_committed"]),
        seeks=tuple(int(each, 16) for each in status["seeks"]) if "seeks" in status else None,
        is_emptied=bool(status.get("emptied")),
        recoveries=tuple(
            Recovery(int(origin, 16), int(member), bool(is_at_home), int(age_ms))
            for origin, member, is_at_home, age_ms in status.get("recoveries", ())
        ),
    )


def usual_client(peer: str) -> str:
    """Return the default client address for a peer address. "": there is none."""
    with contextlib.suppress(ConfigError):
        host, port = parse_address(peer)
        if port > PEER_OFFSET:
            return address_of(host, port - PEER_OFFSET)
    return ""
