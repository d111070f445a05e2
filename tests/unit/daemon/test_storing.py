"""A node that cannot store its settings says what keeps it from that."""

from respraft.compat import LIVE_LEVEL_MIN
from respraft.daemon.storing import while_storing
from tests.unit.replica.cluster import Cluster
from tests.unit.replica.test_feature_level import stop_all_and_start


def test_a_hold_below_the_live_level_is_named_in_place_of_the_work():
    cluster = Cluster(level=LIVE_LEVEL_MIN - 1)
    cluster.nodes[3].held_level = LIVE_LEVEL_MIN - 1
    stop_all_and_start(cluster, 3, 1, 2)
    assert while_storing(cluster.nodes[1].replica, "stores").startswith("node 3 holds the feature level")


def test_at_the_live_level_the_work_is_named():
    assert while_storing(Cluster().nodes[1].replica, "stores") == "stores"
