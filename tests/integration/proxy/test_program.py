"""The program `respraft proxy`: its sockets, TLS, start and stop, health checks and metrics."""

import signal
import socket
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
import trustme

from respraft.cli import health
from respraft.monitoring.proxy_metrics import FIGURES
from respraft.net.listener import bound_sockets
from respraft.proxy import wire
from tests.integration.certificates import Files
from tests.integration.cluster import PATIENT, REPOSITORY, STOP_TIMEOUT_S, Cluster, ClusterFactory, merged
from tests.integration.commands import refused, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import ProxyProcess, addresses_of


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("node"), nodes=1, settings=PATIENT) as cluster:
        yield cluster.start()


def nowhere() -> list[str]:
    return [f"{LOOPBACK}:{port}" for port in free_ports(1)]


def sent(proxy: ProxyProcess, commands: bytes) -> socket.socket:
    connection = socket.create_connection((LOOPBACK, proxy.port), 60)
    connection.sendall(commands)
    return connection


def until_closed(connection: socket.socket) -> bytes:
    return b"".join(iter(lambda: connection.recv(1 << 16), b""))


def logged(proxy: ProxyProcess, text: str) -> None:
    eventually(lambda: text in proxy.log(), what=text)


@pytest.mark.quick
def test_it_starts_before_the_cluster_and_its_client_waits(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=1)
    address = f"localhost:{cluster.nodes[1].client_port}"
    with ProxyProcess([address]) as proxy, sent(proxy, b"INCR n\r\n") as client:
        logged(proxy, f"{address}: connection refused")
        assert [proxy.http(path)[0] for path in ("/livez", "/healthz", "/readyz")] == [200, 200, 503]
        eventually(lambda: proxy.metrics()["waiting_clients"] == 1)
        cluster.start()
        assert client.recv(100) == b":1\r\n"
        # The node may first say that it is ready at the address that it announces.
        answers = [(200, f"ready: uses the node at {each}\n") for each in (address, *addresses_of(cluster))]
        eventually(lambda: proxy.http("/readyz") in answers)


def test_a_client_learns_after_the_timeout_why_there_is_no_node() -> None:
    with ProxyProcess(nowhere(), "--timeout", 0.5) as proxy, sent(proxy, b"PING\r\n") as client:
        assert until_closed(client).startswith(b"-CLUSTERDOWN no node is ready")


def test_it_listens_on_each_loopback_address_or_on_that_of_bind(node: Cluster) -> None:
    with ProxyProcess(addresses_of(node)) as proxy:
        for possible in bound_sockets([LOOPBACK, "::1"], 0):
            with possible, proxy.client(host=possible.getsockname()[0]) as client:
                assert client.ping()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.2", proxy.port))
        assert "Another program uses this port" in respraft("proxy", "--port", proxy.port, *nowhere()).stderr
    with (
        ProxyProcess(addresses_of(node), "--bind", "127.0.0.2") as proxy,
        proxy.client(host="127.0.0.2") as it,
    ):
        assert it.ping()


def test_its_unix_socket_is_replaced_after_a_kill_and_removed_at_a_stop(
    node: Cluster, tmp_path: Path
) -> None:
    path = tmp_path / "proxy.sock"
    options = "--port", 0, "--unixsocket", path, "--unixsocketperm", 660
    with ProxyProcess(addresses_of(node), *options):
        assert "Another process listens" in refused("proxy", *options, "--max-clients", 1, *nowhere())
    with (
        ProxyProcess(addresses_of(node), *options) as proxy,
        redis.Redis(unix_socket_path=str(path)) as client,
    ):
        assert f"listens on {path}\n" in proxy.log()
        assert stat.S_IMODE(path.stat().st_mode) == 0o660
        assert client.set("unix", 1)
        proxy.process.send_signal(signal.SIGINT)
        assert proxy.process.wait(STOP_TIMEOUT_S) == 0
    assert not path.exists()


def test_it_reports_its_start_to_systemd_without_a_node_and_survives_a_reload() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(60)
        variables = {"NOTIFY_SOCKET": "@" + systemd.getsockname()[1:].decode()}
        with ProxyProcess(nowhere(), environment=variables) as proxy:
            assert systemd.recv(100) == b"READY=1"
            proxy.process.send_signal(signal.SIGHUP)
            assert proxy.http("/livez")[0] == 200


