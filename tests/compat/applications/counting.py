"""Checks that a client goes on counting when the leader dies."""

from collections.abc import Mapping
from typing import Final

from tests.compat.applications.trial import Trial
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

COUNTS: Final = 200


def count_on(trial: Trial, command: list[str], environment: Mapping[str, str] | None = None) -> None:
    """Run a program that counts for ever, and kill the leader after a while.

    The program gets the addresses of all nodes, the leader's first. It prints each reply.
    """
    leader = trial.cluster.leader()
    ports = [trial.cluster.nodes[node_id].client_port for node_id in (leader, *trial.cluster.others(leader))]
    trial.start(*command, *(f"{LOOPBACK}:{port}" for port in ports), environment=environment)

    def counts() -> list[int]:
        return [int(line) for line in trial.output().splitlines() if line.isdigit()]

    eventually(lambda: len(counts()) >= COUNTS, what="counts")
    trial.kill_leader()
    before = len(counts())
    eventually(lambda: len(counts()) >= before + COUNTS, what="counts after the leader has died")
    seen = counts()  # Once, because the program goes on counting.
    assert seen == sorted(set(seen)), "an acknowledged count was lost"
