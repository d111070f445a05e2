"""The datagrams between `respraft status` and the watchdog."""

import select
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from respraft.watchdog.activity import RunningStep
from respraft.watchdog.stall import Stall, answer, ask, listen, places_of

STALL = Stall(RunningStep(1, 7, 2, "EVAL", "XGROUP CREATE", 9), 3, 20)


@pytest.fixture
def listening():
    [listening] = listen(places_of("127.0.0.1", 0))
    with listening:
        yield listening


def asked(listening, respond):
    with ThreadPoolExecutor(1) as thread:
        found = thread.submit(ask, places_of(*listening.getsockname()), 60)
        select.select([listening], [], [], 60)
        respond()
        return found.result()


def test_a_request_gets_the_stall(listening):
    assert asked(listening, lambda: answer(listening, STALL)) == STALL


@pytest.mark.parametrize("change", [lambda data: bytes(16) + data[16:], lambda data: data[:-1]])
def test_a_reply_to_another_request_or_of_another_size_is_ignored(listening, change):
    def respond():
        request, sender = listening.recvfrom(1000)
        listening.sendto(change(request), sender)

    assert asked(listening, respond) is None


@pytest.mark.parametrize("data", [b"", b"PING\r\n", bytes(16) + b"respraft stall 1", bytes(113), bytes(2000)])
def test_other_datagrams_get_no_reply(listening, data):
    with socket.socket(type=socket.SOCK_DGRAM) as stranger:
        stranger.sendto(data, listening.getsockname())
        select.select([listening], [], [], 60)
        answer(listening, STALL)
        assert select.select([stranger, listening], [], [], 0)[0] == []
