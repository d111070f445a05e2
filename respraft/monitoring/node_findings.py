"""Lets a node judge its own cluster, for its log and its metrics."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from respraft.config.memory import host_bytes
from respraft.monitoring.diagnosis import judge_on_node
from respraft.monitoring.finding_log import FindingLog
from respraft.node.node import ConsensusNode
from respraft.server.server import Server
from respraft.services.node_reports import views_by_links
from respraft.status.findings import Finding
from respraft.status.node_status import node_status, node_view


def of_server(server: Server) -> FindingLog:
    """Return the findings of a node that has the reports of the other members."""

    def find() -> Sequence[Finding]:
        status = server.stats.raft_status()
        return judge_on_node(server.stats.reports(status), status).found

    return _logged(server.node, find)


def of_library(node: ConsensusNode[Any], server: Server | None) -> FindingLog:
    """Return the findings of a library's node. Of the other members it knows only its links to them."""
    memory = host_bytes()

    def find() -> Sequence[Finding]:
        status = node_status(node, memory)
        # Without a server, a node does not test its readiness.
        own = replace(node_view(node, status), unready="") if server is None else server.stats.view(status)
        return judge_on_node(views_by_links(own, status.members, node.network.status()), status).found

    return _logged(node, find)


def _logged(node: ConsensusNode[Any], find: Callable[[], Sequence[Finding]]) -> FindingLog:
    return FindingLog(find, lambda: node.replica.readiness.draining or node.replica.membership.removed)
