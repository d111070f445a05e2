"""English stems, by Snowball 2.2. Stored rows depend on them, so it is pinned and checked at each start.

Redis has the same algorithm. Snowball 3 stems some words in another way.
"""

import platform
import sys
from collections.abc import Callable
from functools import cache, lru_cache
from typing import Final

_IN_C: Final = sys.version_info < (3, 14) and platform.machine() == "x86_64"

PACKAGE: Final = "PyStemmer" if _IN_C else "snowballstemmer"
"""The first is in C, and has no wheel for ARM64 or newer Pythons. The second gives the same stems."""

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
    if _IN_C:
        import Stemmer

        stem_word: Callable[[str], str] = Stemmer.Stemmer("english", 0).stemWord
        return stem_word
    from snowballstemmer.english_stemmer import EnglishStemmer

    # The object holds the word while it works, and embedded nodes of one process run in several threads.
    return lambda word: EnglishStemmer().stemWord(word)
