"""Scores sort as numbers do, and packed sorted sets find members by their bytes."""

import math
from bisect import bisect_left, insort

from hypothesis import given
from hypothesis import strategies as st

from respraft.keyspace.types import packed_scores
from respraft.keyspace.types.packed_scores import ABSENT, SCORE_BYTES, decode_score, encode_score

SCORES = st.floats(allow_nan=False)
MEMBERS = st.binary(max_size=3) | st.sampled_from([b"\0\1a", b"a\0\1a\0\1a", b"x" * 300])
"""Some members hold the bytes with which other members are stored."""


@given(SCORES, SCORES)
def test_scores_sort_as_numbers(one: float, other: float) -> None:
    assert (encode_score(one) < encode_score(other)) == (one < other)
    assert (encode_score(one) == encode_score(other)) == (one == other)


@given(SCORES)
def test_scores_survive_their_encoding(score: float) -> None:
    assert decode_score(encode_score(score) + b"member") == score


def test_minus_zero_becomes_zero() -> None:
    assert math.copysign(1, decode_score(encode_score(-0.0))) == 1


@given(
    st.lists(st.tuples(MEMBERS, st.sampled_from([0.0, 1.0, 2.0]), st.booleans()), max_size=30),
    st.lists(MEMBERS),
)
def test_packed_members_behave_like_a_sorted_list(
    steps: list[tuple[bytes, float, bool]], absent: list[bytes]
) -> None:
    packed = packed_scores.pack([])
    entries: list[bytes] = []
    for member, score, comes in steps:
        at = packed_scores.find(packed, member)
        old = [entry for entry in entries if entry[SCORE_BYTES:] == member]
        assert (at == ABSENT) == (not old)
        if old:
            assert packed[at : at + SCORE_BYTES] == old[0][:SCORE_BYTES]
            assert packed_scores.position(packed, at) == bisect_left(entries, old[0])
            packed = packed_scores.remove(packed, at)
            entries.remove(old[0])
        if comes:
            packed = packed_scores.insert(packed, encode_score(score), member)
            insort(entries, encode_score(score) + member)
        assert packed_scores.unpack(packed) == entries
        assert packed_scores.pack(entries) == packed
    members = {entry[SCORE_BYTES:] for entry in entries}
    assert all((packed_scores.find(packed, member) == ABSENT) == (member not in members) for member in absent)
