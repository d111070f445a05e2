"""Random choices are fair, and the same for the same randomness."""

from collections import Counter
from random import Random

import pytest

from respraft.engine.sampling import draw, draw_positions


@pytest.mark.parametrize("count", [1, 2, 5, 9])
def test_different_positions_are_drawn_fairly(count: int) -> None:
    random = Random(1)
    drawn = Counter[int]()
    for _ in range(5000):
        positions = draw_positions(random, 5, count)
        assert len(set(positions)) == len(positions) == min(count, 5)
        drawn.update(positions)
    fair = 5000 * min(count, 5) / 5
    assert all(0.9 * fair <= drawn[position] <= 1.1 * fair for position in range(5))


def test_the_order_is_random_too() -> None:
    random = Random(1)
    orders = Counter(tuple(draw_positions(random, 3, 3)) for _ in range(6000))
    assert len(orders) == 6
    assert min(orders.values()) > 850


def test_a_negative_count_lets_positions_repeat() -> None:
    positions = draw_positions(Random(1), 3, -1000)
    assert len(positions) == 1000
    assert set(positions) == {0, 1, 2}


def test_elements_come_in_the_order_in_which_they_were_drawn() -> None:
    letters = "abcdefgh"
    drawn = draw(Random(7), 8, -20, lambda positions: [letters[position] for position in positions])
    assert drawn == [letters[position] for position in draw_positions(Random(7), 8, -20)]
