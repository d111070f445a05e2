"""Random commands that work on values of all types: SORT, OBJECT, MOVE, DUMP and RESTORE."""

from typing import Final

from hypothesis import strategies as st

from respraft.rdb.dump import seal
from respraft.rdb.streams import GroupValue, Pending, StreamNode, StreamValue, encode_stream
from respraft.rdb.values import encode_fields, encode_list, encode_set, encode_sorted_set, encode_text
from tests.unit.commands.lines.words import INTEGER, KEY, joined, line, one_of, options

_NUMBER: Final = one_of(b"1 2 3 10 -5 1.5 44 45")
_ELEMENT: Final = st.one_of(_NUMBER, _NUMBER, st.sampled_from([b"", b"B", b"abc"]))
_PATTERN: Final = st.sampled_from([b"*", b"a*", b"*->1", b"*->", b"nosort"])
_ID: Final = (5).to_bytes(16, "big")
_STREAM: Final = StreamValue(
    nodes=[StreamNode(_ID, [b"a"], [(_ID, [b"a", b"x"])])],
    length=1,
    last_id=_ID,
    first_id=_ID,
    max_deleted_id=bytes(16),
    added=3,
    groups=[GroupValue(b"g", _ID, -1, [Pending(_ID, b"me", 7, 1)], {b"me": 9, b"you": 8})],
)
_PAYLOADS: Final = [
    seal(value)
    for value in (
        encode_text(b"text"),
        encode_list([b"1", b"2", b"x" * 100]),
        encode_set([b"1", b"2"], integers=True),
        encode_fields([b"1", b"2", b"b", b"c"], packed=True),
        encode_sorted_set([(b"a", 1.5), (b"b", 2.0)], packed=True),
        encode_stream(_STREAM),
    )
]
_TTL: Final = one_of(b"0 0 0 86400000 -1 x")

VALUES: Final = st.one_of(
    joined(line(b"RPUSH", KEY), st.lists(_ELEMENT, min_size=1, max_size=5)),
    line(b"ZADD", KEY, _NUMBER, _ELEMENT, _NUMBER, _ELEMENT),
    joined(
        line(one_of(b"SORT SORT SORT SORT_RO"), KEY),
        options(
            line(one_of(b"ASC DESC foo")),
            line(b"LIMIT", INTEGER, INTEGER),
            line(b"BY", _PATTERN),
            line(b"GET", st.one_of(st.just(b"#"), _PATTERN)),
            line(b"STORE", KEY),
        ),
    ),
    line(b"SORT", KEY, b"ALPHA"),
    line(b"OBJECT", b"FREQ", KEY),
    line(b"MOVE", KEY, one_of(b"1 0 2 99 x -1")),
    line(b"SWAPDB", one_of(b"0 1 99 x"), one_of(b"0 1 99 x")),
    joined(
        line(b"RESTORE", KEY, _TTL, st.sampled_from([*_PAYLOADS, b"junk"])),
        options(line(one_of(b"REPLACE REPLACE ABSTTL foo")), line(b"FREQ", one_of(b"1 300")), most=2),
    ),
    line(b"DUMP", KEY),
)
