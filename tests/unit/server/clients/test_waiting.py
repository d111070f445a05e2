"""When a node keeps blocked clients and subscribers."""

import pytest

from respraft.server.clients.waiting import CUT_OFF_MS_MAX, WaitingClients
from respraft.server.commands.table import COMMANDS

BLPOP, SUBSCRIBE = COMMANDS.lookup(b"BLPOP"), COMMANDS.lookup(b"SUBSCRIBE")


@pytest.mark.parametrize(
    ("cut_off_ms", "is_stalled", "keeps"),
    [(0, False, True), (CUT_OFF_MS_MAX - 1, False, True), (CUT_OFF_MS_MAX, False, False), (0, True, False)],
)
def test_a_node_keeps_and_takes_waiting_clients_unless_it_cannot_serve_them(
    cut_off_ms: int, is_stalled: bool, keeps: bool
) -> None:
    waiting = WaitingClients(cut_off_ms=lambda: cut_off_ms, is_stalled=lambda: is_stalled)
    assert [not waiting.must_leave, waiting.takes(BLPOP), waiting.takes(SUBSCRIBE)] == [keeps] * 3


def test_a_stopping_node_takes_subscribers_to_the_end() -> None:
    waiting = WaitingClients(cut_off_ms=lambda: 0, is_stalled=lambda: False)
    waiting.takes_blocked = False
    assert not waiting.takes(BLPOP) and waiting.takes(SUBSCRIBE)
