"""The command line and the launcher: what they print, which files they write, and how they end.

The launcher is tried with a stand-in for the server (STAND_IN below), so that these tests are about starting,
watching and stopping; `tests/integration/` runs the real thing.
"""

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import respraft
from respraft import __version__, version
from respraft.cli import main
from respraft.cli.node import cluster as launcher
from respraft.cli.node.cluster import LaunchPlan, config_text
from respraft.config import Config, ConfigError
from respraft.config.loader import load, parse
from tests.integration.ports import free_base

PROJECT = Path(__file__).parents[3]

STAND_IN = """
import http.server, os, sys, tomllib

class Ready(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
    def log_message(self, *_):
        pass

with open(sys.argv[1], "rb") as file:
    config = tomllib.load(file)
node_id, (host, port) = config["node"]["id"], config["http"]["listen"].split(":")
print(f"I am node {node_id}", file=sys.stderr, flush=True)
if node_id == int(os.environ.get("DIES", "0")):
    sys.exit("the disk is gone")
http.server.HTTPServer((host, int(port)), Ready).serve_forever()
"""

LAUNCH = """
import sys
from pathlib import Path
from respraft.cli.node import cluster as launcher
from respraft.config import ConfigError
try:
    plan = launcher.LaunchPlan(nodes=int(sys.argv[1]), port=int(sys.argv[2]), directory=Path(sys.argv[3]))
    sys.exit(launcher.run(plan, (sys.executable, sys.argv[4])))
except ConfigError as error:
    sys.exit(f"respraft: {error}")
"""


class Launched:
    """A running launcher, and its output."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.lines: list[str] = []

    def read_until(self, pattern: str) -> re.Match[str]:
        """Read lines until one matches. Fail if the output ends before."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.lines.append(line)
            found = re.search(pattern, line)
            if found:
                return found
        raise AssertionError(f"no line matches {pattern!r} in:\n{''.join(self.lines)}")

    def end(self, number: signal.Signals = signal.SIGINT) -> int:
        """Send a signal, read all output, and return the exit status."""
        self.process.send_signal(number)
        return self.rest()

    def rest(self) -> int:
        assert self.process.stdout is not None
        self.lines += self.process.stdout.readlines()
        return self.process.wait()

    @property
    def output(self) -> str:
        return "".join(self.lines)


Launch = Callable[..., Launched]


