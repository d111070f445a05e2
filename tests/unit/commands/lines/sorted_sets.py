"""Random commands on sorted sets, right and wrong. Commands that sample are left out, unless they choose
everything.

Ranges by member need equal scores, so they have sequences of their own.
"""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import KEY, KEYS, PATTERN, Words, joined, line, one_of, options

_MEMBER: Final = st.sampled_from([b"a", b"b", b"c", b"", b"\x00\xff\r\n", b"x" * 70])
_SCORE: Final = one_of(
    b"0 1 1 2 3 -1 0.1 1.5 -2.5 1e17 1e20 1e23 3e-7 1798234567.123 17179869184.5 "
    b"0x10 inf -inf +inf nan 1e400 1e-400 x  -0"
)
_PAIRS: Final = st.lists(st.tuples(_SCORE, _MEMBER), min_size=1, max_size=5).map(
    lambda pairs: [word for pair in pairs for word in pair]
)
_INDEX: Final = one_of(b"0 0 1 2 -1 -1 -2 -4 100 x 9223372036854775807 -9223372036854775808")
_COUNT: Final = one_of(b"0 1 1 2 3 100 -1 x 9223372036854775807")
_LIMIT: Final = st.one_of(
    one_of(b"0 1 2 (1 (2 -1.5 -inf -inf +inf +inf (inf x (x nan"),
    st.sampled_from([b"", b"(", b" 1", b"1e400"]),
)
_MEMBER_LIMIT: Final = one_of(b"- - + + [a (a [b (b [c [ ( (\xff x ")
_SOURCES: Final = joined(line(one_of(b"1 1 2 2 3 0 x")), KEYS)
_SOURCE_OPTIONS: Final = options(
    joined(line(b"WEIGHTS"), st.lists(one_of(b"1 2 0 -1 0.5 inf x"), min_size=1, max_size=4)),
    line(b"AGGREGATE", one_of(b"SUM MIN MAX max x")),
    line(one_of(b"WITHSCORES WITHSCORES x")),
)
_WINDOW: Final = line(b"LIMIT", _INDEX, _INDEX)
_WITH_SCORES: Final = line(one_of(b"WITHSCORES WITHSCORES withscores LIMIT x"))


def _ranges(limit: st.SearchStrategy[bytes], by: bytes, suffix: bytes) -> Words:
    """Ranges by score or by member."""
    return st.one_of(
        joined(line(b"ZRANGE", KEY, limit, limit, by), options(line(b"REV"), _WINDOW, _WITH_SCORES)),
        joined(line(b"ZRANGESTORE", KEY, KEY, limit, limit, by), options(line(b"REV"), _WINDOW)),
        joined(line(b"ZRANGEBY" + suffix, KEY, limit, limit), options(_WINDOW, _WITH_SCORES)),
        joined(line(b"ZREVRANGEBY" + suffix, KEY, limit, limit), options(_WINDOW, _WITH_SCORES)),
        line(b"ZREMRANGEBY" + suffix, KEY, limit, limit),
    )


SORTED_SETS: Final = st.one_of(
    joined(line(b"ZADD", KEY), _PAIRS),
    joined(line(b"ZADD", KEY), _PAIRS),
    joined(line(b"ZADD", KEY), options(line(one_of(b"NX XX GT LT CH INCR ch incr"))), _PAIRS),
    line(b"ZADD", KEY, one_of(b"INCR CH x"), _SCORE, _MEMBER),
    line(b"ZINCRBY", KEY, _SCORE, _MEMBER),
    joined(line(one_of(b"ZREM ZMSCORE"), KEY), st.lists(_MEMBER, min_size=1, max_size=3)),
    line(one_of(b"ZSCORE ZRANK ZREVRANK"), KEY, _MEMBER),
    line(one_of(b"ZRANK ZREVRANK"), KEY, _MEMBER, one_of(b"WITHSCORE withscore x")),
    line(one_of(b"ZCARD ZPOPMIN ZPOPMAX"), KEY),
    line(one_of(b"ZPOPMIN ZPOPMAX"), KEY, _COUNT),
    joined(
        line(b"ZMPOP", one_of(b"1 1 2 2 3 0 x")),
        KEYS,
        line(one_of(b"MIN MAX min x")),
        options(line(b"COUNT", _COUNT), line(one_of(b"COUNT x")), most=2),
    ),
    joined(line(b"ZRANGE", KEY, _INDEX, _INDEX), options(line(one_of(b"REV rev")), _WINDOW, _WITH_SCORES)),
    joined(line(b"ZREVRANGE", KEY, _INDEX, _INDEX), options(line(one_of(b"REV BYSCORE")), _WITH_SCORES)),
    line(b"ZREMRANGEBYRANK", KEY, _INDEX, _INDEX),
    line(b"ZCOUNT", KEY, _LIMIT, _LIMIT),
    _ranges(_LIMIT, b"BYSCORE", b"SCORE"),
    joined(line(one_of(b"ZUNION ZINTER ZDIFF")), _SOURCES, _SOURCE_OPTIONS),
    joined(line(one_of(b"ZUNIONSTORE ZINTERSTORE ZDIFFSTORE"), KEY), _SOURCES, _SOURCE_OPTIONS),
    joined(line(b"ZINTERCARD"), _SOURCES, options(line(b"LIMIT", _COUNT), line(one_of(b"LIMIT x")), most=2)),
    joined(line(b"ZRANDMEMBER", KEY, one_of(b"100 0 x 9223372036854775807")), options(_WITH_SCORES, most=2)),
    joined(
        line(b"ZSCAN", KEY, one_of(b"0 0 0 0 x")),
        options(line(b"MATCH", PATTERN), line(b"COUNT", one_of(b"10 1 0 x")), line(one_of(b"COUNT TYPE x"))),
    ),
)

SORTED_SETS_BY_MEMBER: Final = st.one_of(
    line(b"ZADD", KEY, b"0", _MEMBER),
    line(b"ZADD", KEY, b"0", _MEMBER, b"0", _MEMBER, b"0", _MEMBER),
    line(b"ZREM", KEY, _MEMBER),
    line(b"ZLEXCOUNT", KEY, _MEMBER_LIMIT, _MEMBER_LIMIT),
    _ranges(_MEMBER_LIMIT, b"BYLEX", b"LEX"),
)
