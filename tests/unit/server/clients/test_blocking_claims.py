"""Clients that are blocked in XREADGROUP with CLAIM."""

import pytest

from respraft.resp.replies import NULL_ARRAY
from tests.unit.server.clients.test_blocking import Node, code_of


def node_with_pending(count):
    node = Node()
    node("XGROUP CREATE s g 0 MKSTREAM", *[f"XADD s {number} a b" for number in range(1, count + 1)])
    node("XREADGROUP GROUP g first STREAMS s >")
    return node


def wait(node, idle_ms, timeout_ms=0):
    return node.wait(f"XREADGROUP GROUP g me CLAIM {idle_ms} COUNT 1 BLOCK {timeout_ms} STREAMS s >")


def pass_time(node, milliseconds):
    node.keyspace.now_ms += milliseconds
    node.sleep(milliseconds / 1000)


def id_of(reply):
    assert reply.resolved
    [(_, [entry])] = reply.reply.items
    return entry[0]


def test_a_client_is_tried_when_an_entry_has_been_idle_for_long_enough_and_not_before():
    node = node_with_pending(1)
    reply = wait(node, 5000)
    assert node.tries == 1  # It makes the time index.
    pass_time(node, 4999)
    assert node.tries == 1 and not reply.resolved
    pass_time(node, 1)
    assert id_of(reply) == b"1-0" and node.tries == 2


def test_a_client_that_has_blocked_without_a_try_wakes_too():
    node = node_with_pending(1)
    node("XREADGROUP GROUP g me CLAIM 100 STREAMS s >")
    reply = wait(node, 100)
    assert node.tries == 0
    pass_time(node, 100)
    assert id_of(reply) == b"1-0"


@pytest.mark.parametrize("line", ["XNACK s g FAIL IDS 1 1", "XCLAIM s g other 0 1 IDLE 9000"])
def test_a_client_wakes_at_once_for_an_entry_that_is_released_or_made_idle(line):
    node = node_with_pending(1)
    reply = wait(node, 5000)
    node(line)
    assert id_of(reply) == b"1-0"


def test_a_client_wakes_for_an_entry_that_became_pending_while_it_was_blocked():
    node = node_with_pending(0)
    reply = wait(node, 100)
    node("XADD s 1 a b", "XREADGROUP GROUP g first STREAMS s >")
    assert not reply.resolved
    pass_time(node, 100)
    assert id_of(reply) == b"1-0"


def test_each_idle_entry_goes_to_the_first_client_for_which_it_is_idle_enough():
    node = node_with_pending(2)
    plain = node.wait("XREADGROUP GROUP g plain BLOCK 0 STREAMS s >")
    patient, *others = [wait(node, idle_ms) for idle_ms in (900, 100, 100, 100)]
    tries = node.tries
    pass_time(node, 100)
    assert [id_of(reply) for reply in others[:2]] == [b"1-0", b"2-0"] and node.tries == tries + 2
    assert not (plain.resolved or patient.resolved or others[2].resolved)
    pass_time(node, 100)
    assert id_of(others[2]) == b"1-0"


@pytest.mark.parametrize(("line", "tries"), [("XACK s g 1", 0), ("XDEL s 1", 1)])
def test_a_client_goes_on_waiting_if_its_entry_is_gone(line, tries):
    node = node_with_pending(1)
    reply = wait(node, 100, timeout_ms=5000)
    node(line)
    node.tries = 0
    for _ in range(4):
        pass_time(node, 1000)
    assert node.tries == tries and not reply.resolved
    pass_time(node, 1000)
    assert reply.reply is NULL_ARRAY


def test_a_timeout_gives_no_nil_after_an_acknowledged_xnack():
    node = node_with_pending(1)
    reply = wait(node, 5000, timeout_ms=100)
    node.behind = ["XNACK s g FAIL IDS 1 1"]
    pass_time(node, 100)
    assert id_of(reply) == b"1-0"


def test_the_log_decides_whether_an_entry_is_idle_if_the_clock_of_the_node_is_ahead():
    node = node_with_pending(1)
    node.clock_error_ms = 60
    reply = wait(node, 100)
    node.tries = 0
    pass_time(node, 50)
    assert node.tries == 1 and not reply.resolved
    pass_time(node, 50)
    assert id_of(reply) == b"1-0"


def test_a_client_wakes_for_a_stream_that_has_replaced_its_own():
    node = node_with_pending(1)
    node("COPY s copy", "XACK s g 1")
    reply = wait(node, 100)
    node("RENAME copy s")
    pass_time(node, 100)
    assert id_of(reply) == b"1-0"


def test_the_wait_ends_with_the_group():
    node = node_with_pending(1)
    reply = wait(node, 100)
    node("XGROUP DESTROY s g")
    pass_time(node, 100)
    assert code_of(reply) == "NOGROUP"
