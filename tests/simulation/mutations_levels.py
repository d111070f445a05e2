"""Deliberate errors in how old data opens (`replica/feature_level.py`). See `mutations.py`."""

from typing import Final

from respraft.replica.feature_level import LevelRaiser, LevelWait
from respraft.replica.replica import Replica
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_sharded import _edit
from tests.simulation.stopped import StoppedSimulation

SMALL: Final = {"nodes": 3, "clients": 5, "think_ms": 20, "loss": 0.0}

_WITHOUT_THE_ABSENT: Final = "else live_level(self._level_max)"

LEVEL_MUTATIONS: Final = tuple(
    Mutation(breaks, 30, replacements, SMALL, shows=shows, kind=StoppedSimulation)
    for breaks, replacements, shows in (
        (
            "a node at an old level accepts a peer of an old release",
            _edit(Replica.check_peer, "peer.level < live_level(self.identity.level)", "False"),
            "has a peer of level",
        ),
        (
            "an old level waits for all members",
            _edit(LevelRaiser.tick, _WITHOUT_THE_ABSENT, "else 0"),
            "a quorum does not raise",
        ),
        (
            "a quorum raises the level beyond what absent members may support",
            _edit(LevelRaiser.tick, _WITHOUT_THE_ABSENT, "else self._level_max"),
            "a quorum alone has gone",
        ),
        (
            "a node serves before it has applied the live level",
            _edit(LevelWait.__init__, "self.active = level < self._live", "self.active = False"),
            "clients at level",
        ),
    )
)
