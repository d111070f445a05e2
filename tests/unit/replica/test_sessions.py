"""Sessions: each batch is applied exactly once."""

import pytest

from respraft.raft.configuration import Member
from respraft.raft.message import KIND_NORMAL, Entry
from respraft.replica.answer import Refusal
from respraft.replica.applier import META_SESSIONS
from respraft.replica.batch import Batch
from respraft.replica.bundle import Bundle
from respraft.replica.membership.conf_change import AddMember
from respraft.replica.message import ForwardRefusal, ForwardRequest
from respraft.replica.payload import (
    KIND_BATCH,
    KIND_OPEN,
    open_payload,
    parse_commands,
    parse_header,
)
from respraft.replica.session import SessionTable
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node, Sent


def payload_kinds(node: Node) -> list[int]:
    entries = node.core.log.iterate(1)
    return [parse_header(e.payload)[0] for e in entries if e.kind == KIND_NORMAL and e.payload]


def batches(node: Node) -> list[tuple[int, int, int]]:
    """Return session, sequence and number of commands of each batch in a node's log."""
    out = []
    for entry in node.core.log.iterate(1):
        if entry.kind == KIND_NORMAL and entry.payload:
            kind, session, sequence = parse_header(entry.payload)
            if kind == KIND_BATCH:
                out.append((session, sequence, len(parse_commands(entry.payload)[0])))
    return out


def forwards(sent: Sent) -> bool:
    return isinstance(sent.message, ForwardRequest)


def test_a_session_number_is_the_index_of_the_entry_that_opened_it() -> None:
    cluster = Cluster()
    for node in cluster.live():
        number = node.replica.status().session
        (entry,) = node.core.log.entries(number, number + 1, 1)
        assert parse_header(entry.payload) == (KIND_OPEN, node.id, node.replica.identity.nonce)


def test_an_open_with_the_current_nonce_is_a_repeat_and_another_one_replaces_the_session() -> None:
    table = SessionTable(members=(1, 2))
    assert table.open(1, nonce=7, index=3)
    assert table.advance(3, 1)
    assert not table.open(1, nonce=7, index=4)
    assert table.expected(1, 3) == 2
    assert table.open(1, nonce=8, index=5)
    assert table.expected(1, 3) == 0
    assert not table.advance(3, 2)
    assert table.advance(5, 1)


def test_only_members_open_sessions() -> None:
    table = SessionTable()
    assert not table.open(4, nonce=7, index=3)
    table.retain((1, 4))
    assert table.open(4, nonce=7, index=5)
    assert table.expected(4, 5) == 1
    table.retain((1,))
    assert table.expected(4, 5) == 0
    assert not table.open(4, nonce=7, index=9)


@pytest.mark.parametrize("sequence", [0, 1, 3, 4])
def test_only_the_next_sequence_applies(sequence: int) -> None:
    table = SessionTable(members=(1, 2))
    table.open(1, nonce=7, index=3)
    table.advance(3, 1)
    assert not table.advance(3, sequence)
    assert table.advance(3, 2)


def test_a_session_table_survives_its_encoding() -> None:
    table = SessionTable(members=(1, 2))
    table.open(2, nonce=1 << 62, index=9)
    table.open(1, nonce=5, index=4)
    table.advance(9, 1)
    copy = SessionTable.decode(table.encode())
    copy.retain((1, 2))
    assert copy.encode() == table.encode()
    assert copy.advance(9, 2) and not table.copy().advance(9, 3)


def test_a_batch_that_is_sent_several_times_is_applied_once() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.submit(follower.id, "c", ["INCR n"])
    cluster.turn(follower)
    request = next(sent for sent in cluster.wire if forwards(sent))
    for _ in range(3):
        cluster.wire.append(request)
    cluster.settle()
    assert follower.replies("c") == [1]
    assert cluster.ask(1, "GET n") == [b"1"]


