"""No group of a sharded cluster is healthy while another one is down."""

from tests.integration.commands import address, in_process
from tests.integration.groups import Sharded
from tests.integration.monitoring.verdicts import page, status, wait_for_findings

DOWN = "Group 2, with 8192 slots, does not answer"


def test_status_names_a_group_that_hangs_lacks_its_quorum_or_is_dead(tmp_path):
    with Sharded(tmp_path) as sharded:
        sharded.start().create()
        own, other = sharded[1], sharded[2]

        def is_reported():
            wait_for_findings(own, DOWN, 1)
            assert not status(own, 1)["healthy"] and not page(own, 1)["works"]
            assert "another group is down" in in_process("status", address(own, 2)).stdout
            assert [own.http(each, "/readyz")[0] for each in own.nodes] == [200] * 3
            assert in_process("member", "can-stop", address(own, 3), 3).returncode == 0

        for node_id in other.nodes:
            other.pause(node_id)
        is_reported()
        for node_id in other.nodes:
            other.resume(node_id)
        wait_for_findings(own, DOWN, 0)
        other.kill(*other.followers())
        is_reported()
        other.kill(*other.living())
        is_reported()
        other.start()
        wait_for_findings(own, DOWN, 0)
