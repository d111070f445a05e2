"""RAFT.ONCE: a request that comes again is not executed again."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.engine.budget import WRITE_WORK_MAX
from respraft.engine.once import CLIENT_ID_BYTES_MAX, REPLY_BYTES_MAX
from respraft.keyspace.once_replies import GENERATION_BYTES_MAX
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2, RESP3, encode
from tests.unit.commands.keyspace import Keyspace


@pytest.fixture
def keyspace() -> Keyspace:
    return Keyspace()


def test_a_repeated_request_gets_the_first_reply_and_changes_nothing(keyspace: Keyspace) -> None:
    first = keyspace("RAFT.ONCE me 1 INCR n")
    again = keyspace("RAFT.ONCE me 1 INCR n")
    assert encode(again, RESP2) == encode(first, RESP2) == b":1\r\n"
    assert keyspace("GET n") == b"1"


@pytest.mark.parametrize(
    "command",
    [
        "SET string value",
        "GET missing",
        "LPOP missing 2",
        "HGETALL hash",
        "SMEMBERS set",
        "ZRANGE scores 0 -1 WITHSCORES",
        "ZSCORE scores one",
        "XRANGE stream - +",
        "XREAD STREAMS stream 0",
        "INCR hash",
        "GET",
        "NONSENSE \xff",
    ],
)
def test_a_repeated_request_gets_the_same_bytes(keyspace: Keyspace, command: str) -> None:
    keyspace("HSET hash field value")
    keyspace("SADD set member")
    keyspace("ZADD scores 0.1 one 2 two")
    keyspace("XADD stream 1-1 field value")
    first, again = (keyspace(f"RAFT.ONCE me 1 {command}") for _ in range(2))
    for protocol in (RESP2, RESP3):
        assert encode(again, protocol) == encode(first, protocol)


def test_requests_of_a_client_are_executed_in_order(keyspace: Keyspace) -> None:
    assert keyspace.refusal("RAFT.ONCE me 2 INCR n").startswith("GAP sequence 1 ")
    keyspace("RAFT.ONCE me 1 INCR n")
    assert keyspace.refusal("RAFT.ONCE me 3 INCR n").startswith("GAP sequence 2 ")
    assert keyspace("RAFT.ONCE me 2 INCR n") == 2
    assert keyspace("RAFT.ONCE you 1 INCR n") == 3


def test_only_the_last_reply_is_certain(keyspace: Keyspace) -> None:
    keyspace("RAFT.ONCE me 1 INCR n")
    keyspace("RAFT.ONCE me 2 INCR n")
    assert keyspace.refusal("RAFT.ONCE me 1 INCR n").startswith("EXECUTED ")


def test_a_failed_command_was_executed_too(keyspace: Keyspace) -> None:
    keyspace("SET n text")
    refusal = keyspace.refusal("RAFT.ONCE me 1 INCR n")
    keyspace("DEL n")
    assert encode(keyspace("RAFT.ONCE me 1 INCR n"), RESP2) == f"-{refusal}\r\n".encode()
    assert keyspace("EXISTS n") == 0


def test_below_level_3_a_command_past_the_limit_of_work_was_executed_too(keyspace: Keyspace) -> None:
    keyspace.machine.use_level(2)
    keyspace.run([b"SADD", b"s", *(b"%d" % member for member in range(WRITE_WORK_MAX // 10))])
    request = f"RAFT.ONCE me 1 SUNIONSTORE union {'s ' * 11}"
    refusal = keyspace.refusal(request)
    assert "too much work" in refusal
    assert keyspace("EXISTS union") == 0
    assert encode(keyspace(request), RESP2) == f"-{refusal}\r\n".encode()


def test_a_request_of_a_failed_transaction_can_still_be_executed(keyspace: Keyspace) -> None:
    assert keyspace.refusal("RAFT.IF n 7 RAFT.ONCE me 1 INCR n").startswith("CHANGED ")
    assert keyspace("RAFT.IF n 0 RAFT.ONCE me 1 INCR n") == 1


def test_the_command_may_have_a_condition(keyspace: Keyspace) -> None:
    refusal = keyspace.refusal("RAFT.ONCE me 1 RAFT.IF n 7 INCR n")
    keyspace("RAFT.ONCE me 2 RAFT.IF n 0 INCR n")
    assert refusal.startswith("CHANGED ")
    assert keyspace("GET n") == b"1"


def test_flushall_forgets_no_request(keyspace: Keyspace) -> None:
    keyspace("RAFT.ONCE me 1 INCR n")
    keyspace("FLUSHALL")
    keyspace("RAFT.ONCE me 1 INCR n")
    assert keyspace("DBSIZE") == 0


def test_a_long_reply_is_not_kept(keyspace: Keyspace) -> None:
    keyspace(f"SETRANGE long {REPLY_BYTES_MAX} x")
    assert keyspace("RAFT.ONCE me 1 GET long") == bytes(REPLY_BYTES_MAX) + b"x"
    assert keyspace.refusal("RAFT.ONCE me 1 GET long").startswith("EXECUTED ")


def test_replies_of_clients_that_were_not_active_are_forgotten_and_their_requests_are_not(
    keyspace: Keyspace,
) -> None:
    size = REPLY_BYTES_MAX // 2
    keyspace(f"SETRANGE s {size - 1} x")
    keyspace("RAFT.ONCE old 1 INCR n")
    for client in range(2 * GENERATION_BYTES_MAX // size + 2):
        keyspace(f"RAFT.ONCE {client} 1 GET s")
        keyspace(f"RAFT.ONCE active {client + 1} INCR m")
    assert keyspace.refusal("RAFT.ONCE old 1 INCR n").startswith("EXECUTED ")
    assert keyspace.refusal("RAFT.ONCE 0 1 GET s").startswith("EXECUTED ")
    assert encode(keyspace(f"RAFT.ONCE active {client + 1} INCR m"), RESP2) == b":%d\r\n" % (client + 1)
    assert keyspace("RAFT.ONCE old 2 INCR n") == 2


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        ("me 0", "sequence must be an integer from 1 on"),
        ("me -1", "sequence must be an integer from 1 on"),
        ("me x", "sequence must be an integer from 1 on"),
        ("'' 1", f"client id must have 1 to {CLIENT_ID_BYTES_MAX} bytes"),
        (f"{'x' * (CLIENT_ID_BYTES_MAX + 1)} 1", f"client id must have 1 to {CLIENT_ID_BYTES_MAX} bytes"),
    ],
)
def test_a_malformed_request_is_refused(keyspace: Keyspace, request_: str, text: str) -> None:
    assert keyspace.refusal(f"RAFT.ONCE {request_} INCR n") == f"ERR {text}"


clients = st.sampled_from(["a", "b", "c"])
steps = st.sampled_from([-1, 0, 0, 1, 1, 1, 2])
"""From the client's last sequence to that of its request."""
after = st.sampled_from(["nothing", "flush", "restart"])


@given(st.lists(st.tuples(clients, steps, after), max_size=40))
def test_every_request_is_executed_once_whatever_comes_again(history: list[tuple[str, int, str]]) -> None:
    """Each client counts in a key of its own, so each executed request has its sequence as its reply."""
    ours, other = Keyspace(), Keyspace()
    last: Counter[str] = Counter()
    for client, step, what in history:
        sequence = max(1, last[client] + step)
        line = f"RAFT.ONCE {client} {sequence} INCR {client}"
        reply = ours(line)
        assert encode(other(line), RESP3) == encode(reply, RESP3)
        if sequence > last[client] + 1:
            assert isinstance(reply, ReplyError) and reply.code == "GAP"
        elif sequence < last[client]:
            assert isinstance(reply, ReplyError) and reply.code == "EXECUTED"
        else:
            assert encode(reply, RESP3) == b":%d\r\n" % sequence
            last[client] = sequence
        if what == "flush":
            ours.machine.flush()
        elif what == "restart":
            ours.restart()
    assert ours.machine.digest() == other.machine.digest()
