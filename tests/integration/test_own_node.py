"""With RESPRAFT_CONFIG, the tools find their node and its password, and give that to no other server."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from respraft.cli.own_node import own_node
from respraft.net.client import Server
from tests.integration.certificates import Files
from tests.integration.cluster import REPOSITORY
from tests.integration.commands import done, refused, respraft
from tests.integration.ports import LOOPBACK, free_base
from tests.support.containers import first_process
from tests.support.processes import title_of

PROGRAM: Final = (sys.executable, "-m", "respraft")
TLS: Final = (
    "--client-tls required --tls-verify-clients --tls-certificate-file node.pem --tls-key-file node.key "
    "--tls-ca-file authority.pem"
)


@contextmanager
def running(file: Path, flags: str = "", **variables: str) -> Iterator[dict[str, str]]:
    """Run a node in the directory of its file. Yield the variables of a tool, which runs in another one."""
    of_tool = {"RESPRAFT_CONFIG": str(file), "REDISCLI_AUTH": ""}
    environment = os.environ | of_tool | variables | {"PYTHONPATH": str(REPOSITORY)}
    words = [*PROGRAM, "server", *flags.split()]
    with subprocess.Popen(words, cwd=file.parent, env=environment, stderr=subprocess.PIPE) as node:
        try:
            assert any(b"serves clients on" in line for line in node.stderr)
            assert "--requirepass other" not in title_of(node.pid)
            yield of_tool
        finally:
            node.kill()


def node_id(*words: object, **variables: str) -> int:
    return json.loads(done("member", "list", "--json", *words, **variables))["node_id"]


@pytest.mark.parametrize("way", ["file", "variables", "redis", "socket", "tls"])
def test_a_tool_has_the_address_and_the_password_of_the_node(tmp_path: Path, way: str) -> None:
    port = free_base([100, 200])
    Files(tmp_path)
    (tmp_path / "password").write_text("secret")
    toml = f'[client]\nlisten = "{LOOPBACK}:{port}"\nrequirepass_file = "password"\n'
    file = tmp_path / ("redis.conf" if way in ("redis", "socket") else "node.toml")
    file.write_text("protected-mode no\n" if file.suffix == ".conf" else toml)
    flags = {
        "redis": f"{file} --bind {LOOPBACK} --port {port} --requirepass other",
        "socket": f"{file} --port 0 --unixsocket s --requirepass other",
        "tls": TLS,
    }
    variables = {"RESPRAFT_CLIENT_REQUIREPASS": "other"} if way == "variables" else {}
    with running(file, flags.get(way, ""), **variables) as of_tool:
        assert node_id(**of_tool) == 1
        assert node_id(*(["-s", tmp_path / "s"] if way == "socket" else ["-p", port]), **of_tool) == 1


def test_what_the_user_gives_wins(tmp_path: Path) -> None:
    port, file, other = free_base([100, 200]), tmp_path / "node.toml", tmp_path / "other.toml"
    file.write_text(f'[client]\nlisten = "{LOOPBACK}:{port}"\nrequirepass = "secret"\n')
    other.write_text(f'[client]\nlisten = "127.0.0.2:{port}"\nrequirepass = "secret"\n')
    with running(file) as of_tool:
        assert "refuses the password" in refused("status", "-a", "wrong", **of_tool)
        assert "refuses the password" in refused("status", **of_tool | {"REDISCLI_AUTH": "wrong"})
        assert "needs a password" in refused("status", "--user", "admin", **of_tool)
        assert "needs a password" in refused(
            "status", "-p", port, **of_tool | {"RESPRAFT_CONFIG": str(other)}
        )
        assert node_id("-p", port, "-a", "secret", RESPRAFT_CONFIG=str(tmp_path / "missing")) == 1


def test_the_password_of_a_stopped_node_does_not_go_to_another_program_at_its_port(tmp_path: Path) -> None:
    port, file, other = free_base([100, 200]), tmp_path / "node.toml", tmp_path / "other.toml"
    for each in (file, other):
        each.write_text(f'[client]\nlisten = "{LOOPBACK}:{port}"\nrequirepass = "secret"\n')
    with running(other) as of_tool:
        for words in ([], ["-p", port]):
            assert "needs a password" in refused("status", *words, **of_tool | {"RESPRAFT_CONFIG": str(file)})


def test_a_tool_does_not_turn_to_another_group_while_the_first_is_down(tmp_path: Path) -> None:
    port, file = free_base([10, 110, 210]), tmp_path / "node.toml"
    file.write_text(f'[client]\nlisten = "{LOOPBACK}:{port}"\n')
    with running(file, "--group 2") as of_tool:
        assert f"cannot connect to {LOOPBACK}:{port}" in respraft("member", "list", **of_tool).stderr


@pytest.mark.parametrize(
    ("listen", "host", "port", "is_own"),
    [
        ("0.0.0.0", "localhost", 7001, True),
        ("0.0.0.0", "127.0.0.2", 7001, True),
        ("0.0.0.0", "127.0.0.1", 7002, False),
        ("0.0.0.0", "192.0.2.1", 7001, False),
        ("192.0.2.1", "192.0.2.1", 7001, False),
        ("127.0.0.1", "127.0.0.2", 7001, False),
    ],
)
def test_only_the_port_of_the_node_on_this_host_is_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, listen: str, host: str, port: int, is_own: bool
) -> None:
    (tmp_path / "node.toml").write_text(f'[client]\nlisten = "{listen}:7001"\nrequirepass = "secret"\n')
    monkeypatch.setenv("RESPRAFT_CONFIG", str(tmp_path / "node.toml"))
    assert own_node().is_at(Server(host=host, port=port)) == is_own


@pytest.mark.requires_tool("unshare", "ip")
def test_the_default_address_stays_if_it_has_a_server_or_the_file_is_broken(tmp_path: Path) -> None:
    """In a network of its own, because it needs port 6379."""
    (tmp_path / "node.toml").write_text('[client]\nlisten = "0.0.0.0:7001"\n')
    (tmp_path / "broken.toml").write_text("[client")
    script = """
        ip link set lo up
        for file in node.toml broken.toml; do RESPRAFT_CONFIG=$file "$@" member list; done
        mkfifo log
        "$@" server 2> log &
        grep -q "serves clients on" log
        for file in node.toml broken.toml missing.toml; do RESPRAFT_CONFIG=$file "$@" member list; done
        mkfifo own
        "$@" server node.toml --dir other 2> own &
        grep -q "serves clients on" own
        RESPRAFT_CONFIG=node.toml "$@" member list
    """
    words = ["unshare", "--net", "sh", "-c", script, "sh", *PROGRAM]
    variables = os.environ | {"PYTHONPATH": str(REPOSITORY)}
    with first_process(words, cwd=tmp_path, env=variables, stdout=subprocess.PIPE) as (engine, _):
        output, errors = engine.communicate(timeout=120)
    absent, at_own, broken, at_default, *passed_over = errors.splitlines()
    assert "the node of RESPRAFT_CONFIG does not run" in absent and "127.0.0.1:7001" in at_own
    assert "RESPRAFT_CONFIG gives no address: broken.toml" in broken and "127.0.0.1:6379" in at_default
    assert len(passed_over) == 2 and all("this uses 127.0.0.1:6379" in line for line in passed_over)
    assert output.count("127.0.0.1:6379") == 4
