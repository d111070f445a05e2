"""A cluster is upgraded, grows to three groups and shrinks to two, while drivers work."""

import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import count, pairwise

import pytest
import redis

from respraft.cli.main import main
from respraft.compat import FEATURE_LEVEL
from tests.compat.applications.trial import NODE_SOURCES, PYTHON, Trial
from tests.fixtures.record import collections, send, strings
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK
from tests.integration.releases import plain_client, previous_code

FILLERS = 30_000

READS = {
    b"string": "GET",
    b"hash": "HGETALL",
    b"list": "LRANGE 0 -1",
    b"set": "SMEMBERS",
    b"zset": "ZRANGE 0 -1 WITHSCORES",
    b"stream": "XRANGE - +",
}


def contents(group):
    """Return the value and revision of each key, and the expire times of keys and fields."""
    values, times = {}, {}
    with plain_client(group, group.leader()) as client:
        ask = client.execute_command
        keys = [key for key in client.keys("*") if not key.startswith(b"work:")]
        fillers = client.pipeline(transaction=False)
        for key in keys:
            if key.startswith(b"filler:"):
                fillers.get(key)
                continue
            kind = client.type(key)
            name, *words = READS[kind].split()
            value, times[key] = ask(name, key, *words), client.pexpiretime(key)
            if kind == b"hash":
                times[key, "field"] = ask("HPEXPIRETIME", key, "FIELDS", 1, "element-0")[0]
            elif kind == b"stream":
                value = value, ask("XINFO", "GROUPS", key), ask("XPENDING", key, "group")
            values[key] = sorted(value) if kind == b"set" else value, ask("RAFT.REVISION", key)
        values |= zip([key for key in keys if key.startswith(b"filler:")], fillers.execute(), strict=True)
    return values, times


def upgraded(group, directory):
    for node in group.nodes.values():
        node.code = previous_code(directory)
    group.start()
    send(group, [*[each for name in "abc" for each in (*strings(name), *collections(name))]])
    send(group, [("SET", f"filler:{number}", number) for number in range(FILLERS)])
    before = contents(group)
    for node_id, node in group.nodes.items():
        assert group.stop(node_id) == 0
        node.code = REPOSITORY
        group.start(node_id)
    eventually(lambda: group.status(1)["feature_level"] == FEATURE_LEVEL)
    return before


@pytest.mark.parametrize("kills", [False, True])
def test_nothing_is_lost_or_repeated_and_no_token_falls(tmp_path, node_path, kills):
    with Sharded(tmp_path / "nodes", 3) as groups:
        values, times = upgraded(groups[1], tmp_path)
        groups[2].start()
        groups[3].start()
        ports = [node.client_port for node in groups[1].nodes.values()]
        first = ",".join(f"{LOOPBACK}:{port}" for port in ports)
        began_s, trial, stop = time.monotonic(), Trial(groups[1], tmp_path), tmp_path / "stop"
        assert main(["shard", "enable", first]) == 0
        try:
            urls, environment = trial.urls, {"STOP": str(stop), "NODE_PATH": node_path}
            programs = [
                trial.start(*command, *urls, environment=environment)
                for command in (
                    (*PYTHON, "tests.compat.applications.resharding_work"),
                    ("node", str(NODE_SOURCES / "resharding.js")),
                )
            ]
            trial.wait_for_notes(200)
            for new in groups.addresses()[1:]:
                assert main(["shard", "add", first, new]) == 0
            victims = (groups[1 + turn % 3] for turn in count())
            with ThreadPoolExecutor(1) as operator:
                for words in (["rebalance", first], ["drain", first, "3"]):
                    done, killed = operator.submit(main, ["shard", *words]), 0
                    while kills and not done.done() and killed < 3:
                        trial.wait_for_notes(len(trial.notes()) + 20)
                        group, killed = next(victims), killed + 1
                        group.kill(leader := group.leader())
                        group.start(leader)
                    assert done.result() == 0 and bool(killed) == kills
            assert contents(groups[3]) == ({}, {})  # After its removal, it refuses KEYS.
            assert main(["shard", "remove", first, "3"]) == 0
            stop.touch()
            assert [program.wait(60) for program in programs] == [0, 0], trial.output()
        finally:
            trial.close()
        took_ms = 1000 * (time.monotonic() - began_s)

        parts = [contents(groups[number]) for number in (1, 2)]
        assert sum(len(own) for own, _ in parts) == len(values)
        assert parts[0][0] | parts[1][0] == values
        for name, at_ms in (parts[0][1] | parts[1][1]).items():
            assert times[name] <= at_ms <= times[name] + (took_ms if times[name] > 0 else 0), name
        with redis.RedisCluster(LOOPBACK, ports[0], decode_responses=True) as client:
            check_notes(trial.notes(), client, may_fail=kills)


def check_notes(notes, client, *, may_fail):
    seen = defaultdict(lambda: defaultdict(list))
    for kind, place, value in (note.split() for note in notes if not note.startswith("error")):
        seen[kind][place].append(value)
    assert may_fail or [note for note in notes if note.startswith("error")] == []
    assert seen.keys() == {"count", "token", "queued", "done"}
    for place, counts in seen["count"].items():
        assert sorted(map(int, counts)) == list(range(1, 1 + int(client.get(f"work:count:{place}"))))
        assert all(int(old) < int(new) for old, new in pairwise(seen["token"][place]))
        left = client.lrange(f"work:jobs:{place}", 0, -1)
        assert sorted(seen["done"][place] + left) == sorted(seen["queued"][place])
