"""`respraft proxy` on the sockets of systemd. The tests hold the sockets, and pass them as systemd does."""

import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from respraft.net.listener import bound_sockets
from tests.integration import forked
from tests.integration.cluster import PATIENT, REPOSITORY, STOP_TIMEOUT_S, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import addresses_of

PASS_ON: Final = """
import fcntl, os, sys
copies = [fcntl.fcntl(int(each), fcntl.F_DUPFD_CLOEXEC, 100) for each in sys.argv[1].split()]
os.closerange(3, 100)
for number, each in enumerate(copies, start=3):
    os.dup2(each, number)
os.execve(sys.argv[2], sys.argv[2:], {"LISTEN_PID": str(os.getpid()), **os.environ})
"""

WAIT_S: Final = 60
RESTARTS: Final = 4
TCP_INFO_BACKLOG: Final = slice(28, 32)


def has_ipv6() -> bool:
    with ExitStack() as stack:
        return len([stack.enter_context(each) for each in bound_sockets([LOOPBACK, "::1"], 0)]) == 2


needs_ipv6 = pytest.mark.skipif(not has_ipv6(), reason="this host lacks ::1")


class Units:
    """Stands in for systemd."""

    def __init__(self, address: str, log: Path, undo: ExitStack) -> None:
        self.address, self.log, self.undo = address, log, undo

    def bound(self, place: tuple[str, int] | str, kind: int = socket.SOCK_STREAM) -> socket.socket:
        made = self.undo.enter_context(socket.socket(family_of(place), kind))
        made.bind(place)
        return made

    def listen(self, place: tuple[str, int] | str | None = None) -> socket.socket:
        made = self.bound(place or (LOOPBACK, *free_ports(1)))
        made.listen(socket.SOMAXCONN)
        return made

    def run(self, words: Sequence[object], files: Sequence[int] = (), **variables: str) -> subprocess.Popen:
        with self.log.open("w") as output:
            process = subprocess.Popen(
                [*map(str, words)],
                cwd=REPOSITORY,
                env={**os.environ, **variables},
                pass_fds=files,
                stderr=output,
            )
        self.undo.callback(self.undo.enter_context(process).kill)
        return process

    def start(self, sockets: Sequence[socket.socket], *options: object, **variables: str) -> subprocess.Popen:
        files = [each.fileno() for each in sockets]
        words = sys.executable, "-c", PASS_ON, " ".join(map(str, files)), *forked.PROGRAM, "proxy"
        return self.run(
            [*words, *options, self.address], files, **{"LISTEN_FDS": str(len(files)), **variables}
        )

    def logged(self, text: str) -> str:
        """Wait for a text, and return the rest of its line."""
        eventually(lambda: text in self.log.read_text(), what=text)
        return self.log.read_text().partition(text)[2].splitlines()[0]

    def places(self) -> set[str]:
        return set(self.logged(" listens on ").replace(" (from systemd)", "").split(", "))

    def refusal(self, process: subprocess.Popen) -> str:
        assert process.wait(WAIT_S) == 2
        return self.log.read_text().splitlines()[-1]

    def stop(self, process: subprocess.Popen) -> None:
        process.terminate()
        assert process.wait(STOP_TIMEOUT_S) == 0
        assert "Traceback" not in self.log.read_text()
        assert "without all replies" not in self.log.read_text()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("node"), nodes=1, settings=PATIENT) as cluster:
        yield cluster.start()


@pytest.fixture
def units(node: Cluster, tmp_path: Path) -> Iterator[Units]:
    with ExitStack() as undo:
        yield Units(addresses_of(node)[0], tmp_path / "log", undo)


def family_of(place: object) -> int:
    if not isinstance(place, tuple):
        return socket.AF_UNIX
    return socket.AF_INET6 if ":" in place[0] else socket.AF_INET


def sent(place: tuple[str, int] | str, commands: bytes = b"PING\r\n") -> socket.socket:
    client = socket.socket(family_of(place))
    try:
        client.settimeout(WAIT_S)
        client.connect(place)
        client.sendall(commands)
    except OSError:
        client.close()
        raise
    return client


def answers(place: tuple[str, int] | str) -> bool:
    with sent(place) as client:
        return client.recv(100) == b"+PONG\r\n"


