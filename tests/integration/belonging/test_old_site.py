"""The old site does not resume beside the cluster that has replaced it. No other cluster stops for that."""

import json
import re
import shutil
import time

import pytest
import redis

from respraft.bootstrap.succession import BREAK_S
from respraft.status.node_view import SILENT
from tests.integration.clocks import clock_ahead
from tests.integration.commands import address, done, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

MAIN, STANDBY = (1, 2, 3), 4
RECOVERED = "node 4 was recovered into a new cluster"
YEAR_S = 365 * 86400


def with_standby(cluster, learners=(STANDBY,)):
    cluster.start()
    for node_id in learners:
        cluster.newcomer(node_id)
        done("member", "add", address(cluster, 1), address(cluster, node_id), "--learner")
    with cluster.client(1) as client:
        client.set("before", "yes")
    for node_id in learners:
        assert ask(cluster, node_id, "GET", "before") == b"yes"
    return cluster


@pytest.fixture
def sites(make_cluster):
    return with_standby(make_cluster())


def config(cluster, node_id):
    return "--config", cluster.nodes[node_id].directory / "respraft.toml"


def ask(cluster, node_id, *command, **options):
    with cluster.client(node_id, **options) as client:
        try:
            return client.execute_command(*command)
        except redis.ResponseError as error:
            return str(error)


def recover(cluster, *flags, **environment):
    cluster.stop(STANDBY)
    done("recover", "--yes", *config(cluster, STANDBY), *flags, **environment)
    cluster.start(STANDBY)


def fail_over(cluster, **environment):
    cluster.kill(*[each for each in MAIN if each in cluster.nodes])
    recover(cluster, **environment)


def launch(cluster, *node_ids):
    for node_id in node_ids:
        cluster.launch(node_id)
    cluster.wait_listening(*node_ids)


def assert_refuses(cluster, *node_ids, **options):
    for node_id in node_ids:
        assert RECOVERED in ask(cluster, node_id, "SET", "lock", "old", "NX", **options)
        assert RECOVERED in ask(cluster, node_id, "GET", "before", **options)
        assert cluster.http(node_id, "/readyz")[0] == 503


def wait_for_refusal(cluster, *node_ids):
    for node_id in node_ids:
        eventually(lambda node_id=node_id: RECOVERED in cluster.http(node_id, "/readyz")[1])


def restart_in_turn(cluster):
    for node_id in MAIN:
        cluster.kill(node_id)
        cluster.start(node_id)


def reports_split_brain(cluster, node_id):
    return 'name="split_brain",severity="problem"} 1' in cluster.http(node_id, "/metrics")[1]


def assert_keeps_serving(cluster):
    for node_id in MAIN:
        eventually(lambda node_id=node_id: reports_split_brain(cluster, node_id))
        assert ask(cluster, node_id, "SET", "after", node_id) is True
        assert RECOVERED not in cluster.log_text(node_id)


def test_the_old_site_answers_not_one_command_and_remembers_that_while_its_successor_is_away(sites):
    fail_over(sites)
    launch(sites, *MAIN)
    assert_refuses(sites, *MAIN)
    said = respraft("status", address(sites, 1))
    assert said.returncode == 1 and RECOVERED in " ".join(said.stdout.split())
    assert re.findall(r"\[(\w+)\]", said.stdout) == ["no_cluster", "split_brain"]
    sites.kill(*MAIN, STANDBY)
    launch(sites, *MAIN)
    assert_refuses(sites, *MAIN)


def test_it_goes_on_with_its_data_when_the_recovered_member_is_removed(sites):
    fail_over(sites)
    launch(sites, *MAIN)
    remedy = ask(sites, 2, "GET", "before").split("`")[-4].split()
    sites.stop(STANDBY)
    eventually(lambda: sites.status(2)["leader_id"])
    done(*remedy[1:])
    sites.wait_ready(*MAIN)
    assert [ask(sites, each, "INCR", "n") for each in MAIN] == [1, 2, 3]
    sites.kill(*MAIN)
    assert ask(sites.start(), 1, "MGET", "before", "n") == [b"yes", b"3"]


