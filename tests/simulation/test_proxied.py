"""Applications behind a proxy pass all checks of the simulator."""

import pytest

from tests.simulation.proxied.run import ProxiedSimulation
from tests.simulation.search import run_until
from tests.simulation.simulation import Result, run_seed


def test_proxied_applications_pass_all_checks() -> None:
    run_until({"replies": 60, "resumes": 4}, _run, lambda result: result.proxied, least=2)


@pytest.mark.slow
def test_each_kind_of_proxied_client_passes_all_checks() -> None:
    wanted = dict.fromkeys(("departures with writes in doubt", "invalidations", "keyspace events"), 4)
    run_until(wanted, lambda seed: _run(100 + seed), lambda result: result.proxied, least=8)


def _run(seed: int) -> Result:
    return run_seed(seed, kind=ProxiedSimulation)
