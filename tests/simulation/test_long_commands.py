"""The simulator meets each fault at each step of a long write, each verdict, and bad entries."""

from functools import partial
from itertools import product

import pytest

from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.state_machine import Verdict
from tests.simulation.bad_entries import BadEntrySimulation
from tests.simulation.faults import BASIC
from tests.simulation.long_commands import FAULTS, Step
from tests.simulation.mutations_long import LONG
from tests.simulation.mutations_suspects import SHORT_OUTAGES
from tests.simulation.search import run_until
from tests.simulation.simulation import Result, run_seed


def _with_faults(seed: int, base=BASIC, **options) -> Result:
    overrides = {**LONG, "long_reads": 0.1, "long_faults": 0.3, "long_timeout_ms": (30_000, 20)[seed % 2]}
    return run_seed(seed, overrides=base | overrides, **options)


@pytest.mark.slow
def test_long_writes_with_faults_at_each_step_pass_all_checks():
    def seen(result):
        return [part for step_and_fault in result.long_faults for part in step_and_fault]

    run_until({*Step, *FAULTS}, partial(_with_faults, ticks=250), seen, least=2)


@pytest.mark.release
def test_each_fault_at_each_step_passes_all_checks():
    wanted = {*product(Step, FAULTS), *Verdict} - {Verdict.ENDED_NODE}
    run_until(wanted, partial(_with_faults, base={}), lambda result: [*result.long_faults, *result.verdicts])


@pytest.mark.slow
def test_clusters_with_bad_entries_pass_all_checks():
    def seen(result):
        return {"rulings": sum(result.suspects[ruling.name] for ruling in Ruling)}

    overrides = BASIC | SHORT_OUTAGES | {"nodes": 3, "changes": 0.0, "wipes": 0.0}
    run_until({"rulings": 2}, partial(run_seed, overrides=overrides, kind=BadEntrySimulation), seen, least=2)


@pytest.mark.release
def test_bad_entries_are_dropped_or_kept():
    run = partial(run_seed, kind=BadEntrySimulation)
    run_until({"DROP", "KEEP"}, run, lambda result: result.suspects, least=5)


@pytest.mark.release
def test_a_write_whose_workers_end_all_nodes_is_dropped():
    run = partial(run_seed, overrides=LONG, kind=BadEntrySimulation)
    run_until({Verdict.ENDED_NODE}, run, lambda result: result.verdicts)
