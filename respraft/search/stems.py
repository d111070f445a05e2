"""English stems, by Snowball 2.2. Stored rows depend on them, so it is pinned and checked at each start.

Redis has the same algorithm. Snowball 3 stems some words in another way.
"""

import sys
from collections.abc import Callable
from functools import cache, lru_cache
from typing import Final

PACKAGE: Final = "PyStemmer" if sys.version_info < (3, 14) else "snowballstemmer"
"""The first is in C, and has no wheel for newer Pythons. The second gives the same stems."""

MARK: Final = b"S"
"""In front of a stem in an index. No word has it, because words are in lower case."""

INDEXED_BYTES_MIN: Final = 4
"""A shorter word of a document gets no stem, as in Redis."""

WORD_BYTES_MAX: Final = 64
"""A longer word is its own stem."""


def stem_of(word: bytes) -> bytes:
    """Return the stem of a word in lower case."""
    return _stem(word) if len(word) <= WORD_BYTES_MAX else word


@lru_cache(maxsize=8192)
def _stem(word: bytes) -> bytes:
    try:
        return _stemmer()(word.decode()).encode() or word
    except UnicodeDecodeError:
        return word


@cache
def _stemmer() -> Callable[[str], str]:
    stem_word: Callable[[str], str]
    if sys.version_info < (3, 14):
        import Stemmer

        stem_word = Stemmer.Stemmer("english", 0).stemWord
    else:
        from snowballstemmer.english_stemmer import EnglishStemmer

        stem_word = EnglishStemmer().stemWord
    return stem_word