def test_a_lost_batch_is_noticed_by_asking_and_sent_again() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.lose = forwards
    cluster.submit(follower.id, "c", ["INCR n"])
    cluster.settle()
    cluster.lose = lambda sent: False
    assert len(cluster.lost) == 1
    cluster.until(lambda: follower.replies("c") == [1], ms=1500)


def test_new_batches_do_not_put_off_asking_for_one_that_was_lost_twice() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.lose = forwards
    cluster.submit(follower.id, "first", ["INCR n"])
    cluster.settle()
    first = cluster.lost[0].message.payloads[0]
    cluster.lose = lambda sent: forwards(sent) and first in sent.message.payloads and len(cluster.lost) < 2
    for client in range(8):  # Each batch is full, so it leaves at once.
        follower.replica.submit(Bundle(client, 0, [[b"INCR", b"n"]], [], 4 << 20))
        cluster.advance(cluster.raft.election_timeout_ms * 0.3)
    assert len(cluster.lost) == 2
    assert follower.replies("first") == [1]


def test_after_a_gap_all_later_batches_are_sent_again_in_order() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.lose = forwards
    cluster.submit(follower.id, "a", ["APPEND k a"])
    cluster.settle()
    cluster.lose = lambda sent: False
    full = cluster.config(1).raft.batch_bytes_max  # Full batches do not wait for the lost one.
    follower.replica.submit(Bundle("b", 0, [[b"APPEND", b"k", b"b"]], [], full))
    follower.replica.submit(Bundle("c", 0, [[b"APPEND", b"k", b"c"]], [], full))
    cluster.settle()
    assert [follower.replies(client) for client in "abc"] == [[1], [2], [3]]
    assert cluster.ask(1, "GET k") == [b"abc"]
    assert follower.replica.counters.forwards_refused > 0


def test_a_leader_answers_batches_that_it_does_not_append() -> None:
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    session = follower.replica.status().session
    batch = Batch(0.0)
    batch.sequence = 5
    request = ForwardRequest(follower.id, leader.core.term, session, [batch.payload(session, 0)])
    cluster.deliver(Sent(leader.id, follower.id, follower.incarnation, request))
    last = leader.core.last_index
    cluster.turn(leader)
    refusals = [sent.message for sent in cluster.wire if isinstance(sent.message, ForwardRefusal)]
    assert refusals == [ForwardRefusal(leader.id, leader.core.term, session, 5, 1)]
    assert leader.core.last_index == last


def test_a_refused_repeat_causes_no_other_repeat() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.submit(follower.id, "c", ["INCR n"])
    cluster.turn(follower)
    cluster.wire.append(next(sent for sent in cluster.wire if forwards(sent)))
    cluster.settle()
    assert follower.replica.counters.forwards_refused == 1
    assert follower.replica.counters.forwards_sent == 2  # The OPEN and the batch.


def test_an_outstanding_batch_is_sent_to_a_new_leader_and_applied_once() -> None:
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.submit(follower.id, "c", ["INCR n"])
    cluster.turn(follower)
    for sent in [s for s in cluster.wire if forwards(s)]:
        cluster.wire.remove(sent)
        cluster.deliver(sent)
    cluster.turn(leader)  # The leader appends and sends the batch, and then it crashes.
    cluster.crash(leader.id)
    cluster.until(lambda: follower.replies("c") != [])
    assert follower.replies("c") == [1]
    assert cluster.ask(follower.id, "GET n") == [b"1"]
    assert all(count <= 1 for _, _, count in batches(follower))


def test_an_entry_that_reached_one_follower_before_the_leader_crashed_is_applied_once() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    proposer, other = cluster.followers()
    cluster.lose = lambda sent: sent.to == proposer.id and sent.sender == leader.id
    cluster.submit(proposer.id, "c", ["INCR n"])
    cluster.settle()  # The leader and the other follower commit it. The proposer does not know.
    assert proposer.replies("c") == []
    cluster.crash(leader.id)
    cluster.lose = lambda sent: False
    cluster.until(lambda: proposer.replies("c") != [])
    assert proposer.replies("c") == [1]
    assert cluster.ask(other.id, "GET n") == [b"1"]


