"""The systemd unit learns when its node has started, starts it again, and lets it rewrite its files."""

import re
import shlex
import signal
import socket
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import pytest

from respraft.cli import main
from respraft.daemon.systemd import notify_started
from respraft.exit_codes import EXIT_ADDRESS_MISSING
from respraft.net.resolver import LookupFailed
from respraft.node.preflight import AddressMissing, not_usable
from tests.integration import forked
from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_base

UNIT: Final = (REPOSITORY / "conf/respraft.service").read_text(encoding="utf-8")
SETTINGS: Final = dict(re.findall(r"^(\w+)=(.*)$", UNIT, re.MULTILINE))


@pytest.mark.parametrize("address", ["192.0.2.1:7201", "[fe80::1%missing0]:7201"])
def test_a_node_without_its_address_is_started_again(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], address: str
) -> None:
    node = Cluster(tmp_path, nodes=1, settings={"http": {"listen": address}}).nodes[1]
    assert main.main(["server", "--config", str(node.directory / "respraft.toml")]) == EXIT_ADDRESS_MISSING
    assert "This host does not have this address: correct http.listen" in capsys.readouterr().err
    assert not node.data.exists()
    assert str(EXIT_ADDRESS_MISSING) not in SETTINGS["RestartPreventExitStatus"].split()
    assert (SETTINGS["Restart"], SETTINGS["StartLimitIntervalSec"]) == ("on-failure", "0")


def test_a_node_without_a_quorum_reports_its_start_and_then_survives_a_reload(tmp_path: Path) -> None:
    assert SETTINGS["Type"] == "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")  # The kernel chooses an abstract name.
        systemd.settimeout(120)
        variables = {"NOTIFY_SOCKET": "@" + systemd.getsockname()[1:].decode()}
        with closing(Cluster(tmp_path, nodes=3, environments={1: variables})) as cluster:
            cluster.launch(1)
            assert systemd.recv(100) == b"READY=1"
            node = cluster.nodes[1]
            node.process.send_signal(signal.SIGHUP)
            eventually(lambda: "SIGHUP: reading certificates" in node.output.read_text())


def test_a_missing_socket_of_systemd_is_only_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "missing"))
    notify_started()
    assert "unset NOTIFY_SOCKET" in caplog.text


def test_a_name_may_come_late_too() -> None:
    assert isinstance(not_usable("peer.listen", "node.test:7101", LookupFailed("unknown")), AddressMissing)


def test_the_service_may_create_files_next_to_its_configuration() -> None:
    directory = str(Path(SETTINGS["ExecStart"].split()[-1]).parent)
    [step] = [shlex.split(line) for line in re.findall(r"^# +(install -d .*)$", UNIT, re.MULTILINE)]
    assert (step[-1], step[step.index("-o") + 1]) == (directory, SETTINGS["User"])
    assert directory in SETTINGS["ReadWritePaths"].split()


def test_two_instances_of_the_template_share_one_configuration(tmp_path: Path) -> None:
    [line] = re.findall(
        r"^ExecStart=\S+ (.*)", (REPOSITORY / "conf/respraft@.service").read_text(), re.MULTILINE
    )
    port = free_base([10, 100, 110, 200, 210])
    (tmp_path / "respraft.toml").write_text(
        f'[node]\ndata_dir = "{tmp_path}"\nper_host = 2\n[client]\nlisten = "{LOOPBACK}:{port}"\n'
    )
    with ExitStack() as stack:
        for instance in "12":
            words = line.replace("%i", instance).replace("/etc/respraft", str(tmp_path)).split()
            log = stack.enter_context((tmp_path / f"{instance}.log").open("w"))
            process = forked.start(words, {forked.INIT_WAIT: ""}, log, log)
            stack.callback(process.wait)
            stack.callback(process.kill)
        addresses = f"{LOOPBACK}:{port}", f"{LOOPBACK}:{port + 10}"
        eventually(lambda: in_process("shard", "create", *addresses).returncode == 0)
    assert sorted(each.parent.name for each in tmp_path.glob("*/raft")) == ["group-1", "group-2"]


@pytest.mark.requires_tool("systemd-analyze")
@pytest.mark.parametrize("own", ["", "SystemCallFilter=@system-service\nSystemCallFilter=~@resources\n"])
def test_the_drop_in_allows_a_node_its_calls_in_a_unit_of_redis(tmp_path: Path, own: str) -> None:
    unit = tmp_path / "old.service"
    unit.write_text(f"[Service]\nType=forking\nExecStart=/gone\nExecStop=/gone\nPIDFile=/run/gone\n{own}")
    drop_in = (REPOSITORY / "conf/redis-drop-in.conf").read_text()
    (tmp_path / "old.service.d").mkdir()
    (tmp_path / "old.service.d/new.conf").write_text(re.sub(r"(?m)^(Exec\w+=)/\S+", r"\1/bin/true", drop_in))
    words = ["env", "SYSTEMD_LOG_LEVEL=debug", "systemd-analyze", "verify", str(unit)]
    merged = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    [calls] = re.findall(r"SystemCallFilter: (.*)", merged)
    assert {"openat", "socket", "fdatasync", "setpriority"} <= set(calls.split())
    assert "Type: notify" in merged and "TimeoutStopSec: infinity" in merged and "gone" not in merged
    assert "EnvironmentFile: -/etc/default/respraft" in merged
