"""The procedures of `respraft shard` pass all checks among disasters, and deliberate errors are found."""

from collections import Counter

import pytest

from tests.simulation.mutations import Mutation
from tests.simulation.mutations_procedures import PROCEDURE_MUTATIONS
from tests.simulation.procedures import ProcedureSimulation
from tests.simulation.simulation import TICKS, run_seed


def test_interrupted_procedures_leave_one_owner_and_all_writes() -> None:
    results = [run_seed(seed, kind=ProcedureSimulation) for seed in range(10)]
    for result in results:
        assert result.passed, "\n".join([f"seed {result.seed}", *result.last_events[-30:], result.failure])
    ran = sum([result.procedures for result in results], Counter[str]())
    assert ran.keys() >= {
        "create",
        "enable",
        "add",
        "remove",
        "repair",
        "resume",
        "interrupted",
        "set back",
        "old group",
    }
    assert run_seed(0, kind=ProcedureSimulation).trace_digest == results[0].trace_digest


@pytest.mark.release
@pytest.mark.parametrize("mutation", PROCEDURE_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_simulator_finds_the_mutation_of_ownership(mutation: Mutation) -> None:
    assert mutation.hunt(ticks=TICKS) is not None, f"not found in {mutation.seeds} seeds"
