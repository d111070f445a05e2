"""The pause before the next attempt to dial, and a busy event loop. For the rest see test_network.py."""

import asyncio
import contextlib
import random
import signal
import socket
import threading
import time

import pytest

from respraft.net.limited_log import LimitedLog
from respraft.net.resolver import Resolver
from respraft.net.tls import Outgoing
from respraft.peer.dialer import Backoff, Dialer, connect_to_any
from respraft.peer.handshake import Dialing
from respraft.peer.link import SendingLink, Traffic
from tests.integration.ports import free_ports
from tests.support.garbage import no_cycles_with
from tests.unit.peer.support import (
    SECRET,
    AnyMessage,
    Nodes,
    Owner,
    codec,
    introduction,
    peer_config,
    run_with_nodes,
)

CONNECT_MS = 20


@pytest.fixture
def backoff() -> Backoff:
    return Backoff(rng=random.Random(1), pause_ms_max=1000)


def test_pauses_double_up_to_the_limit_with_a_random_factor(backoff: Backoff) -> None:
    for longest in (20, 40, 80, 160, 320, 640, 1000, 1000, 1000):
        assert longest / 2 <= backoff.after_failure() <= longest
    for _ in range(100):
        assert 500 <= backoff.after_failure() <= 1000


def test_there_is_no_pause_after_a_link_that_was_up_for_a_while(backoff: Backoff) -> None:
    for _ in range(10):
        backoff.after_failure()
    assert backoff.after_loss(up_s=60.0) == 0.0
    assert backoff.after_failure() <= 20


def test_the_pause_grows_if_links_are_lost_soon_after_they_come_up(backoff: Backoff) -> None:
    pauses = [backoff.after_loss(up_s=0.001) for _ in range(8)]
    assert pauses[0] <= 20
    assert pauses[-1] >= 500
    assert backoff.after_loss(up_s=2.0) == 0.0
    assert backoff.after_loss(up_s=0.001) <= 20


def test_the_limit_may_be_lower_than_the_first_pause() -> None:
    assert Backoff(rng=random.Random(1), pause_ms_max=10).after_failure() <= 10


