"""`respraft cluster`: run a cluster on one host, for tests.

The launcher writes a configuration file for each node, starts a `respraft server` process for each, shows
their logs, and stops them after Ctrl-C. It does not restart a node that has ended, so that you can watch the
other nodes continue without it. It is not meant for production.

Files in DIR/node-i/:

    respraft.toml   the configuration. The launcher writes it at the first start. You may edit it, but not the
                    ports, the members and the directory
    respraft.pid    the id of the running process
    respraft.log    the log of the node

With --groups, they are in DIR/group-g/node-i/, and the launcher runs `shard create` when the nodes are ready,
or `shard repair` after a restore.

With --with-proxy, a `respraft proxy` starts when the nodes are ready. DIR/proxy/ has its pid and its log.

DIR/cluster_secret contains `cluster.secret`. The launcher creates it at the first start.

Each node runs in a session of its own. So Ctrl-C reaches only the launcher, which then stops the nodes. If
the launcher is killed, the nodes go on. The next start finds them by their pid files, and says how to stop
them.
"""

import contextlib
import dataclasses
import http.client
import json
import os
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from types import FrameType
from typing import Final

from respraft.cli.output import Failed, plural
from respraft.config import SECTIONS, Config, ConfigError, loader
from respraft.config.environment import VARIABLES
from respraft.config.groups import port_offset
from respraft.config.memory import default_bytes, host_bytes
from respraft.config.schema import GROUPS_MAX
from respraft.config.values import PORT_MAX
from respraft.logs import buffer_output
from respraft.net.client import Server, ServerFailed, ServerRefused
from respraft.presence import exists
from respraft.shell import shell_words
from respraft.storage.files import File

NODES_MAX: Final = 7
PROXY: Final = 10
"""In place of a node id. The proxy has the ports that this node would have."""
PEER_PORT_OFFSET: Final = 100
HTTP_PORT_OFFSET: Final = 200
HOST: Final = "127.0.0.1"
CLUSTER_ID: Final = "demo"

READY_SECONDS_MAX: Final = 30.0
"""How long to wait until all nodes are ready. Then the launcher names those that are not. A cluster usually
needs one second."""
STOP_SECONDS_MAX: Final = 20.0
"""How long to wait until a node has stopped. Then it is killed."""
LOG_BYTES_MAX: Final = 16 << 20
"""A longer log is renamed to respraft.log.1 at the next start."""

_POLL_SECONDS: Final = 0.05
_READY_POLL_SECONDS: Final = 0.2
_HTTP_SECONDS_MAX: Final = 0.5
_LOG_END_LINES: Final = 10
_LOG_END_BYTES: Final = 4096
_READ_BYTES: Final = 1 << 16
_PID: Final = "respraft.pid"

SERVER_COMMAND: Final = (sys.executable, "-m", "respraft", "server", "--config")


