"""`respraft bigkeys` and `respraft bench` on a real cluster."""

import signal
import subprocess
import sys

import pytest
from rich.console import Group

from respraft.cli.inspection.bigkeys import KEYS_AT_ONCE, Survey, tables
from respraft.net.client import Connection
from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import address, done, refused
from tests.integration.eventually import eventually
from tests.support.addresses import parse_server


def test_bigkeys_shows_the_largest_keys_of_each_type(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1, db=3) as client:
        for number in range(5):
            client.set(f"small:{number}", "x", ex=1000)
        client.set("long", "x" * 5000)
        client.rpush("queue", *range(70))
        client.set(b"\xff\n[red]", "x" * 4000)
    lines = [line.split() for line in done("bigkeys", address(shared_cluster, 2)).splitlines()]
    assert ["string", "7", "87.5%", "2"] in [[*line[:3], line[-1]] for line in lines if line]
    assert ["list", "1", "12.5%"] in [line[:3] for line in lines]
    assert ["list", "queue", "70"] in [line[:3] for line in lines]
    largest = [line[1] for line in lines[-4:] if line[0] == "string"]
    assert largest == ["long", r"\xff\n[red]", "small:4"]


def test_bigkeys_shows_what_it_has_when_it_is_stopped(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client:
        client.mset({f"key:{number}": "x" for number in range(3 * KEYS_AT_ONCE)})

    def stop(_keys: int) -> None:
        raise KeyboardInterrupt

    with Connection(parse_server(address(shared_cluster, 1))) as connection:
        survey = Survey(connection)
        with pytest.raises(KeyboardInterrupt):
            survey.run(stop)
    assert 0 < survey.seen < survey.total
    assert survey.types["string"].keys == survey.seen
    assert isinstance(tables(survey), Group)


def test_bench_shows_figures_and_removes_its_keys(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client:
        client.set("bench:own", "stays")
        before = client.dbsize()
        shown = done("bench", address(shared_cluster, 1), "--seconds", 0.01, "--prefix", "bench:")
        assert len(shown.splitlines()) == 13
        assert client.dbsize() == before


def test_bench_spares_the_keys_of_others(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client:
        client.hset("user:9999:hash", "field", "stays")
        assert "Choose another --prefix" in refused("bench", address(shared_cluster, 2), "--prefix", "user:")
        assert client.hget("user:9999:hash", "field") == b"stays"


def test_bench_removes_its_keys_after_ctrl_c(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client:
        before = client.dbsize()
        # A shell starts programs in the background with SIGINT ignored, and tests inherit this.
        program = ["env", "--default-signal=INT", sys.executable, "-m", "respraft", "bench"]
        command = [*program, address(shared_cluster, 1), "--seconds", "60", "--prefix", "interrupted:"]
        with subprocess.Popen(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True) as bench:
            eventually(lambda: any(client.scan_iter("interrupted:*")), what="the first keys")
            bench.send_signal(signal.SIGINT)
            shown, _ = bench.communicate()
        assert (bench.returncode, shown.splitlines()) == (0, ["Stopped."])
        assert client.dbsize() == before


def test_wrong_numbers_are_refused() -> None:
    assert "--seconds is 61; it must be above 0 and at most 60" in refused("bench", "a:1", "--seconds", 61)
    assert "--clients is 0; it must be between 1 and 1000" in refused("bench", "a:1", "--clients", 0)
    assert "--watch is -1; it must be between 0 and 3600" in refused("status", "a:1", "--watch", -1)
    assert "--watch is nan" in refused("status", "a:1", "--watch", "nan")
    assert "--speed is -1; it must be 0 or higher" in refused("backup", "a:1", "file", "--speed", -1)
    assert "--prefix is empty" in refused("bench", "a:1", "--prefix", "")
