"""With a supervisor, real nodes get past an entry that hangs or crashes them, and lose no acknowledged write.

With ALL_BAD_ENTRIES=1, each defect runs in each place on each number of nodes, with the default watchdog.
`-s` then shows how long the cluster has taken.
"""

import contextlib
import json
import os
import re
import shutil
import sys
import threading
import time
from itertools import count, product

import pytest
import redis

from tests.integration.defects import plant
from tests.integration.eventually import eventually
from tests.integration.manual import commands_of
from tests.integration.releases import contents
from tests.integration.test_poison import send, status

ALL = os.environ.get("ALL_BAD_ENTRIES") == "1"

EACH_CASE = product(("spin", "abort", "allocate"), ("command", "upkeep"), ("1/3", "2/3", "3/3", "1/1"))

SOME_CASES = [
    ("spin", "command", "3/3"),
    ("abort", "command", "2/3"),
    ("allocate", "upkeep", "3/3"),
    ("spin", "upkeep", "1/3"),
    pytest.param("allocate", "command", "1/1", marks=pytest.mark.quick),
]


@pytest.fixture
def start(make_cluster, tmp_path, monkeypatch):
    plant(tmp_path, monkeypatch)

    def start(nodes, faulty=3):
        sound = {node_id: {"IS_SOUND": "1"} for node_id in range(faulty + 1, nodes + 1)}
        settings = {"storage": {"compare_interval_s": 1}} | ({} if ALL else {"node": {"watchdog_s": 2}})
        return make_cluster(nodes=nodes, settings=settings, environments=sound).start()

    return start


def supervised(cluster, condition, without=()):
    """Start each node that ends, until a condition holds."""

    def holds():
        for node_id in cluster.others(*cluster.living(), *without):
            cluster.launch(node_id)
        with contextlib.suppress(redis.RedisError, OSError):
            return condition()

    return eventually(holds, 180)


def ask(cluster, node_id, *command, **options):
    with cluster.client(node_id, decode_responses=True, **options) as client:
        return client.execute_command(*command)


def all_serve(cluster, without=()):
    return all(ask(cluster, each, "SET", "probe", 1, socket_timeout=1) for each in cluster.others(*without))


def findings(cluster, node_id):
    document = json.loads(status("--json", "-p", cluster.nodes[node_id].client_port).stdout)
    return " ".join(document.get("findings", []))


def assert_equal_replicas(cluster):
    """Wait until each node has found that all have the same rows."""

    def comparisons(node_id):
        return re.search(r'comparisons_total\{outcome="same"\} (\S+)', cluster.http(node_id, "/metrics")[1])[
            1
        ]

    before = {node_id: comparisons(node_id) for node_id in cluster.nodes}
    eventually(lambda: all(comparisons(node_id) != before[node_id] for node_id in cluster.nodes))
    for node_id in cluster.nodes:
        assert "differs" not in cluster.log_text(node_id)
        assert contents(cluster, node_id, databases=1) == contents(cluster, 1, databases=1)


@contextlib.contextmanager
def writing(cluster):
    """Write through all nodes. At the end, each acknowledged write must be there once."""
    acknowledged, numbers, ended = [], count(), threading.Event()

    def write(node_id):
        while not ended.wait(0.02):
            with contextlib.suppress(redis.RedisError):
                number = str(next(numbers))
                ask(cluster, node_id, "RPUSH", "written", number, socket_timeout=1)
                acknowledged.append(number)

    threads = [threading.Thread(target=write, args=(node_id,)) for node_id in cluster.nodes]
    for thread in threads:
        thread.start()
    try:
        eventually(lambda: len(acknowledged) > 10)
        yield
    finally:
        ended.set()
        for thread in threads:
            thread.join()
    written = ask(cluster, 1, "LRANGE", "written", 0, -1)
    assert set(acknowledged) <= set(written) and len(written) == len(set(written))


@pytest.mark.parametrize(("defect", "place", "share"), list(EACH_CASE) if ALL else SOME_CASES)
def test_the_cluster_serves_again_without_a_person(start, defect, place, share):
    faulty, nodes = map(int, share.split("/"))
    cluster = start(nodes, faulty)
    as_app = {"username": "app", "password": "any"}
    ask(cluster, nodes, "ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all")
    ask(cluster, nodes, "FT.CREATE", "books", "SCHEMA", "text", "TEXT")
    ask(cluster, nodes, "HSET", defect if place == "upkeep" else "book", "text", "words")
    command = ("APPEND", defect, "x") if place == "command" else ("PEXPIRE", defect, 200)
    with writing(cluster):
        began_s = time.monotonic()
        with contextlib.suppress(redis.RedisError):
            ask(cluster, nodes, *command, socket_timeout=1, **as_app)
        eventually(lambda: len(cluster.living()) < nodes, 120)
        supervised(cluster, lambda: all_serve(cluster))
        sys.stdout.write(f"{defect} in {place} on {share}: {time.monotonic() - began_s:.0f} s\n")

    pids = [cluster.pid(node_id) for node_id in cluster.nodes]
    is_kept = faulty < nodes
    assert ask(cluster, 1, "EXISTS", defect) == (is_kept and place == "command")
    work, user = ("APPEND", "app") if place == "command" else ("upkeep of the index books", "")
    named = rf"log entry (\d+) \({work}{user and ', user app'}\) has stopped {'some' if is_kept else 'all'}"
    index = eventually(lambda: re.search(named, ask(cluster, nodes, "RAFT.EVENTS")))[1]
    labels = f'command="{work}",entry="{index}",state="{"keep" if is_kept else "drop"}",user="{user}"'
    assert f"respraft_bad_entry{{{labels}}} 1.0" in cluster.http(nodes, "/metrics")[1]
    if share == "1/3":  # The cluster had a quorum all the time.
        assert ask(cluster, 1, "FT.SEARCH", "books", "*")
    elif place == "command":
        for node_id in cluster.nodes:
            with pytest.raises(redis.ResponseError, match="has hung or crashed a node"):
                ask(cluster, node_id, *command)
        assert ask(cluster, 1, "APPEND", "harmless", "x") == 1
    else:
        with pytest.raises(redis.ResponseError, match=f"log entry {index}"):
            ask(cluster, 1, "FT.SEARCH", "books", "*")
    assert_equal_replicas(cluster)
    assert [cluster.pid(node_id) for node_id in cluster.nodes] == pids


