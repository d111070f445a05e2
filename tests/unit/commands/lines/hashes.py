"""Random commands on hashes, right and wrong. Commands that sample are left out, unless they choose
everything."""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import FLOAT, INTEGER, KEY, PATTERN, joined, line, one_of, options

FIELD: Final = st.sampled_from([b"f", b"g", b"h", b"1", b"", b"\x00\xff\r\n", b"x" * 65])
_VALUE: Final = st.one_of(INTEGER, FLOAT, st.sampled_from([b"v", b"\x00\x01f\x00\x01g", b"y" * 65]))
_FIELDS: Final = st.lists(FIELD, min_size=1, max_size=4)
_PAIRS: Final = st.lists(st.tuples(FIELD, _VALUE), min_size=1, max_size=5).map(
    lambda pairs: [word for pair in pairs for word in pair]
)
_ALL: Final = one_of(b"100 9223372036854775807 0 -0 x -9223372036854775808")

HASHES: Final = st.one_of(
    joined(line(one_of(b"HSET HSET HSET HMSET"), KEY), _PAIRS),
    joined(line(one_of(b"HSET HMSET"), KEY), _PAIRS, _FIELDS),
    line(b"HSETNX", KEY, FIELD, _VALUE),
    line(one_of(b"HGET HSTRLEN HEXISTS"), KEY, FIELD),
    joined(line(one_of(b"HMGET HDEL HDEL"), KEY), _FIELDS),
    line(one_of(b"HLEN HGETALL HKEYS HVALS"), KEY),
    line(b"HINCRBY", KEY, FIELD, INTEGER),
    line(b"HINCRBYFLOAT", KEY, FIELD, st.one_of(FLOAT, INTEGER)),
    joined(line(b"HRANDFIELD", KEY, _ALL), options(line(one_of(b"WITHVALUES withvalues x")), most=2)),
    joined(
        line(b"HSCAN", KEY, one_of(b"0 0 0 0 x")),
        options(
            line(b"MATCH", PATTERN),
            line(b"COUNT", one_of(b"10 1 0 x")),
            line(one_of(b"COUNT TYPE NOVALUES x")),
        ),
    ),
)
