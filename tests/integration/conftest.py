"""Fixtures for tests of whole clusters. A test that fails shows what its nodes printed last."""

from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.cluster import PATIENT, STEADY, Cluster, ClusterFactory, merged
from tests.integration.prometheus import prometheus
from tests.integration.watched import Watched

_OUTPUT_SHOWN: Final = 4000
"""Characters of each node's output that a failure shows."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the nodes' last output to the report of a failure."""
    report = yield
    if report.failed and isinstance(item, pytest.Function):
        for cluster in _clusters(item.funcargs):
            for node_id in cluster.nodes:
                report.sections.append((f"node {node_id}", cluster.log_text(node_id)[-_OUTPUT_SHOWN:]))
    return report


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[ClusterFactory]:
    """Make clusters with settings of one's own; all are ended with the test."""
    factory = ClusterFactory(tmp_path)
    yield factory
    for made in factory.made:
        made.close()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three ready nodes with the default configuration, save that clients are patient."""
    with Cluster(tmp_path, settings=PATIENT) as cluster:
        yield cluster.start()


@pytest.fixture
def steady_cluster(make_cluster: ClusterFactory) -> Cluster:
    """Three ready nodes, whose leader stays."""
    return make_cluster(settings=STEADY).start()


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three ready nodes for all tests of a module: for tests that cause no faults and use their own keys.

    The leader stays, however busy the host is.
    """
    with Cluster(tmp_path_factory.mktemp("shared"), settings=merged(PATIENT, STEADY)) as cluster:
        yield cluster.start()


@pytest.fixture(scope="module")
def watched_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    """What `watched` gives to all tests of a module."""
    home = tmp_path_factory.mktemp("watched")
    with Cluster(home, settings=PATIENT) as cluster:
        for node_id in cluster.nodes:
            cluster.launch(node_id)
        with prometheus(cluster, home / "prometheus") as monitor:
            cluster.wait_ready()
            yield Watched(cluster.wait_for_features(), monitor)


@pytest.fixture
def watched(watched_cluster: Watched) -> Iterator[Watched]:
    """Three ready nodes and a real Prometheus. The nodes are healed after the test."""
    yield watched_cluster
    watched_cluster.heal()


def _clusters(fixtures: dict[str, Any]) -> list[Cluster]:
    found: list[Cluster] = []
    for value in fixtures.values():
        if isinstance(value, Cluster):
            found.append(value)
        elif isinstance(value, Watched) and value.cluster not in found:
            found.append(value.cluster)
        elif isinstance(value, ClusterFactory):
            found += value.made
    return found