def test_a_repaired_node_joins_the_successor_although_the_other_old_nodes_have_a_leader(sites):
    fail_over(sites)
    ask(sites, STANDBY, "SET", "lock", "new")
    launch(sites, *MAIN)
    wait_for_refusal(sites, *MAIN)
    sites.stop(1)
    done("repair", "--rejoin", "--yes", *config(sites, 1))
    assert ask(sites.start(1), 1, "GET", "lock") == b"new"
    assert [each["voter"] for each in sites.status(STANDBY)["members"]] == [True, False]
    assert_refuses(sites, 2, 3)


def test_it_refuses_when_it_learns_of_its_successor_after_a_rolling_restart(sites):
    fail_over(sites)
    sites.pause(STANDBY)
    sites.start(*MAIN)
    restart_in_turn(sites)
    with sites.client(1) as client, client.pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.get_message(timeout=60)
        sites.resume(STANDBY)
        wait_for_refusal(sites, *MAIN)
        with pytest.raises(redis.ConnectionError):
            subscriber.get_message(timeout=60)
    assert_refuses(sites, *MAIN)


def suspend(cluster, *node_ids, meanwhile=lambda: None):
    for node_id in node_ids:
        cluster.pause(node_id)
    end_s = time.monotonic() + BREAK_S
    meanwhile()
    time.sleep(max(0, end_s - time.monotonic()))


def resume(cluster, *node_ids):
    for node_id in node_ids:
        cluster.resume(node_id)


def test_an_old_site_that_was_only_suspended_answers_no_command_that_has_waited_for_it(sites):
    with sites.client(sites.leader()) as client:
        waiting = client.connection_pool.get_connection()
        suspend(sites, *MAIN, meanwhile=lambda: recover(sites, "--even-if-running"))
        waiting.send_command("SET", "lock", "old", "NX")
        resume(sites, *MAIN)
        with pytest.raises(redis.ResponseError, match=RECOVERED):
            waiting.read_response()
    assert_refuses(sites, *MAIN)


def test_a_suspended_node_serves_beside_a_quorum_that_has_kept_running(sites):
    sleeper = sites.others(sites.leader(), STANDBY)[0]
    suspend(sites, sleeper, meanwhile=lambda: recover(sites, "--even-if-running"))
    resume(sites, sleeper)
    assert_keeps_serving(sites)


def test_a_suspended_site_without_a_successor_goes_on(sites):
    suspend(sites, *MAIN, meanwhile=lambda: sites.kill(STANDBY))
    resume(sites, *MAIN)
    assert [ask(sites, each, "INCR", "n") for each in MAIN] == [1, 2, 3]


def test_one_node_that_kept_running_is_no_quorum(sites):
    survivor = sites.leader()
    restarted, dead = sites.others(survivor, STANDBY)
    sites.kill(restarted, dead)
    recover(sites, "--even-if-running")
    launch(sites, restarted)
    assert_refuses(sites, restarted, survivor)


@pytest.mark.requires_tool("faketime")
def test_a_cluster_that_kept_running_serves_through_rolling_restarts_whatever_the_clock_of_the_recovery(
    sites,
):
    sites.nodes[STANDBY].environment = clock_ahead(YEAR_S)
    recover(sites, "--even-if-running")
    sites.pause(STANDBY)
    restart_in_turn(sites)
    sites.resume(STANDBY)
    assert_keeps_serving(sites)
    restart_in_turn(sites)
    assert_keeps_serving(sites)


@pytest.mark.requires_tool("faketime")
def test_a_recovery_with_a_clock_that_was_ahead_counts(sites):
    fail_over(sites, **clock_ahead(YEAR_S))
    launch(sites, *MAIN)
    assert_refuses(sites, *MAIN)


