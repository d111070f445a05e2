"""Data moves from a real Redis into a cluster and back, and stays the same."""

import random
import shutil
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any, Final

import pytest
import redis

from respraft.rdb.file_reader import PART_ELEMENTS, WHOLE_STREAM_ELEMENTS_MAX, WHOLE_UNITS_MAX
from tests.integration.clients import THINK_S
from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import address, done, refused
from tests.integration.eventually import eventually
from tests.integration.redis import port_of, redis_server

pytestmark = pytest.mark.requires_tool("redis-server")

FIXTURES: Final = Path(__file__).parents[1] / "fixtures/rdb"
FIXTURE_DIGEST: Final = b"10254b728fe766a9ab7ca3bc4b174bc323aceff3"
"""What Redis 7.0 answers to DEBUG DIGEST after it has loaded one of the fixtures."""


def test_a_dump_of_redis_goes_in_and_comes_out_with_the_same_digest(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    with redis_server(tmp_path / "source") as source:
        fill(source)
        source.save()
        digest = source.execute_command("DEBUG", "DIGEST")
    with shared_cluster.client(1) as client:
        client.flushall()
    for _ in range(2):  # An import can be repeated.
        text = done("import", "--yes", tmp_path / "source/dump.rdb", address(shared_cluster, 2))
        assert "Left out" not in text
    (tmp_path / "target").mkdir()
    done("export", address(shared_cluster, 3), tmp_path / "target/dump.rdb")
    with redis_server(tmp_path / "target") as target:
        assert target.execute_command("DEBUG", "DIGEST") == digest
        assert target.fcall("one", 0) == 1
        assert 0 < target.ttl("expires") <= 100_000


def fill(client: Any) -> None:
    """Write values of all types, in all forms of Redis 7.0. The large ones are imported in parts."""
    chance = random.Random(1)
    pipe = client.pipeline(transaction=False)
    for number in range(2000):
        pipe.set(f"key:{number}", chance.choice([number, -70_000 * number, "text " * 9, chance.randbytes(9)]))
    numbers = range(4 * PART_ELEMENTS)
    assert len(numbers) > WHOLE_UNITS_MAX and 2 * len(numbers) > WHOLE_STREAM_ELEMENTS_MAX
    pipe.sadd("large set", *[f"member {number}" for number in numbers])
    pipe.hset("large hash", mapping={number: number for number in numbers})
    pipe.zadd("large sorted set", {number: number / 7 for number in numbers})
    for number in numbers:
        pipe.xadd("large stream", {"number": number})
    pipe.rpush("large list", *range(20_000))  # A list is divided by its bytes.
    pipe.rpush("compressible", *["same"] * 20_000)
    pipe.set("expires", 1, ex=100_000)
    pipe.set("long", "x" * 1_000_000)
    pipe.set("longest", chance.randbytes(20_000_000))
    pipe.rpush("list", 1, "two", "x" * 100, "y" * 20_000)
    pipe.sadd("integers", 1, 2, 1 << 40)
    pipe.sadd("set", "a", "b")
    pipe.hset("hash", mapping={"a": 1, "b": "x" * 60})
    pipe.hset("other hash", mapping={"x" * 100: 1})
    pipe.zadd("sorted set", {"a": 1.5, "b": float("inf"), "c": 3, "d": -0.1})
    pipe.zadd("other sorted set", {"x" * 100: 0.1})
    pipe.pfadd("hyperloglog", 1, 2, 3)
    pipe.xadd("stream", {"a": 1, "b": 2})
    pipe.xadd("stream", {"c": 3})
    pipe.xadd("empty stream", {"a": 1})
    pipe.xtrim("empty stream", maxlen=0)
    pipe.function_load("#!lua name=mylib\nredis.register_function('one', function() return 1 end)")
    for stream in ("stream", "large stream"):
        pipe.xgroup_create(stream, "group", "0")
        pipe.xreadgroup("group", "reader", {stream: ">"}, count=50)
        pipe.xgroup_createconsumer(stream, "group", "idle")
    pipe.execute()
    with redis.Redis(port=port_of(client), db=3) as other:
        other.set("key", "of database 3")


@pytest.mark.quick
@pytest.mark.parametrize("name", ["redis-6.2.rdb", "redis-7.2.rdb"])
def test_rdb_files_of_other_redis_versions_are_imported(
    shared_cluster: Cluster, tmp_path: Path, name: str
) -> None:
    with shared_cluster.client(1) as client:
        client.flushall()
    assert "Imported 15 keys" in done("import", FIXTURES / name, address(shared_cluster, 1))
    done("export", address(shared_cluster, 1), tmp_path / "dump.rdb")
    with redis_server(tmp_path) as target:
        assert target.execute_command("DEBUG", "DIGEST") == FIXTURE_DIGEST
        assert target.xpending("stream", "group")["pending"] == 4


def test_a_backup_becomes_an_rdb_file(shared_cluster: Cluster, tmp_path: Path) -> None:
    with shared_cluster.client(1) as client:
        client.flushall()
        client.set("key", "value")
        client.hset("hash", mapping={"field": 1})
        client.execute_command("HEXPIRE", "hash", 1000, "FIELDS", 1, "field")
    done("backup", address(shared_cluster, 1), tmp_path / "backup")
    assert "Redis 7.4 and later" in done("export", tmp_path / "backup", tmp_path / "newer.rdb")
    text = done("export", "--for", "redis-7.0", tmp_path / "backup", tmp_path / "dump.rdb")
    assert text.splitlines()[2] == "Hashes whose fields no longer expire: 1."
    with redis_server(tmp_path) as target:
        assert (target.get("key"), target.hgetall("hash")) == (b"value", {b"field": b"1"})


def test_wrong_files_are_refused_with_one_line(shared_cluster: Cluster, tmp_path: Path) -> None:
    place, wrong = address(shared_cluster, 1), tmp_path / "wrong"
    wrong.write_bytes(b"hello")
    assert "it is not an RDB file" in refused("import", wrong, place)
    wrong.write_bytes(b"REDIS0099\x63\x01k")
    assert "unknown type 99. Its version 99 is newer" in refused("import", wrong, place)
    assert "cannot be read" in refused("import", tmp_path / "nothing", place)
    shutil.copy(FIXTURES / "redis-7.2.rdb", wrong)
    wrong.write_bytes(wrong.read_bytes()[:-9])
    assert "it ends too early. Nothing was changed" in refused("import", wrong, place)


class Writer(threading.Thread):
    """Changes a Redis server all the time, with commands of all kinds."""

    def __init__(self, source: Any) -> None:
        super().__init__()
        self.rounds = 0
        self._client = redis.Redis(port=port_of(source))
        self._ending = threading.Event()

    def run(self) -> None:
        client = self._client
        script = client.register_script("redis.call('INCR', KEYS[1]) return redis.call('SPOP', KEYS[2])")
        while not self._ending.wait(THINK_S):
            self.rounds += 1
            number = self.rounds
            client.set(f"new:{number % 500}", number, ex=100_000)
            client.incrbyfloat("sum", 0.1)
            client.sadd("members", *range(number, number + 5))
            script(keys=["count", "members"])
            client.lpush("queue", number)
            client.brpoplpush("queue", "done", 0)
            client.ltrim("done", 0, 99)
            client.zadd("large sorted set", {str(number): number})
            client.hincrby("large hash", str(number % 1000), 1)
            client.xadd("log", {"number": number}, maxlen=100)
            client.publish("channel", number)
            with client.pipeline() as transaction:
                transaction.delete(f"new:{number % 7}")
                transaction.append("text", "x")
                transaction.execute()

    def stop(self) -> None:
        self._ending.set()
        self.join()
        self._client.close()


def test_a_running_redis_is_followed_until_the_switch(shared_cluster: Cluster, tmp_path: Path) -> None:
    with shared_cluster.client(1) as client:
        client.flushall()
    with redis_server(tmp_path / "source", "--repl-diskless-sync-delay", "0") as source:
        source.hset("large hash", mapping={str(number): number for number in range(3000)})
        writer = Writer(source)
        writer.start()
        words = ["import", f"redis://127.0.0.1:{port_of(source)}", address(shared_cluster, 1)]
        command = [sys.executable, "-m", "respraft", *words]
        with subprocess.Popen(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            assert "Up to date" in process.stdout.readline()
            rounds = writer.rounds
            eventually(lambda: writer.rounds > rounds + 100, what="writes while it follows")
            writer.stop()
            process.send_signal(signal.SIGINT)
            text = process.stdout.read()
        assert process.returncode == 0
        assert text.endswith("The copy is up to date.\n") and "Left out" not in text
        digest = source.execute_command("DEBUG", "DIGEST")
    (tmp_path / "target").mkdir()
    done("export", address(shared_cluster, 2), tmp_path / "target/dump.rdb")
    with redis_server(tmp_path / "target") as target:
        assert target.execute_command("DEBUG", "DIGEST") == digest


def test_an_import_from_a_running_redis_ends_by_itself_if_asked(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    with redis_server(tmp_path, "--repl-diskless-sync", "no") as source:
        source.set("one", 1)
        url = f"redis://127.0.0.1:{port_of(source)}"
        assert "Imported 1 key." in done("import", "--yes", "--until-equal", url, address(shared_cluster, 1))
        source.config_set("requirepass", "secret")
        assert "needs a password" in refused("import", url, address(shared_cluster, 1))
        assert "refuses the password" in refused(
            "import", url.replace("//", "//:wrong@"), address(shared_cluster, 1)
        )
