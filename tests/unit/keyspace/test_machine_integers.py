"""Functions that compute with `i64` or byte by byte agree with Python's integers, also once compiled."""

import random
import re

from respraft.byte_strings import uint32_at, uint64_at
from respraft.keyspace.types import list_chunks
from respraft.keyspace.types.intset import integer_of, is_int64
from respraft.keyspace.types.streams import HIGHEST_ID, next_id

POWERS = [2**bits for bits in range(128)] + [10**digits for digits in range(22)]
EDGES = [power + step for power in POWERS for step in (-1, 0, 1)]


def test_integers_have_one_spelling_and_64_bits():
    rng = random.Random(1)
    texts = [
        b"%b%d" % (front, edge) for edge in EDGES for front in (b"", b"-", b"+", b"0", b"-0", b" ", b"1_")
    ]
    texts += [bytes(rng.choices(b"0123456789" * 5 + b"-/: \0\xb1", k=rng.randrange(22))) for _ in range(5000)]
    for text in texts:
        is_right = re.fullmatch(rb"0|-?[1-9]\d*", text) and -(2**63) <= int(text) < 2**63
        assert integer_of(text) == (int(text) if is_right else None), text
    for number in EDGES + [-edge for edge in EDGES]:
        assert is_int64(number) == (-(2**63) <= number < 2**63)


def test_big_endian_numbers_and_stream_ids():
    for number in EDGES:
        encoded = number.to_bytes(16)
        assert (uint32_at(encoded, 12), uint64_at(encoded, 8)) == (number % 2**32, number % 2**64)
        assert next_id(encoded) == (number + 1).to_bytes(16)
    assert next_id(HIGHEST_ID) is None


def test_elements_are_cut_out_of_a_chunk():
    rng = random.Random(2)
    for _ in range(300):
        elements = rng.choices([b"", b"a", b"\0\0\0\1a", b"b" * 300, b"c" * 70_000], k=rng.randrange(9))
        gone = rng.sample(range(len(elements)), rng.randint(0, len(elements)))
        kept = [element for index, element in enumerate(elements) if index not in gone]
        assert list_chunks.without(list_chunks.pack(elements), gone) == list_chunks.pack(kept)


def test_elements_are_read_without_unpacking_their_chunk():
    rng = random.Random(3)
    for _ in range(300):
        elements = rng.choices([b"", b"a", b"\0\0\0\1a", b"b" * 300, b"c" * 70_000], k=rng.randint(1, 9))
        chunk, first = list_chunks.pack(elements), rng.randrange(len(elements))
        stop = rng.randint(first, len(elements) + 1)
        assert list_chunks.count_of(chunk) == len(elements)
        assert list_chunks.element_at(b"x" + chunk, first, 1) == elements[first]
        assert list_chunks.between(chunk, len(elements), first, stop) == elements[first:stop]