@pytest.fixture
def launch(tmp_path: Path) -> Iterator[Launch]:
    """Start a launcher in `tmp_path/data`. Kill its processes at the end."""
    stand_in = tmp_path / "stand_in.py"
    stand_in.write_text(STAND_IN)
    started: list[subprocess.Popen[str]] = []

    def start(port: int, nodes: int = 3, **environment: str) -> Launched:
        arguments = [str(nodes), str(port), str(tmp_path / "data"), str(stand_in)]
        process = subprocess.Popen(
            [sys.executable, "-c", LAUNCH, *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env={**os.environ, "PYTHONPATH": str(PROJECT), **environment},
        )
        started.append(process)
        return Launched(process)

    yield start
    for process in started:
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
            process.wait()
        assert process.stdout is not None
        process.stdout.close()
    for pid_path in tmp_path.glob("data/*/respraft.pid"):
        os.kill(int(pid_path.read_text()), signal.SIGKILL)


@pytest.fixture
def port() -> int:
    """A client port for node 1. All ports of a cluster of seven nodes are free."""
    plan = LaunchPlan(nodes=launcher.NODES_MAX, port=1, directory=Path("unused"))
    return free_base(port - 1 for node in plan.node_ids() for port in plan.ports(node).values())


def test_a_cluster_starts_shows_what_to_type_and_stops(launch: Launch, port: int, tmp_path: Path) -> None:
    cluster = launch(port)
    cluster.read_until("Ready. Try:")
    cluster.read_until(rf"redis-cli -p {port} set hello world$")
    cluster.read_until(rf"redis-cli -p {port + 2} get hello$")
    cluster.read_until(rf"http://127.0.0.1:{port + 200}/ in a browser")
    for node_id in (1, 2, 3):
        home = tmp_path / "data" / f"node-{node_id}"
        os.kill(int((home / "respraft.pid").read_text()), 0)
        assert load(home / "respraft.toml").node.id == node_id
        assert (home / "respraft.log").read_text() == f"I am node {node_id}\n"

    assert cluster.end(signal.SIGINT) == 0
    assert "node-2 | I am node 2\n" in cluster.output
    assert cluster.lines[-1] == "respraft: all nodes have stopped\n"
    assert not list(tmp_path.glob("data/*/respraft.pid"))


def test_the_second_start_uses_the_same_files_and_keeps_edits(
    launch: Launch, port: int, tmp_path: Path
) -> None:
    cluster = launch(port, nodes=1)
    cluster.read_until("Ready. Try:")
    assert cluster.end(signal.SIGTERM) == 0
    path = tmp_path / "data/node-1/respraft.toml"
    edited = path.read_text().replace("# park_ms = 3000", "park_ms = 1000")
    path.write_text(edited)

    cluster = launch(port, nodes=1)
    cluster.read_until("Ready. Try:")
    assert cluster.end(signal.SIGHUP) == 0
    assert path.read_text() == edited


def test_a_node_that_ends_is_reported_and_the_others_continue(launch: Launch, port: int) -> None:
    cluster = launch(port, DIES="2")
    cluster.read_until("node-2 ended with exit status 1. The end of its log")
    cluster.read_until("    the disk is gone")
    cluster.read_until(r"start it again with: .* -m respraft server --config .*node-2/respraft.toml")
    cluster.read_until("2 of 3 nodes are ready. Try:")
    cluster.read_until(rf"redis-cli -p {port + 2} get hello$")

    assert cluster.end() == 0


def test_a_node_that_is_killed_is_reported_by_its_signal(launch: Launch, port: int, tmp_path: Path) -> None:
    cluster = launch(port)
    cluster.read_until("Ready. Try:")
    pid_path = tmp_path / "data/node-1/respraft.pid"
    os.kill(int(pid_path.read_text()), signal.SIGKILL)

    cluster.read_until("node-1 was killed by SIGKILL")
    assert not pid_path.exists()
    assert cluster.end() == 0


def test_the_launcher_ends_when_all_nodes_have_ended(launch: Launch, port: int) -> None:
    cluster = launch(port, nodes=1, DIES="1")

    assert cluster.rest() == 1
    assert "respraft: all nodes have ended\n" in cluster.output


def test_a_paused_node_is_stopped_too(launch: Launch, port: int, tmp_path: Path) -> None:
    cluster = launch(port)
    cluster.read_until("Ready. Try:")
    os.kill(int((tmp_path / "data/node-3/respraft.pid").read_text()), signal.SIGSTOP)

    assert cluster.end() == 0


def test_no_node_ends_before_each_has_its_signal(port, tmp_path, monkeypatch):
    ended = []

    def send_and_wait(process, number):
        """On a busy host, the launcher may get no core until its signal has had its effect."""
        if number == signal.SIGTERM:
            ended.append(sum(node.process.poll() is not None for node in cluster._nodes))
        os.kill(process.pid, number)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    plan = LaunchPlan(nodes=3, port=port, directory=tmp_path)
    for node_id in plan.node_ids():
        plan.home(node_id).mkdir()
    cluster = launcher._Cluster(plan)
    cluster.start([tmp_path] * 3, [sys.executable, "-c", "import signal; signal.pause()"])
    monkeypatch.setattr(subprocess.Popen, "send_signal", send_and_wait)
    cluster.stop()

    assert ended == [0, 0, 0]


def test_a_port_in_use_is_reported_and_nothing_is_started(launch: Launch, port: int, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", port + 101)):
        cluster = launch(port)
        assert cluster.rest() == 1

    assert (
        f"port {port + 101}, the peer port of node 2, cannot be used: Address already in use"
        in cluster.output
    )
    assert "choose other ports with --port" in cluster.output
    assert not (tmp_path / "data").exists()


def test_nodes_continue_after_their_launcher_was_killed_and_the_next_start_reports_them(
    launch: Launch, port: int, tmp_path: Path
) -> None:
    first = launch(port, nodes=1)
    first.read_until("Ready. Try:")
    assert first.end(signal.SIGKILL) == -signal.SIGKILL
    pid = int((tmp_path / "data/node-1/respraft.pid").read_text())

    second = launch(port, nodes=1)
    assert second.rest() == 1
    assert (
        f"already running. Stop their launcher with Ctrl-C, or, if it has ended, run: kill {pid}\n"
        in second.output
    )


def test_an_old_pid_file_is_ignored(launch: Launch, port: int, tmp_path: Path) -> None:
    stale = tmp_path / "data/node-1/respraft.pid"
    stale.parent.mkdir(parents=True)
    stale.write_text(f"{os.getpid()}\n")  # A running process that is not a node.

    cluster = launch(port, nodes=1)
    cluster.read_until("Ready. Try:")
    assert cluster.end() == 0


@pytest.mark.parametrize(("nodes", "shift"), [(2, 0), (1, 1)])
def test_files_of_another_cluster_are_not_changed(
    launch: Launch, port: int, tmp_path: Path, nodes: int, shift: int
) -> None:
    cluster = launch(port, nodes=1)
    cluster.read_until("Ready. Try:")
    assert cluster.end() == 0
    path = tmp_path / "data/node-1/respraft.toml"
    before = path.read_text()

    cluster = launch(port + shift, nodes=nodes)
    assert cluster.rest() == 1
    assert (
        "Use the same --nodes, --port and --dir as at the first start, or choose another --dir"
        in cluster.output
    )
    assert path.read_text() == before


def written(plan: LaunchPlan) -> Config:
    """Return the configuration of node 1. It needs the secret that the launcher writes."""
    plan.directory.mkdir(exist_ok=True)
    plan.secret_path.write_text("a secret for this test\n")
    return parse(config_text(plan, 1))


@pytest.mark.parametrize("nodes", [1, 3, 7])
def test_the_launcher_writes_the_requested_configuration(nodes: int, tmp_path: Path) -> None:
    plan = LaunchPlan(nodes=nodes, port=7001, directory=tmp_path)
    config = written(plan)

    assert config.node.data_dir == tmp_path / "node-1"
    assert (config.client.listen, config.peer.listen) == ("127.0.0.1:7001", "127.0.0.1:7101")
    assert config.http.listen == "127.0.0.1:7201"
    assert [member.id for member in config.cluster.members] == list(range(1, nodes + 1))
    assert config.cluster.members[-1].peer == f"127.0.0.1:{7100 + nodes}"
    assert config.cluster.members[-1].client == f"127.0.0.1:{7000 + nodes}"


def test_the_defaults_in_its_comments_are_correct(tmp_path: Path) -> None:
    plan = LaunchPlan(nodes=3, port=7001, directory=tmp_path)
    text = config_text(plan, 1)
    uncommented = re.sub(r"(?m)^# (\w+ = (?:\d+|false))$", r"\1", text)
    as_written = written(plan)

    assert "trust_network = false" in uncommented and "max_clients = 10000" in uncommented
    assert parse(uncommented) == as_written


def test_the_name_of_the_directory_may_contain_any_character(tmp_path: Path) -> None:
    plan = LaunchPlan(nodes=1, port=7001, directory=tmp_path / 'a "quoted" back\\slash ä')

    assert written(plan).node.data_dir == plan.home(1)


@pytest.mark.parametrize(
    ("nodes", "port", "said"),
    [
        (0, 7001, "--nodes is 0; it must be between 1 and 7"),
        (8, 7001, "--nodes is 8; it must be between 1 and 7"),
        (3, 0, "--port is 0; it must be between 1 and 65333"),
        (3, 65334, "--port is 65334; it must be between 1 and 65333"),
    ],
)
def test_an_impossible_plan_is_refused(nodes: int, port: int, said: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=re.escape(said)):
        LaunchPlan(nodes=nodes, port=port, directory=tmp_path)


def test_the_version_is_shown(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main.main(["--version"])

    assert ended.value.code == 0
    assert (
        capsys.readouterr().out == f"respraft {__version__} ({version.kind()}), Python {version.python()}\n"
    )


def test_a_configuration_error_is_one_line_and_exit_status_2(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "respraft.toml"
    path.write_text("[nodes]\n")

    assert main.main(["server", "--config", str(path)]) == 2
    assert capsys.readouterr().err == f"respraft: {path}: nodes is not known; did you mean node?\n"


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        (
            "data/node-1",
            "{home}/file",
            "node.data_dir is {home}/file, but {home}/file is a file. Set it to a ",
        ),
        ("data/node-1", "{home}/file/data", "node.data_dir is {home}/file/data, but {home}/file is a file. "),
        (
            "127.0.0.1:7201",
            "no..host:7201",
            "http.listen is no..host:7201, but no..host cannot be resolved: ",
        ),
    ],
)
def test_problems_with_addresses_and_directories_are_reported_before_anything_changes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], old: str, new: str, said: str
) -> None:
    (tmp_path / "file").touch()
    path = tmp_path / "respraft.toml"
    text = (PROJECT / "conf/respraft.toml").read_text(encoding="utf-8").replace(old, new, 1)
    path.write_text(text.replace("data/node-1", "{home}/data").replace("{home}", str(tmp_path)))

    assert main.main(["server", "--config", str(path)]) == 2
    error = capsys.readouterr().err
    assert error.startswith(f"respraft: {path}: {said}".replace("{home}", str(tmp_path)))
    assert error.endswith("Nothing was changed\n")
    assert sorted(each.name for each in tmp_path.iterdir()) == ["file", "respraft.toml"]


