"""The rows of applications do what their names say on a real Redis, and give no figure if they do not."""

import json
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import redis

from benchmarks import applications
from benchmarks.load import Volume, run_generator, write_keys
from benchmarks.peers import EtcdCluster, RedisServer, newest_redis
from benchmarks.workload import BULLMQ, IDLE, Measurement, Workload
from respraft.cli.inspection.bench import LoadFailed

ROWS = applications.workloads()

requires_redis = pytest.mark.requires_tool("redis-server", "redis-benchmark")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    server = RedisServer()
    try:
        server.start(tmp_path_factory.mktemp("applications") / "redis")
        yield server
    finally:
        server.stop()


@pytest.fixture
def client(server: RedisServer) -> Iterator[redis.Redis]:
    """A client of the server, which is empty."""
    with redis.Redis(server.endpoint().host, server.endpoint().port, socket_timeout=60) as client:
        client.flushall()
        yield client


def small(scene: str) -> Workload:
    return replace(next(row for row in ROWS if row.scene == scene), keys=20)


def run(server: RedisServer, workload: Workload) -> Measurement:
    return applications.measure_checked(server, [], workload, 0, Volume(100))


@pytest.mark.slow
@pytest.mark.parametrize(
    "row",
    [row for row in ROWS if row.command not in (BULLMQ, IDLE) and not row.expiring],
    ids=lambda row: row.title,
)
@pytest.mark.usefixtures("client")
@requires_redis
def test_each_row_has_its_effect(server: RedisServer, row: Workload) -> None:
    workload = row if row.scene.endswith("locks") else replace(row, keys=20)
    applications.load(server.endpoint(), workload)
    assert run(server, workload).workload == row.title


@pytest.mark.slow
@pytest.mark.parametrize(("scene", "calls"), [("limiter", 3), ("job", 9)])
@requires_redis
def test_a_script_makes_as_many_calls_as_its_row_says(
    server: RedisServer, client: redis.Redis, scene: str, calls: int
) -> None:
    workload = small(scene)
    applications.load(server.endpoint(), workload)
    client.config_resetstat()
    client.execute_command(*workload.words)
    stats = client.info("commandstats")
    own = ("cmdstat_evalsha", "cmdstat_config|resetstat")
    assert sum(stat["calls"] for name, stat in stats.items() if name not in own) == calls
    assert f"({calls} calls" in workload.title


@requires_redis
def test_an_error_reply_fails_the_row(server: RedisServer, client: redis.Redis) -> None:
    client.set("jobs:id", "not a number")
    applications.load(server.endpoint(), small("job"))
    with pytest.raises(LoadFailed, match="not an integer"):
        run(server, small("job"))


@pytest.mark.parametrize("scene", ["locks", "many keys"])
@pytest.mark.usefixtures("client")
@requires_redis
def test_refused_locks_and_missed_keys_fail_the_row(server: RedisServer, scene: str) -> None:
    with pytest.raises(LoadFailed, match="of 100 requests had their effect"):
        run(server, small(scene))


@requires_redis
def test_other_data_than_the_row_names_fails_it(server: RedisServer, client: redis.Redis) -> None:
    applications.load(server.endpoint(), small("hashes"))
    client.set("another", "key")
    with pytest.raises(LoadFailed, match="has 21 keys or members, and should have 20"):
        run(server, small("hashes"))


@pytest.mark.slow
@pytest.mark.parametrize("rate", [0, 5000])
@requires_redis
def test_the_paced_generator_sends_each_request_and_fails_at_a_miss(
    server: RedisServer, client: redis.Redis, rate: int
) -> None:
    options = ("--keys=20", "--requests=120", f"--rate={rate}", "--command=GET")
    with pytest.raises(LoadFailed, match="GET was answered None"):
        run_generator("paced", server.endpoint(), *options)
    write_keys(server.endpoint().port, 20, 100)
    client.config_resetstat()
    assert "p99_ms" in json.loads(run_generator("paced", server.endpoint(), *options))
    assert client.info("stats")["keyspace_hits"] == 120


def test_titles_are_unique_and_only_the_lease_row_has_the_lease() -> None:
    assert len({row.title for row in ROWS}) == len(ROWS)
    settings = {row.title: applications.settings(row) for row in ROWS if applications.settings(row)}
    assert settings == {"GET 1 client P=1 with the lease": {"raft": {"read_mode": "lease"}}}


def test_etcd_takes_only_plain_gets_and_sets() -> None:
    assert {row.title for row in ROWS if EtcdCluster().takes(row)} == {
        f"{command} {how}"
        for command in ("GET", "SET")
        for how in ("50 clients P=1", "50 clients P=16", "1 client P=1")
    }


def test_the_newest_redis_is_chosen_by_its_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell = shutil.which("sh")
    versions = {"": "7.0.15", "-8.8": "8.8.0", "-8.10": "8.10.1", "-wrapper": "9.0.0"}
    for suffix, version in versions.items():
        program = tmp_path / f"redis-server{suffix}"
        program.write_text(f"#!{shell}\necho Redis server v={version} bits=64\n")
        program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert newest_redis() == "redis-server-8.10"
