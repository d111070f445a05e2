"""Applications behind a proxy pass all checks of the simulator, and it finds deliberate errors."""

import pytest

from tests.simulation.mutations import Mutation
from tests.simulation.mutations_proxied import PROXY_MUTATIONS
from tests.simulation.proxied.run import ProxiedSimulation
from tests.simulation.simulation import TICKS, run_seed


@pytest.mark.parametrize("seeds", [range(4), pytest.param(range(4, 20), marks=pytest.mark.slow)])
def test_proxied_applications_pass_all_checks(seeds: range) -> None:
    results = [run_seed(seed, kind=ProxiedSimulation) for seed in seeds]
    for result in results:
        assert result.passed, "\n".join([f"seed {result.seed}", *result.last_events[-30:]])
    # If too little happens, the checkers cannot find errors.
    assert sum(result.proxied["replies"] for result in results) > 30 * len(seeds)
    assert sum(result.proxied["resumes"] for result in results) > 2 * len(seeds)
    if len(seeds) > 10:  # Only some seeds have each kind of client.
        for name in ("departures with writes in doubt", "invalidations", "keyspace events"):
            assert sum(result.proxied[name] for result in results) >= len(seeds) / 2, name


@pytest.mark.slow
def test_the_same_seed_gives_the_same_trace_with_a_proxy() -> None:
    first, again = (run_seed(1, kind=ProxiedSimulation) for _ in range(2))
    assert first.trace_digest == again.trace_digest


@pytest.mark.release
@pytest.mark.parametrize("mutation", PROXY_MUTATIONS, ids=lambda mutation: mutation.breaks)
def test_the_simulator_finds_the_mutation_of_the_proxy(mutation: Mutation) -> None:
    assert mutation.hunt(ticks=TICKS) is not None, f"not found in {mutation.seeds} seeds"


def test_the_log_is_kept_for_a_node_that_fails_right_after_it_has_turned_ready() -> None:
    assert run_seed(99, kind=ProxiedSimulation).passed


def test_resumes_that_time_out_do_not_keep_the_log_overloaded() -> None:
    assert run_seed(484, kind=ProxiedSimulation).passed
