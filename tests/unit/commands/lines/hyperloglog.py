"""Random commands on HyperLogLogs."""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import KEY, KEYS, joined, line, one_of

_ELEMENTS: Final = st.lists(st.integers(0, 10**6).map(b"%d".__mod__) | st.binary(max_size=20), max_size=40)

HYPERLOGLOG: Final = st.one_of(
    joined(line(b"PFADD", KEY), _ELEMENTS),
    joined(line(b"PFADD", KEY), _ELEMENTS),
    joined(line(b"PFCOUNT"), KEYS),
    joined(line(b"PFMERGE"), KEYS),
    line(b"STRLEN", KEY),
    line(b"PFDEBUG", one_of(b"ENCODING encoding DECODE TODENSE GETREG x"), KEY),
)