def test_clients_wait_on_each_kind_of_socket_for_the_next_proxy(units: Units, tmp_path: Path) -> None:
    [port], path = free_ports(1), str(tmp_path / "s")
    places = [(LOOPBACK, port), path, f"\0respraft-{port}", *[("::1", port)] * has_ipv6()]
    sockets = [units.listen(each) for each in places]
    for _ in range(2):
        clients = [units.undo.enter_context(sent(each)) for each in places for _ in range(20)]
        proxy = units.start(sockets)
        assert {each.recv(100) for each in clients} == {b"+PONG\r\n"}
        assert units.places() - {f"[::1]:{port}"} == {f"{LOOPBACK}:{port}", path, f"@respraft-{port}"}
        units.stop(proxy)


def test_restarts_lose_and_double_no_command_of_short_connections(
    units: Units, node: Cluster, tmp_path: Path
) -> None:
    sockets, done, counts = [units.listen(), units.listen(str(tmp_path / "s"))], threading.Event(), []

    def count(place: tuple[str, int] | str) -> None:
        while not done.is_set():
            with sent(place, b"SELECT 0\r\n") as client:  # A driver has a handshake.
                assert client.recv(100) == b"+OK\r\n"
                client.sendall(b"INCR restarts\r\n")
                counts.append(int(client.recv(100)[1:]))

    with ThreadPoolExecutor(4) as pool:
        clients = [pool.submit(count, each.getsockname()) for each in sockets * 2]
        try:
            for restart in range(RESTARTS + 1):
                proxy, goal = units.start(sockets), len(counts) + 50
                eventually(lambda goal=goal: len(counts) >= goal or all(each.done() for each in clients))
                if restart < RESTARTS:
                    units.stop(proxy)
        finally:
            done.set()
    for each in clients:
        each.result()
    with node.client(1) as direct:
        assert sorted(counts) == list(range(1, int(direct.get("restarts")) + 1))


def test_a_client_that_was_accepted_just_before_sigterm_may_still_send(units: Units) -> None:
    listening = units.listen()
    proxy, place = units.start([listening]), listening.getsockname()
    assert answers(place)
    with sent(place, b"") as silent:
        assert answers(place), "so the earlier one is accepted"
        proxy.terminate()
        units.logged("stopping")
        silent.sendall(b"PING\r\n")
        assert silent.recv(100) == b"+PONG\r\n"
        assert proxy.wait(STOP_TIMEOUT_S) == 0


def test_clients_that_arrive_together_with_sigterm_get_their_replies(units: Units) -> None:
    listening = units.listen()
    proxy, place = units.start([listening]), listening.getsockname()
    assert answers(place)
    proxy.send_signal(signal.SIGSTOP)
    eventually(lambda: forked.state_of(proxy.pid) == "T")
    clients = [units.undo.enter_context(sent(place)) for _ in range(100)]
    proxy.terminate()
    proxy.send_signal(signal.SIGCONT)
    assert proxy.wait(STOP_TIMEOUT_S) == 0
    assert "without all replies" not in units.log.read_text()
    units.start([listening])
    assert {each.recv(100) for each in clients} == {b"+PONG\r\n"}


def test_the_socket_keeps_its_backlog_and_gets_the_options_of_a_port(units: Units) -> None:
    listening = units.listen()

    def backlog() -> int:
        info = listening.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO_BACKLOG.stop)
        return int.from_bytes(info[TCP_INFO_BACKLOG], sys.byteorder)

    least, proxy = backlog(), units.start([listening])
    assert answers(listening.getsockname())
    units.stop(proxy)
    assert backlog() >= least
    assert listening.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
    assert listening.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)


@pytest.mark.parametrize(
    ("options", "more"),
    [
        ("--port 0", ""),
        ("--bind 127.0.0.1", ""),
        ("--bind 127.0.0.2", "127.0.0.2:{port}"),
        ("--port {port} --bind 127.0.0.1", ""),
        ("--port {other} --bind 127.0.0.1", "127.0.0.1:{other}"),
        ("--unixsocket {path}", "{path}"),
        pytest.param("--port {port}", "[::1]:{port}", marks=needs_ipv6),
    ],
)
def test_options_add_the_addresses_that_are_not_inherited(
    units: Units, tmp_path: Path, options: str, more: str
) -> None:
    port, other = free_ports(2)
    values = {"port": port, "other": other, "path": tmp_path / "s"}
    units.start([units.listen((LOOPBACK, port))], *options.format_map(values).split())
    assert units.places() == {f"{LOOPBACK}:{port}", *more.format_map(values).split()}