def test_a_cluster_that_started_before_the_recovery_has_kept_running_without_ever_meeting_that_member(sites):
    sites.stop(STANDBY)
    sites.kill(*MAIN)
    sites.start(*MAIN)
    done("recover", "--yes", "--even-if-running", *config(sites, STANDBY))
    restart_in_turn(sites.start(STANDBY))
    assert_keeps_serving(sites)
    sites.kill(STANDBY)
    assert "[member_recovered]" in respraft("status", address(sites, 1)).stdout
    done("member", "remove", address(sites, 1), STANDBY)
    eventually(lambda: "[member_recovered]" not in respraft("status", address(sites, 1)).stdout)


def test_a_node_that_meets_the_successor_first_serves_once_it_meets_its_quorum(sites):
    recover(sites, "--even-if-running")
    sites.kill(1)
    sites.pause(2), sites.pause(3)
    launch(sites, 1)
    wait_for_refusal(sites, 1)
    sites.resume(2), sites.resume(3)
    sites.wait_ready(*MAIN)
    assert ask(sites, 1, "GET", "before") == b"yes"
    assert not (sites.nodes[1].data / "yielded.json").exists()


def test_a_recovered_copy_stops_no_cluster_even_at_the_addresses_of_another_member(sites):
    sites.kill(*MAIN, STANDBY)
    copy = sites.nodes[STANDBY].data
    shutil.rmtree(copy)
    shutil.copytree(sites.nodes[3].data, copy)
    done("recover", "--yes", *config(sites, STANDBY))
    sites.start(STANDBY).start(*MAIN)
    assert_keeps_serving(sites)


def test_a_recovery_without_the_addresses_of_the_member_counts_once_it_runs_there(sites):
    sites.kill(*MAIN, STANDBY)
    client, peer = (f"{LOOPBACK}:{port}" for port in free_ports(2))
    done("recover", "--yes", *config(sites, STANDBY), "--client-listen", client, "--peer-listen", peer)
    launch(sites.start(STANDBY), *MAIN)
    assert_refuses(sites, *MAIN)


def test_a_later_member_of_the_successor_tells_of_it(make_cluster):
    sites = with_standby(make_cluster(), learners=(STANDBY, 5))
    fail_over(sites)
    sites.stop(5)
    done(
        "repair",
        "--rejoin",
        "--even-if-whole",
        "--yes",
        "--contact",
        address(sites, STANDBY),
        *config(sites, 5),
    )
    sites.start(5).kill(STANDBY)
    launch(sites, *MAIN)
    assert_refuses(sites, *MAIN)


def test_without_a_secret_the_successor_is_found_although_its_password_has_changed(make_cluster):
    sites = with_standby(
        make_cluster(nodes=1, settings={"cluster": {"secret": ""}}), learners=(2, 3, STANDBY)
    )
    sites.kill(1, 2, 3)
    recover(sites)
    ask(sites, STANDBY, "CONFIG", "SET", "requirepass", "a new password")
    launch(sites, 1)
    assert_refuses(sites, 1)


def test_a_silent_member_has_not_kept_running_although_its_link_stays_open(sites):
    """A tunnel may keep the connections of a dead host open."""
    restarted, silent, survivor = MAIN
    sites.pause(silent)
    sites.kill(restarted)
    recover(sites, "--even-if-running")
    eventually(lambda: json.loads(sites.http(survivor, "/status.json")[1])["nodes"][1]["state"] == SILENT)
    launch(sites, restarted)
    wait_for_refusal(sites, restarted, survivor)


def test_the_first_recovery_counts_although_the_successor_was_recovered_again(make_cluster):
    sites = with_standby(make_cluster(nodes=1), learners=(2, 3, STANDBY))
    fail_over(sites)
    sites.newcomer(5)
    done("member", "add", address(sites, STANDBY), address(sites, 5))
    sites.kill(STANDBY, 5)
    sites.start(1)
    done("recover", "--yes", *config(sites, STANDBY))
    wait_for_refusal(sites.start(STANDBY), 1)
