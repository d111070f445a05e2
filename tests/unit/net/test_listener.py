"""Accept many clients in one pass of the event loop."""

import asyncio
import socket

import pytest
import uvloop

from respraft.config import OFF, OPTIONAL, REQUIRED, TlsConfig
from respraft.config.values import is_wildcard
from respraft.net.certificates import Certificates
from respraft.net.listener import HANDLES, IDLE_S, PROBES, Listener
from respraft.net.resolver import Resolver
from respraft.net.tls import Incoming
from tests.integration.certificates import Files
from tests.integration.ports import LOOPBACK, free_ports


def test_many_clients_are_accepted_in_one_pass() -> None:
    (port,) = free_ports(1)

    async def accepted_in_a_pass() -> list[int]:
        loop = asyncio.get_running_loop()
        accepted = 0

        def accept() -> asyncio.Protocol:
            nonlocal accepted
            accepted += 1
            return asyncio.Protocol()

        listener = await Listener.open(accept, LOOPBACK, port, handles=HANDLES)
        clients = [socket.create_connection((LOOPBACK, port)) for _ in range(3 * HANDLES)]
        counts = []
        while accepted < len(clients):
            before = accepted
            next_pass = loop.create_future()
            loop.call_soon(next_pass.set_result, None)
            await next_pass
            counts.append(accepted - before)
        listener.close()
        for client in clients:
            client.close()
        return counts

    assert max(uvloop.run(accepted_in_a_pass())) >= HANDLES


def test_a_closed_listener_accepts_nobody() -> None:
    (port,) = free_ports(1)

    async def refused() -> bool:
        listener = await Listener.open(asyncio.Protocol, LOOPBACK, port)
        listener.close()
        await asyncio.sleep(0)
        try:
            await asyncio.open_connection(LOOPBACK, port)
        except ConnectionRefusedError:
            return True
        return False

    assert uvloop.run(refused())


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run])
@pytest.mark.parametrize(("mode", "client_has_tls"), [(OFF, False), (OPTIONAL, False), (REQUIRED, True)])
def test_all_connections_get_keepalive_and_no_delay(tmp_path, run, mode, client_has_tls) -> None:
    async def options() -> list[int]:
        accepted = asyncio.get_running_loop().create_future()

        class Accepted(asyncio.Protocol):
            def connection_made(self, transport: asyncio.BaseTransport) -> None:
                accepted.set_result(transport)

        certificates = Certificates(TlsConfig(**Files(tmp_path).settings(mode)["tls"]))
        tls = None if mode == OFF else Incoming(mode=mode, context=certificates.for_clients, warn=print)
        listener = await Listener.open(Accepted, LOOPBACK, 0, tls=tls)
        context = certificates.outgoing() if client_has_tls else None
        _, writer = await asyncio.open_connection(LOOPBACK, listener.port, ssl=context)
        writer.write(b"PING")
        transport = await accepted
        connection = transport.get_extra_info("socket")
        names = (socket.TCP_KEEPIDLE, socket.TCP_KEEPCNT, socket.TCP_NODELAY)
        found = [connection.getsockopt(socket.IPPROTO_TCP, name) for name in names]
        found.append(connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))
        transport.abort()
        writer.transport.abort()
        listener.close()
        return found

    assert run(options()) == [IDLE_S, PROBES, 1, 1]


def test_a_name_may_have_addresses_that_this_host_lacks() -> None:
    async def port_for(*addresses: str) -> int:
        resolver = Resolver(lambda _: list(addresses))
        listener = await Listener.open(asyncio.Protocol, "node.test", 0, resolver=resolver)
        listener.close()
        return listener.port

    assert uvloop.run(port_for("192.0.2.1", LOOPBACK))
    with pytest.raises(OSError, match="cannot assign requested address"):
        uvloop.run(port_for("192.0.2.1"))


def test_a_star_stands_for_the_addresses_of_both_families() -> None:
    assert Resolver().resolve_at_start("*") == ["0.0.0.0", "::"]
    assert is_wildcard("*:7001")
