"""Lettuce's MasterReplica asks for the master once. After that, a node sees only its subscription."""

from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from tests.compat.applications.languages import java
from tests.compat.applications.languages.scenarios import add_sentinel_ports
from tests.compat.applications.trial import Trial
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.proxy.harness import addresses_of
from tests.integration.transfers import transfer

pytestmark = java.NEEDS_JAVA

VERSIONS: Final = ("6.2.7", "6.5.5", "7.9.0")
"""They send PSUBSCRIBE without a library name, PSUBSCRIBE with one, and SUBSCRIBE."""


@pytest.mark.parametrize("at_sentinel", [False, True])
@pytest.mark.parametrize("version", VERSIONS)
def test_lettuce_keeps_the_hold_when_the_nodes_have_forgotten_its_question(
    version: str, at_sentinel: bool, tmp_path: Path
) -> None:
    command = java.lettuce(version, tmp_path)
    with Cluster(tmp_path) as cluster:
        sentinels = add_sentinel_ports(cluster) if at_sentinel else addresses_of(cluster)
        with closing(Trial(cluster.start().wait_for_features(), tmp_path)) as trial:
            trial.start(*command, *sentinels)
            with cluster.client(1) as client:
                eventually(lambda: trial.all_run() and client.exists("connected"))
            cluster.kill(*cluster.nodes)
            with cluster.start().client(1) as client:
                eventually(lambda: any(each["sub"] + each["psub"] != "00" for each in client.client_list()))
            for node_id in cluster.nodes:
                with cluster.client(node_id) as client:
                    assert not [name for name in client.info("commandstats") if "sentinel" in name]
            assert transfer(cluster).was_long
