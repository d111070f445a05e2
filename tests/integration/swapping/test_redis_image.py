"""The scripts of the image that stands in for `redis` take the commands of services. No engine runs them."""

import os
import re
import shlex
import signal
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any, Final

import pytest
import redis

from respraft.cli import health
from tests.integration.cluster import REPOSITORY
from tests.integration.ports import LOOPBACK, free_base
from tests.support.containers import first_process

SCRIPTS: Final = REPOSITORY / "conf/containers/redis"


@pytest.fixture
def container(tmp_path: Path) -> dict[str, Any]:
    """The arguments of `subprocess` for a process of the image. The host may lack the user `redis`."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/respraft").write_text(f'#!/bin/sh\nexec "{sys.executable}" -m respraft "$@"')
    (tmp_path / "bin/respraft").chmod(0o755)
    variables = {
        "PATH": f"{SCRIPTS}:{tmp_path}/bin:{os.environ['PATH']}",
        "PYTHONPATH": str(Path(health.__file__).parents[2]),
        "RESPRAFT_CONFIG": str(SCRIPTS / "redis.conf"),
        "SKIP_DROP_PRIVS": "1",
    }
    return {"cwd": tmp_path, "env": os.environ | variables, "text": True, "stderr": subprocess.PIPE}


@pytest.mark.parametrize(
    ("command", "port", "is_open"),
    [
        ("redis-server --check", 6379, True),
        ("--requirepass 'a b' '--save 60 1' --check", 6379, False),
        ("'my own.conf' --check", 7000, True),
        ("redis-server protected --port 7002 --check", 7002, False),
        ("redis-server unmounted.conf --check", 6379, True),
        ("sh -c 'echo port 7003 | redis-server - --check'", 7003, True),
    ],
)
def test_each_form_of_a_command_has_the_defaults_of_the_image(
    container: dict[str, Any], tmp_path: Path, command: str, port: int, is_open: bool
) -> None:
    (tmp_path / "my own.conf").write_text("port 7000\n")
    (tmp_path / "protected").write_text("port 7001\nprotected-mode yes\n")
    (tmp_path / "unmounted.conf").mkdir()
    done = subprocess.run(
        ["docker-entrypoint.sh", *shlex.split(command)], stdout=subprocess.PIPE, **container
    )
    assert done.returncode == 0, done.stderr
    settings = tomllib.loads(done.stdout)
    assert (settings["client"]["listen"], settings["node"]["data_dir"]) == (f"0.0.0.0:{port}", str(tmp_path))
    assert settings["client"]["standalone"]
    assert ("the node is open" in done.stderr) == is_open


@pytest.mark.process
def test_the_first_process_is_the_node_and_a_new_container_has_its_data(container: dict[str, Any]) -> None:
    for length in (1, 2):
        port = free_base([100, 200])
        words = ["docker-entrypoint.sh", "--bind", LOOPBACK, "--port", str(port)]
        with subprocess.Popen(words, **container) as node, redis.Redis(LOOPBACK, port) as client:
            try:
                assert any("serves clients on" in line for line in node.stderr)
                assert (client.rpush("jobs", "a"), client.info()["process_id"]) == (length, node.pid)
            finally:
                node.terminate()
                node.communicate()
        assert node.returncode == 0 and b"jobs" in (container["cwd"] / "dump.rdb").read_bytes()


@pytest.mark.requires_tool("unshare")
@pytest.mark.parametrize(
    ("command", "slow", "code"),
    [
        ("docker-entrypoint.sh redis-server", "find", 0),
        ("docker-entrypoint.sh redis-server --check", "find", 1),
        ("docker-entrypoint.sh redis-server", "respraft", 0),
        ("redis-server", "respraft", 0),
    ],
)
def test_a_stop_before_python_runs_is_not_lost(
    container: dict[str, Any], tmp_path: Path, command: str, slow: str, code: int
) -> None:
    """One program waits for a pipe: `find` as on a large volume, or `respraft` as on a busy host."""
    os.mkfifo(tmp_path / "gate")
    for name, text in {
        "setpriv": "",
        "find": "",
        "respraft": f'exec "{sys.executable}" -m respraft "$@"',
    }.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{'read x < gate' * (name == slow)}\n{text}")
        (tmp_path / "bin" / name).chmod(0o755)
    container["env"]["SKIP_DROP_PRIVS"] = "" if slow == "find" else "1"
    words = [*command.split(), "--bind", LOOPBACK, "--port", free_base([100, 200])]
    with first_process(words, **container) as (engine, pid), (tmp_path / "gate").open("w") as gate:
        os.kill(pid, signal.SIGTERM)
        if slow == "respraft":
            gate.close()
        assert (engine.communicate(timeout=30)[1], engine.returncode) == ("", code)


def test_only_the_second_target_has_a_redis_server() -> None:
    _, _, stand_in, default = re.split(r"(?m)^FROM ", (REPOSITORY / "Dockerfile").read_text())
    assert all(f"COPY {each.relative_to(REPOSITORY)} " in stand_in for each in SCRIPTS.iterdir())
    assert "redis" not in default
    assert [*tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]["scripts"]] == ["respraft"]
