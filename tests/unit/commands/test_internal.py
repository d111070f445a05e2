"""Replicated settings: values are in the form that Redis would choose, however they are stored here."""

from random import Random

import pytest

from respraft.commands.internal import REPLICATED
from respraft.resp.replies import OK
from tests.unit.commands.keyspace import Keyspace

FIELDS = " ".join(f"{number} {number}" for number in range(600))
MEMBERS = " ".join(map(str, range(600)))


@pytest.fixture
def keyspace() -> Keyspace:
    """Have settings that let large values be packed in Redis. Here they have rows."""
    keyspace = Keyspace()
    names = (b"hash-max-listpack-entries", b"set-max-intset-entries", b"zset-max-listpack-entries")
    keyspace.apply([b"CONFIG", b"SET", *[word for name in names for word in (name, b"600")]])
    return keyspace


@pytest.mark.parametrize(
    ("packed", "more", "encodings"),
    [
        (f"HSET k {FIELDS}", "HSET k 0 1 600 600", (b"listpack", b"hashtable")),
        (f"HSET k {FIELDS}", f"HSET k 0 {'x' * 65}", (b"listpack", b"hashtable")),
        (f"SADD k {MEMBERS}", "SADD k 0 600", (b"intset", b"hashtable")),
        ("SADD k 1 2 3", f"SADD k {MEMBERS} word", (b"intset", b"hashtable")),
        (f"SADD k {MEMBERS}", "SADD k 0 600 601", (b"intset", b"hashtable")),
        (f"ZADD k {FIELDS}", "ZADD k 0 0 600 600", (b"listpack", b"skiplist")),
        (f"ZADD k {FIELDS}", f"ZADD k 0 0 7 {'x' * 65}", (b"listpack", b"skiplist")),
    ],
)
def test_one_command_may_pass_a_limit(
    keyspace: Keyspace, packed: str, more: str, encodings: tuple[bytes, bytes]
) -> None:
    keyspace(packed)
    before = keyspace("OBJECT ENCODING k")
    keyspace(more)
    assert (before, keyspace("OBJECT ENCODING k")) == encodings


def test_a_string_among_integers_in_rows_ends_the_intset(keyspace: Keyspace) -> None:
    keyspace(f"SADD k {MEMBERS}")
    keyspace("SREM k 0 1")
    keyspace("SADD k word")
    assert keyspace("OBJECT ENCODING k") == b"hashtable"


def test_a_read_or_a_removal_does_not_look_at_a_new_limit(keyspace: Keyspace) -> None:
    keyspace(f"HSET k {FIELDS}")
    keyspace.apply([b"CONFIG", b"SET", b"hash-max-listpack-entries", b"3"])
    keyspace("HGET k 5")
    keyspace("HDEL k 5")
    assert keyspace("OBJECT ENCODING k") == b"listpack"
    keyspace("HSET k 6 0")
    assert keyspace("OBJECT ENCODING k") == b"hashtable"


def test_made_up_settings_are_refused_or_loaded_as_they_were_set(keyspace: Keyspace) -> None:
    rng, wanted = Random(0), keyspace.machine.settings()
    odd = [b"", b" ", b"\n", b"a b", b"1 2", b"1\n", b"\xff", b"(", b'"', b"_journal", b"1_0", b"+1"]
    names = [*(name.encode() for name in REPLICATED), b"hll_sparse_max_bytes", *odd]
    numbers = [b"%d" % number for number in (0, 1, -5, 1 << 31, (1 << 63) - 1)]
    for _ in range(300):
        pairs = [(rng.choice(names), rng.choice(numbers * 8 + odd)) for _ in range(rng.randint(1, 2))]
        reply = keyspace.apply([b"CONFIG", b"SET", *[word for pair in pairs for word in pair]])
        if reply == OK:
            wanted |= {name.decode(): int(value) for name, value in pairs}
        assert "internal" not in str(reply)
        keyspace.restart()
        assert keyspace.machine.settings() == wanted
