"""A node serves and stops while all paths of its configuration hang, except for its data directory."""

import contextlib
import os
import signal
import tempfile
from pathlib import Path
from typing import Final

import pytest
import redis

from tests.integration.certificates import Files
from tests.integration.cluster import REPOSITORY, ClusterFactory
from tests.integration.eventually import eventually

HANGING_CALLS: Final = """
import io, os, time

MOUNT = os.environ["MOUNT"]

def hanging(real):
    def call(path=".", *args, **options):
        while (MOUNT in str(path) or str(path).endswith(".toml")) and os.access(MOUNT + "/down", os.F_OK):
            time.sleep(0.05)
        return real(path, *args, **options)
    return call

for name in "stat lstat statvfs listdir scandir open mkdir rename unlink".split():
    setattr(os, name, hanging(getattr(os, name)))
io.open = hanging(io.open)
"""


def test_a_hung_mount_costs_only_what_needs_it(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        mount = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # Short enough for a socket.
        secret, files = "s" * 32, Files(mount)
        (mount / "secret").write_text(secret)
        (tmp_path / "sitecustomize.py").write_text(HANGING_CALLS)
        paths = {"acl_file": "acl", "requirepass_file": "secret", "unixsocket": "socket"}
        settings = {
            "tls": files.settings("optional")["tls"],
            "client": {"tls": "optional"} | {key: str(mount / name) for key, name in paths.items()},
            "cluster": {"secret": "", "secret_file": str(mount / "secret")},
            "backup": {"directory": str(mount / "backups"), "interval_s": 1},
        }
        search = f"{tmp_path}:{os.environ.get('PYTHONPATH', REPOSITORY)}"
        environments = {1: {"MOUNT": str(mount), "PYTHONPATH": search}}
        cluster = make_cluster(nodes=1, settings=settings, environments=environments)
        cluster.launch(1)
        eventually(lambda: "saved all data" in cluster.log_text(1))
        client = stack.enter_context(cluster.client(1, password=secret))
        assert client.acl_save() and client.acl_load() and client.config_rewrite()
        assert all(client.pipeline().acl_save().acl_load().config_rewrite().execute())

        (mount / "down").touch()
        os.kill(cluster.pid(1), signal.SIGHUP)
        waiting = []
        for command in ("ACL SAVE", "ACL LOAD", "CONFIG REWRITE") * 3:
            other = stack.enter_context(cluster.client(1, password=secret, single_connection_client=True))
            other.connection.send_command(command)
            waiting.append(other.connection)
        for connection in waiting:
            with pytest.raises(redis.ResponseError, match="does not answer"):
                connection.read_response()
        eventually(lambda: cluster.log_text(1).count("Check its mount") == 6)
        with cluster.client(1, password=secret, ssl=True, ssl_ca_certs=str(files.authorities)) as new:
            assert new.set("a", 1) and new.info("everything")
        assert cluster.http(1, "/metrics")[0] == 200
        assert cluster.stop(1) == 0
        assert f"client.unixsocket ({mount}/socket) does not answer" in cluster.log_text(1)