def test_a_batch_gets_its_sequence_when_it_is_sent_to_a_leader() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    for node in cluster.live():
        if node is not follower:
            cluster.crash(node.id)
    cluster.until(lambda: follower.core.leader == 0)
    cluster.submit(follower.id, "c", ["INCR n"])
    cluster.advance(2900)
    assert follower.replies("c") == []
    assert follower.replica.status().outstanding == 0
    cluster.advance(300)
    assert follower.replies("c") == [Refusal.NO_LEADER]
    for node_id in (1, 2, 3):
        if not cluster.nodes[node_id].up:
            cluster.restart(node_id)
    cluster.until(lambda: cluster.leader_id() != 0)
    assert cluster.ask(follower.id, "GET n") == [None]


def test_after_a_timeout_a_batch_is_sent_again_without_commands() -> None:
    cluster = Cluster()
    follower = cluster.followers()[0]
    cluster.lose = forwards
    cluster.submit(follower.id, "late", ["INCR n"])
    cluster.advance(5100)
    assert follower.replies("late") == [Refusal.OUTCOME_UNKNOWN]
    cluster.lose = lambda sent: False
    assert cluster.ask(follower.id, "INCR n") in ([1], [])
    cluster.until(lambda: follower.replica.status().outstanding == 0)
    assert cluster.ask(follower.id, "GET n") == [b"1"]
    session = follower.replica.status().session
    assert [(seq, count) for s, seq, count in batches(follower) if s == session] == [(1, 0), (2, 1)]


def test_a_batch_that_was_in_the_log_before_its_timeout_is_applied_once() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    proposer, other = cluster.followers()
    leader.disk_held = proposer.disk_held = other.disk_held = True
    cluster.submit(leader.id, "c", ["INCR n"])
    cluster.advance(400)
    for node in (proposer, other):
        node.disk_held = False
        cluster.finish_write(node)
    cluster.settle()
    assert leader.replies("c") == []  # Committed, but not durable on the node of its client.
    cluster.now_ms += 6000
    cluster.observe(leader)
    leader.replica.tick()
    cluster.turn(leader)
    assert leader.replies("c") == [Refusal.OUTCOME_UNKNOWN]
    leader.disk_held = False
    cluster.finish_write(leader)
    cluster.until(lambda: cluster.leader_id() != 0)
    assert cluster.ask(proposer.id, "GET n") == [b"1"]
    assert leader.replies("c") == [Refusal.OUTCOME_UNKNOWN]


def test_batches_of_an_earlier_process_are_not_applied() -> None:
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.submit(follower.id, "old life", ["INCR n"])
    cluster.turn(follower)
    late = next(sent for sent in cluster.wire if forwards(sent))
    cluster.crash(follower.id)
    cluster.restart(follower.id)
    cluster.until(lambda: bool(follower.replica.status().session))
    cluster.deliver(late)
    cluster.settle()
    assert cluster.ask(leader.id, "GET n") == [None]
    assert cluster.ask(follower.id, "INCR n") == [1]


def test_a_node_that_asked_for_a_session_before_it_was_a_member_gets_one_afterwards() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    newcomer = cluster.newcomer(4)
    early = open_payload(4, newcomer.replica.identity.nonce)
    request = ForwardRequest(4, leader.core.term, 0, [early])
    last_index = leader.core.last_index
    cluster.deliver(Sent(leader.id, 4, newcomer.incarnation, request))
    cluster.settle()
    assert leader.core.last_index == last_index, "the leader appends only what applies"
    cluster.change(leader.id, AddMember(Member(4, "127.0.0.1:7104", "127.0.0.1:7004", 0, voter=False)))
    cluster.until(lambda: newcomer.replica.status().session != 0, ms=2000)
    assert cluster.ask(4, "SET k v") == [OK]