def test_a_missing_configuration_is_reported_in_the_same_way() -> None:
    ended = subprocess.run(
        [sys.executable, "-m", "respraft", "server", "--config", "/nowhere/respraft.toml"],
        capture_output=True,
        text=True,
        cwd=PROJECT,
    )

    assert ended.returncode == 2
    assert ended.stderr == "respraft: /nowhere/respraft.toml: cannot be read: No such file or directory\n"


def test_the_documented_configuration_can_be_used() -> None:
    assert load(PROJECT / "conf/respraft.toml").node.id == 1


def test_log_lines_begin_with_the_time_in_utc() -> None:
    program = "from respraft.logs import log_to_stderr; import logging; log_to_stderr()\n"
    program += "logging.getLogger('respraft.raft').info('term %d', 3)"
    ended = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        env={**os.environ, "TZ": "Asia/Tokyo"},
    )

    assert re.fullmatch(
        r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z INFO respraft\.raft term 3\n", ended.stderr
    ), ended.stderr


def test_importing_the_package_loads_only_what_is_used() -> None:
    code = (
        "import sys, respraft, respraft.cli.main; "
        "heavy = {'rocksdict', 'uvloop', 'msgspec', 'prometheus_client'}; "
        "assert not heavy & set(sys.modules), heavy & set(sys.modules); "
        "assert set(respraft.__all__) == set(dir(respraft)); "
        "[getattr(respraft, name) for name in respraft.__all__]; respraft.Node"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


def test_the_package_has_no_other_names() -> None:
    with pytest.raises(AttributeError, match="module 'respraft' has no attribute 'nothing'"):
        respraft.nothing  # noqa: B018


@pytest.mark.parametrize("before", [[], ["import", "dump.rdb", "127.0.0.1:7001"]])
def test_a_misplaced_url_is_shown_without_its_password(before, capsys):
    with pytest.raises(SystemExit):
        main.main([*before, "redis://me:s3 c@ret@source:6379"])
    assert "redis://...@source:6379" in capsys.readouterr().err
