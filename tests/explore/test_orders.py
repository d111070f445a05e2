"""No order of inputs breaks the Raft core within small bounds, and the search finds planted mistakes."""

from dataclasses import replace
from typing import Final

import pytest

from tests.explore.bounds import Event
from tests.explore.mistakes import MISTAKES
from tests.explore.order_scenes import ELECTION, ORDER_SCENES, READ
from tests.explore.orders import OrderSearch
from tests.explore.outcome import Fault, Outcome

pytestmark = pytest.mark.slow

STATES_MAX: Final = 150_000
FIRST_STATES: Final = 1_000
"""Of each scene, outside the stage `release`. They are the ones with the fewest steps."""

LOST: Final = "after a power loss"
STALE: Final = "a read runs at entry"
TWO_LEADERS: Final = "has two leaders"


def search(name: str, *more: Event, states_max: int = STATES_MAX) -> Outcome:
    scene = ORDER_SCENES[name]
    bounds = replace(scene.bounds, budget=(*scene.bounds.budget, *more))
    return OrderSearch(scene, bounds).run(lambda states: states >= states_max)


@pytest.mark.parametrize("scene", ORDER_SCENES)
def test_no_short_order_breaks_an_invariant(scene: str) -> None:
    search(scene, states_max=FIRST_STATES)


@pytest.mark.release
@pytest.mark.parametrize("scene", ORDER_SCENES)
def test_no_order_breaks_an_invariant(scene: str) -> None:
    assert search(scene).is_complete, "the scene has grown: does a new field belong in node_state.IGNORED?"


@pytest.mark.release
@pytest.mark.parametrize(
    ("mistake", "scene", "more", "shows"),
    [
        ("a follower commits before the leader's sync", "three", (), LOST),
        ("a follower commits before its own sync", "three", (), LOST),
        ("a commit counts entries that the leader has not written", "three", (), LOST),
        ("a write of replaced entries counts for their successors", "three", (), LOST),
        ("a restart forgets the vote", "rivals", (), TWO_LEADERS),
        ("a barrier is at the leader's commit index", "reads", (), STALE),
        ("reads run before an entry of the leader's term is committed", "reads", (ELECTION,), STALE),
        ("a follower commits an entry of an earlier term", "figure-8", (), LOST),
        ("entries of older terms are committed by counting", "figure-8", (), LOST),
        ("a write of entries counts for a snapshot", "snapshot", (ELECTION,), "(?s)^Assert.*InstallSnapshot"),
        ("a late pre-vote counts as a vote", "pre-vote-rivals", (), TWO_LEADERS),
        ("voters trust the log of a transfer's target", "transfer", (), "(?s)is committed.*TimeoutNow"),
        ("a leader vouches to any voter", "five", (), LOST),
        ("two votes elect a leader", "five-rivals", (), TWO_LEADERS),
        ("voters change without a joint configuration", "three-to-one", (), "is committed"),
        ("a demoted node still counts", "two-demoted", (), LOST),
        ("voters change without a joint configuration", "switch", (), "is committed"),
        ("the leader and the asking node always count as a majority", "three-to-one", (READ,), STALE),
    ],
)
def test_the_search_finds_the_mistake(mistake: str, scene: str, more: tuple[Event, ...], shows: str) -> None:
    with MISTAKES[mistake].active(), pytest.raises(Fault, match=shows):
        search(scene, *more)


def test_a_fault_names_the_steps_that_lead_to_it() -> None:
    with MISTAKES["a follower commits before the leader's sync"].active(), pytest.raises(Fault) as found:
        search("three")
    assert str(found.value).splitlines()[1:] == [
        "   1. n1 proposes a write",
        "   2. n2 receives AppendRequest sender=1 term=2 base_index=2 base_term=2 commit_index=2 "
        "entries=3/2 vouched_index=3",
        "   3. n2 syncs its log",
    ]


def test_a_search_that_is_cut_off_says_so() -> None:
    scene = ORDER_SCENES["three"]
    assert OrderSearch(scene, scene.bounds).run(lambda states: states >= 10) == (10, False)
