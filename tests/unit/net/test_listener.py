"""Accept many clients in one pass of the event loop."""

import asyncio
import socket

import uvloop

from respraft.net.listener import HANDLES, IDLE_S, Listener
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

        listener = await Listener.open(accept, LOOPBACK, port)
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


def test_the_kernel_notices_that_the_host_of_an_idle_client_has_failed() -> None:
    (port,) = free_ports(1)

    async def options() -> tuple[int, int]:
        accepted = asyncio.get_running_loop().create_future()

        class Accepted(asyncio.Protocol):
            def connection_made(self, transport: asyncio.BaseTransport) -> None:
                accepted.set_result(transport.get_extra_info("socket"))

        listener = await Listener.open(Accepted, LOOPBACK, port)
        with socket.create_connection((LOOPBACK, port)):
            connection = await accepted
            alive = connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            idle_s = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
        listener.close()
        return alive, idle_s

    assert uvloop.run(options()) == (1, IDLE_S)