@dataclass(frozen=True, slots=True, kw_only=True)
class LaunchPlan:
    """Which cluster to start. Raises ConfigError if that is not possible."""

    nodes: int
    port: int  # Client port of node 1.
    directory: Path
    groups: int = 0  # 0: the cluster is not sharded.
    group: int = 0  # Not 0: this is the part of that group.
    with_proxy: bool = False

    def __post_init__(self) -> None:
        if not 1 <= self.nodes <= NODES_MAX:
            raise ConfigError(f"--nodes is {self.nodes}; it must be between 1 and {NODES_MAX}")
        if not 0 <= self.groups <= GROUPS_MAX:
            raise ConfigError(f"--groups is {self.groups}; it must be between 1 and {GROUPS_MAX}")
        last = PROXY if self.has_proxy else self.nodes
        port_max = PORT_MAX - HTTP_PORT_OFFSET - last + 1 - port_offset(self.groups or 1)
        if not 1 <= self.port <= port_max:
            raise ConfigError(
                f"--port is {self.port}; it must be between 1 and {port_max}, because node i also uses "
                f"PORT+{PEER_PORT_OFFSET}+i-1 and PORT+{HTTP_PORT_OFFSET}+i-1"
            )

    @property
    def has_proxy(self) -> bool:
        """Whether a proxy starts. `make cluster` always asks for one, but a sharded cluster takes none."""
        return self.with_proxy and not self.groups

    def proxy_command(self) -> list[str]:
        """Return the command line of the proxy. It stops with the nodes, so it hardly waits for replies."""
        ports = self.ports(PROXY)
        options = f"--port {ports['client']} --http-listen {ports['http']} --drain-timeout 1"
        addresses = [f"{HOST}:{self.ports(each)['client']}" for each in self.node_ids()]
        return [sys.executable, "-m", "respraft", "proxy", *options.split(), *addresses]

    def home(self, node_id: int) -> Path:
        """Return the directory of one node."""
        return self.directory / self.name(node_id)

    def name(self, node_id: int) -> str:
        """Return how the terminal names a node."""
        if node_id == PROXY:
            return "proxy"
        return f"group-{self.group}/node-{node_id}" if self.group else f"node-{node_id}"

    @property
    def secret_path(self) -> Path:
        """The file with `cluster.secret`."""
        return self.directory.resolve() / "cluster_secret"

    def ports(self, node_id: int) -> dict[str, int]:
        """Return the ports of one node, by section of the configuration."""
        client = self.port + port_offset(self.group or 1) + node_id - 1
        return {"client": client, "peer": client + PEER_PORT_OFFSET, "http": client + HTTP_PORT_OFFSET}

    def command(self) -> str:
        """Return the command line that starts this cluster."""
        options = "--groups", self.groups, "--nodes", self.nodes, "--port", self.port, "--dir", self.directory
        return f"respraft cluster {shell_words(*options)}"

    def node_ids(self) -> range:
        """Return the ids of all nodes."""
        return range(1, self.nodes + 1)

    def parts(self) -> list[LaunchPlan]:
        """Return a plan for each group."""
        return [dataclasses.replace(self, group=group + 1) for group in range(self.groups)] or [self]

    def all_nodes(self) -> list[tuple[LaunchPlan, int]]:
        """Return the plan of each node's group, and its id."""
        return [(part, node_id) for part in self.parts() for node_id in self.node_ids()]


def run(plan: LaunchPlan, command: Sequence[str] = SERVER_COMMAND) -> int:
    """Run the cluster until SIGINT, SIGTERM or SIGHUP, and return the exit code.

    Args:
        plan: What to start.
        command: Starts one node. The path of its configuration file is appended.

    Raises:
        ConfigError: A port is in use, nodes of an earlier start are still running, or the directory contains
            another cluster. Nothing was started.
    """
    buffer_output()
    _refuse_if_running(plan)
    _refuse_other_groups(plan)
    _refuse_taken_ports(plan)
    cluster = _Cluster(plan)
    cluster.catch_signals()  # From here on, an exit at once could leave half a file.
    _write_secret(plan.secret_path)
    configs = [_write_config(part, node_id) for part, node_id in plan.all_nodes()]
    try:
        cluster.start(configs, command)
        cluster.watch()
    finally:
        cluster.stop()
    return 0 if cluster.asked_to_stop else 1


def founders(plan: LaunchPlan) -> list[Config]:
    """Return the configuration of node 1 of each group, for a restore. Raises ConfigError."""
    from respraft.backup.restore import check_empty

    _refuse_other_groups(plan)
    for part, node_id in plan.all_nodes():
        check_empty(part.home(node_id))
    _write_secret(plan.secret_path)
    return [loader.parse(config_text(part, 1)) for part in plan.parts()]


