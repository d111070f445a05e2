"""What random commands of all command groups are made of: few keys, awkward values, options in any order."""

from typing import Final

from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy

Words = SearchStrategy[list[bytes]]


def one_of(text: bytes) -> SearchStrategy[bytes]:
    """One of the words of a text."""
    return st.sampled_from(text.split(b" "))


def line(*words: bytes | SearchStrategy[bytes]) -> Words:
    """A command with these words."""
    parts = [st.just(word) if isinstance(word, bytes) else word for word in words]
    return st.tuples(*parts).map(list)


def joined(*parts: Words) -> Words:
    """A command that consists of several parts."""
    return st.tuples(*parts).map(lambda lists: [word for words in lists for word in words])


def options(*choices: Words, most: int = 3) -> Words:
    """Up to `most` of some options, in any order, also twice."""
    return st.lists(st.one_of(*choices), max_size=most).map(
        lambda lists: [word for words in lists for word in words]
    )


KEY_NAMES: Final = (b"a", b"b", b"c", b"", b"\x00\xff\r\n")
KEY: Final = st.sampled_from(KEY_NAMES)
KEYS: Final = st.lists(KEY, min_size=1, max_size=4)
INTEGER: Final = one_of(
    b"0 1 -1 2 5 -3 10 01 +1 x 1.5  9223372036854775807 9223372036854775808 -9223372036854775808 "
    b"-9223372036854775809"
)
FLOAT: Final = st.sampled_from(
    [
        b"0.1",
        b"-0.2",
        b"3.0e3",
        b"1e-17",
        b"1e-18",
        b"1e4932",
        b"-1e4932",
        b"inf",
        b"nan",
        b"0x1p-4",
        b".",
        b"",
    ]
)
VALUE: Final = st.one_of(st.binary(max_size=8), INTEGER, FLOAT)
PATTERN: Final = st.text(alphabet="ab*?[]^-\\", max_size=6).map(str.encode)
