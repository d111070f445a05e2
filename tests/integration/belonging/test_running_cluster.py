"""`restore` and `recover` found no second cluster beside one that runs."""

import shutil

import pytest

from tests.integration.certificates import Files
from tests.integration.cluster import Cluster, merged
from tests.integration.commands import address, done, refused, respraft
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_ports


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    home = tmp_path_factory.mktemp("saved")
    with Cluster(home, nodes=1) as cluster:
        done("backup", address(cluster.start(), 1), home / "backup")
    return home / "backup"


def config(cluster, node_id):
    return "--config", cluster.nodes[node_id].directory / "respraft.toml"


def assert_refused(*words, because="the cluster is running", **environment):
    line = refused(*words, **environment)
    assert because in line and "repair --rejoin" in line and "stop all nodes" in line


def test_each_form_is_refused_unless_the_flag_is_given(cluster, backup):
    lost = cluster.leader()
    cluster.kill(lost)
    assert_refused("recover", "--yes", *config(cluster, lost))
    cluster.wipe(lost)
    for form in ([backup], [backup.parent], [backup.parent, "--before", 5]):
        assert_refused("restore", *form, *config(cluster, lost))
    assert not cluster.nodes[lost].data.exists()
    done("restore", backup, *config(cluster, lost), "--even-if-running")


def test_the_password_and_the_certificates_of_the_node_are_used(make_cluster, backup, tmp_path):
    settings = merged(Files(tmp_path).settings("required"), {"client": {"requirepass": "a password"}})
    cluster = make_cluster(settings=settings).start()
    cluster.kill(3)
    assert_refused("restore", backup, *config(cluster, 3))
    outdated = "recover", *config(cluster, 3), "--requirepass", "outdated"
    assert_refused(*outdated)
    assert_refused(*outdated, RESPRAFT_CLUSTER_SECRET="an outdated secret", because="may be running")


def test_a_node_that_has_joined_asks_whom_it_knows_and_its_copy_asks_nobody(make_cluster, backup, tmp_path):
    cluster = make_cluster(nodes=2).start()
    joined = cluster.newcomer(3)
    with cluster.client(3) as client:
        client.execute_command("RAFT.CLUSTER", "JOIN", address(cluster, 1))
    cluster.stop(3)
    assert_refused("recover", "--yes", *config(cluster, 3))
    [follower] = cluster.followers()
    assert_refused("restore", backup, *config(cluster, 3), "--join", address(cluster, follower))
    shutil.copytree(joined.data, tmp_path / "copy")
    done("recover", "--yes", "--dir", tmp_path / "copy", "--port", *free_ports(1))


def test_the_peer_port_shows_a_member_whose_client_address_is_out_of_reach(make_cluster, backup):
    cluster = make_cluster(nodes=2).start()
    cluster.kill(2)
    _, file = config(cluster, 2)
    file.write_text(file.read_text().replace(address(cluster, 1), f"{LOOPBACK}:{free_ports(1)[0]}"))
    assert_refused(
        "restore", backup, "--config", file, because="peer port", RESPRAFT_CLUSTER_SECRET="an outdated secret"
    )


def test_a_minority_an_empty_node_and_a_hung_one_prevent_nothing(cluster, backup):
    cluster.kill(2, 3)
    cluster.wipe(2)
    cluster.launch(2)
    cluster.wait_listening(2)
    eventually(lambda: not cluster.status(1)["leader_id"])
    done("recover", "--yes", *config(cluster, 3))
    cluster.wipe(3)
    cluster.pause(1)
    ended = respraft("restore", backup, *config(cluster, 3))
    assert ended.returncode == 0 and f"no answer from {address(cluster, 1)}." in ended.stderr


def test_a_group_is_not_restored_beside_itself(tmp_path):
    with Sharded(tmp_path, 1, nodes=1) as groups:
        [running] = groups.start().addresses()
        done("shard", "create", running)
        done("backup", running, tmp_path / "saved")
        own = "--dir", tmp_path / "new", "--port", *free_ports(1)
        assert_refused("restore", tmp_path / "saved", *own, "--join", running)
        done("restore", tmp_path / "saved", *own)


def test_a_removed_node_is_not_recovered(cluster):
    removed = cluster.others(cluster.leader())[0]
    with cluster.client(removed) as client:
        client.execute_command("RAFT.NODE", "REMOVE", removed)
    cluster.kill(*cluster.living())
    assert "was removed from its cluster" in refused("recover", "--yes", *config(cluster, removed))
