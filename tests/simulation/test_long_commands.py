"""The simulator meets each fault at each step of a long write, and each verdict."""

from itertools import product

import pytest

from respraft.replica.state_machine import Verdict
from tests.simulation.bad_entries import BadEntrySimulation
from tests.simulation.faults import WITHOUT_NEWER
from tests.simulation.long_commands import FAULTS, Step
from tests.simulation.mutations_long import LONG, REPLY_MUTATIONS
from tests.simulation.simulation import run_seed


@pytest.mark.slow
def test_each_fault_at_each_step_passes_all_checks():
    faults, verdicts = set(product(Step, FAULTS)), set(Verdict) - {Verdict.ENDED_NODE}
    for seed in range(40):
        overrides = {**LONG, "long_reads": 0.1, "long_faults": 0.3, "long_timeout_ms": (30_000, 20)[seed % 2]}
        result = run_seed(seed, overrides=overrides)
        assert result.passed, f"seed {seed}: {result.failure or result.undecided}"
        faults -= result.long_faults
        verdicts -= set(result.verdicts)
        if not faults and not verdicts:
            return
    pytest.fail(f"never seen: {faults | verdicts}")


@pytest.mark.slow
@pytest.mark.parametrize("mutation", REPLY_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_run_that_finds_a_wrong_reply_passes_without_the_mutation(mutation):
    result = run_seed(mutation.first, overrides={**WITHOUT_NEWER, **mutation.overrides})
    assert result.passed, result.failure or result.undecided


@pytest.mark.slow
def test_a_write_whose_workers_end_all_nodes_is_dropped():
    for seed in range(1, 40):
        result = BadEntrySimulation(seed, overrides=LONG).run()
        assert result.passed, f"seed {seed}: {result.failure or result.undecided}"
        if Verdict.ENDED_NODE in result.verdicts:
            return
    pytest.fail("no write has ended all nodes")
