"""Deliberate errors that leave a cluster on slow disks without a leader."""

from respraft.raft import election
from respraft.raft.backoff import Backoff
from respraft.replica.health import Health
from tests.simulation.mutations import Mutation

SLOW = {"nodes": 3, "slow_syncs": 7, "changes": 0.0, "wipes": 0.0}


def _no_wait_for_slow_voters():
    return [(Backoff, "awaits_votes", lambda self, tick: False)]


def _campaigns_while_it_writes():
    return [(election, "_is_electing", lambda state: False)]


def _stalled_nodes_abstain():
    def look(self, right=Health.look, **facts):
        right(self, **facts)
        self._core.abstain(bool(self.stall))

    return [(Health, "look", look)]


ELECTION_MUTATIONS = tuple(
    Mutation(breaks, 20, replacements, SLOW | overrides, shows="no leader on slow disks")
    for breaks, replacements, overrides in (
        ("a candidate waits only for its election timeout", _no_wait_for_slow_voters, {}),
        ("a node campaigns again before the votes are on disk", _campaigns_while_it_writes, {}),
        ("no node campaigns if all are stalled", _stalled_nodes_abstain, {"stalls": 0.4}),
    )
)