def config_text(plan: LaunchPlan, node_id: int) -> str:
    """Return the configuration file of one node. Other keys appear as comments with their defaults."""
    members = ",\n".join(
        f'    {{ id = {each}, peer = "{HOST}:{plan.ports(each)["peer"]}", '
        f'client = "{HOST}:{plan.ports(each)["client"]}" }}'
        for each in plan.node_ids()
    )
    cluster_id = f"{CLUSTER_ID}-{plan.group}" if plan.group else CLUSTER_ID
    given = {
        "node": f"id = {node_id}\ndata_dir = {json.dumps(str(plan.home(node_id).resolve()))}\n"
        f"memory_bytes = {default_bytes(host_bytes(), len(plan.all_nodes()))}  # The nodes share this host.",
        "cluster": f'id = "{cluster_id}"\nsecret_file = {json.dumps(str(plan.secret_path))}\n'
        f"members = [\n{members},\n]",
    }
    if plan.group:
        given["node"] += "\nsharded = true"
    for section, port in plan.ports(node_id).items():
        given[section] = f'listen = "{HOST}:{port}"'
    text = f"# Node {node_id} of a cluster started with `respraft cluster`. Edits are kept.\n"
    text += "# Keys after a # have their default value. `respraft server --example-config` explains them.\n"
    not_shown = ("id", "memory_bytes", "group", "sharded", "per_host")
    for section, table in SECTIONS.items():
        text += f"\n[{section}]\n"
        text += given[section] + "\n" if section in given else ""
        for each in dataclasses.fields(table):
            if isinstance(each.default, int) and each.name not in not_shown:
                text += f"# {each.name} = {json.dumps(each.default)}\n"
    return text


@dataclass(slots=True, eq=False)
class _Node:
    """The process of one node or of the proxy, and how much of its log was shown."""

    plan: LaunchPlan
    node_id: int
    process: subprocess.Popen[bytes]
    log_offset: int
    reported: bool = False  # The terminal shows that the process has ended.
    partial: bytes = b""  # The last line of the log, if it is not complete.

    @property
    def name(self) -> str:
        return self.plan.name(self.node_id)

    @property
    def home(self) -> Path:
        return self.plan.home(self.node_id)