@pytest.mark.parametrize("accident", ["once", "pause"])
def test_a_kill_in_the_middle_of_an_entry_costs_one_worker(start, tmp_path, accident):
    cluster, key = start(1), f"{accident}:{tmp_path / 'kill'}"
    (tmp_path / "kill").touch()
    send(cluster, 1, ("INCR", "counter"), ("APPEND", key, "x"))
    cluster.wait(1)
    cluster.start()
    assert ask(cluster, 1, "MGET", "counter", key) == ["1", "x"]
    assert cluster.log_text(1).count("a worker has executed log entry") == 1
    assert "ERROR" not in cluster.log_text(1) and not (cluster.nodes[1].data / "suspects.json").exists()


def test_status_names_a_silent_member_and_the_command_that_ends_the_wait(start):
    cluster = start(3)
    cluster.stop(3)
    send(cluster, cluster.leader(), ("APPEND", "abort", "x"))
    advice = r"\(APPEND, user default\).* no word from node 3.* `(RAFT.SKIP (\d+) \d+)`"
    command, index = supervised(
        cluster, lambda: re.search(advice, findings(cluster, 1)), without=[3]
    ).groups()
    assert ask(cluster, 1, "PING") and cluster.http(1, "/readyz")[0] == 503
    with pytest.raises(redis.ResponseError, match=f"is blocked at entry {index} of term"):
        ask(cluster, 1, "RAFT.SKIP", index, 999)
    [(example, shown)] = commands_of("recovery.md")[2:]
    assert re.sub(r"\d+", "N", example).endswith(re.sub(r"\d+", "N", command))
    reply = supervised(cluster, lambda: ask(cluster, 1, *command.split()), without=[3])
    assert reply == shown.strip()
    assert (cluster.nodes[1].data / f"skipped-{index}.txt").read_text() == '"APPEND" "abort" "x"\n'
    supervised(cluster, lambda: all_serve(cluster))
    assert_equal_replicas(cluster)


@pytest.mark.parametrize("record", ["kept", "copied"])
def test_an_acknowledged_write_that_fails_in_a_replay_is_not_dropped(make_cluster, start, tmp_path, record):
    cluster, switch = make_cluster(nodes=1).start(), tmp_path / "fails"
    activity = cluster.nodes[1].data / "activity"
    shutil.copy(activity, tmp_path / "older")
    assert ask(cluster, 1, "APPEND", f"if:{switch}", "x") == 1
    cluster.kill(1)
    if record == "copied":  # Its shown index is too low, as after a power failure.
        (tmp_path / "older").replace(activity)
    switch.touch()
    supervised(cluster, lambda: "node 1 may have replied with it" in findings(cluster, 1))
    switch.unlink()
    assert supervised(cluster, lambda: ask(cluster, 1, "GET", f"if:{switch}")) == "x"


def deaths_by(cluster, *commands):
    """Send a pipeline to each node in turn, until all answer. Return how many have died, and an error."""
    deaths = answers = 0
    while answers < len(cluster.nodes):
        assert deaths < 6
        node_id = (deaths + answers) % len(cluster.nodes) + 1
        with cluster.client(node_id) as client, client.pipeline(transaction=False) as pipeline:
            for command in commands:
                pipeline.execute_command(*command)
            with pytest.raises(redis.RedisError) as error:
                pipeline.execute()
        if isinstance(error.value, redis.ResponseError):
            answers += 1
            continue
        cluster.wait(node_id)
        deaths, answers = deaths + 1, 0
        supervised(cluster, lambda: all_serve(cluster))
    return deaths, str(error.value)


@pytest.mark.parametrize(
    ("defect", "nodes", "in_entry", "deaths"),
    [
        ("abort", 3, False, 1),
        ("deadlock", 1, True, 1),
        ("allocate", 1, False, 1),
        ("kill", 1, True, 1),
        ("container", 1, False, 2),
    ],
)
def test_a_read_does_not_end_node_after_node(start, defect, nodes, in_entry, deaths):
    cluster, writes = start(nodes), [("INCR", "n")] if in_entry else []
    assert deaths_by(cluster, *writes, ("STRLEN", defect), *writes)[0] == deaths
    with pytest.raises(redis.ResponseError, match="quarantine" if defect == "deadlock" else "is refused"):
        ask(cluster, 1, "STRLEN", defect)
    assert "STRLEN" in json.loads(status("--json", "-p", cluster.nodes[1].client_port).stdout)["headline"]
    assert ask(cluster, 1, "STRLEN", "probe") == 1
    assert ask(cluster, 1, "INFO", "raft")["raft_long_reads"]["completed"] == 0


def test_a_long_write_does_not_end_its_container_for_ever(start):
    script = "for i = 1, 1e7 do end redis.call('APPEND', 'container', 'x')"
    deaths, error = deaths_by(start(1), ("EVAL", script, 0))
    assert deaths == 1 and "killed repeatedly" in error  # The supervisor has seen the other two.
