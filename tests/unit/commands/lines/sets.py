"""Random commands on sets, right and wrong. Commands that sample are left out, unless they choose
everything."""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import KEY, KEYS, PATTERN, joined, line, one_of, options

_INTEGERS: Final = b"0 1 2 3 -1 9223372036854775807 -9223372036854775808"
_MEMBER: Final = st.one_of(
    one_of(_INTEGERS),
    one_of(_INTEGERS),
    st.sampled_from([b"a", b"b", b"", b"01", b"9223372036854775808", b"\x00\xff\r\n", b"x" * 70]),
)
_MEMBERS: Final = st.lists(_MEMBER, min_size=1, max_size=5)
_ALL: Final = one_of(b"100 9223372036854775807 0 -0 x")

SETS: Final = st.one_of(
    joined(line(b"SADD", KEY), st.lists(one_of(_INTEGERS), min_size=1, max_size=5)),
    joined(line(one_of(b"SADD SADD SREM SMISMEMBER"), KEY), _MEMBERS),
    line(b"SISMEMBER", KEY, _MEMBER),
    line(b"SMOVE", KEY, KEY, _MEMBER),
    line(one_of(b"SCARD SMEMBERS"), KEY),
    joined(line(one_of(b"SUNION SINTER SDIFF")), KEYS),
    joined(line(one_of(b"SUNIONSTORE SINTERSTORE SDIFFSTORE"), KEY), KEYS),
    joined(
        line(b"SINTERCARD", one_of(b"1 2 2 3 0 -1 x")),
        KEYS,
        options(line(b"LIMIT", one_of(b"0 1 2 100 -1 x")), line(one_of(b"LIMIT x")), most=2),
    ),
    joined(line(one_of(b"SPOP SRANDMEMBER"), KEY, _ALL), options(line(b"x"), most=1)),
    joined(
        line(b"SSCAN", KEY, one_of(b"0 0 0 0 x")),
        options(line(b"MATCH", PATTERN), line(b"COUNT", one_of(b"10 1 0 x")), line(one_of(b"COUNT TYPE x"))),
    ),
)
