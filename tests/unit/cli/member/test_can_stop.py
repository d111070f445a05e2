"""When a node can stop."""

from dataclasses import replace
from typing import Any

import pytest

from respraft.cli.member.can_stop import objection
from respraft.status.node_view import CONNECTED, STOPPED, UP, NodeView


def voters(size: int, **last: Any) -> list[NodeView]:
    nodes = [NodeView(number, "", state=UP, leader=1, applied_index=50) for number in range(1, size + 1)]
    return [*nodes[:-1], replace(nodes[-1], **last)]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"state": STOPPED}, "node 3 gives no report (not running)"),
        ({"state": CONNECTED}, "node 3 gives no report (connected)"),
        ({"state": "loading"}, "node 3 is not ready (loading)"),
        ({"unready": "is stopping"}, "node 3 is not ready (is stopping)"),
        ({"stall": "log"}, "node 3 is not ready (disk hangs)"),
        ({"leader": 0}, "node 3 is not ready (no leader)"),
        ({"leader": 3}, "node 3 does not know the present leader"),
        ({"applied_index": 49}, "node 3 has applied 49 of 50 entries"),
        ({"peers_down": (2,)}, "nodes 2 and 3 cannot reach each other"),
        ({"voter": False}, "the quorum is 2 of 2 voters"),
    ],
)
def test_a_node_cannot_stop_while_the_quorum_needs_it(changes: dict[str, Any], reason: str) -> None:
    assert reason in objection(voters(3, **changes), 1, 50)


def test_a_node_can_stop_if_the_others_are_a_quorum() -> None:
    assert not objection(voters(3), 1, 50)
    assert not objection(voters(3, state=STOPPED), 3, 50)
    assert not objection(voters(5, state=STOPPED), 1, 50)


@pytest.mark.parametrize("size", [1, 2])
def test_no_voter_of_fewer_than_three_can_stop(size: int) -> None:
    assert "Three voters survive a stop" in objection(voters(size), 1, 50)
