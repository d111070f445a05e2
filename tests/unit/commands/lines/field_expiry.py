"""Random commands on the TTLs of hash fields, right and wrong. Times are far away, or past."""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.hashes import FIELD, HASHES
from tests.unit.commands.lines.words import KEY, joined, line, one_of, options

_MOMENT: Final = one_of(
    b"4102444800 4102444900 4102444900 1 0 -7 x 70368744177 70368744178 9223372036854775807"
)
_MOMENT_MS: Final = one_of(
    b"4102444800123 4102444900499 4102444900499 1 0 -1 x 70368744177663 70368744177664 9223372036854775807"
)
_PAST: Final = one_of(b"0 -1 x 9223372036854775807")
_CONDITIONS: Final = options(line(one_of(b"NX XX GT LT nx gt x")), most=2)
_TIME: Final = st.one_of(
    line(one_of(b"EX PX ex"), _PAST),
    line(b"EXAT", _MOMENT),
    line(one_of(b"PXAT pxat"), _MOMENT_MS),
    line(one_of(b"EX PXAT")),
)
_FIELDS: Final = st.one_of(
    st.lists(FIELD, min_size=1, max_size=3).map(lambda fields: [b"FIELDS", b"%d" % len(fields), *fields]),
    st.lists(FIELD, min_size=1, max_size=3).map(lambda fields: [b"fields", b"%d" % len(fields), *fields]),
    joined(line(b"FIELDS", one_of(b"0 1 2 -1 x")), st.lists(FIELD, min_size=1, max_size=3)),
)
"""Always with the keyword: Valkey 9.1.0 takes any word for it in some commands. respraft refuses that."""
_PAIRS: Final = st.one_of(
    st.lists(FIELD, min_size=1, max_size=3).map(
        lambda fields: [b"FIELDS", b"%d" % len(fields), *[word for field in fields for word in (field, b"v")]]
    ),
    joined(line(b"FIELDS", one_of(b"0 1 2 -1 x")), st.lists(FIELD, min_size=1, max_size=5)),
)

_OF_REDIS: Final = st.one_of(
    line(b"HSET", KEY, b"f", b"1", b"g", b"2", b"h", b"3"),
    joined(line(one_of(b"HEXPIRE HPEXPIRE"), KEY, _PAST), _CONDITIONS, _FIELDS),
    joined(line(b"HEXPIREAT", KEY, _MOMENT), _CONDITIONS, _FIELDS),
    joined(line(b"HPEXPIREAT", KEY, _MOMENT_MS), _CONDITIONS, _FIELDS),
    joined(line(one_of(b"HTTL HPTTL HEXPIRETIME HPEXPIRETIME HPERSIST"), KEY), _FIELDS),
)


def _is_not_of_valkey(args: list[bytes]) -> bool:
    return {word.upper() for word in args[3:5]} not in ({b"XX", b"GT"}, {b"XX", b"LT"})


FIELD_EXPIRY: Final = st.one_of(
    _OF_REDIS.filter(_is_not_of_valkey),
    _OF_REDIS.filter(_is_not_of_valkey).map(
        lambda args: [b"x" if word == b"fields" else word for word in args]
    ),
    HASHES,
)
"""The commands of Redis 7.4."""

FIELD_EXPIRY_OF_VALKEY: Final = st.one_of(
    _OF_REDIS,
    joined(line(b"HGETEX", KEY), options(_TIME, line(one_of(b"PERSIST persist KEEPTTL")), most=2), _FIELDS),
    joined(
        line(b"HSETEX", KEY),
        options(_TIME, line(one_of(b"KEEPTTL keepttl FNX FXX PERSIST")), most=3),
        _PAIRS,
    ),
    joined(  # Valkey looks at NX and XX before it checks the time.
        line(b"HSETEX", KEY),
        options(line(b"EXAT", one_of(b"4102444800 1")), line(one_of(b"KEEPTTL FNX FXX NX XX")), most=3),
        _PAIRS,
    ),
    joined(line(b"HGETDEL", KEY), _FIELDS),
    line(b"SET", KEY, b"v"),
    HASHES,
)