class _Cluster:
    """The running nodes."""

    def __init__(self, plan: LaunchPlan) -> None:
        self.asked_to_stop = False
        self._plan = plan
        self._nodes: list[_Node] = []

    def catch_signals(self) -> None:
        """Set `asked_to_stop` when a signal asks this process to end."""

        def ask_to_stop(_number: int, _frame: FrameType | None) -> None:
            self.asked_to_stop = True

        for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(each, ask_to_stop)

    def start(self, configs: Sequence[Path], command: Sequence[str]) -> None:
        """Start all nodes, without waiting for them."""
        _say(f"respraft: starting {plural(len(configs), 'node')} in {self._plan.directory}")
        for (part, node_id), path in zip(self._plan.all_nodes(), configs, strict=True):
            self._launch(part, node_id, [*command, str(path.resolve())])

    def _launch(self, plan: LaunchPlan, node_id: int, command: Sequence[str]) -> _Node:
        log_path = plan.home(node_id) / "respraft.log"
        if exists(log_path) and log_path.stat().st_size > LOG_BYTES_MAX:
            log_path.replace(log_path.with_name("respraft.log.1"))
        with log_path.open("ab") as log:
            offset = log.tell()
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={name: value for name, value in os.environ.items() if name not in VARIABLES},
            )
        log_path.with_name(_PID).write_text(f"{process.pid}\n", encoding="ascii")
        self._nodes.append(_Node(plan, node_id, process, offset))
        return self._nodes[-1]

    def _start_proxy(self) -> bool:
        """Start the proxy, and return whether it has become ready."""
        self._plan.home(PROXY).mkdir(parents=True, exist_ok=True)
        process = self._launch(self._plan, PROXY, self._plan.proxy_command()).process
        give_up_at = time.monotonic() + READY_SECONDS_MAX
        while process.poll() is None and not self.asked_to_stop and time.monotonic() < give_up_at:
            if _is_ready(self._plan, PROXY):
                return True
            self._show_logs()
            time.sleep(_POLL_SECONDS)
        return False

    def watch(self) -> None:
        """Show the logs, and report nodes that end, until all nodes have ended or a signal arrives."""
        waiting = set(self._nodes)
        give_up_at = time.monotonic() + READY_SECONDS_MAX + len(self._plan.parts()) - 1
        ask_at = 0.0
        while not self.asked_to_stop:
            self._show_logs()
            self._report_ends()
            running = {node for node in self._nodes if not node.reported and node.node_id != PROXY}
            if not running:
                _say("respraft: all nodes have ended")
                return
            now = time.monotonic()
            if waiting and now >= ask_at:
                ask_at = now + _READY_POLL_SECONDS
                ready = {node for node in waiting & running if _is_ready(node.plan, node.node_id)}
                late = (waiting & running) - ready
                waiting = late if now < give_up_at else set()
                if not waiting:
                    serving = [node for node in self._nodes if node in running - late]
                    failure = _shard(self._plan, serving) if self._plan.groups else ""
                    has_proxy = self._plan.has_proxy and self._start_proxy()
                    self._show_logs()
                    _say(failure or _welcome(self._plan, serving, late, has_proxy=has_proxy))
            time.sleep(_POLL_SECONDS)

    def stop(self) -> None:
        """Stop the proxy, which would miss its nodes, and then the nodes."""
        running = [node for node in self._nodes if node.process.poll() is None]
        if running:
            _say("respraft: stopping")
        self._stop([node for node in running if node.node_id == PROXY])
        self._stop([node for node in running if node.node_id != PROXY])
        self._show_logs()
        self._report_ends(stopping=True)
        if running:
            _say("respraft: all nodes have stopped")

    def _stop(self, running: Sequence[_Node]) -> None:
        """Send SIGTERM, and SIGKILL after STOP_SECONDS_MAX.

        All are paused until each has its signal. Otherwise the last one might warn that the first is gone.
        """
        for number, node in product((signal.SIGSTOP, signal.SIGTERM, signal.SIGCONT), running):
            node.process.send_signal(number)
        kill_at = time.monotonic() + STOP_SECONDS_MAX
        while any(node.process.poll() is None for node in running) and time.monotonic() < kill_at:
            self._show_logs()
            time.sleep(_POLL_SECONDS)
        for node in running:
            if node.process.poll() is None:
                _say(f"respraft: {node.name} has not stopped within {STOP_SECONDS_MAX:.0f} s; killing it")
                node.process.kill()
            node.process.wait()

    def _show_logs(self) -> None:
        for node in self._nodes:
            for line in _new_lines(node):
                _say(f"{node.name} | {line}")

    def _report_ends(self, *, stopping: bool = False) -> None:
        for node in self._nodes:
            status = node.process.poll()
            if status is None or node.reported:
                continue
            node.reported = True
            (node.home / _PID).unlink(missing_ok=True)
            if not stopping or status != 0:
                _say(_end_report(node, status))


def _refuse_if_running(plan: LaunchPlan) -> None:
    """Raise ConfigError if nodes of an earlier start are running. Remove pid files of ended processes."""
    running: list[int] = []
    homes = ("node-*", "group-*/node-*", plan.name(PROXY))
    for pid_path in sorted(path for home in homes for path in plan.directory.glob(f"{home}/{_PID}")):
        is_proxy = pid_path.parent == plan.home(PROXY)
        words = ["respraft", "proxy"] if is_proxy else [str(pid_path.with_name("respraft.toml").resolve())]
        text = pid_path.read_text(encoding="ascii", errors="replace").strip()
        if text.isdigit() and _runs_with(int(text), words):
            running.append(int(text))
        else:
            pid_path.unlink(missing_ok=True)
    if running:
        raise ConfigError(
            f"nodes of the cluster in {plan.directory} are already running. Stop their launcher with Ctrl-C, "
            f"or, if it has ended, run: kill {' '.join(map(str, running))}"
        )


