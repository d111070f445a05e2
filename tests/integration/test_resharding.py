"""Slots move between real groups while clients work, and nothing is lost, repeated or out of order."""

import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest
import redis

from respraft.cli.main import main
from respraft.cli.shard import groups as shard_groups
from respraft.keyspace.slots import slot_of
from respraft.sharding import plans
from respraft.sharding.tool import all_groups
from tests.chaos.proxy import Proxy, Rule
from tests.integration import wire
from tests.integration.clients import THINK_S
from tests.integration.cluster import STEADY, merged
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK


@pytest.fixture
def shard(capsys):
    def run(*words, code=0):
        assert main(["shard", *map(str, words), "--json"]) == code, capsys.readouterr()
        return json.loads(capsys.readouterr().out)

    return run


@pytest.fixture
def pair(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        yield groups.start().create("0-16383", "none")


@contextmanager
def working(*jobs):
    """Call each job again and again, with the number of its call, until the block has ended."""
    done = threading.Event()

    def repeat(job):
        calls = 0
        while not done.wait(THINK_S) or not calls:
            calls += 1
            job(calls)

    with ThreadPoolExecutor(len(jobs)) as threads:
        futures = [threads.submit(repeat, job) for job in jobs]
        try:
            yield
        finally:
            done.set()
        for future in futures:
            future.result()


def test_a_cluster_grows_in_place_and_shrinks_while_clients_work(tmp_path, shard):
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, second, third = groups.start().addresses()
        with groups[1].client(1) as plain:
            plain.mset({f"key:{number}": number for number in range(12_000)})
            plain.function_load("#!lua name=lib\nredis.register_function('one', function() return 1 end)")
            assert plain.execute_command("RAFT.ONCE", "early", 1, "INCR", "a") == 1
            plain.acl_setuser("ann")
        shard("enable", first)
        assert [shard("add", first, new)["group"] for new in (second, third, third)] == [2, 3, 3]
        client, tokens, counts = redis.RedisCluster(LOOPBACK, groups.port(1)), {}, {}

        def count(call):
            key = f"count:{call % 300}"
            counts[key] = counts.get(key, 0) + 1
            assert client.execute_command("RAFT.ONCE", "counter", call, "INCR", key) == counts[key]

        def lock(call):
            key = f"lock:{call % 300}"
            client.set(key, call, px=600_000)
            token = client.execute_command("RAFT.REVISION", key)
            assert token > tokens.get(key, 0)
            tokens[key] = token

        with client:
            with working(count, lock):
                assert len(shard("rebalance", first)["moves"]) == 2
                shard("drain", first, 3)
                shard("remove", first, 3)
                shard("drain", second, 1)
            assert {key: client.execute_command("RAFT.REVISION", key) for key in tokens} == tokens
        with groups[2].client(1) as plain:
            assert plain.dbsize() == 12_001 + len(tokens) + len(counts)
            assert plain.execute_command("RAFT.ONCE", "early", 1, "INCR", "a") == 1
            assert (plain.fcall("one", 0), plain.acl_users()) == (1, ["ann", "default"])
        with groups[1].client(1) as plain:
            assert plain.dbsize() == 0
        assert [(g["group"], g["slots"]) for g in shard("status", first)["groups"]] == [
            (1, ""),
            (2, "0-16383"),
        ]


def test_a_dry_run_counts_the_commands_that_sharding_would_refuse(tmp_path, shard):
    with Sharded(tmp_path, 1, nodes=1) as groups, groups.start()[1].client(1) as client:

        def work(_call):
            client.mget("{a}1", "{a}2")
            client.mget('"a"\\', b"\xff")
            client.pipeline().set("{a}1", 1).set("{a}2", 1).execute()
            client.pipeline().set("a", 1).set("b", 1).execute()
            client.execute_command("RAFT.ONCE", "id", 1, "PUBLISH", "a", "b")

        with working(work):
            found = shard("enable", *groups.addresses(), "--dry-run", "--seconds", 1)
        counts = {each["command"]: each["count"] for each in found["refused"]}
        assert counts.keys() == {"MGET", "EXEC", "RAFT.ONCE"}
        assert max(counts.values()) - min(counts.values()) <= 2 < found["commands"]
        assert client.info("cluster")["cluster_enabled"] == 0


def test_a_node_of_a_later_group_takes_no_keys_before_it_has_a_map(tmp_path):
    """MOVED may still name it, after it has lost its data."""
    with Sharded(tmp_path, nodes=1) as groups:
        node = groups[2].nodes[1]
        groups[2].configure(1, node={"group": 2})
        path = node.directory / "respraft.toml"
        for port in (node.client_port, node.peer_port, node.http_port):  # The group adds to them.
            path.write_text(path.read_text().replace(f":{port}", f":{port - 10}"))
        with groups.start()[2].client(1) as client:
            with pytest.raises(redis.exceptions.ClusterDownError, match="no sharded cluster yet"):
                client.set("a", "v")
            groups.create()
            assert client.set("a", "v")


@pytest.mark.quick
def test_a_pipeline_keeps_its_order_while_its_slot_moves_back_and_forth(pair, shard):
    first, key = pair.addresses()[0], "list"
    with pair[1].client(1) as client:
        client.rpush(key, *[0] * 3000)
    pushed = [0] * 3000

    def push(call):
        with socket.create_connection((LOOPBACK, pair.port(1)), 60) as stream:
            client, numbers = wire.Connection(stream), range(20 * call, 20 * call + 20)
            lines = [f"MULTI | RPUSH {key} {n} | EXEC | RPUSH b {n} | LINDEX b -1" for n in numbers]
            client.send(" | ".join(lines))
            for number in numbers:
                *_, done, _, last = [client.read() for _ in range(5)]
                assert last == b"%d" % number
                if isinstance(done, list):
                    pushed.append(number)
                    assert done == [len(pushed)]
                else:
                    assert "MOVED" in done or "EXECABORT" in done

    with working(push):
        for target in (2, 1) * 4:
            shard("move", first, "--slots", slot_of(key.encode()), "--to", target, "--max-pause", 0)
    with pair[1].client(1) as client:
        assert list(map(int, client.lrange(key, 0, -1))) == pushed


@pytest.mark.quick
def test_waiting_clients_are_told_when_their_slot_leaves(pair, shard):
    slot = slot_of(b"a")
    streams = [socket.create_connection((LOOPBACK, pair.port(1)), 60) for _ in range(4)]
    blocked, subscriber, caching, feed = map(wire.Connection, streams)
    blocked.send("BLPOP a 0")
    subscriber.send("SSUBSCRIBE a")
    caching.send("HELLO 3 | CLIENT TRACKING ON | GET a")
    feed.send("RAFT.WATCH *")
    for client in (subscriber, caching, caching, caching, feed):
        client.read()
    with pair[1].client(1) as client:
        eventually(lambda: client.info("clients")["blocked_clients"] == 1)
    shard("move", pair.addresses()[0], "--slots", slot, "--to", 2)
    assert f"MOVED {slot} {pair.addresses()[1]}" in blocked.read()
    assert subscriber.read() == [b"sunsubscribe", b"a", 0]
    assert "invalidate" in str(caching.read())
    assert f"[b'slots-given', 0, b'{slot}-{slot}']" in str(feed.read())
    for stream in streams:
        stream.close()


def test_a_large_slot_is_left_out_and_named_until_the_pause_is_allowed(pair, shard):
    first, slot = pair.addresses()[0], slot_of(b"a")
    with pair[1].client(1) as client:
        client.sadd("a", *range(30_000))
    assert shard("rebalance", first)["skipped"] == [slot]
    assert [each["slot_count"] for each in shard("status", first)["groups"]] == [8192, 8192]
    assert shard("drain", first, 1, code=1)["skipped"] == [slot]
    assert "has slots" in shard("remove", first, 2, code=2)["error"]
    assert shard("drain", first, 1, "--max-pause", 0)["skipped"] == []
    with pair[2].client(1) as client:
        assert client.scard("a") == 30_000 and client.sismember("a", 29_999)


def test_a_plan_outlives_its_program_and_the_leaders_of_both_groups(tmp_path, shard):
    with Sharded(tmp_path) as groups:
        groups.start().create("0-16383", "none")
        with groups[1].client(1) as client:
            pipeline = client.pipeline(transaction=False)
            for number in range(20_000):
                pipeline.set(f"key:{number}", number)
            pipeline.execute()
            client.execute_command(
                "RAFT.SHARD", "PLAN", '{"ranges": [{"first": 0, "last": 16383, "group": 2}]}'
            )
            for number, keys in ((1, 18_000), (2, 12_000)):
                survivor = groups[1].followers()[0]
                with groups[1].client(survivor) as source:
                    eventually(lambda keys=keys, source=source: source.dbsize() < keys)
                groups[number].kill(groups[number].leader())
        shard("drain", groups.addresses()[0], 1)
        with groups[2].client(groups[2].leader()) as client:
            assert client.dbsize() == 20_000 and client.get("key:777") == b"777"


@pytest.mark.parametrize("arrives", [False, True])
def test_a_plan_is_carried_out_although_the_node_that_gets_it_is_killed(
    tmp_path, shard, monkeypatch, arrives
):
    with Sharded(tmp_path) as groups:
        groups.start().create("0-16383", "none")
        send, alive = shard_groups.send, dict(groups[1].nodes)

        def killing(server, *args, **options):
            if len(alive) == 3:
                if arrives:
                    send(server, *args, **options)
                (victim,) = [each for each, node in alive.items() if node.client_port == server.port]
                groups[1].kill(victim)
                del alive[victim]
            send(server, *args, **options)

        monkeypatch.setattr(shard_groups, "send", killing)
        moved = shard("move", groups.addresses()[0], "--slots", "0-99", "--to", 2)["moves"]
        assert moved == [{"first": 0, "last": 99, "source": 1, "target": 2}] and len(alive) == 2
        shown = shard("status", groups.addresses()[1], code=1)["groups"]
        assert [each["slots"] for each in shown] == ["100-16383", "0-99"]


@pytest.mark.slow
def test_a_drain_ends_well_if_somebody_removes_its_group_at_once(pair, shard, monkeypatch):
    first, watch = pair.addresses()[0], plans.watch
    shard("move", first, "--slots", "0-9", "--to", 2)

    async def removing(tool, groups, title):
        groups = await watch(tool, groups, title)
        if not groups[2].map.ranges_of(2):
            shard("remove", first, 2)
        return await all_groups(tool, groups[1])

    monkeypatch.setattr(plans, "watch", removing)
    assert shard("drain", first, 2)["skipped"] == []


@pytest.mark.slow
def test_add_fails_clearly_if_group_1_has_forgotten_the_admission(tmp_path, shard, monkeypatch):
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().addresses()
        shard("enable", first)
        monkeypatch.setattr(shard_groups, "send", lambda *_args, **_options: None)
        assert "was it restored?" in shard("add", first, second, code=1)["error"]


def test_sentinel_is_served_until_a_second_group_has_slots_and_the_page_speaks_of_both(pair, shard):
    def page():
        figures = json.loads(pair[1].http(1, "/status.json")[1])
        return figures["works"], figures["headline"]

    with pair[1].client(1) as client:
        assert client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        shard("move", pair.addresses()[0], "--slots", "0-99", "--to", 2)
        with pytest.raises(redis.ResponseError, match="no single master"):
            client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    eventually(lambda: page()[1].startswith("All slots are served"))
    pair[2].kill(1)
    eventually(lambda: page() == (False, "100 of 16384 slots are down: those of group 2."))


def test_a_draining_node_sends_its_clients_to_the_leader_once_two_groups_have_slots(tmp_path, shard):
    settings = merged(STEADY, {"node": {"drain_ms": 60_000}})
    with Sharded(tmp_path, nodes=2, settings=settings) as groups, ThreadPoolExecutor(1) as thread:
        group = groups.start().create()[1]
        old = group.leader()
        moved = f"3300 {LOOPBACK}:{groups.port(1, *group.others(old))}"
        with group.client(old) as client:
            blocked = thread.submit(client.blpop, "b")
            eventually(lambda: client.info("clients")["blocked_clients"])
            group.nodes[old].process.terminate()
            assert moved in str(blocked.exception())
            pipeline = client.pipeline(transaction=False)
            for _ in range(20):
                pipeline.set("b", 1)
            assert all(moved in str(reply) for reply in pipeline.execute(raise_on_error=False))
            with group.client(old) as late, pytest.raises(redis.ResponseError, match=moved):
                late.set("b", 1)
            assert client.dbsize() == 0
            shard("drain", groups.addresses()[1], 2)
            assert eventually(lambda: pipeline.set("b", 1).execute(raise_on_error=False) == [True])


@pytest.mark.parametrize("event", ["leader stops", "follower stops", "leader is removed"])
def test_other_groups_know_that_a_node_leaves_before_it_redirects(tmp_path, event):
    """After MOVED, GLIDE asks all nodes. If their answers tie, it holds all commands for half a second."""

    def listed():
        return [node[1] for node in other.execute_command("CLUSTER", "SLOTS")[0][2:]]

    settings = merged(STEADY, {"node": {"drain_ms": 60_000}})
    with (
        closing(Proxy(0)) as network,
        ThreadPoolExecutor(2) as threads,
        Sharded(tmp_path, nodes=2, settings=settings, between=lambda n: network.open(n.peer_port)) as groups,
    ):
        group = groups.start().create()[1]
        leader, [follower] = group.leader(), group.followers()
        leaves, stays = (follower, leader) if event == "follower stops" else (leader, follower)
        with group.client(leaves) as client, group.client(stays) as admin, groups[2].client(1) as other:
            eventually(lambda: listed() == [groups.port(1, leader), groups.port(1, follower)])
            blocked = threads.submit(client.blpop, "b")
            eventually(lambda: client.info("clients")["blocked_clients"])
            network.set([(0, 0)], Rule(delay_s=0.03))  # Links between groups name no nodes.
            if event == "leader is removed":
                removal = threads.submit(admin.execute_command, "RAFT.NODE", "REMOVE", leaves)
            else:
                group.nodes[leaves].process.terminate()
            assert isinstance(blocked.exception(), redis.exceptions.MovedError)
            master, *replicas = listed()
            assert master == groups.port(1, stays)
            assert removal.result() if event == "leader is removed" else not replicas


def test_a_draining_node_redirects_though_another_group_is_down(tmp_path):
    settings = merged(STEADY, {"node": {"drain_ms": 600_000}})
    with ThreadPoolExecutor(1) as thread, Sharded(tmp_path, nodes=2, settings=settings) as groups:
        group = groups.start().create()[1]
        with group.client(leader := group.leader()) as client:
            blocked = thread.submit(client.blpop, "b")
            eventually(lambda: client.info("clients")["blocked_clients"])
            groups[2].kill(1)
            groups[2].kill(2)
            group.nodes[leader].process.terminate()
            assert isinstance(blocked.exception(), redis.exceptions.MovedError)


def test_a_write_that_meets_the_removal_of_its_group_is_known_not_to_have_run(pair, shard):
    def write(_call):
        with pytest.raises((redis.exceptions.MovedError, redis.exceptions.ClusterDownError)):
            client.set("key", "value")

    with pair[2].client(1) as client, working(*[write] * 8):
        shard("remove", pair.addresses()[0], 2)
