"""Keys that stay in order as others come and go."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.keyspace.rows import sorted_keys
from respraft.keyspace.rows.sorted_keys import PIECE_KEYS, SortedKeys


@pytest.mark.parametrize("begin", [0, 1, PIECE_KEYS, 5 * PIECE_KEYS + 1])
def test_keys_stay_in_order_as_others_come(begin: int) -> None:
    rng = random.Random(begin)
    keys = {b"%d" % rng.randrange(100_000) for _ in range(begin)}
    order = SortedKeys(keys)
    for _ in range(3 * PIECE_KEYS):
        key = b"%d" % rng.randrange(100_000)
        keys.add(key)
        order.add(key)
    order.add(b"")
    order.add(max(keys) + b"0")
    keys |= {b"", max(keys) + b"0"}
    expected = sorted(keys)
    assert list(order.between(b"", b"\xff")) == expected
    for _ in range(50):
        low, high = sorted(b"%d" % rng.randrange(100_000) for _ in range(2))
        assert list(order.between(low, high)) == [key for key in expected if low <= key < high]


@settings(max_examples=200)
@given(
    st.sets(st.binary(max_size=1), max_size=12),
    st.lists(st.tuples(st.booleans(), st.binary(max_size=1)), max_size=40),
    st.binary(max_size=1),
)
def test_keys_that_come_and_go(begin: set[bytes], steps: list[tuple[bool, bytes]], low: bytes) -> None:
    keys = set(begin)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sorted_keys, "PIECE_KEYS", 2)
        order = SortedKeys(keys)
        for comes, key in steps:
            if comes:
                keys.add(key)
                order.add(key)
            else:
                keys.discard(key)
                order.discard(key)
            expected = sorted(keys)
            assert list(order.between(b"", b"\xff\xff")) == expected
            assert list(order.between(low, b"\xff")) == [each for each in expected if low <= each < b"\xff"]


def test_an_order_that_begins_empty() -> None:
    order = SortedKeys([])
    assert list(order.between(b"", b"\xff")) == []
    for number in range(3 * PIECE_KEYS):
        order.add(b"%05d" % (3 * PIECE_KEYS - number))
    assert list(order.between(b"00001", b"00004")) == [b"00001", b"00002", b"00003"]


@pytest.mark.interpreted("mypyc compiles the size of a piece into the code")
@pytest.mark.parametrize("piece_keys", [1, 3, 40])
def test_many_changes_between_two_iterations(piece_keys: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_keys, "PIECE_KEYS", piece_keys)
    rng = random.Random(piece_keys)
    keys: set[bytes] = set()
    order = SortedKeys(keys)
    for adding_share in (0.9, 0.5, 0.1, 0.0, 0.6):
        for _ in range(60):
            for _ in range(rng.choice((1, 2, 30))):
                key = b"%d" % rng.randrange(300)
                if rng.random() < adding_share:
                    keys.add(key)
                    order.add(key)
                else:
                    keys.discard(key)
                    order.discard(key)
            low, high = sorted(b"%d" % rng.randrange(300) for _ in range(2))
            expected = sorted(key for key in keys if low <= key < high)
            both = zip(order.between(low, high), order.backwards(low, high), strict=True)
            assert list(both) == list(zip(expected, expected[::-1], strict=True))
        assert list(order.between(b"", None)) == list(order.backwards(b"", None))[::-1] == sorted(keys)