@needs_ipv6
@pytest.mark.parametrize("options", [(), ("--bind", "0:0::1"), ("--bind", "localhost")])
def test_the_arguments_of_an_earlier_release_bind_nothing_again(units: Units, options: Sequence[str]) -> None:
    [port] = free_ports(1)
    units.start([units.listen((host, port)) for host in (LOOPBACK, "::1")], "--port", port, *options)
    assert units.places() == {f"{LOOPBACK}:{port}", f"[::1]:{port}"}


def test_an_inherited_unixsocket_stays_and_must_not_be_more_open_than_asked(
    units: Units, tmp_path: Path
) -> None:
    path, link = tmp_path / "s", tmp_path / "link"
    link.symlink_to(tmp_path)
    sockets, options = [units.listen(str(path))], ("--unixsocket", link / "s", "--unixsocketperm", 770)
    path.chmod(0o666)
    assert "SocketMode=0770" in units.refusal(units.start(sockets, *options))
    path.chmod(0o660)
    proxy = units.start(sockets, *options)
    assert answers(str(path))
    units.stop(proxy)
    assert path.is_socket()


def test_a_start_that_fails_leaves_the_clients_waiting(units: Units) -> None:
    listening, (_, taken) = units.listen(), units.listen().getsockname()
    with sent(listening.getsockname()) as client:
        assert "Another program" in units.refusal(units.start([listening], "--port", taken))
        units.start([listening])
        assert client.recv(100) == b"+PONG\r\n"


@pytest.mark.parametrize("variables", [{"LISTEN_PID": "1", "LISTEN_FDS": "x"}, {"LISTEN_FDS": "0"}])
def test_sockets_that_are_not_for_this_process_are_ignored(units: Units, variables: dict[str, str]) -> None:
    [port] = free_ports(1)
    units.start([units.listen()], "--port", port, "--bind", LOOPBACK, **variables)
    assert units.places() == {f"{LOOPBACK}:{port}"}


@pytest.mark.parametrize("host", [LOOPBACK, "localhost"])
def test_an_inherited_address_is_not_that_of_a_node(units: Units, host: str) -> None:
    listening = units.listen()
    line = units.refusal(units.start([listening], f"{host}:{listening.getsockname()[1]}"))
    assert "is also the address of this proxy" in line
    assert "ListenStream=" in line


@pytest.mark.parametrize(
    ("host", "cause"),
    [
        ("0.0.0.0", "not a loopback address"),
        pytest.param("::", "not a loopback address", marks=needs_ipv6),
        pytest.param("::ffff:0.0.0.0", "not a loopback address", marks=needs_ipv6),
        pytest.param("::ffff:127.0.0.1", "IPv4-mapped", marks=needs_ipv6),
    ],
)
def test_an_address_that_bind_refuses_is_refused(units: Units, host: str, cause: str) -> None:
    line = units.refusal(units.start([units.listen(), units.bound((host, 0))]))  # A test opens no such port.
    assert cause in line
    assert "ListenStream=127.0.0.1:" in line


@pytest.mark.parametrize(
    ("make", "remedy"),
    [
        (lambda units: units.bound((LOOPBACK, 0), socket.SOCK_DGRAM), "only ListenStream="),
        (lambda units: units.bound("", socket.SOCK_SEQPACKET), "only ListenStream="),
        (lambda units: units.undo.enter_context(Path(os.devnull).open()), "only ListenStream="),  # noqa: SIM115
        (lambda units: units.undo.enter_context(sent(units.listen().getsockname())), "Accept=no"),
    ],
    ids=["datagrams", "packets", "file", "connection"],
)
def test_what_is_no_listening_stream_is_refused(
    units: Units, make: Callable[[Units], socket.socket], remedy: str
) -> None:
    assert remedy in units.refusal(units.start([make(units)]))


@pytest.mark.parametrize("count", ["2", "9" * 15, "x", "-1", ""])
def test_a_wrong_count_is_refused(units: Units, count: str) -> None:
    assert "unset LISTEN_FDS" in units.refusal(units.start([units.listen()], LISTEN_FDS=count))


@pytest.mark.requires_tool("systemd-socket-activate")
def test_it_takes_the_sockets_of_the_real_activator(units: Units, tmp_path: Path) -> None:
    [port], path = free_ports(1), str(tmp_path / "s")
    words = "systemd-socket-activate", "-l", f"{LOOPBACK}:{port}", "-l", path
    proxy = units.run([*words, *forked.PROGRAM, "proxy", units.address])
    units.logged(f"Listening on {path}")
    assert answers((LOOPBACK, port))
    assert answers(path)
    units.stop(proxy)
