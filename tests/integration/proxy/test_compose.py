"""The commands of conf/compose-proxy.yaml, with a directory in place of their volume."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.integration.cluster import REPOSITORY, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.proxy.harness import ProxyProcess, addresses_of


@pytest.mark.requires_tool("redis-cli")
def test_the_application_may_start_before_its_proxy_and_outlives_it(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    text = (REPOSITORY / "conf/compose-proxy.yaml").read_text().replace("$$", "$")
    for directory in ("/run/respraft", "/run/secrets"):
        text = text.replace(directory, str(tmp_path))
    services = yaml.safe_load(text)["services"]
    words = services["proxy"]["command"].split()
    options = words[words.index("--unixsocket") : words.index("--http-listen")]
    cluster = make_cluster(nodes=1).start()
    cluster.client(1).config_set("requirepass", "secret")
    (tmp_path / "client_password").write_text("secret\n")

    command = services["application"]["command"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, process_group=0) as application:
        try:
            assert b"Could not connect" in application.stderr.readline()
            for _ in range(2):  # The first proxy is killed, and leaves its socket file.
                with (
                    ProxyProcess(addresses_of(cluster), *options) as proxy,
                    proxy.client(password="secret") as client,
                ):
                    client.delete("count")
                    eventually(lambda: client.get("count"))
        finally:
            os.killpg(application.pid, signal.SIGKILL)
