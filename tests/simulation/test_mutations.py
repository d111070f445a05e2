"""Tests of the checkers: the simulator finds each deliberate error within a stated number of seeds.

The search starts with a seed that is known to find the error. A change of the simulator may move this seed.
Then the search takes longer, until you run `python -m tests.simulation --refresh-seeds`.

Rare errors take longer than all others together. `make mutations` also runs these.
"""

import faulthandler
import os
import re
from typing import Final

import pytest

from tests.simulation.__main__ import ALL_MUTATIONS
from tests.simulation.mutations import MUTATIONS, Mutation
from tests.simulation.mutations_clock import CLOCK_MUTATIONS
from tests.simulation.mutations_commands import COMMAND_MUTATIONS
from tests.simulation.mutations_distance import DISTANCE_MUTATIONS
from tests.simulation.mutations_elections import ELECTION_MUTATIONS
from tests.simulation.mutations_local import LOCAL_MUTATIONS, WORKERS, with_dry_runs
from tests.simulation.mutations_long import LONG_MUTATIONS
from tests.simulation.mutations_quorums import QUORUM_MUTATIONS
from tests.simulation.mutations_requests import REQUEST_MUTATIONS
from tests.simulation.mutations_states import STATE_MUTATIONS
from tests.simulation.mutations_suspects import SUSPECT_MUTATIONS
from tests.simulation.simulation import TICKS

RARE_TOO: Final = os.environ.get("RARE_MUTATIONS") == "1"


def test_every_mutation_applies_to_the_source() -> None:
    for mutation in ALL_MUTATIONS:
        with mutation.active():  # It raises if a replaced name or text is gone.
            pass


@pytest.mark.release
@pytest.mark.parametrize(
    "mutation",
    [
        *MUTATIONS,
        *STATE_MUTATIONS,
        *REQUEST_MUTATIONS,
        *COMMAND_MUTATIONS,
        *LOCAL_MUTATIONS,
        *LONG_MUTATIONS,
        *SUSPECT_MUTATIONS,
        *DISTANCE_MUTATIONS,
        *CLOCK_MUTATIONS,
        *ELECTION_MUTATIONS,
        *QUORUM_MUTATIONS,
    ],
    ids=lambda mutation: mutation.breaks,
)
def test_the_simulator_finds_the_mutation(mutation: Mutation) -> None:
    if mutation.rare and not RARE_TOO:
        pytest.skip("rare: `make mutations`")
    found = next(mutation.found([mutation.first], ticks=TICKS), None)
    if found is None:
        faulthandler.cancel_dump_traceback_later()  # A search is not hung: `mutation.seeds` bounds it.
        later = range(mutation.first + 1, mutation.first + mutation.seeds)
        found = next(mutation.found(later, ticks=TICKS), None)
    assert found, f"not found in {mutation.seeds} seeds"
    assert not re.search("(Attribute|Name|Type)Error", found.failure), "the mutation does not fit the code"


@pytest.mark.slow
def test_the_dry_runs_of_two_mutations_do_no_harm_by_themselves() -> None:
    harmless = Mutation("nothing", 1, lambda: [with_dry_runs(undone_at_the_limit=True)], WORKERS)
    assert harmless.hunt(ticks=TICKS) is None
