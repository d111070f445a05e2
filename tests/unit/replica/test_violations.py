"""Invalid messages of a peer that knows the secret end its link. They never stop a node."""

from typing import Any, get_args

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import (
    COUNT_MAX,
    KIND_CONFIGURATION,
    TIME_MS_MAX,
    AppendRequest,
    AppendResponse,
    Entry,
    HeartbeatRequest,
    HeartbeatResponse,
    PreVoteRequest,
    VoteRequest,
)
from respraft.raft.violations import TERMS_AHEAD_MAX, Violation
from respraft.replica.membership.conf_change import MoveMember
from respraft.replica.message import AdminRequest, ForwardRequest
from respraft.replica.status import ReplicaMessage
from tests.unit.replica.cluster import WALL_MS, Cluster, Node

CLASSES = get_args(ReplicaMessage)

# Small numbers match a young cluster. The others are at the ends of their ranges.
NUMBERS = st.one_of(
    st.integers(0, 12), st.sampled_from([TERMS_AHEAD_MAX, WALL_MS, TIME_MS_MAX, COUNT_MAX, 2**63, 2**64 - 1])
)
PAYLOADS = st.one_of(
    st.binary(max_size=30),
    st.builds(lambda ids: Configuration(members_of(ids)).encode(), st.lists(st.integers(0, 5), max_size=4)),
)


def members_of(ids: list[int]) -> tuple[Member, ...]:
    return tuple(Member(i, f"127.0.0.1:{7100 + i}", "", 100 + i, i % 2 == 0) for i in sorted(set(ids)))


def fields_of(message: type[msgspec.Struct]) -> st.SearchStrategy[list[Any]]:
    """Return values for the fields after `sender`. Most have the right type."""
    by_name = {
        "entries": st.lists(st.tuples(NUMBERS, NUMBERS, NUMBERS, st.integers(0, 2), PAYLOADS), max_size=3),
        "payloads": st.lists(PAYLOADS, max_size=3),
        "token": st.tuples(NUMBERS, NUMBERS),
        "granted": st.booleans(),
        "transfer": st.booleans(),
        "log_time": st.tuples(NUMBERS, NUMBERS, NUMBERS),
        "code": st.text(max_size=5),
        "text": st.text(max_size=5),
        "action": st.one_of(
            st.tuples(st.sampled_from([2, 3]), NUMBERS),
            st.tuples(st.just(4), NUMBERS, st.text(max_size=5), st.text(max_size=5)),
            st.tuples(
                st.just(5), st.lists(st.tuples(NUMBERS, st.text(max_size=9), st.text(max_size=9), NUMBERS))
            ),
        ),
    }
    return st.tuples(*[by_name.get(name, NUMBERS) for name in message.__struct_fields__[1:]]).map(list)


HOSTILE = st.sampled_from(CLASSES).flatmap(lambda each: fields_of(each).map(lambda values: (each, values)))


@pytest.mark.slow
@settings(max_examples=100, suppress_health_check=[HealthCheck.too_slow], deadline=None)
@given(st.lists(st.tuples(st.sampled_from([1, 2, 3]), st.sampled_from([1, 2, 3]), HOSTILE), max_size=8))
def test_no_message_of_a_member_stops_a_node(
    sent: list[tuple[int, int, tuple[type[Any], list[Any]]]],
) -> None:
    cluster = Cluster()
    for sender, to, (kind, values) in sent:
        if sender == to:
            continue
        body = msgspec.msgpack.encode([kind.__struct_config__.tag, sender, *values])
        try:
            message: ReplicaMessage = msgspec.msgpack.decode(body, type=kind)
            cluster.nodes[to].replica.receive(sender, cluster.nodes[sender].incarnation, message)
        except msgspec.ValidationError, Violation:
            continue  # The link ends.
        for node in cluster.nodes.values():
            cluster.turn(node)


def follower_and_leader() -> tuple[Node, Node]:
    cluster = Cluster()
    leader = cluster.leader()
    follower = cluster.followers()[0]
    return follower, leader


def append(leader: Node, *entries: Entry) -> AppendRequest:
    core = leader.core
    last = core.last_index
    return AppendRequest(leader.id, core.term, last, core.log.term(last), core.commit_index, list(entries))