class SlowLink(SendingLink[AnyMessage]):
    """The event loop is busy when the connection is made, until the time for connecting is over."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        ending_s = time.monotonic() + 2 * CONNECT_MS / 1000
        while time.monotonic() < ending_s:
            pass


def test_a_connection_that_is_made_too_late_is_replaced() -> None:
    async def whole(nodes: Nodes) -> None:
        network, _ = await nodes.start(2)
        owner = Owner()

        def new_link(dialer: Dialer[AnyMessage]) -> SendingLink[AnyMessage]:
            handshake = Dialing(
                own=introduction(1), to=2, check=lambda _: None, nonce=bytes(32), secret=SECRET
            )
            kind = SlowLink if dialer.attempts == 1 else SendingLink
            return kind(
                handshake=handshake, owner=dialer, config=peer_config(), codec=codec(), traffic=Traffic()
            )

        dialer = Dialer(
            peer=2,
            address=("127.0.0.1", network.port),
            new_link=new_link,
            receiver=owner,
            limited_log=LimitedLog(asyncio.get_running_loop().time),
            backoff=Backoff(rng=random.Random(1), pause_ms_max=1),
            connect_timeout_ms=CONNECT_MS,
            tls=Outgoing(),
        )
        dialer.dial()
        await owner.until_event("up", 2)
        assert (dialer.attempts, dialer.errors) == (2, 1)
        await dialer.close("the test ends", 1.0)

    run_with_nodes(whole)


@pytest.mark.parametrize(("is_signalled", "level"), [(True, "INFO"), (False, "WARNING")])
def test_a_loss_is_no_warning_if_the_signal_to_stop_comes_with_it(caplog, is_signalled, level):
    class Signalled(SendingLink[AnyMessage]):
        """A signal is delivered on the return from the poll, so that this poll does not report it."""

        def eof_received(self):
            if is_signalled:
                signal.raise_signal(signal.SIGUSR1)
            return super().eof_received()

    async def whole(nodes):
        network, _ = await nodes.start(2)
        owner, stopping = Owner(), asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, stopping.set)
        handshake = Dialing(own=introduction(1), to=2, check=lambda _: None, nonce=bytes(32), secret=SECRET)
        dialer = Dialer(
            peer=2,
            address=("127.0.0.1", network.port),
            new_link=lambda _: Signalled(
                handshake=handshake, owner=dialer, config=peer_config(), codec=codec(), traffic=Traffic()
            ),
            receiver=owner,
            limited_log=LimitedLog(asyncio.get_running_loop().time),
            backoff=Backoff(rng=random.Random(1), pause_ms_max=1000),
            connect_timeout_ms=60_000,
            tls=Outgoing(),
            is_stopping=stopping.is_set,
        )
        dialer.dial()
        await owner.until_event("up", 2)
        await nodes.stop(2)
        await owner.until_event("dial refused", 2)
        await dialer.close("the test ends", 1.0)
        asyncio.get_running_loop().remove_signal_handler(signal.SIGUSR1)

    caplog.set_level("INFO")
    run_with_nodes(whole)
    assert [record.levelname for record in caplog.records if "is down" in record.message] == [level]


def test_refused_attempts_are_freed_without_the_garbage_collector() -> None:
    async def whole(_nodes: Nodes) -> None:
        owner = Owner()
        dialer = Dialer(
            peer=2,
            address=("node.test", *free_ports(1)),
            new_link=lambda _: SendingLink(
                handshake=None, owner=dialer, config=peer_config(), codec=codec(), traffic=Traffic()
            ),
            receiver=owner,
            limited_log=LimitedLog(asyncio.get_running_loop().time),
            backoff=Backoff(rng=random.Random(1), pause_ms_max=1),
            connect_timeout_ms=60_000,
            tls=Outgoing(),
            resolver=Resolver(lambda _: ["127.0.0.1", "127.0.0.2"]),
        )
        with no_cycles_with(OSError):
            dialer.dial()
            await owner.until_event("dial refused", 2)
            await dialer.close("the test ends", 1.0)

    run_with_nodes(whole)


def test_the_time_for_connecting_begins_after_the_lookup() -> None:
    async def whole(nodes: Nodes) -> None:
        network, _ = await nodes.start(2)
        loop, answer = asyncio.get_running_loop(), threading.Event()

        def lookup(_host: str) -> list[str]:
            answer.wait()
            return ["127.0.0.1"]

        address = ("node.test", network.port)
        connecting = loop.create_task(
            connect_to_any(asyncio.Protocol, address, Outgoing(), CONNECT_MS, Resolver(lookup))
        )
        done, _ = await asyncio.wait([connecting], timeout=2 * CONNECT_MS / 1000)
        answer.set()
        assert not done
        with contextlib.suppress(TimeoutError):  # The host is busy.
            await connecting

    run_with_nodes(whole)


def test_an_address_that_does_not_answer_does_not_hide_the_next_one() -> None:
    async def whole(_nodes: Nodes) -> None:
        with socket.create_server(("127.0.0.2", 0), backlog=0) as full:
            port = full.getsockname()[1]
            with (
                socket.create_connection(("127.0.0.2", port)),
                socket.create_server(("127.0.0.3", port)) as free,
            ):
                resolver = Resolver(lambda _: ["127.0.0.2", "127.0.0.3"])
                with pytest.raises(TimeoutError):
                    await connect_to_any(
                        asyncio.Protocol, ("node.test", port), Outgoing(), CONNECT_MS, resolver
                    )
                await connect_to_any(asyncio.Protocol, ("node.test", port), Outgoing(), 60_000, resolver)
                free.accept()[0].close()

    run_with_nodes(whole)
