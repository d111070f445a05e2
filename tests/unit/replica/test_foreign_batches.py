"""A leader appends a payload of another node only if every node can apply it."""

import msgspec
import pytest

from respraft.raft.message import KIND_NORMAL
from respraft.replica.answer import Refusal
from respraft.replica.message import ForwardRefusal, ForwardRequest
from respraft.replica.payload import (
    COMMANDS_MAX,
    PACKED_BYTES_MAX,
    TIME_PAYLOAD,
    Body,
    UnknownPayload,
    open_payload,
    parse_foreign,
)
from respraft.replica.stamp import WRITES, Stamp
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node, Sent

NEVER = PACKED_BYTES_MAX + 1
DATABASES = 16

STAMP = Stamp(b"id", 1, 0, 0, 2, WRITES)


def plain(form: int, body: object) -> bytes:
    """Return batch 1 of session 7 with this body."""
    return b"\x01" + (7).to_bytes(8, "little") + (1).to_bytes(8, "little") + bytes([form]) + _encoded(body)


def _encoded(body: object) -> bytes:
    return body if isinstance(body, bytes) else msgspec.msgpack.encode(body)


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        TIME_PAYLOAD,
        open_payload(1, 2),
        b"\x04" + bytes(16),
        plain(9, b"what a newer release writes"),
        plain(0, b"\xc1"),
        plain(0, ([[b"SET", b"k", b"v"], []], [])),
        plain(0, ([[b"SET", b"k", b"v"]], [0, 0])),
        plain(0, ([[b"SET", b"k", b"v"]], [DATABASES])),
        plain(0, ([[b"SET", b"k", b"v"]], [-1])),
        plain(1, (b"SET", [[b"a", b"b"], [b"1"]])),
        plain(1, (b"SET", [])),
        plain(4, ([[b"INCR", b"k"]], [])),
        *[
            Body([[b"INCR", b"k"]], [], NEVER, spans).payload(1, 1)
            for spans in (
                [(0, 1, 0, [])],
                [(1, 1, 0, [STAMP])],
                [(0, 1, 0, [STAMP])] * 2,
                [(0, 1, 0, [msgspec.structs.replace(STAMP, epoch=-1)])],
            )
        ],
    ],
    ids=lambda payload: repr(payload[17:40]),
)
def test_a_batch_that_could_not_be_applied_is_refused(payload: bytes) -> None:
    with pytest.raises(UnknownPayload):
        parse_foreign(payload, DATABASES)


def test_a_batch_of_too_many_commands_is_refused() -> None:
    with pytest.raises(UnknownPayload):
        parse_foreign(plain(0, ([[b"INCR", b"k"]] * (COMMANDS_MAX + 1), [])), DATABASES)


def test_a_batch_that_can_be_applied_is_decoded() -> None:
    commands = [[b"SET", b"k", b"v"], [b"INCR", b"n"]]
    for databases in ([], [0, DATABASES - 1]):
        payload = Body(commands, databases, NEVER).payload(7, 1)
        assert parse_foreign(payload, DATABASES) == (commands, databases)
    empty = Body((), (), NEVER).payload(7, 1)
    assert parse_foreign(empty, DATABASES) == ([], [])


def forward(cluster: Cluster, sender: Node, session: int, payload: bytes) -> None:
    """Send a payload to the leader, as `sender` would."""
    leader = cluster.leader()
    request = ForwardRequest(sender.id, leader.core.term, session, [payload])
    cluster.deliver(Sent(leader.id, sender.id, sender.incarnation, request))


def test_a_batch_of_an_unknown_form_stops_no_node() -> None:
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    session, last_index = follower.replica.status().session, leader.core.last_index
    payload = bytearray(Body([[b"INCR", b"n"]], [], NEVER).payload(session, 1))
    payload[17] = 9
    forward(cluster, follower, session, bytes(payload))
    cluster.turn(leader)
    assert leader.core.last_index == last_index
    refusals = [sent.message for sent in cluster.wire if isinstance(sent.message, ForwardRefusal)]
    assert refusals == [ForwardRefusal(leader.id, leader.core.term, session, 1, 1, unreadable=True)]
    cluster.settle()
    assert cluster.ask(follower.id, "SET k v") == [OK]


def test_clients_of_a_batch_that_the_leader_cannot_read_are_answered_at_once() -> None:
    """The outcome is unknown, because an earlier leader may have appended the batch. Later batches are
    applied."""
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    session = follower.replica.status().session
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest)
    cluster.submit(follower.id, "newer", ["INCR n"])
    cluster.settle()
    cluster.lose = lambda sent: False
    refusal = ForwardRefusal(leader.id, leader.core.term, session, 1, 1, unreadable=True)
    cluster.deliver(Sent(follower.id, leader.id, leader.incarnation, refusal))
    cluster.advance(20)
    assert follower.replies("newer") == [Refusal.OUTCOME_UNKNOWN]
    assert cluster.ask(follower.id, "INCR n") == [1]
    assert follower.replica.status().outstanding == 0


def test_a_node_writes_only_in_its_own_session() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    one, other = cluster.followers()
    last_index = leader.core.last_index
    session = other.replica.status().session
    forward(cluster, one, session, Body([[b"INCR", b"n"]], [], NEVER).payload(session, 1))
    forward(cluster, one, 0, open_payload(other.id, 424242))
    forward(cluster, one, 0, TIME_PAYLOAD)
    cluster.settle()
    assert leader.core.last_index == last_index
    assert other.replica.status().session == session
    assert cluster.ask(other.id, "INCR n") == [1]


def test_an_earlier_leader_applies_the_entries_of_the_next_one() -> None:
    """It has decoded a follower's batch for an index, but another batch is committed there."""
    cluster = Cluster()
    old = cluster.leader()
    proposer, heir = cluster.followers()
    cluster.lose = lambda sent: sent.sender == old.id
    cluster.submit(proposer.id, "late", ["SET k late"])
    cluster.settle()
    cluster.lose = lambda sent: old.id in (sent.sender, sent.to)
    cluster.until(lambda: any(node.core.leader == node.id for node in (proposer, heir)))
    cluster.until(lambda: proposer.replies("late") != [])
    assert cluster.ask(heir.id, "SET k later") == [OK]
    cluster.lose = lambda sent: False
    cluster.until(lambda: old.replica.status().applied_index == heir.replica.status().applied_index)
    assert len({node.machine.digest() for node in cluster.live()}) == 1
    written = [entry for entry in old.core.log.iterate(1) if entry.kind == KIND_NORMAL and entry.payload]
    assert written[-1].term == heir.core.term
