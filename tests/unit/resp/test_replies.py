"""The bytes of each kind of reply in RESP2 and RESP3."""

import tracemalloc
from collections.abc import Callable
from typing import Any

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.resp import errors
from respraft.resp.earlier_double import with_earlier_doubles
from respraft.resp.replies import (
    NULL_ARRAY,
    OK,
    PONG,
    QUEUED,
    RESP2,
    RESP3,
    BigNumber,
    Encoded,
    FlatMap,
    PairMap,
    Pairs,
    Push,
    Reply,
    SetReply,
    SimpleString,
    Verbatim,
    encode,
    encode_all,
    encode_strings,
)


@pytest.mark.parametrize(
    ("reply", "resp2", "resp3"),
    [
        (b"", b"$0\r\n\r\n", b"$0\r\n\r\n"),
        (b"a\r\nb", b"$4\r\na\r\nb\r\n", b"$4\r\na\r\nb\r\n"),
        (b"x" * 1023, b"$1023\r\n" + b"x" * 1023 + b"\r\n", b"$1023\r\n" + b"x" * 1023 + b"\r\n"),
        (b"x" * 1024, b"$1024\r\n" + b"x" * 1024 + b"\r\n", b"$1024\r\n" + b"x" * 1024 + b"\r\n"),
        (0, b":0\r\n", b":0\r\n"),
        (-(1 << 63), b":-9223372036854775808\r\n", b":-9223372036854775808\r\n"),
        (True, b":1\r\n", b"#t\r\n"),
        (False, b":0\r\n", b"#f\r\n"),
        (1.5, b"$3\r\n1.5\r\n", b",1.5\r\n"),
        (BigNumber(b"12"), b"$2\r\n12\r\n", b"(12\r\n"),
        (3.0, b"$1\r\n3\r\n", b",3\r\n"),
        (0.1, b"$3\r\n0.1\r\n", b",0.1\r\n"),
        (float("inf"), b"$3\r\ninf\r\n", b",inf\r\n"),
        (float("-inf"), b"$4\r\n-inf\r\n", b",-inf\r\n"),
        (None, b"$-1\r\n", b"_\r\n"),
        (NULL_ARRAY, b"*-1\r\n", b"_\r\n"),
        ([], b"*0\r\n", b"*0\r\n"),
        ([b"a", 1, None], b"*3\r\n$1\r\na\r\n:1\r\n$-1\r\n", b"*3\r\n$1\r\na\r\n:1\r\n_\r\n"),
        ((b"a", [OK]), b"*2\r\n$1\r\na\r\n*1\r\n+OK\r\n", b"*2\r\n$1\r\na\r\n*1\r\n+OK\r\n"),
        (
            {b"a": 1, b"b": []},
            b"*4\r\n$1\r\na\r\n:1\r\n$1\r\nb\r\n*0\r\n",
            b"%2\r\n$1\r\na\r\n:1\r\n$1\r\nb\r\n*0\r\n",
        ),
        (SetReply([b"a"]), b"*1\r\n$1\r\na\r\n", b"~1\r\n$1\r\na\r\n"),
        (FlatMap([b"a", 2]), b"*2\r\n$1\r\na\r\n:2\r\n", b"%1\r\n$1\r\na\r\n:2\r\n"),
        (Pairs([(b"a", 2.0)]), b"*2\r\n$1\r\na\r\n$1\r\n2\r\n", b"*1\r\n*2\r\n$1\r\na\r\n,2\r\n"),
        (PairMap([(1, 2)]), b"*1\r\n*2\r\n:1\r\n:2\r\n", b"%1\r\n:1\r\n:2\r\n"),
        (Push([b"message", 1]), b"*2\r\n$7\r\nmessage\r\n:1\r\n", b">2\r\n$7\r\nmessage\r\n:1\r\n"),
        (Verbatim("txt", b"hello"), b"$5\r\nhello\r\n", b"=9\r\ntxt:hello\r\n"),
        (OK, b"+OK\r\n", b"+OK\r\n"),
        (QUEUED, b"+QUEUED\r\n", b"+QUEUED\r\n"),
        (PONG, b"+PONG\r\n", b"+PONG\r\n"),
        ([Encoded(b":1\r\n", b"#t\r\n")], b"*1\r\n:1\r\n", b"*1\r\n#t\r\n"),
        (SimpleString("string"), b"+string\r\n", b"+string\r\n"),
        (errors.no_leader(), b"-CLUSTERDOWN No raft leader\r\n", b"-CLUSTERDOWN No raft leader\r\n"),
        ([errors.syntax_error()], b"*1\r\n-ERR syntax error\r\n", b"*1\r\n-ERR syntax error\r\n"),
    ],
)
def test_one_form_per_protocol(reply: Reply, resp2: bytes, resp3: bytes) -> None:
    assert encode(reply, RESP2) == resp2
    assert encode(reply, RESP3) == resp3