def test_after_its_session_was_replaced_a_node_gives_batches_new_sequences() -> None:
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    before = follower.replica.status().session
    cluster.lose = forwards
    cluster.submit(follower.id, "c", ["INCR n"])
    cluster.settle()
    cluster.lose = lambda sent: False
    usurper = ForwardRequest(follower.id, leader.core.term, 0, [open_payload(follower.id, 424242)])
    cluster.deliver(Sent(leader.id, follower.id, follower.incarnation, usurper))
    cluster.settle()
    cluster.until(lambda: follower.replies("c") != [], ms=2000)
    assert follower.replies("c") == [1]
    assert follower.replica.status().session > before
    assert cluster.ask(leader.id, "GET n") == [b"1"]


def test_replies_come_from_the_committed_payload_and_not_from_the_local_batch() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    command = [b"SET", b"k", b"as committed"]
    leader.replica.submit(Bundle("c", 0, [command], [], 10))
    output = leader.replica.take_output()
    leader.replica.finish_turn()
    assert output.write is not None
    command[2] = b"changed behind the log's back"
    leader.write = output.write
    cluster.finish_write(leader)
    for to, message in output.messages:
        cluster.wire.append(Sent(to, leader.id, leader.incarnation, message))
    cluster.settle()
    assert leader.replies("c") == [OK]
    assert {str(cluster.ask(i, "GET k")) for i in (1, 2, 3)} == {"[b'as committed']"}


def test_sessions_are_the_same_on_every_node() -> None:
    cluster = Cluster()
    for node_id in (1, 2, 3):
        cluster.ask(node_id, "INCR n")
    cluster.advance(20)
    tables = {node.machine.meta(META_SESSIONS) for node in cluster.live()}
    assert len(tables) == 1
    assert len({node.machine.digest() for node in cluster.live()}) == 1


def test_a_new_leader_knows_the_sequences_in_its_log() -> None:
    """Otherwise it would append the same sequence a second time."""
    cluster = Cluster()
    leader = cluster.leader()
    proposer, heir = cluster.followers()
    cluster.lose = lambda sent: sent.sender == heir.id or sent.to == proposer.id
    cluster.submit(proposer.id, "c", ["INCR n"])
    cluster.settle()  # In the logs of the leader and of the next leader, but not committed.
    cluster.crash(leader.id)
    cluster.lose = lambda sent: False
    cluster.until(lambda: proposer.replies("c") != [])
    assert proposer.replies("c") == [1]
    assert [count for _, _, count in batches(proposer)] == [1]


def test_a_batch_that_is_in_the_log_twice_is_skipped_and_its_proposer_sends_again_once() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    cluster.ask(leader.id, "INCR n")
    session = leader.replica.status().session
    repeat = next(
        entry
        for entry in leader.core.log.iterate(1)
        if entry.kind == KIND_NORMAL
        and entry.payload
        and parse_header(entry.payload)[:2] == (KIND_BATCH, session)
    )
    leader.core.propose(repeat.payload)
    cluster.advance(20)
    assert isinstance(repeat, Entry)
    assert {node.replica.counters.batches_skipped for node in cluster.live()} == {1}
    assert cluster.ask(leader.id, "GET n") == [b"1"]
    assert cluster.ask(leader.id, "INCR n") == [2]


def test_commands_beyond_the_hard_limit_of_bytes_in_flight_are_refused() -> None:
    cluster = Cluster()
    leader = cluster.leader()
    hard = cluster.config(1).client.in_flight_bytes_hard_max
    replica = leader.replica
    assert replica.submit(Bundle("big", 0, [[b"SET", b"k", b"v"]], [], hard)) is None
    congested = [replica.congested]
    assert replica.submit(Bundle("next", 0, [[b"SET", b"k", b"w"]], [], 1)) is Refusal.BUSY
    cluster.settle()
    congested.append(replica.congested)
    assert congested == [True, False]
    assert leader.replies("big") == [OK]
    assert cluster.ask(leader.id, "GET k") == [b"v"]
