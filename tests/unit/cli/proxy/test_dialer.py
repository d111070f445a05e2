"""The proxy's dialer follows DNS, and reports each failure once."""

import argparse
import asyncio
import socket
from collections.abc import Iterator

import pytest
import uvloop

from respraft.cli.connection_options import add_tls_options
from respraft.cli.proxy.dialer import HANDSHAKES_MAX, SILENT_S, Dialer, Tls
from respraft.net.resolver import Resolver
from respraft.proxy.stream import Stream
from tests.integration.ports import LOOPBACK, free_ports
from tests.support.garbage import no_cycles_with


class Outcome(asyncio.Protocol):
    def __init__(self) -> None:
        self.events: asyncio.Queue[str] = asyncio.Queue()
        self.options: list[int] = []

    def connection_made(self, transport) -> None:
        tcp = transport.get_extra_info("socket")
        self.options.append(tcp.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))
        self.options.append(tcp.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
        transport.abort()

    def connection_lost(self, exc) -> None:
        self.events.put_nowait(f"connected {self.options}" if self.options else str(exc))


def dialled(address: str, tls: Tls | None = None, own=(), **options) -> str:
    async def dial() -> None:
        Dialer(tls, own, **options).connect(address, outcome)
        assert outcome.events.empty()
        first.append(await outcome.events.get())

    outcome, first = Outcome(), []
    uvloop.run(dial())
    assert outcome.events.empty()
    return first[0]


def tls_for(name: str) -> Tls:
    parser = argparse.ArgumentParser()
    add_tls_options(parser.add_argument)
    return Tls(parser.parse_args(["--sni", name]), [])


@pytest.fixture
def port() -> Iterator[int]:
    """It takes one connection, and answers nothing."""
    with socket.create_server((LOOPBACK, 0), backlog=0) as server:
        yield server.getsockname()[1]


def test_a_name_may_come_late_and_have_a_dead_address(port: int) -> None:
    def lookup(_host: str) -> list[str]:
        if not known:
            raise socket.gaierror("unknown")
        return list(known)

    known, resolver = [], Resolver(lookup)
    assert "DNS lookup of node.test has failed" in dialled(f"node.test:{port}", resolver=resolver)
    known += ["127.0.0.2", LOOPBACK]
    assert dialled(f"node.test:{port}", resolver=resolver) == "connected [1, 1]"


def test_a_refused_attempt_is_freed_without_the_garbage_collector() -> None:
    resolver = Resolver(lambda _: [LOOPBACK, "127.0.0.2"])
    with no_cycles_with(OSError):
        assert dialled(f"node.test:{free_ports(1)[0]}", resolver=resolver) == "connection refused"


def test_a_silent_host_times_out(port: int) -> None:
    with socket.create_connection((LOOPBACK, port)):
        assert dialled(f"{LOOPBACK}:{port}", timeout_s=0.05) == "no answer within 0.05 s"


@pytest.mark.parametrize("name", ["node.test", ".no..name"])
def test_a_handshake_that_cannot_end_fails(port: int, name: str) -> None:
    assert "TLS handshake" in dialled(f"{LOOPBACK}:{port}", tls_for(name), timeout_s=0.3)


def test_handshakes_take_turns_and_those_that_wait_for_a_hung_node_fail_together() -> None:
    attempts = []

    class Counting(Resolver):
        async def resolve(self, host):
            attempts.append(host)
            return await super().resolve(host)

    async def dial() -> None:
        dialer = Dialer(tls_for("node.test"), (), resolver=Counting(), timeout_s=0.5)
        outcomes = [Outcome() for _ in range(10 * HANDSHAKES_MAX)]
        for each in outcomes:
            dialer.connect(f"{LOOPBACK}:{server.getsockname()[1]}", each)
        assert "None" not in [await each.events.get() for each in outcomes]

    with socket.create_server((LOOPBACK, 0), backlog=2 * HANDSHAKES_MAX) as server:
        uvloop.run(dial())
    assert len(attempts) == HANDSHAKES_MAX


def test_a_connection_closes_with_a_reset() -> None:
    with socket.create_server((LOOPBACK, 0)) as server:
        dialled(f"{LOOPBACK}:{server.getsockname()[1]}")
        with server.accept()[0] as accepted, pytest.raises(ConnectionResetError):
            accepted.recv(1)


def test_a_closed_stream_gives_up_its_socket_and_its_turn() -> None:
    async def dial() -> None:
        loop, dialer = asyncio.get_running_loop(), Dialer(tls_for("node.test"), (), timeout_s=3600)
        for _ in range(HANDSHAKES_MAX + 1):
            stream = Stream(object())
            dialer.connect(f"{LOOPBACK}:{server.getsockname()[1]}", stream)
            with (await loop.sock_accept(server))[0] as accepted:
                assert await loop.sock_recv(accepted, 1 << 16)
                stream.close()
                with pytest.raises(ConnectionResetError):
                    await loop.sock_recv(accepted, 1)

    with socket.create_server((LOOPBACK, 0)) as server:
        server.setblocking(False)
        uvloop.run(asyncio.wait_for(dial(), 60))


def test_a_silent_address_is_tried_last_after_its_dial_was_given_up(port: int) -> None:
    async def dial() -> list[str]:
        resolver, stream = Resolver(lambda _: [LOOPBACK, "127.0.0.2"]), Stream(object())
        await resolver.resolve("node.test")
        Dialer(None, (), resolver=resolver, timeout_s=3600).connect(f"node.test:{port}", stream)
        await asyncio.sleep(0)
        await asyncio.sleep(2 * SILENT_S)
        stream.close()
        await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})
        return await resolver.resolve_cached("node.test")

    with socket.create_connection((LOOPBACK, port)):
        assert uvloop.run(dial()) == ["127.0.0.2", LOOPBACK]


def test_an_announced_address_may_be_malformed_or_that_of_the_proxy(port: int) -> None:
    assert "not an address" in dialled("")
    assert "proxy itself" in dialled(f"{LOOPBACK}:{port}", own=[(LOOPBACK, port)])
