"""Nodes that have only flags and variables: one serves at once, keeps its data, and grows into a cluster."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from respraft.cli.main import main
from tests.integration.cluster import PATIENT, REPOSITORY, STOP_TIMEOUT_S
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_base

Start = Callable[..., tuple[subprocess.Popen[bytes], redis.Redis]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Start a node in `tmp_path`. Return its process, and a client that it has answered."""
    started = []
    environment = {
        **os.environ,
        **{f"RESPRAFT_CLIENT_{key.upper()}": str(value) for key, value in PATIENT["client"].items()},
        "RESPRAFT_CLIENT_REQUIREPASS_FILE": "password",
        "RESPRAFT_PORT": "tcp://10.0.0.1:6379",
        "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(REPOSITORY)])),
    }
    (tmp_path / "password").write_bytes(b"\xef\xbb\xbfpa55 \r\n")

    def node(port: int, *flags: str) -> tuple[subprocess.Popen[bytes], redis.Redis]:
        command = [sys.executable, "-m", "respraft", "server", "--port", str(port), *flags]
        with (tmp_path / "log").open("ab") as log:
            process = subprocess.Popen(command, cwd=tmp_path, env=environment, stderr=log)
        client = redis.Redis(LOOPBACK, port, password="pa55", socket_timeout=60, retry=None)
        started.append((process, client))

        def answers() -> bool:
            assert process.poll() is None, (tmp_path / "log").read_text()
            with suppress(redis.ConnectionError):
                return bool(client.ping())
            return False

        eventually(answers)
        return process, client

    yield node
    for process, client in started:
        client.close()
        process.kill()
        process.wait(STOP_TIMEOUT_S)


def test_a_single_node_serves_at_once_finds_its_data_again_and_grows(start: Start, tmp_path: Path) -> None:
    port = free_base([1, 100, 101, 200, 201])
    process, first = start(port)
    assert first.set("k", "v")
    assert f"the data directory is {tmp_path}/respraft-data\n" in (tmp_path / "log").read_text()
    process.kill()
    process.wait(STOP_TIMEOUT_S)

    _, first = start(port)
    assert first.get("k") == b"v"

    _, second = start(port + 1, "--dir", "second", "--join", f"{LOOPBACK}:{port}")

    def has_the_key() -> bool:
        with suppress(redis.RedisError):  # It has not joined yet.
            return bool(second.get("k") == b"v")
        return False

    eventually(has_the_key)


def test_a_backup_is_restored_with_flags(start: Start, tmp_path: Path) -> None:
    port = free_base([100, 200])
    assert start(port)[1].set("k", "v")
    assert main(["backup", f"redis://:pa55@{LOOPBACK}:{port}", str(tmp_path / "b")]) == 0
    restored = ["--dir", str(tmp_path / "restored"), "--port", str(port := free_base([100, 200]))]
    assert main(["restore", str(tmp_path / "b"), *restored]) == 0
    assert start(port, *restored)[1].get("k") == b"v"
