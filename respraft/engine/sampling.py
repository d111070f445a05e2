"""Fair random choices: SRANDMEMBER, SPOP, HRANDFIELD and ZRANDMEMBER.

All nodes must draw the same. Python promises that for `random()` alone, not for functions such as `sample`.
"""

from collections.abc import Callable
from random import Random


def draw_positions(random: Random, size: int, count: int) -> list[int]:
    """Draw positions in a collection of `size` elements, in random order.

    Args:
        random: Has the randomness.
        size: At least 1.
        count: How many different positions to draw, or all. Negative: draw -count positions that may repeat.
    """
    draw = random.random
    if count < 0:
        return [int(draw() * size) for _ in range(-count)]
    moved: dict[int, int] = {}  # Shuffle the beginning of all positions. Only those that moved are kept.
    drawn = []
    for place in range(min(count, size)):
        other = place + int(draw() * (size - place))
        drawn.append(moved.get(other, other))
        moved[other] = moved.get(place, place)
    return drawn


def draw[E](random: Random, size: int, count: int, elements_at: Callable[[list[int]], list[E]]) -> list[E]:
    """Draw elements as `draw_positions` does; `elements_at` returns those at positions in ascending order."""
    positions = draw_positions(random, size, count)
    in_order = sorted(set(positions))
    found = dict(zip(in_order, elements_at(in_order), strict=True))
    return [found[position] for position in positions]
