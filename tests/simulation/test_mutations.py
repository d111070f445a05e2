"""Tests of the checkers: the simulator finds each deliberate error.

A search begins with the seed in `mutation_seeds.json`. If that is stale or missing, the search takes longer,
until you run `python -m tests.simulation --refresh-seeds`.

Rare errors take longer than all others together. `make mutations` also runs these.
"""

import json
import os
import re
from pathlib import Path
from typing import Final

import pytest

from tests.simulation import mutations
from tests.simulation.__main__ import ALL_MUTATIONS
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_local import WORKERS, with_dry_runs
from tests.simulation.mutations_long import REPLY_MUTATIONS
from tests.simulation.search import passed
from tests.simulation.simulation import TICKS

RARE_TOO: Final = os.environ.get("RARE_MUTATIONS") == "1"


def test_every_mutation_applies_to_the_source() -> None:
    for mutation in ALL_MUTATIONS:
        with mutation.active():  # It raises if a replaced name or text is gone.
            pass


@pytest.mark.parametrize("cache", [{}, {"nothing": 3}, {"nothing": 10**6}])
def test_a_search_tries_the_same_seeds_whatever_the_cache_has(
    cache: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mutations, "SEEDS_FILE", tmp_path / "seeds.json")
    mutations.SEEDS_FILE.write_text(json.dumps(cache))
    seeds = Mutation("nothing", 2, list).candidates()
    assert seeds[0] == cache.get("nothing", 0)
    assert set(seeds) >= set(range(2 * mutations.PATIENCE))


@pytest.mark.release
@pytest.mark.parametrize("mutation", ALL_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_simulator_finds_the_mutation(mutation: Mutation) -> None:
    if mutation.rare and not RARE_TOO:
        pytest.skip("rare: `make mutations`")
    found = mutation.hunt(ticks=TICKS)
    assert found, f"not found in {len(mutation.candidates())} seeds"
    assert not re.search("(Attribute|Name|Type)Error", found.failure), "the mutation does not fit the code"


@pytest.mark.release
@pytest.mark.parametrize("mutation", REPLY_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_run_that_finds_a_wrong_reply_passes_without_the_mutation(mutation: Mutation) -> None:
    found = mutation.hunt(ticks=TICKS)
    assert found
    passed(mutation.run(found.seed, ticks=TICKS))


@pytest.mark.release
def test_the_dry_runs_of_two_mutations_do_no_harm_by_themselves() -> None:
    harmless = Mutation("nothing", 1, lambda: [with_dry_runs(undone_at_the_limit=True)], WORKERS)
    with harmless.active():
        passed(harmless.run(0, ticks=TICKS))
