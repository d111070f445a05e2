"""Each quorum commits after a restart at any stage of a membership change, and planted mistakes are found."""

import random
from typing import Final

import pytest

from tests.explore.mistakes import MISTAKES
from tests.explore.outcome import Fault
from tests.explore.quorum_scenes import QUORUM_SCENES
from tests.explore.quorums import check_cases
from tests.explore.stages import Stages

pytestmark = pytest.mark.slow

SAMPLE: Final = 250
"""Cases of a scene that has more. `make explore` runs all."""
SMALL_SAMPLE: Final = 10
"""The same outside the stage `release`."""

STUCK: Final = "a quorum commits nothing"
COUNTED: Final = "from another directory"


def check(scene: str, sample: int = SAMPLE) -> None:
    stages = Stages(QUORUM_SCENES[scene])
    cases = stages.cases()
    assert any(case.must_commit for case in cases)
    random.Random(0).shuffle(cases)
    check_cases(stages, cases, lambda count: count >= sample)


@pytest.mark.parametrize("scene", [each for each in QUORUM_SCENES if not each.startswith("5-replace")])
def test_a_quorum_that_returns_commits_in_a_few_cases(scene: str) -> None:
    """The scenes that are left out have so many cases that listing them takes long."""
    check(scene, SMALL_SAMPLE)


@pytest.mark.release
@pytest.mark.parametrize("scene", QUORUM_SCENES)
def test_a_quorum_that_returns_commits(scene: str) -> None:
    check(scene)


@pytest.mark.release
@pytest.mark.parametrize(
    ("mistake", "scene", "shows"),
    [
        ("an uncommitted entry proves a data directory wrong", "3-replace/stale-reused-id", STUCK),
        ("an uncommitted entry silences a candidate", "3-replace/stale-reused-id", STUCK),
        ("an uncommitted entry hides the address of a member", "3-replace/stale-removal", STUCK),
        ("an uncommitted entry hides the address of a member", "3-move/stale-removal", STUCK),
        ("a node dials only the likeliest address", "5-move/stale-move", STUCK),
        ("an uncommitted removal keeps a node from campaigning", "2-remove", STUCK),
        ("nobody compares data directories", "3-remove/lost-disk", COUNTED),
        ("a replacement gets the role that it asks for", "2-replace-learner/lost-disk", "learner has a vote"),
    ],
)
def test_the_search_finds_the_mistake(mistake: str, scene: str, shows: str) -> None:
    with MISTAKES[mistake].active(), pytest.raises(Fault, match=shows):
        check(scene)
