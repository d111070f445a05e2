"""Real nodes whose index passes 2^32, whose term passes 2^31, and whose revisions are above 2^53."""

import subprocess
import sys

import pytest

from tests.integration.commands import address, done, respraft
from tests.integration.eventually import eventually
from tests.integration.test_backup import config
from tests.integration.test_membership import settled

RESTORE = """
import runpy, time
from respraft.backup import new_cluster
new_cluster.GAP_MIN, new_cluster.FIRST_TERM = {index} - 50, {term} - 2
time.time = lambda: 2**53 / 1e6
runpy.run_module("respraft", run_name="__main__")
"""


@pytest.mark.slow
@pytest.mark.parametrize(("index", "term"), [(1 << 32, 1 << 31)])
def test_an_old_cluster_works_and_status_warns_of_its_revisions(cluster, tmp_path, index, term):
    done("backup", address(cluster, 1), tmp_path / "backup")
    cluster.kill(*cluster.nodes)
    for node_id in cluster.nodes:
        cluster.wipe(node_id)
    program = [sys.executable, "-c", RESTORE.format(index=index, term=term)]
    subprocess.run([*program, "restore", tmp_path / "backup", "--config", config(cluster, 1)], check=True)
    cluster.start()
    eventually(lambda: all(settled(cluster, number, {1, 2, 3}) for number in (1, 2, 3)), what="three voters")
    tokens = [1 << 53]
    for _ in range(2):
        lost = cluster.leader()
        cluster.kill(lost)
        cluster.start(lost)
        with cluster.client(lost) as client:
            for _ in range(30):
                client.set("lock", "holder", ex=1000)
                tokens.append(client.execute_command("RAFT.REVISION", "lock"))
            assert client.execute_command("RAFT.IF", "lock", tokens[-1], "DEL", "lock") == 1
    status = cluster.status(lost)
    assert status["applied_index"] > index and status["term"] > term and tokens == sorted(set(tokens))
    assert cluster.http(lost, "/metrics")[0] == 200
    assert "2^53" in respraft("status", address(cluster, lost)).stdout
