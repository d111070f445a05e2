"""A large value that is deleted in the write buffer is still in the store. Nobody pays for loading it."""

import pytest

from respraft.storage.state_memory import MemoryStateStore
from tests.unit.commands.keyspace import Keyspace

LARGE = "x" * 70_000
HASH = "HSET k a LARGE b LARGE " + " ".join(f"{number} 1" for number in range(200))
STREAM = "XADD k 1 a LARGE; XADD k 2 a LARGE; " + "; ".join(f"XADD k {n} a {'x' * 5000}" for n in range(3, 6))


def run(keyspace, lines):
    for line in lines.replace("LARGE", LARGE).split(";"):
        assert not isinstance(keyspace.run(line.encode().split()), Exception)


@pytest.mark.parametrize(
    ("fill", "change", "read"),
    [
        (HASH, "HDEL k a b", "HGETALL k"),
        (HASH, "HDEL k a b " + " ".join(map(str, range(100))), "HGETALL k"),
        (HASH, "HSET k a 1; HSET k b 1", "HGETALL k"),
        (HASH, "HSET k a 1 b 1 " + " ".join(f"{number} 2" for number in range(50)), "HGETALL k"),
        (HASH, "HPEXPIRE k 1 FIELDS 2 a b", "HGETALL k"),
        (STREAM, "XDEL k 1 2", "XRANGE k - +"),
        (f"XADD k 0-1 a {'x' * 5000}; {STREAM}", "XDEL k 1 2", "XRANGE k - +"),
        (f"XADD k 0-1 a 1; {STREAM}", "XDEL k 1 2", "XREVRANGE k + -"),
        (STREAM, "XTRIM k MAXLEN 3", "XREVRANGE k + -"),
        ("RPUSH k LARGE LARGE " + "a " * 500, "LPOP k 2", "LRANGE k 0 -1"),
    ],
    ids=lambda text: text[:12],
)
def test_an_iteration_jumps_over_it(fill, change, read, monkeypatch):
    keyspace, loaded, iterate = Keyspace(), [], MemoryStateStore.iterate
    keyspace.machine.use_level(5)
    run(keyspace, fill)
    keyspace.restart()
    run(keyspace, change)
    keyspace.now_ms += 1
    keyspace.pass_entry()

    def counting(*arguments, **options):
        for row in iterate(*arguments, **options):
            loaded.append(len(row[1]))
            yield row

    monkeypatch.setattr(MemoryStateStore, "iterate", counting)
    run(keyspace, read)
    assert sum(loaded) < len(LARGE)
