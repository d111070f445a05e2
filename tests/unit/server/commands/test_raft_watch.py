"""RAFT.WATCH: where a client goes on that has watched on another node."""

import pytest

from respraft.resp.errors import ReplyError
from respraft.resp.replies import Push
from respraft.server.commands.views import Ask
from tests.unit.server.commands.fakes import FakeServer


@pytest.fixture
def server() -> FakeServer:
    server = FakeServer()
    server.wire(b"RAFT.WATCH a*")  # The first one lets the nodes remember changes.
    return server


def test_a_client_that_knows_less_than_the_node_goes_on_at_once(server: FakeServer) -> None:
    known = server.pubsub.change_feed.newest
    assert server.run(b"RAFT.WATCH a* FROM %d" % known) == Push([b"raft.watch", b"a*", known])


def test_a_node_that_is_behind_the_client_catches_up_first(server: FakeServer) -> None:
    assert isinstance(server.run(b"RAFT.WATCH a* FROM %d" % (server.pubsub.change_feed.newest + 1)), Ask)


def test_a_revision_that_is_too_old_gets_an_error_that_names_the_oldest() -> None:
    asked = (server := FakeServer()).run(b"RAFT.WATCH a* FROM 1")
    while not asked.writes:
        asked = asked.then([])
    with pytest.raises(ReplyError, match="COMPACTED this node knows all changes after revision"):
        asked.then([server.keyspace.apply(list(write)) for write in asked.writes])
