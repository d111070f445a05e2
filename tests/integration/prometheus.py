"""A real Prometheus on loopback that scrapes the nodes of a cluster, with the rules of `conf/alerts.yml`."""

import json
import os
import re
import signal
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_ports

_ALERTS: Final = REPOSITORY / "conf/alerts.yml"

_CONFIGURATION: Final = """\
global: {{scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 250ms}}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: any-name
    static_configs: {targets}
"""


class Prometheus:
    """Asks a running Prometheus."""

    def __init__(self, port: int) -> None:
        self._port = port

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Return the series that an expression has now. Raises OSError while the server starts."""
        words = urllib.parse.urlencode({"query": expression})
        try:
            page = urllib.request.urlopen(f"http://{LOOPBACK}:{self._port}/api/v1/query?{words}", timeout=30)
        except urllib.error.HTTPError as error:
            with error:  # It holds the connection.
                raise
        with page:
            series: list[dict[str, Any]] = json.load(page)["data"]["result"]
        return series

    def firing(self, alert: str, **labels: str) -> set[str]:
        """Return the nodes for which an alert fires: "" if it is about the whole cluster."""
        wanted = {"alertname": alert, "alertstate": "firing", **labels}
        selector = ", ".join(f'{name}="{value}"' for name, value in wanted.items())
        found = self.query(f"ALERTS{{{selector}}}")
        return {series["metric"].get("instance", "") for series in found}


@contextmanager
def prometheus(cluster: Cluster | Sharded, directory: Path, *, twice: bool = False) -> Iterator[Prometheus]:
    """Run Prometheus until all nodes were scraped, and then until the end of the block.

    Conditions need not last: the rules are those of operators with `for: 0s`. With `twice`, each node is a
    second target too, under another name.
    """
    directory.mkdir()
    groups = cluster.groups if isinstance(cluster, Sharded) else {"": cluster}  # An empty label is none.
    targets = [
        {"targets": [f"{LOOPBACK}:{node.http_port}"], "labels": {"group": str(number), **name}}
        for number, group in groups.items()
        for node in group.nodes.values()
        for name in [{}, {"instance": f"twin:{node.http_port}"}][: 1 + twice]
    ]
    (directory / "prometheus.yml").write_text(_CONFIGURATION.format(targets=json.dumps(targets)))
    rules = re.sub(r"\bfor: \w+", "for: 0s", _ALERTS.read_text(encoding="utf-8"))
    (directory / "alerts.yml").write_text(rules, encoding="utf-8")
    (port,) = free_ports(1)
    with (directory / "output.txt").open("wb") as output:
        process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={directory / 'prometheus.yml'}",
                f"--storage.tsdb.path={directory / 'data'}",
                "--scrape.discovery-reload-interval=100ms",
                f"--web.listen-address={LOOPBACK}:{port}",
            ],
            stdout=output,
            stderr=output,
        )
    server = Prometheus(port)

    def scrapes_all() -> bool:
        assert process.poll() is None, (directory / "output.txt").read_text()[-4000:]
        try:
            return len(server.query("up == 1")) == len(targets)
        except OSError:
            return False

    try:
        eventually(scrapes_all, what="Prometheus has scraped all nodes")
        yield server
    finally:
        if process.poll() is None:
            os.kill(process.pid, signal.SIGKILL)
        process.wait()
