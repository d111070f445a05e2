"""Clients on a Unix socket, of `respraft server` and of a node of the library."""

import stat
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import respraft
from examples.counter import Counter
from tests.integration.certificates import Files
from tests.integration.cluster import ClusterFactory, merged
from tests.integration.ports import LOOPBACK, free_ports


@pytest.fixture
def path() -> Iterator[Path]:
    """A path that is short enough, which one below `tmp_path` may not be."""
    with TemporaryDirectory() as directory:
        yield Path(directory, "s")


def connect(path: Path, password: str | None = None) -> redis.Redis:
    return redis.Redis(
        unix_socket_path=str(path), password=password, socket_timeout=60, retry=Retry(NoBackoff(), 0)
    )


def test_a_server_has_a_socket_as_redis_does(
    make_cluster: ClusterFactory, tmp_path: Path, path: Path
) -> None:
    own: dict[str, int | str] = {"unixsocket": str(path), "unixsocketperm": 770, "requirepass": "secret"}
    cluster = make_cluster(
        nodes=1, settings=merged(Files(tmp_path).settings("required"), {"client": own})
    ).start()
    cluster.kill(1)
    assert path.is_socket()
    cluster.start()
    assert stat.S_IMODE(path.stat().st_mode) == 0o770
    with connect(path) as client, pytest.raises(redis.AuthenticationError):
        client.get("k")
    with connect(path, "secret") as client:
        assert client.config_get("unixsocket*") == {"unixsocket": str(path), "unixsocketperm": "770"}
        with pytest.raises(redis.ResponseError, match="immutable"):
            client.config_set("unixsocketperm", "777")
        info = client.client_info()
        assert (info["flags"], info["addr"], info["laddr"]) == ("U", f"{path}:0", f"{path}:0")
        with client.monitor() as monitor:
            client.set("k", "v")
            seen = next(each for each in monitor.listen() if each["command"] == "SET k v")
        assert (seen["client_type"], seen["client_port"]) == ("unix", str(path))
    assert cluster.stop(1) == 0
    assert not path.exists()


@pytest.mark.quick
def test_a_node_of_the_library_needs_no_port_and_no_password(tmp_path: Path, path: Path) -> None:
    members = [respraft.Member(1, f"{LOOPBACK}:{free_ports(1)[0]}")]
    configuration = respraft.Configuration(
        id=1, directory=tmp_path, members=members, client_unixsocket=path, timeout_s=60
    )
    with respraft.Node(Counter(), configuration) as node, connect(path) as client:
        node.write(b"5")
        assert client.info()["tcp_port"] == 0
        assert client.config_get("port", "bind") == {"port": "0", "bind": ""}
    assert not path.exists()