def _runs_with(pid: int, words: Sequence[str]) -> bool:
    """Return whether process `pid` was started with these arguments. Pids are reused."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    try:
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except OSError:
        return not exists(Path("/proc/self"))  # Without /proc, trust the pid file.
    return all(os.fsencode(word) in arguments for word in words)


def _refuse_other_groups(plan: LaunchPlan) -> None:
    if any(plan.directory.glob(f"{File.GROUP}/{File.LOG}")):
        raise ConfigError(
            f"{plan.directory} has the data of `respraft server --group N`. Choose another --dir. To restore "
            "a backup for `respraft cluster`, give `respraft restore` the option --nodes"
        )
    found = len(list(plan.directory.glob(f"{File.GROUP}/node-1")))
    if found != plan.groups and (found or exists(plan.home(1))):
        option = f"--groups {found}" if found else "no --groups"
        raise ConfigError(
            f"the cluster in {plan.directory} was started with {option}. Do the same now, or choose another "
            "--dir for a new cluster"
        )


def _shard(plan: LaunchPlan, ready: Sequence[_Node]) -> str:
    """Form the sharded cluster unless it exists, or repair it. Return why that has failed, or ""."""
    from respraft.cli.shard.groups import create, describe

    ports = {node.plan.group: node.plan.ports(node.node_id)["client"] for node in ready}
    servers = [Server(host=HOST, port=port) for port in ports.values()]
    addresses, step = " ".join(server.address for server in servers), "create"
    try:
        found = [describe(server) for server in servers] if len(servers) == plan.groups else []
        if any(each.is_replaced for each in found):
            step = "repair"
            _repair(servers)
        elif any(each.map is None for each in found):
            create(servers)
    except ServerRefused:  # Somebody has set a password since.
        _say(f"respraft: after a restore, run this with the password: respraft shard repair {addresses}")
    except (Failed, ServerFailed) as error:
        return f"respraft: the groups run, but {error}. Continue with: respraft shard {step} {addresses}"
    return ""


def _repair(servers: Sequence[Server]) -> None:
    """Let restored groups serve. The operator decides if that gives up keys."""
    from respraft.cli.shard.groups import BlockingTool, finish
    from respraft.sharding.repair import repair

    def refuse(loss: str) -> None:
        raise Failed(loss)

    finish(repair(BlockingTool(servers), servers, lambda _planned: None, confirm=refuse))


def _refuse_taken_ports(plan: LaunchPlan) -> None:
    users = [(f"node {node_id}", part.ports(node_id)) for part, node_id in plan.all_nodes()]
    if plan.has_proxy:
        users.append(("the proxy", {section: plan.ports(PROXY)[section] for section in ("client", "http")}))
    for user, ports in users:
        for section, port in ports.items():
            with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
                # As in the server. Otherwise closed connections of an earlier run would block the port.
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    probe.bind((HOST, port))
                except OSError as error:
                    raise ConfigError(
                        f"port {port}, the {section} port of {user}, cannot be used: "
                        f"{error.strerror}. Stop the program that uses it, or choose other ports with --port"
                    ) from error


def _write_secret(path: Path) -> None:
    """Create the file with the cluster's secret, unless it exists."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with contextlib.suppress(FileExistsError):
        path.touch(mode=0o600, exist_ok=False)
        path.write_text(f"{secrets.token_hex(32)}\n", encoding="ascii")


