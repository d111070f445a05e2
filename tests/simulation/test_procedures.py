"""The procedures of `respraft shard` pass all checks among disasters."""

from functools import partial

from tests.simulation.procedures import ProcedureSimulation
from tests.simulation.search import run_until
from tests.simulation.simulation import run_seed

run = partial(run_seed, kind=ProcedureSimulation)


def test_interrupted_procedures_leave_one_owner_and_all_writes() -> None:
    wanted = {"create", "enable", "add", "remove", "repair", "resume", "interrupted", "set back", "old group"}
    run_until(wanted, run, lambda result: result.procedures, least=5)


def test_a_seed_gives_the_same_trace_again() -> None:
    assert run(0).trace_digest == run(0).trace_digest
