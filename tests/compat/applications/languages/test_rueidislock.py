"""A lock of rueidislock is cheap to hold, and safe even if attempts to take it time out."""

import subprocess

import pytest

from tests.compat.applications.languages import go, scenarios
from tests.integration.proxy.harness import addresses_of

pytestmark = pytest.mark.requires_tool("go")

KEYS = 3
"""A lock has so many. One script each takes, renews and releases a key."""


@pytest.mark.parametrize(("duration", "no_loop", "renewals"), [("1s", "false", 0), ("3s", "true", 1)])
def test_a_lock_without_rivals_does_not_write_in_a_loop(trial, duration, no_loop, renewals):
    """Without NoLoopTracking, the first renewal after 2.5 s starts a loop, as it does on Redis."""
    leader = trial.cluster.leader()
    [address] = addresses_of(trial.cluster, leader)
    subprocess.run([go.executable("hold"), address, duration, no_loop], check=True)
    with trial.cluster.client(leader) as client:
        assert client.info("commandstats")["cmdstat_evalsha"]["calls"] == KEYS * (2 + renewals)


def test_the_default_timeout_gives_no_lock_two_holders_behind_the_proxy(tmp_path, record_property):
    program = scenarios.Program("hasty-rueidis", [go.executable("workloads")], ["locks"])
    scenarios.through_faults_behind_the_proxy([program], tmp_path, record_property)