def test_a_term_near_the_highest_number_is_refused() -> None:
    follower, leader = follower_and_leader()
    term = follower.core.term
    for message in (
        VoteRequest(leader.id, term + TERMS_AHEAD_MAX + 1, 9, 9, False),
        PreVoteRequest(leader.id, term + TERMS_AHEAD_MAX + 1, 9, 9),
        HeartbeatRequest(leader.id, term + TERMS_AHEAD_MAX + 1, 0, 1, WALL_MS),
    ):
        with pytest.raises(Violation, match="too far ahead"):
            follower.replica.receive(leader.id, leader.incarnation, message)
    assert follower.core.term == term


def test_entries_that_no_leader_can_have_are_refused() -> None:
    follower, leader = follower_and_leader()
    term, last = leader.core.term, leader.core.last_index
    for text, entries in (
        ("not in order", [Entry(last + 2, term, WALL_MS, 0, b"")]),
        ("not in order", [Entry(last + 1, term + 1, WALL_MS, 0, b"")]),
        ("not in order", [Entry(last + 1, term, 9, 0, b""), Entry(last + 2, term, 8, 0, b"")]),
        ("holds no configuration", [Entry(last + 1, term, WALL_MS, KIND_CONFIGURATION, b"garbage")]),
        ("has no voters", [Entry(last + 1, term, WALL_MS, KIND_CONFIGURATION, Configuration(()).encode())]),
    ):
        with pytest.raises(Violation, match=text):
            follower.replica.receive(leader.id, leader.incarnation, append(leader, *entries))


def test_an_append_that_contradicts_committed_entries_is_refused() -> None:
    follower, leader = follower_and_leader()
    core = follower.core
    assert core.log.term(core.commit_index) > 1
    other = Entry(core.commit_index, 1, WALL_MS, 0, b"other")
    request = AppendRequest(leader.id, core.term, core.commit_index - 1, 1, core.commit_index, [other])
    with pytest.raises(Violation, match="is committed here with another term"):
        follower.replica.receive(leader.id, leader.incarnation, request)


def test_answers_to_messages_that_a_leader_never_sent_are_refused() -> None:
    follower, leader = follower_and_leader()
    core = leader.core
    for message in (
        AppendResponse(follower.id, core.term, core.last_index + 1, 0, 0, 0),
        HeartbeatResponse(follower.id, core.term, core.reads.round + 1, WALL_MS),
    ):
        with pytest.raises(Violation):
            leader.replica.receive(follower.id, follower.incarnation, message)


def test_a_node_that_is_not_a_member_may_only_send_messages_of_leaders() -> None:
    follower, leader = follower_and_leader()
    unknown_peer, term = 9, leader.core.term
    leader.replica.receive(unknown_peer, 109, ForwardRequest(unknown_peer, term, 0, []))
    leader.replica.receive(unknown_peer, 109, AppendResponse(unknown_peer, term + 5, 1, 0, 0, 0))
    assert leader.core.term == term, "an answer of an unknown peer is no reason to step down"
    follower.replica.receive(unknown_peer, 109, HeartbeatRequest(unknown_peer, term + 5, 0, 1, WALL_MS))
    assert follower.core.leader == unknown_peer, "the configuration with it may not have arrived here"


def test_a_change_to_invalid_addresses_is_refused() -> None:
    follower, leader = follower_and_leader()
    members = leader.core.configuration
    request = AdminRequest(follower.id, leader.core.term, (1, 1), MoveMember(follower.id, "no address", ""))
    leader.replica.receive(follower.id, follower.incarnation, request)
    assert leader.core.configuration == members


def test_the_answer_to_a_heartbeat_of_an_older_term_has_no_round() -> None:
    """The sender may have restarted and lead this term, in which its rounds begin at 1 again."""
    follower, leader = follower_and_leader()
    core = follower.core
    core.take_ready(write_allowed=False)
    core.step(HeartbeatRequest(leader.id, core.term - 1, 0, 24, WALL_MS))
    [(_, answer)] = core.take_ready(write_allowed=False).messages
    assert isinstance(answer, HeartbeatResponse) and (answer.term, answer.round) == (core.term, 0)
