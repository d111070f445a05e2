"""go-redis with redsync, rueidis with rueidislock, and redis-rs work with their default settings."""

import pytest

from tests.compat.applications.counting import COUNTS
from tests.compat.applications.languages import go, rust, scenarios
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of

pytestmark = pytest.mark.parametrize(
    "language",
    [
        pytest.param(go, id="golang", marks=pytest.mark.requires_tool("go")),
        pytest.param(rust, id="cargo", marks=pytest.mark.requires_tool("cargo")),
    ],
)


@pytest.mark.parametrize("route", scenarios.ROUTES)
def test_a_healthy_cluster_causes_no_error(language, route, tmp_path, record_property):
    scenarios.on_a_healthy_cluster(language.programs(), route, tmp_path, record_property)


def test_faults_do_no_damage_behind_the_proxy(language, tmp_path, record_property):
    scenarios.through_faults_behind_the_proxy(language.programs(), tmp_path, record_property)


def test_transfers_double_no_write_in_sentinel_mode(language, tmp_path, record_property):
    scenarios.through_transfers_in_sentinel_mode(language.programs(), tmp_path, record_property)


def test_the_example_counts_without_a_gap_when_its_node_dies(language, trial):
    def lines():
        return trial.output().split("\n")[:-1]

    def count_on():
        enough = len(lines()) + COUNTS
        eventually(lambda: trial.all_run() and len(lines()) >= enough, what="more counts")

    cluster = trial.cluster.wait_for_features()
    with ProxyProcess(addresses_of(cluster)) as proxy:
        trial.start(language.example(), f"{LOOPBACK}:{proxy.port}")
        count_on()
        cluster.kill(proxy.node_in_use(cluster))
        count_on()
        counts = lines()
    assert counts == [str(number + 1) for number in range(len(counts))]