def _write_config(plan: LaunchPlan, node_id: int) -> Path:
    """Write the configuration of a node, unless it exists, and return its path."""
    path = plan.home(node_id) / "respraft.toml"
    text = config_text(plan, node_id)
    if not exists(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        return path
    found = loader.load(path)
    wanted = loader.parse(text)
    for key, is_value, should_be in _differences(found, wanted):
        raise ConfigError(
            f"{path}: {key} is {is_value}, but the options require {should_be}. Use the same --nodes, --port "
            f"and --dir as at the first start, or choose another --dir for a new cluster"
        )
    return path


def _differences(found: Config, wanted: Config) -> list[tuple[str, object, object]]:
    """Return the differences in keys that must not change: (key, value, required value)."""
    pairs: list[tuple[str, object, object]] = [
        ("node.id", found.node.id, wanted.node.id),
        ("node.data_dir", found.node.data_dir.resolve(), wanted.node.data_dir),
        ("client.listen", found.client.listen, wanted.client.listen),
        ("peer.listen", found.peer.listen, wanted.peer.listen),
        ("http.listen", found.http.listen, wanted.http.listen),
        ("the number of cluster.members", len(found.cluster.members), len(wanted.cluster.members)),
    ]
    return [(key, is_value, should_be) for key, is_value, should_be in pairs if is_value != should_be]


def _is_ready(plan: LaunchPlan, node_id: int) -> bool:
    connection = http.client.HTTPConnection(HOST, plan.ports(node_id)["http"], timeout=_HTTP_SECONDS_MAX)
    try:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == http.client.OK
    except OSError, http.client.HTTPException:
        return False
    finally:
        connection.close()


def _welcome(plan: LaunchPlan, ready: Sequence[_Node], late: set[_Node], *, has_proxy: bool) -> str:
    lines = [""]
    if late:
        names = ", ".join(sorted(node.name for node in late))
        lines.append(f"Not ready after {READY_SECONDS_MAX:.0f} s: {names}. See the log above.")
    if ready:
        first, last = [node.plan.ports(node.node_id) for node in (ready[0], ready[-1])]
        count, cli = len(plan.all_nodes()), "redis-cli -c" if plan.groups else "redis-cli"
        lines += [
            "Ready. Try:" if len(ready) == count else f"{len(ready)} of {count} nodes are ready. Try:",
            "",
            f"  {cli} -p {first['client']} set hello world",
            f"  {cli} -p {last['client']} get hello",
            f"  http://{HOST}:{first['http']}/ in a browser, which shows the cluster",
            "",
        ]
    if has_proxy:
        port = plan.ports(PROXY)["client"]
        lines += [f"The proxy is at redis://{HOST}:{port}. Its clients survive a failover.", ""]
    elif plan.with_proxy and plan.groups:
        lines += ["No proxy was started, because a sharded cluster takes none.", ""]
    lines += ["Ctrl-C stops the cluster. The data is kept for the next start.", ""]
    return "\n".join(lines)


def _end_report(node: _Node, status: int) -> str:
    """Return how a node has ended, the end of its log, and how to start it again."""
    how = (
        f"was killed by {signal.Signals(-status).name}" if status < 0 else f"ended with exit status {status}"
    )
    log_end = ["(the log does not exist)"]
    with contextlib.suppress(OSError), (node.home / "respraft.log").open("rb") as log:
        log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_END_BYTES))
        log_end = log.read().decode("utf-8", "backslashreplace").splitlines()[-_LOG_END_LINES:]
    lines = [f"respraft: {node.name} {how}. The end of its log ({node.home / 'respraft.log'}):"]
    lines += [f"    {line}" for line in log_end]
    server = [*SERVER_COMMAND, str(node.home / "respraft.toml")]
    again = shell_words(*(node.plan.proxy_command() if node.node_id == PROXY else server))
    lines.append(f"respraft: start it again with: {again}")
    return "\n".join(lines)


def _new_lines(node: _Node) -> list[str]:
    """Return the complete lines that the node has logged since the last call.

    A missing file is no error: somebody may delete the directory of a node to see how the others react.
    """
    data = b""
    with contextlib.suppress(OSError), (node.home / "respraft.log").open("rb") as log:
        if log.seek(0, os.SEEK_END) < node.log_offset:
            node.log_offset = 0  # It is a new file.
        log.seek(node.log_offset)
        data = log.read(_READ_BYTES)
    node.log_offset += len(data)
    *lines, node.partial = (node.partial + data).split(b"\n")
    return [line.decode("utf-8", "backslashreplace") for line in lines]


def _say(text: str) -> None:
    """Print a line. This neither blocks nor fails (`output_buffer.py`), so the nodes can still be stopped."""
    print(text, flush=True)
