"""Random commands on strings and on keys of any type, right and wrong.

Numbers are chosen so that no reply depends on when a command runs: what expires does so in a day or more, or
at once; and so that no valid command builds a string of more than a few bytes. DBSIZE is left out, as Redis
counts a key that was set with an expire time in the past.
"""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import (
    FLOAT,
    INTEGER,
    KEY,
    KEYS,
    PATTERN,
    VALUE,
    joined,
    line,
    one_of,
    options,
)

OFFSET: Final = st.sampled_from([b"0", b"1", b"3", b"9", b"-1", b"536870912", b"9223372036854775807", b"x"])
TTL: Final = st.sampled_from([b"86400", b"172800", b"864000000", b"0", b"-1", b"9223372036854775807", b"x"])
MOMENT: Final = st.sampled_from([b"4102444800", b"4102444800123", b"1", b"0", b"-7", b"9223372036854775807"])
# Milliseconds that are all days away or past.
TTL_MS: Final = st.sampled_from([b"86400000", b"172800000", b"0", b"-1", b"9223372036854775807", b""])
MOMENT_MS: Final = st.sampled_from([b"4102444800123", b"4102444900499", b"1", b"9223372036854775807", b"1x"])


_TIME: Final = st.one_of(
    line(one_of(b"EX ex"), TTL),
    line(b"PX", TTL_MS),
    line(b"EXAT", MOMENT),
    line(b"PXAT", MOMENT_MS),
    line(one_of(b"EX PX EXAT PXAT")),
)
_SET_OPTIONS: Final = options(line(one_of(b"NX XX GET KEEPTTL nx get keepttl PERSIST")), _TIME)
_GETEX_OPTIONS: Final = options(line(one_of(b"PERSIST persist KEEPTTL")), _TIME, most=2)
# GT and LT between two relative times would depend on how long a command takes.
_EXPIRE_OPTIONS: Final = options(line(one_of(b"NX XX nx xx FOO")), most=2)
_EXPIREAT_OPTIONS: Final = options(line(one_of(b"NX XX GT LT nx gt")), most=2)
_COPY_OPTIONS: Final = options(line(b"REPLACE"), line(b"DB", one_of(b"0 1 16 -1 x")), line(b"DB"))
_PAIRS: Final = st.lists(st.tuples(KEY, VALUE).map(list), min_size=1, max_size=3).map(
    lambda pairs: [word for pair in pairs for word in pair]
)

_LCS_OPTIONS: Final = options(
    line(one_of(b"LEN IDX IDX WITHMATCHLEN idx MINMATCHLEN")), line(b"MINMATCHLEN", INTEGER)
)
_SIMILAR: Final = st.text(alphabet="abc", max_size=30).map(str.encode)

STRINGS: Final = st.one_of(
    line(b"SET", KEY, VALUE),
    joined(line(b"SET", KEY, VALUE), _SET_OPTIONS),
    line(one_of(b"GET GETDEL STRLEN INCR DECR TYPE PERSIST"), KEY),
    line(one_of(b"TTL PTTL EXPIRETIME PEXPIRETIME"), KEY),
    joined(line(b"GETEX", KEY), _GETEX_OPTIONS),
    line(one_of(b"SETNX GETSET APPEND"), KEY, VALUE),
    line(b"SETEX", KEY, TTL, VALUE),
    line(b"PSETEX", KEY, TTL_MS, VALUE),
    joined(line(one_of(b"MSET MSETNX")), _PAIRS),
    joined(line(one_of(b"MGET DEL UNLINK EXISTS TOUCH")), KEYS),
    line(one_of(b"GETRANGE SUBSTR"), KEY, INTEGER, INTEGER),
    line(b"SETRANGE", KEY, OFFSET, st.binary(max_size=4).filter(bool)),
    line(b"SETRANGE", KEY, OFFSET, b""),
    line(b"MSET", b"a", _SIMILAR, b"b", _SIMILAR),
    joined(line(b"LCS", KEY, KEY), _LCS_OPTIONS),
    line(one_of(b"INCRBY DECRBY"), KEY, INTEGER),
    line(b"INCRBYFLOAT", KEY, st.one_of(FLOAT, INTEGER)),
    joined(line(b"EXPIRE", KEY, TTL), _EXPIRE_OPTIONS),
    joined(line(b"PEXPIRE", KEY, TTL_MS), _EXPIRE_OPTIONS),
    joined(line(b"EXPIREAT", KEY, MOMENT), _EXPIREAT_OPTIONS),
    joined(line(b"PEXPIREAT", KEY, MOMENT_MS), _EXPIREAT_OPTIONS),
    line(one_of(b"RENAME RENAMENX"), KEY, KEY),
    joined(line(b"COPY", KEY, KEY), _COPY_OPTIONS),
    line(b"KEYS", PATTERN),
    line(b"SCAN", b"0", b"COUNT", b"1000", b"MATCH", PATTERN),
    line(b"SELECT", one_of(b"0 1 16 x")),
    line(one_of(b"FLUSHDB FLUSHALL")),
    line(one_of(b"get SET sEtNx mset keys copy nosuch Client")),
)
