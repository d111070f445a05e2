"""A reply that was encoded ahead has the same bytes and the same size as before."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.resp.errors import ReplyError
from respraft.resp.large_replies import (
    FEW_ELEMENTS,
    LARGE_ELEMENTS,
    PART_ELEMENTS,
    ArrayEncoder,
    encode_ahead,
    is_large,
)
from respraft.resp.replies import (
    NULL_ARRAY,
    OK,
    RESP2,
    RESP3,
    BigNumber,
    Decimal,
    Encoded,
    EncodedParts,
    FlatMap,
    PairMap,
    Pairs,
    SetReply,
    Verbatim,
    encode,
    size_of,
)

OTHERS = [
    None,
    True,
    OK,
    NULL_ARRAY,
    Decimal(b"1.0"),
    BigNumber(b"7"),
    Verbatim("txt", b"a"),
    ReplyError("ERR", "x"),
]
SCALARS = st.sampled_from([b"", b"a", b"\r\n_", 7, 1.5, *OTHERS]) | st.just(b"plain")


def arrays_of(items):
    lists, pairs = st.lists(items, max_size=4), st.lists(st.tuples(st.just(b"name"), items), max_size=4)
    flat = pairs.map(lambda pairs: FlatMap([each for pair in pairs for each in pair]))
    return lists | lists.map(tuple) | lists.map(SetReply) | pairs.map(Pairs) | pairs.map(PairMap) | flat


def assert_same(encoded, reply):
    assert [encode(encoded, protocol) for protocol in (RESP2, RESP3)] == [
        encode(reply, RESP2),
        encode(reply, RESP3),
    ]
    assert size_of(encoded) == size_of(reply)


@given(arrays_of(st.recursive(SCALARS, arrays_of, max_leaves=6)))
def test_each_kind_of_array_is_encoded_as_usual(reply):
    encoder = ArrayEncoder()
    encoder.add(reply)
    assert_same(encoder.reply(), reply)


@pytest.mark.parametrize(
    "make",
    [
        list,
        SetReply,
        FlatMap,
        dict.fromkeys,
        lambda names: Pairs([(name, len(name) / 3) for name in names]),
        lambda names: [b"cursor", names],
        lambda names: [[Pairs([(name, name)])] for name in names],
    ],
)
def test_a_reply_of_several_parts_is_encoded_as_usual(make):
    reply = make([b"%d" % number for number in range(PART_ELEMENTS + 2)])
    encoded = encode_ahead(reply, is_transaction=False)
    assert isinstance(encoded, EncodedParts)
    assert_same(encoded, reply)


def test_both_protocols_share_the_bytes_of_strings():
    encoded = encode_ahead(SetReply([[b"id", [b"field", 1]]] * FEW_ELEMENTS), is_transaction=False)
    assert encoded.resp2[1] is encoded.resp3[1]


def test_a_stored_reply_keeps_both_of_its_forms():
    reply = [Encoded(b"*2\r\n:1\r\n:2\r\n", b"*1\r\n*2\r\n:1\r\n:2\r\n")] * FEW_ELEMENTS
    assert_same(encode_ahead(reply, is_transaction=False), reply)


def test_the_reply_of_a_transaction_stays_a_list_with_its_errors():
    error = ReplyError("ERR", "x")
    first, second, third = encode_ahead([error, [1] * FEW_ELEMENTS, [1]], is_transaction=True)
    assert (first, type(second), third) == (error, EncodedParts, [1])


def test_elements_count_at_every_depth():
    assert is_large([PairMap([(b"stream", [[b"id", [b"a", b"b"]]] * (LARGE_ELEMENTS // 5))])])
    assert not is_large([[b"a"] * (LARGE_ELEMENTS // 2)])
