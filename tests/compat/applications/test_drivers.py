"""The programs of examples/clients: how each driver reaches another node when its own dies.

On Debian they need `php-cli php-redis php-predis ruby-redis gcc libhiredis-dev`. `test_nodejs.py` runs those
for Node.js, and `languages/` those for Java, Go and Rust.
"""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from glide_sync import GlideClient, GlideClientConfiguration, NodeAddress

from tests.compat.applications.counting import count_on
from tests.compat.applications.trial import Trial
from tests.integration.cluster import PATIENT, REPOSITORY, STEADY, Cluster, merged
from tests.integration.ports import LOOPBACK


def _python(source: str, _directory: Path) -> list[str]:
    return [sys.executable, source]


def _php(source: str, _directory: Path) -> list[str]:
    return ["php", source]


def _ruby(source: str, _directory: Path) -> list[str]:
    return ["ruby", source]


def _c(source: str, directory: Path) -> list[str]:
    subprocess.run(["gcc", source, "-o", directory / "program", "-lhiredis"], check=True)
    return [str(directory / "program")]


@pytest.mark.parametrize(
    ("name", "prepare"),
    [
        ("redis_py.py", _python),
        ("valkey_glide.py", _python),
        pytest.param("phpredis.php", _php, marks=pytest.mark.requires_tool("php")),
        pytest.param("predis.php", _php, marks=pytest.mark.requires_tool("php")),
        pytest.param("redis_rb.rb", _ruby, marks=pytest.mark.requires_tool("ruby")),
        pytest.param("hiredis.c", _c, marks=pytest.mark.requires_tool("gcc")),
    ],
)
def test_a_client_goes_on_when_the_leader_dies(
    trial: Trial, tmp_path: Path, name: str, prepare: Callable[[str, Path], list[str]]
) -> None:
    count_on(trial, prepare(str(REPOSITORY / "examples" / "clients" / name), tmp_path))


def test_a_standalone_client_of_glide_finds_one_master_among_all_nodes(tmp_path: Path) -> None:
    settings = merged(PATIENT, STEADY, {"client": {"follower_role": "replica"}})
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.start()
        addresses = [NodeAddress(LOOPBACK, node.client_port) for node in cluster.nodes.values()]
        client = GlideClient.create(GlideClientConfiguration(addresses, request_timeout=30_000))
        assert client.incr("count") == 1
        with cluster.client(cluster.leader()) as leader:
            assert leader.execute_command("RAFT.TRANSFER_LEADER") in (b"OK", True)
        assert client.incr("count") == 2
        client.close()