@pytest.mark.fresh
def test_it_loads_no_storage_and_passes_the_health_check_of_the_image(
    node: Cluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(REPOSITORY)  # Afterwards, this undoes the check's change of directory.
    with ProxyProcess(addresses_of(node)) as proxy:
        libraries = Path(f"/proc/{proxy.wait_usable(1).process.pid}/maps").read_text()
        assert [name for name in ("rocksdict", "numpy", "lupa", "cryptography") if name in libraries] == []
        assert health.check([proxy.process.pid]) == 0
        assert f":{proxy.http_port}: alive" in capsys.readouterr().out


def test_clients_cannot_use_up_its_open_files(node: Cluster) -> None:
    [port] = free_ports(1)
    words = f"ulimit -n 200; exec {sys.executable} -m respraft proxy --port {port} {addresses_of(node)[0]}"
    with ExitStack() as stack:
        process = subprocess.Popen(["sh", "-c", words], cwd=REPOSITORY, stderr=subprocess.PIPE, text=True)
        stack.callback(stack.enter_context(process).kill)
        assert "--max-clients is lowered from 10000 to 20, because" in process.stderr.readline()
        assert "listens on" in process.stderr.readline()
        clients = [stack.enter_context(socket.create_connection((LOOPBACK, port), 60)) for _ in range(250)]
        assert {each.recv(100) for each in clients[20:]} == {b"-ERR max number of clients reached\r\n"}
        for each in clients[:20]:
            each.sendall(b"PING\r\n")
            assert each.recv(100) == b"+PONG\r\n"


def test_its_metrics_show_its_limits_at_work(node: Cluster) -> None:
    [address] = addresses_of(node)
    with ProxyProcess([address], "--max-clients", 1, "--buffer-bytes-max", "1mb") as proxy:
        with proxy.client() as client:
            assert client.ping()
            with sent(proxy, b"") as surplus:
                assert b"max number of clients" in until_closed(surplus)
            with pytest.raises(redis.ConnectionError):
                client.set("large", bytes(4 << 20))
        wanted = {
            "is_ready": 1,
            "clients": 0,
            "clients_max": 1,
            "buffered_bytes": 0,
            "buffered_bytes_max": 1 << 20,
            "connections_accepted_total": 1,
            "connections_refused_total": 1,
            'connections_closed_total{cause="buffer"}': 1,
            'connections_closed_total{cause="timeout"}': 0,
            f'node_is_current{{address="{address}"}}': 1,
        }
        eventually(lambda: wanted.items() <= proxy.metrics().items())
        assert all(f"\n{each.name}" in proxy.http("/metrics")[1] for each in FIGURES)


@pytest.mark.requires_tool("promtool")
def test_prometheus_accepts_its_metrics(node: Cluster) -> None:
    with ProxyProcess(addresses_of(node)) as proxy:
        text = proxy.wait_usable(1).http("/metrics")[1]
    subprocess.run(["promtool", "check", "metrics"], input=text, text=True, check=True)


def test_sigterm_delivers_the_replies_that_are_owed(node: Cluster) -> None:
    with ProxyProcess(addresses_of(node), "--drain-timeout", 600) as proxy, ExitStack() as stack:
        idle, busy = (stack.enter_context(sent(proxy, b"PING\r\n")) for _ in range(2))
        assert idle.recv(100) == busy.recv(100) == b"+PONG\r\n"
        node.pause(1)
        try:
            node.wait_paused(1)
            busy.sendall(b"INCR drained\r\nINCR drained\r\n")
            eventually(lambda: proxy.metrics()["buffered_bytes"])
            proxy.process.terminate()
            assert until_closed(idle) == b""
            assert (proxy.http("/readyz"), proxy.http("/livez")[0]) == ((503, "is stopping\n"), 200)
            with pytest.raises(ConnectionRefusedError):
                sent(proxy, b"")
        finally:
            node.resume(1)
        assert until_closed(busy) == b":1\r\n:2\r\n"
        assert proxy.process.wait(STOP_TIMEOUT_S) == 0


def test_sigterm_does_not_wait_for_a_blocked_client(node: Cluster) -> None:
    with (
        ProxyProcess(addresses_of(node), "--drain-timeout", 600) as proxy,
        sent(proxy, b"BLPOP jobs 0\r\n"),
        node.client(1) as direct,
    ):
        eventually(lambda: direct.info("clients")["blocked_clients"])
        proxy.process.terminate()
        assert proxy.process.wait(STOP_TIMEOUT_S) == 0
        direct.rpush("jobs", "kept")
        assert direct.lpop("jobs") == b"kept"


@pytest.mark.parametrize(("seconds", "signals"), [(0.1, 1), (600, 2)])
def test_the_drain_ends_at_its_timeout_or_a_second_signal(seconds: float, signals: int) -> None:
    options = "--timeout", 600, "--drain-timeout", seconds
    with ProxyProcess(nowhere(), *options) as proxy, sent(proxy, b"PING\r\n"):
        eventually(lambda: proxy.metrics()["buffered_bytes"])
        for _ in range(signals):
            proxy.process.terminate()
            logged(proxy, "stopping")
        assert proxy.process.wait(STOP_TIMEOUT_S) == 0
        assert "closing 1 connection without all replies" in proxy.log()


def test_shard_enable_warns_of_a_proxy_which_is_then_refused(make_cluster: ClusterFactory) -> None:
    addresses = addresses_of(make_cluster(nodes=1).start())
    trial = "shard", "enable", *addresses, "--dry-run", "--seconds", 0.01
    assert "proxy" not in respraft(*trial).stderr
    with ProxyProcess(addresses) as earlier, sent(earlier, b"PING\r\n") as idle:
        assert idle.recv(99) == b"+PONG\r\n"
        for words in (trial, trial[:3]):
            ended = respraft(*words)
            assert (ended.returncode, "1 proxy is connected" in ended.stderr) == (0, True)
        with ProxyProcess(addresses) as later:
            assert later.process.wait(STOP_TIMEOUT_S) == 2
            assert "sharded" in later.log().splitlines()[-1]
        assert until_closed(idle) == b""
        eventually(lambda: "closed a connection (refused)" in earlier.log())
        assert "sharded" in earlier.http("/readyz")[1]
        with sent(earlier, b"PING\r\n") as client:
            assert b"sharded" in until_closed(client)


def test_with_tls_it_moves_to_a_learned_member_that_has_the_given_name(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    files = Files(tmp_path)
    files.key.unlink()  # The new certificate lacks the IP address that the nodes announce.
    files.authority.issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(files.certificate)
    files.key.symlink_to(files.certificate)
    strict = {"tls": {"verify_clients": True}, "client": {"requirepass": "own"}}
    cluster = make_cluster(settings=merged(files.settings("required"), strict)).start()
    options = "--cacert", files.authorities, "--cert", files.certificate
    with (
        ProxyProcess([f"localhost:{cluster.nodes[1].client_port}"], *options) as proxy,
        proxy.client(password="own", single_connection_client=True) as client,
        sent(proxy, b"GET n\r\n") as stranger,
    ):
        assert stranger.recv(100).startswith(b"-NOAUTH")
        assert client.set("large", bytes(8 << 20))
        cluster.kill(proxy.wait_usable(4).node_in_use(cluster, password="own"))
        assert client.get("large") == bytes(8 << 20)
        eventually(lambda: proxy.metrics()["connections_resumed_total"])


@pytest.fixture(scope="module")
def encrypted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[list[str], Files]]:
    home = tmp_path_factory.mktemp("tls")
    files = Files(home)
    settings = merged(files.settings("required"), {"tls": {"verify_clients": True}})
    with Cluster(home, nodes=1, settings=settings) as cluster:
        yield addresses_of(cluster.start()), files


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("", "Add --tls"),
        ("--tls", "with --cacert"),
        ("--cacert {authorities} --sni other.test", "with --sni"),
        ("--cacert {authorities}", "--cert and --key"),
        ("--insecure --cert {certificate} --key {key}", "using the node"),
    ],
)
def test_the_log_says_what_tls_needs(encrypted: tuple[list[str], Files], options: str, advice: str) -> None:
    addresses, files = encrypted
    with ProxyProcess(addresses, *options.format_map(vars(files)).split()) as proxy:
        logged(proxy, advice)


