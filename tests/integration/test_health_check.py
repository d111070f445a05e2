"""The health check of the image finds the HTTP port of a node, however that was set."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from respraft.cli import health
from tests.integration.certificates import Files
from tests.integration.cluster import REPOSITORY
from tests.integration.ports import LOOPBACK, free_base

TLS = (
    "--http-tls required --tls-verify-clients --tls-certificate-file node.pem --tls-key-file node.key "
    "--tls-ca-file authority.pem"
)


@pytest.mark.process
@pytest.mark.parametrize("way", ["flag", "variable", "file", "socket"])
def test_the_check_follows_the_port(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], way: str
) -> None:
    monkeypatch.chdir(REPOSITORY)  # Afterwards, this undoes the check's change of directory.
    port = free_base([100, 200])
    Files(tmp_path)
    (tmp_path / "node.toml").write_text(f'[client]\nlisten = "{LOOPBACK}:{port}"\n')
    flags = {"flag": f"--bind {LOOPBACK} --port {port}", "file": f"node.toml {TLS}"}
    flags["socket"] = "--port 0 --unixsocket s --appendonly no --requirepass secret"
    variables = {"RESPRAFT_CLIENT_LISTEN": f"{LOOPBACK}:{port}"} if way == "variable" else {}
    variables["PYTHONPATH"] = str(Path(health.__file__).parents[2])
    words = [sys.executable, "-m", "respraft", "server", *flags.get(way, "").split()]
    with subprocess.Popen(words, cwd=tmp_path, env=os.environ | variables, stderr=subprocess.PIPE) as node:
        try:
            assert any(b"serves clients on" in line for line in node.stderr)
            (tmp_path / "node.toml").write_text("An edit counts from the next start.")
            assert health.check([os.getpid(), node.pid]) == 0
            assert ("NOAUTH" if way == "socket" else "alive") in capsys.readouterr().out
        finally:
            node.kill()
    assert health.check([os.getpid(), node.pid]) == 1


def test_a_node_that_still_starts_fails_the_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(REPOSITORY)
    os.mkfifo(file := tmp_path / "node.toml")
    with subprocess.Popen([sys.executable, "-m", "respraft", "server", file]) as node, file.open("w"):
        code = health.check([node.pid])
        node.kill()
    assert (code, capsys.readouterr().out) == (1, "`respraft server` is still starting\n")


def test_the_check_imports_neither_the_settings_nor_tls() -> None:
    code = f"import sys, {health.__name__}; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], cwd=REPOSITORY, text=True).split()
    assert {"respraft.config", "argparse", "ssl", "http.client"}.isdisjoint(modules)


def test_the_image_runs_this_check() -> None:
    assert f'CMD ["python", "-m", "{health.__name__}"]' in (REPOSITORY / "Dockerfile").read_text()
