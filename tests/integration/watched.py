"""A cluster and a real Prometheus that many tests share, because Prometheus needs seconds for its start.

A test causes a fault, and calls `expect`. Afterwards `heal` gives each node its first configuration back.
"""

import json
from collections.abc import Mapping
from typing import Final

from respraft.cli.survey import survey
from respraft.monitoring.diagnosis import Diagnosis, judge
from tests.integration.cluster import Cluster
from tests.integration.commands import address
from tests.integration.eventually import eventually
from tests.integration.prometheus import Prometheus
from tests.support.addresses import parse_server


class Watched:
    """Three ready nodes, and the Prometheus that scrapes them."""

    def __init__(self, cluster: Cluster, monitor: Prometheus) -> None:
        self.cluster: Final = cluster
        self.monitor: Final = monitor
        self._changed: set[int] = set()

    def restart(
        self, node_id: int, environment: Mapping[str, str] | None = None, **settings: Mapping[str, int | str]
    ) -> None:
        """Start a node again with these variables and settings, and wait until it listens."""
        node = self.cluster.nodes[node_id]
        if node.alive:
            self.cluster.kill(node_id)
        self._changed.add(node_id)
        node.environment = environment or {}
        self.cluster.configure(node_id, **settings)
        self.cluster.launch(node_id)
        self.cluster.wait_listening(node_id)

    def expect(self, finding: str, alert: str = "", *, through: int = 1, **labels: str) -> Diagnosis:
        """Wait until `respraft status` and the status page of a node have a finding, and an alert fires."""

        def verdict_with_finding() -> Diagnosis | None:
            verdict = judge(survey(parse_server(address(self.cluster, through))))
            return verdict if finding in " ".join(verdict.findings) else None

        def page_has_finding() -> bool:
            return finding in " ".join(json.loads(self.cluster.http(through, "/status.json")[1])["findings"])

        verdict = eventually(verdict_with_finding, what=f"respraft status says {finding!r}")
        eventually(page_has_finding, what=f"the status page says {finding!r}")
        if alert:
            eventually(lambda: self.monitor.firing(alert, **labels), what=f"{alert} fires")
        return verdict

    def heal(self) -> None:
        """Restart the nodes that were changed, paused or ended, and wait until all are ready."""
        for node_id, node in self.cluster.nodes.items():
            if node_id in self._changed or node.paused or not node.alive:
                self.restart(node_id)
        self._changed.clear()
        self.cluster.wait_ready()
