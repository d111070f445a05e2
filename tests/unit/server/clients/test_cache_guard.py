"""Clients drop their caches when their node gets no read barrier."""

import pytest

from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.resp.replies import RESP3, Push, encode
from respraft.server.clients.cache_guard import TICKS_MAX, CacheGuard
from tests.unit.server.clients.test_tracking import Node

CLEAR = encode(Push([b"invalidate", None]), RESP3)


def test_caches_stay_while_barriers_are_confirmed() -> None:
    node = Node()
    guard = CacheGuard(node.table, lambda _bundle: None)
    for _ in range(3 * TICKS_MAX):
        guard.tick()
        guard.answer(Answer(guard, 0, ()))
    assert node.clients[1].pushed == b""


@pytest.mark.parametrize("barrier", ["refused at once", "refused later", "never answered"])
def test_caches_are_cleared_again_and_again_without_a_barrier(barrier: str) -> None:
    node = Node()
    bundles: list[Bundle] = []
    refusal = Refusal.LOADING if barrier == "refused at once" else None
    guard = CacheGuard(node.table, lambda bundle: bundles.append(bundle) or refusal)
    for _ in range(2 * TICKS_MAX):
        guard.tick()
        if barrier == "refused later":
            guard.answer(Answer(guard, 0, (), Refusal.NO_LEADER))
    assert node.clients[1].pushed == 2 * CLEAR
    assert len(bundles) == (1 if barrier == "never answered" else 2 * TICKS_MAX)


def test_a_node_without_tracking_clients_asks_for_nothing() -> None:
    node = Node()
    node.table.end(node.clients[1])
    bundles: list[Bundle] = []
    CacheGuard(node.table, bundles.append).tick()
    assert not bundles
