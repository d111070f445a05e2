"""What the reports of the members say against a promotion or a demotion."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from respraft.bootstrap.roles import objection
from respraft.replica.membership.conf_change import DemoteMember, PromoteMember
from respraft.status.node_view import STOPPED, UP, NodeView

LACKS = [
    ({"state": STOPPED}, "not running"),
    ({"unready": "behind: 5 of 9000 entries applied"}, "behind: 5 of 9000"),
    ({"stall": "log"}, "disk hangs"),
    ({"bad_entry": SimpleNamespace(is_waiting=True)}, "stopped by a log entry"),
    ({"state": STOPPED, "level_max": 7}, "too old for feature level 8"),
]


def node(node_id, **fields):
    return replace(NodeView(node_id, "", state=UP, leader=1, level=8, level_max=8), **fields)


@pytest.mark.parametrize(("fields", "reason"), [*LACKS, ({"disk_full": True}, "nearly full")])
def test_a_learner_that_would_be_of_no_use_is_not_promoted(fields, reason):
    assert reason in objection(PromoteMember(2), [node(1), node(2, voter=False, **fields)], 1)
    assert not objection(PromoteMember(2), [node(1), node(2, **fields)], 1), "it is a voter already"


@pytest.mark.parametrize(("fields", "reason"), LACKS)
def test_a_demotion_needs_a_quorum_that_works(fields, reason):
    nodes = [node(1), node(2), node(3, **fields), node(4, voter=False)]
    assert reason in objection(DemoteMember(2), nodes, 1)
    assert not objection(DemoteMember(3), nodes, 1)
    assert not objection(DemoteMember(2), [*nodes, node(5)], 1)


def test_a_learner_can_be_promoted_while_no_node_is_ready():
    """If only a learner has executed a bad entry, `status` advises this."""
    nodes = [node(1, unready="waits"), node(2, voter=False, unready="waits")]
    assert not objection(PromoteMember(2), nodes, 1)
