"""Random commands on lists, right and wrong."""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import INTEGER, KEY, KEYS, joined, line, one_of, options

_ELEMENT: Final = st.sampled_from([b"a", b"a", b"b", b"c", b"1", b"", b"\x00\xff\r\n", b"x" * 70])
_ELEMENTS: Final = st.lists(_ELEMENT, min_size=1, max_size=8)
_INDEX: Final = one_of(b"0 0 1 2 3 -1 -1 -2 -4 100 -100 x 9223372036854775807 -9223372036854775808")
_COUNT: Final = one_of(b"0 1 1 2 3 100 -1 x 9223372036854775807")
_SIDE: Final = one_of(b"LEFT RIGHT left right LEFT RIGHT x")

LISTS: Final = st.one_of(
    joined(line(one_of(b"LPUSH RPUSH LPUSH RPUSH LPUSHX RPUSHX"), KEY), _ELEMENTS),
    line(one_of(b"LPOP RPOP LLEN"), KEY),
    line(one_of(b"LPOP RPOP"), KEY, _COUNT),
    joined(
        line(b"LMPOP", one_of(b"1 1 2 2 3 0 x")),
        KEYS,
        line(_SIDE),
        options(line(b"COUNT", _COUNT), line(one_of(b"COUNT x")), most=2),
    ),
    line(b"LINDEX", KEY, _INDEX),
    line(one_of(b"LRANGE LTRIM"), KEY, _INDEX, _INDEX),
    line(b"LSET", KEY, one_of(b"0 0 1 2 3 -1 -2 -4 100 -100 x"), _ELEMENT),  # Redis 7.4 cuts it to 32 bits.
    line(b"LINSERT", KEY, one_of(b"BEFORE AFTER after x"), _ELEMENT, _ELEMENT),
    line(b"LREM", KEY, st.one_of(_INDEX, INTEGER), _ELEMENT),
    joined(
        line(b"LPOS", KEY, _ELEMENT),
        options(
            line(b"RANK", one_of(b"1 2 3 -1 -2 0 x 9223372036854775807 -9223372036854775808")),
            line(one_of(b"COUNT MAXLEN"), _COUNT),
            line(one_of(b"RANK x")),
        ),
    ),
    line(b"RPOPLPUSH", KEY, KEY),
    line(b"LMOVE", KEY, KEY, _SIDE, _SIDE),
)
