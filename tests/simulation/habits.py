"""What one life of a node does in its own way. None of it may change a reply or a stored row."""

import random
from dataclasses import dataclass
from typing import Final

from respraft.engine.effects import ALL_EFFECTS, NEW_EVENT
from tests.simulation import sizes
from tests.simulation.faults import Faults

EVERY_EFFECT: Final = ALL_EFFECTS | NEW_EVENT


@dataclass(frozen=True, slots=True)
class Habits:
    sizes: sizes.Sizes
    read_bytes_max: int
    gathered: int  # See `Faults`.
    looks: float  # See `Faults`. A node without looks writes its state only when production would.
    reads: float  # Share of turns after which the node runs reads of its own. Above 0, it also reads ahead.
    effects: int  # The kinds that it collects, besides those for its blocked clients.
    cold: float = 0.0  # Chance that lookups have come from the disk. It needs `gathered`.


def draw(faults: Faults, node_id: int, rng: random.Random) -> Habits:
    """Draw the habits of one life."""
    if not faults.own_sizes:
        return Habits(sizes.USUAL, 10_000 * (node_id % 3), faults.gathered, faults.looks, 0.0, ALL_EFFECTS)
    return Habits(
        sizes=sizes.Sizes(sizes.BY_NODE, rng),
        read_bytes_max=rng.choice((0, 0, 1_500, 6_000, 30_000, 32 << 20)),
        gathered=rng.choice((0, 4, 30, 300, 100_000)),
        looks=faults.looks * rng.choice((0.0, 0.1, 0.1, 1.0)),
        reads=rng.choice((0.0, 0.1, 0.4)),
        effects=rng.choice((0, 0, ALL_EFFECTS, EVERY_EFFECT, rng.getrandbits(16) & EVERY_EFFECT)),
        cold=rng.choice((0.0, 0.05, 0.3)),
    )
