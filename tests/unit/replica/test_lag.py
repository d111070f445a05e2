"""The lag is never less than the time since which a node may lack writes, and hardly more."""

import math
from types import SimpleNamespace

import pytest

from respraft.raft.message import COUNT_MAX
from respraft.replica.lag import MARKS_MAX, PRECISION, Lag

LEARNER = 4


def marked(marks):
    """Return a node that has got each index for a question at that time."""
    core = SimpleNamespace(
        node_id=1, clock=SimpleNamespace(), log=SimpleNamespace(commit_index=0, stable_index=0)
    )
    lag = Lag(core, 1, print)
    for asked_ms, index in marks:
        core.clock.monotonic_ms = asked_ms + 100
        lag.on_answer((COUNT_MAX - 1, asked_ms), index)
    return lag


@pytest.mark.parametrize(
    ("index", "complete_ms"), [(4, -math.inf), (5, 2000), (7, 2000), (8, 4000), (9, 4000)]
)
def test_a_node_is_complete_as_of_the_last_question_whose_index_it_has(index, complete_ms):
    # The index 9 was vouched for and then replaced. 0 is a refusal, and the last answer is late.
    lag = marked([(1000, 5), (2000, 5), (3000, 9), (4000, 8), (5000, 0), (3500, 8)])
    lag.note(LEARNER, index)
    assert lag.complete_ms(LEARNER) == complete_ms


def test_old_marks_are_thinned_out_and_stay_precise():
    count = 20 * MARKS_MAX
    lag = marked([(200 * index, index) for index in range(1, count + 1)])
    assert len(lag._marks) <= MARKS_MAX
    for index in range(1, count, 97):
        lag.note(LEARNER, index)
        real_ms, told_ms = 200 * (count - index), 200 * count - lag.complete_ms(LEARNER)
        assert real_ms <= told_ms <= real_ms * (1 + 1.1 * PRECISION) + 200
