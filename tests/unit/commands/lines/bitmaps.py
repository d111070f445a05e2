"""Random commands on bitmaps, right and wrong."""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import INTEGER, KEY, KEYS, joined, line, one_of, options

_OFFSET: Final = one_of(b"0 1 5 7 8 9 31 64 100 -1 4294967296 9223372036854775807 01 x #1")
_FIELD_OFFSET: Final = one_of(b"0 1 7 8 63 100 #0 #1 #3 #-1 # -1 4294967296 x")
_TYPE: Final = one_of(b"u1 u8 u63 u64 u0 i1 i5 i8 i64 i65 I8 x i u")
_UNIT: Final = one_of(b"BIT BYTE bit x")
_OPERAND: Final = st.one_of(INTEGER, one_of(b"255 128 -128 127 -1000"))

BITMAPS: Final = st.one_of(
    line(b"SETBIT", KEY, _OFFSET, one_of(b"0 1 1 1 2 x -1 01")),
    line(b"GETBIT", KEY, _OFFSET),
    line(b"BITCOUNT", KEY),
    line(b"BITCOUNT", KEY, INTEGER, INTEGER),
    line(b"BITCOUNT", KEY, INTEGER, INTEGER, _UNIT),
    line(b"BITCOUNT", KEY, INTEGER),
    line(b"BITPOS", KEY, one_of(b"0 1 2 x")),
    line(b"BITPOS", KEY, one_of(b"0 1"), INTEGER),
    line(b"BITPOS", KEY, one_of(b"0 1"), INTEGER, INTEGER),
    line(b"BITPOS", KEY, one_of(b"0 1"), INTEGER, INTEGER, _UNIT),
    joined(line(b"BITOP", one_of(b"AND OR XOR NOT xor FOO"), KEY), KEYS),
    joined(
        line(one_of(b"BITFIELD BITFIELD BITFIELD BITFIELD_RO"), KEY),
        options(
            line(b"GET", _TYPE, _FIELD_OFFSET),
            line(b"SET", _TYPE, _FIELD_OFFSET, _OPERAND),
            line(b"INCRBY", _TYPE, _FIELD_OFFSET, _OPERAND),
            line(b"OVERFLOW", one_of(b"WRAP SAT FAIL sat x")),
            line(one_of(b"GET SET FOO")),
            most=6,
        ),
    ),
    line(b"SET", KEY, st.one_of(st.binary(max_size=12), st.just(b"\xff\xff"))),
)
