"""Which large collections the metrics and the log show, and for how long."""

import pytest

from respraft.config import ClientConfig
from respraft.engine.key_stats import KEYS_MAX
from respraft.monitoring.large_keys import FORGET_S, LargeKeyMonitor
from tests.unit.commands.keyspace import Keyspace

NAMES = [b"member-%d" % number for number in range(600)]


class Clock:
    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def watch(keyspace: Keyspace, clock: Clock, *, elements: int = 0, size: int = 0) -> LargeKeyMonitor:
    config = ClientConfig(
        listen="127.0.0.1:7001", large_collection_elements=elements, large_collection_bytes=size
    )
    return LargeKeyMonitor(keyspace.machine.meter.large, config, clock)


@pytest.mark.parametrize(
    ("name", "words", "read"),
    [
        (b"RPUSH", [], "LLEN k"),
        (b"SADD", [], "SISMEMBER k member-1"),
        (b"HSET", [b"value"], "HGET k member-1"),
        (b"ZADD", [b"1"], "ZRANK k member-1"),
        (b"XADD", [b"*", b"field"], "XLEN k"),
    ],
)
def test_a_large_collection_of_each_type_is_noticed_when_it_is_read(
    name: bytes, words: list[bytes], read: str
) -> None:
    keyspace = Keyspace()
    for member in NAMES:
        keyspace.run([name, b"k", member, *words] if name == b"HSET" else [name, b"k", *words, member])
    watched = watch(keyspace, Clock(), elements=599)
    watched.collect()
    assert watched.count == 0, "no command has used it since there is a limit"
    keyspace(read)
    watched.collect()
    assert (watched.count, watched.elements) == (1, 600)


def test_few_large_elements_are_noticed_as_well() -> None:
    keyspace = Keyspace()
    watched = watch(keyspace, Clock(), size=100_000)
    for _ in range(3):
        keyspace.run([b"RPUSH", b"k", b"x" * 60_000])
        watched.collect()
    assert (watched.count, watched.elements) == (1, 2), "as the last RPUSH has found it"


def test_the_log_names_a_collection_once_and_when_it_has_doubled(caplog: pytest.LogCaptureFixture) -> None:
    keyspace = Keyspace()
    watched = watch(keyspace, Clock(), elements=200)
    for first in range(0, 600, 50):
        keyspace.run([b"RPUSH", b"a \xff queue", *NAMES[first : first + 50]], 3)
        watched.collect()
    assert [text.partition(". ")[0] for text in caplog.messages] == [
        "the list 'a \\xff queue' in database 3 is large: 250 elements, 2.33K",
        "the list 'a \\xff queue' in database 3 is large: 500 elements, 4.78K",
    ]


def test_a_collection_is_forgotten_when_it_is_small_or_not_used_any_more() -> None:
    keyspace, clock = Keyspace(), Clock()
    watched = watch(keyspace, clock, elements=500)
    keyspace.run([b"SADD", b"k", *NAMES])
    keyspace("SCARD k")
    watched.collect()
    clock.now_s = FORGET_S
    watched.collect()
    assert watched.count == 1
    keyspace.run([b"SREM", b"k", *NAMES[:200]])
    clock.now_s += 1
    keyspace("SCARD k")
    watched.collect()
    assert watched.count == 1, "SREM has found it large"
    clock.now_s += FORGET_S + 1
    keyspace("SCARD k")
    watched.collect()
    assert (watched.count, watched.elements) == (0, 0)


def test_the_number_of_collections_is_limited(caplog: pytest.LogCaptureFixture) -> None:
    keyspace = Keyspace()
    watched = watch(keyspace, Clock(), elements=150)
    for number in range(KEYS_MAX + 5):
        keyspace.run([b"SADD", b"%d" % number, *NAMES[:200]])
        keyspace(f"SCARD {number}")
        watched.collect()
    assert watched.count == len(caplog.messages) == KEYS_MAX
