"""SENTINEL on a node that knows no leader."""

from dataclasses import replace

from respraft.raft.message import NOBODY
from tests.unit.server.commands.fakes import STATUS, FakeServer, member

ALONE = replace(
    STATUS,
    leader_id=NOBODY,
    members=(member(1), *[replace(member(each), connected=False) for each in (2, 3)]),
)


def test_a_node_without_a_majority_says_that_it_has_no_quorum() -> None:
    assert FakeServer(status=ALONE).wire(b"SENTINEL CKQUORUM mymaster").startswith(b"-NOQUORUM 1 usable")


def test_a_node_without_a_leader_names_the_other_nodes() -> None:
    assert FakeServer(status=ALONE).wire(b"SENTINEL SENTINELS mymaster").startswith(b"*2\r\n")
