"""The last fault of some runs: all disks become slower than the election timeout, and the leader dies."""

from functools import partial
from typing import TYPE_CHECKING, Final

from respraft.raft.clock import PATIENCE_MS
from respraft.raft.ready import Role
from respraft.replica.health import RECOVERY_MS, STALL_MS

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode
    from tests.simulation.simulation import Simulation

SYNCS_MAX: Final = 30
"""A new leader must have committed an entry within the time of so many syncs. An election takes three."""

STAYS_SYNCS: Final = 2
"""Then it must lead for so many more."""

STALLS_ABOVE: Final = 5
"""With more `slow_syncs`, the nodes of runs with probes are so slow that they all count as stalled."""


def replace_leader(world: Simulation) -> None:
    """Require a leader that commits and stays, although the disks stay slow. Then end the fault."""
    faults, members = world.faults, world.members()
    sync_ms = faults.slow_syncs * faults.raft.election_timeout_ms
    all_stall = faults.stalls and faults.slow_syncs > STALLS_ABOVE
    if all_stall:
        sync_ms = STALL_MS + 500
    world.say(f"each sync takes {sync_ms} ms")
    for node in members:
        node.hangs.extra_us = 1000 * sync_ms
    if all_stall:
        _pass_ms(world, sync_ms + STALL_MS)
    everybody = world.rng.random() < 0.3
    for node in members:
        if node.up and (everybody or node.core.role is Role.LEADER):
            node.die("on a slow disk", killed=world.rng.random() < 0.5)
    world.wait(SYNCS_MAX * sync_ms + 2 * int(PATIENCE_MS), partial(_has_leader, members))
    terms = [node.core.term for node in members]
    _pass_ms(world, STAYS_SYNCS * sync_ms)
    _has_leader(members)
    assert terms == [node.core.term for node in members], "the leader on slow disks has not stayed"
    for node in members:
        node.hangs.end()
    _pass_ms(world, sync_ms)
    world.wait(sync_ms + 2 * RECOVERY_MS, lambda: world.liveness.recovered(members))


def _has_leader(members: list[SimulatedNode]) -> None:
    cores = [node.core for node in members if node.up]
    leaders = [core for core in cores if core.role is Role.LEADER and core.knows_commits]
    assert leaders and [core.leader for core in cores] == [leaders[0].node_id] * len(members), (
        f"no leader on slow disks: {[(core.node_id, core.role, core.term) for core in cores]}"
    )


def _pass_ms(world: Simulation, ms: int) -> None:
    world.schedule.run_until(world.schedule.now_us + 1000 * ms)