def test_it_uses_renewed_files_and_ignores_damaged_ones(
    encrypted: tuple[list[str], Files], tmp_path: Path
) -> None:
    (addresses, files), own = encrypted, tmp_path / "own.pem"
    trustme.CA().issue_cert("proxy.test").private_key_and_cert_chain_pem.write_to_path(own)
    with ProxyProcess(addresses, "--cacert", files.authorities, "--cert", own) as proxy:
        logged(proxy, "waiting for the cluster")
        files.authority.issue_cert("proxy.test").private_key_and_cert_chain_pem.write_to_path(own)
        proxy.wait_usable(1)
        own.write_text("damaged")
        logged(proxy, "the old ones stay in use")
        with proxy.client() as client:
            assert client.ping()


@pytest.mark.parametrize("version", [0, 1], ids=["0.6.0", "0.7.0"])
def test_a_node_refuses_an_old_proxy_with_the_remedy(node: Cluster, version: int) -> None:
    hello = wire.Hello(bytes(16), bytes(16), 1, 0, True, False, False, 0, 0, 0, b"", None, version=version)
    frames = (wire.HELLO, wire.encode(hello)), (wire.DATA, b"SET by-old-proxy 1\r\n")
    data = b"".join(wire.TO_NODE.pack(kind, len(body), 0, 0, 0) + body for kind, body in frames)
    with socket.create_connection((LOOPBACK, node.nodes[1].client_port), STOP_TIMEOUT_S) as link:
        link.sendall(wire.GREETING + data)
        assert link.recv(300).startswith(b"-ERR the proxy runs a release before 0.8.0. Upgrade it")
    eventually(lambda: "before 0.8.0. Upgrade it" in node.log_text(1))
    with node.client(1) as client:
        assert client.get("by-old-proxy") is None


def test_it_exits_if_its_address_is_a_redis() -> None:
    with socket.create_server((LOOPBACK, 0)) as server:
        server.settimeout(STOP_TIMEOUT_S)
        with ProxyProcess([f"{LOOPBACK}:{server.getsockname()[1]}"]) as proxy, server.accept()[0] as probe:
            probe.sendall(b"-ERR Protocol error: invalid multibulk length\r\n")
            assert proxy.process.wait(STOP_TIMEOUT_S) == 2
            assert "does not know proxies. It may be a Redis" in proxy.log().splitlines()[-1]
