"""English stems, by Snowball 2.2. Stored rows depend on them, so it is pinned and checked at each start.

Redis has the same algorithm. Snowball 3 stems some words in another way. PyStemmer is quicker, but its
release for Snowball 2.2 has no wheel for this Python.
"""

from functools import lru_cache
from typing import Final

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
    from snowballstemmer.english_stemmer import EnglishStemmer

    try:
        # The object holds the word while it works, and embedded nodes of one process run in several threads.
        stem: str = EnglishStemmer().stemWord(word.decode())
    except UnicodeDecodeError:
        return word
    return stem.encode() or word