@pytest.mark.parametrize("kind", [list, SetReply, FlatMap])
@pytest.mark.parametrize(
    ("items", "encoded"),
    [
        ([b"%d" % number for number in range(100)], True),
        ([b""] * 6, False),
        ([b""] * 2000, False),
        ([b"%d" % number for number in range(99)] + [None], False),
        ([b"%d" % number for number in range(99)] + [b"x" * 5000], False),
    ],
)
def test_many_strings_are_encoded_before_the_others(
    kind: Callable[[list[Any]], Reply], items: list[Any], encoded: bool
) -> None:
    reply = kind(items)
    early = encode_strings(reply)
    assert isinstance(early, Encoded) == encoded
    for protocol in (RESP2, RESP3):
        assert encode(early, protocol) == encode(reply, protocol)


@given(st.floats(allow_nan=False))
def test_floats_of_earlier_levels_have_17_digits(number: float) -> None:
    digits = b"%.17g" % number
    reply = with_earlier_doubles([Pairs([(b"a", number)]), {number: 1}])
    assert encode(reply, RESP3) == b"*2\r\n*1\r\n*2\r\n$1\r\na\r\n,%b\r\n%%1\r\n,%b\r\n:1\r\n" % (
        digits,
        digits,
    )


def test_replies_follow_each_other() -> None:
    assert encode_all([b"a", OK, 1, None], RESP2) == b"$1\r\na\r\n+OK\r\n:1\r\n$-1\r\n"
    assert encode_all([], RESP2) == b""


def test_an_error_that_quotes_line_breaks_stays_one_line() -> None:
    error = errors.unknown_command(b"a\r\n-ERR forged", [b"\xff"])
    assert encode(error, RESP2) == (
        b"-ERR unknown command 'a  -ERR forged', with args beginning with: '\xff' \r\n"
    )


def test_str_is_not_a_reply() -> None:
    with pytest.raises(KeyError):
        encode("text", RESP2)  # type: ignore[arg-type]


@given(
    st.recursive(
        st.none() | st.integers(-(1 << 63), (1 << 63) - 1) | st.binary(max_size=40),
        lambda items: st.lists(items, max_size=4) | st.dictionaries(st.binary(max_size=5), items, max_size=3),
        max_leaves=12,
    )
)
def test_a_client_library_reads_the_same_values(reply: Reply) -> None:
    reader = hiredis.Reader()
    reader.feed(encode(reply, RESP3))
    assert reader.gets() == reply
    assert not reader.has_data()


@pytest.mark.parametrize("protocol", [RESP2, RESP3])
def test_a_shelved_command_gets_tryagain(protocol):
    assert encode(errors.Shelved(is_behind=False), protocol).startswith(b"-TRYAGAIN ")


def test_a_reply_of_many_small_parts_needs_little_memory() -> None:
    reply = [1] * 100_000
    tracemalloc.start()
    try:
        data = encode(reply, RESP2)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert data == b"*100000\r\n" + b":1\r\n" * len(reply)
    assert peak < 20 * len(reply)
