"""An import covers a whole Redis Cluster, finds the master of a Sentinel, and does its source no harm."""

import contextlib
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
import redis

from respraft.keyspace.slots import slot_of
from respraft.migration.psync import Replica
from respraft.migration.source import Source, SourceChanged
from tests.integration.background import Background
from tests.integration.cluster import Cluster
from tests.integration.commands import address, refused, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.redis import port_of, redis_server
from tests.integration.test_exact_import import AT_ONCE, importing, raw, url
from tests.support.addresses import parse_server

pytestmark = pytest.mark.requires_tool("redis-server")

LOW: Final = "{b}"
HIGH: Final = "{a}"
"""Hash tags of the first and of the second shard."""

LIBRARY: Final = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"


@pytest.fixture
def stack(tmp_path: Path) -> Iterator[contextlib.ExitStack]:
    """It closes before the test's directory is removed."""
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def place(shared_cluster: Cluster) -> str:
    return address(shared_cluster.wait_for_features(), 1)


@pytest.fixture
def copy(shared_cluster: Cluster, place: str) -> Iterator[Any]:
    """A client of the empty cluster."""
    with shared_cluster.client(1) as client:
        client.flushall()
        client.function_flush()
        yield client


def ask(server: Any, *words: object) -> Any:
    with raw(port_of(server)) as client:
        return client.execute_command(*words)


def redis_cluster(stack: contextlib.ExitStack, directory: Path) -> list[Any]:
    """Return two masters with half of the slots each, and one without slots."""
    nodes, buses = [], free_ports(3)
    for bus in buses:
        options = ("--cluster-enabled", "yes", "--cluster-port", str(bus), "--bind", LOOPBACK)
        nodes.append(stack.enter_context(redis_server(directory / str(bus), *AT_ONCE, *options)))
    for epoch, (node, slots) in enumerate(zip(nodes, [(0, 8191), (8192, 16383), ()], strict=True), 1):
        ask(node, "CLUSTER", "SET-CONFIG-EPOCH", epoch)
        if slots:
            ask(node, "CLUSTER", "ADDSLOTSRANGE", *slots)
    for at, node in enumerate(nodes):
        ask(node, "CLUSTER", "MEET", LOOPBACK, port_of(nodes[at - 1]), buses[at - 1])
    for node in nodes:
        eventually(lambda node=node: b"cluster_state:ok" in ask(node, "CLUSTER", "INFO"))
        eventually(lambda node=node: ask(node, "CLUSTER", "NODES").count(b"master") == 3)
    return nodes


def following(stack: contextlib.ExitStack, *words: object) -> Background:
    process = stack.enter_context(importing(*words))
    stack.callback(process.kill)
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        if "Up to date" in line:
            return process
        lines.append(line)
    raise AssertionError("".join(lines))


def switch(process: subprocess.Popen[str]) -> str:
    process.send_signal(signal.SIGINT)
    text, _ = process.communicate()
    assert process.returncode == 0, text
    return text


def test_all_masters_of_a_redis_cluster_are_followed_over_a_failover_and_verified(
    stack: contextlib.ExitStack, place: str, copy: Any, tmp_path: Path
) -> None:
    low, high, spare = redis_cluster(stack, tmp_path)
    ask(spare, "CLUSTER", "REPLICATE", ask(high, "CLUSTER", "MYID"))
    low.set(f"{LOW}flushed", 1)
    high.set(f"{HIGH}count", 1)
    eventually(lambda: spare.info().get("master_link_status") == "up")
    process = following(stack, "--verify-after", url(spare), place)
    assert copy.dbsize() == 2
    low.flushall()
    low.set(f"{LOW}new", 1)
    for master in (low, high):
        master.function_load(LIBRARY)
        master.function_delete("lib")
        master.function_load(LIBRARY)
    written = high.info()["master_repl_offset"]
    eventually(lambda: spare.info()["master_repl_offset"] >= written)
    ask(spare, "CLUSTER", "FAILOVER", "TAKEOVER")  # An election may time out on a busy host.
    eventually(lambda: high.info()["role"] == "slave")
    spare.incr(f"{HIGH}count")
    assert switch(process).endswith("Compared 2 keys of the source: no difference.\n")
    assert (copy.dbsize(), copy.get(f"{HIGH}count"), copy.fcall("one", 0)) == (2, b"2", 1)
    copy.delete(f"{HIGH}count")
    ended = respraft("import", "--verify", url(low), place)
    assert ended.returncode == 3 and "Found 1: key that only the source has" in ended.stdout


def test_a_slot_that_moves_ends_an_import_and_prevents_the_next(
    stack: contextlib.ExitStack, place: str, copy: Any, tmp_path: Path
) -> None:
    low, _, new = redis_cluster(stack, tmp_path)
    slot, low_id, new_id = slot_of(LOW.encode()), ask(low, "CLUSTER", "MYID"), ask(new, "CLUSTER", "MYID")
    process = following(stack, url(low), place)
    ask(new, "CLUSTER", "SETSLOT", slot, "NODE", new_id)  # No replication stream tells of this.
    text, _ = process.communicate()
    assert process.returncode == 1 and f"slot {slot} of the Redis Cluster" in text
    eventually(lambda: b" %d\n" % slot in ask(low, "CLUSTER", "NODES"))
    new.set(LOW, 1)
    ask(low, "CLUSTER", "SETSLOT", slot, "IMPORTING", new_id)
    ask(new, "CLUSTER", "SETSLOT", slot, "MIGRATING", low_id)
    ended = respraft("import", "--yes", "--until-equal", url(low), place)
    assert ended.returncode == 1 and "resharding" in ended.stderr and copy.dbsize() == 0


def test_the_master_of_a_sentinel_is_followed_over_a_failover(
    stack: contextlib.ExitStack, place: str, copy: Any, tmp_path: Path
) -> None:
    master, replica = [stack.enter_context(redis_server(tmp_path / name, *AT_ONCE)) for name in "ab"]
    replica.replicaof(LOOPBACK, port_of(master))
    eventually(lambda: replica.info()["master_link_status"] == "up")
    for server in (master, replica):
        ask(server, "ACL", "SETUSER", "mover", "on", ">secret", "+psync", "+replconf", "+ping", "+info")
    port, unused = free_ports(2)
    lines = [f"port {port}", f"bind {LOOPBACK}", f"sentinel monitor shop {LOOPBACK} {port_of(master)} 1"]
    lines += [f"sentinel monitor other {LOOPBACK} {unused} 1", "logfile sentinel.log"]
    (tmp_path / "sentinel.conf").write_text("\n".join(lines))
    words = ["redis-server", "sentinel.conf", "--sentinel"]
    stack.callback(stack.enter_context(subprocess.Popen(words, cwd=tmp_path)).kill)
    sentinel, source = stack.enter_context(raw(port)), f"redis://mover:secret@{LOOPBACK}:{port}"

    def knows_the_replica() -> bool:
        with contextlib.suppress(redis.ConnectionError):
            return any(b"ok" in each for each in sentinel.execute_command("SENTINEL", "REPLICAS", "shop"))
        return False

    eventually(knows_the_replica)
    assert "monitors other, shop. Choose one with --master-name" in refused("import", source, place)
    master.set("count", 1)
    process = following(stack, "--master-name", "shop", source, place)
    eventually(lambda: replica.get("count"))
    sentinel.execute_command("SENTINEL", "FAILOVER", "shop")
    eventually(
        lambda: b"%d" % port_of(replica) in ask(sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "shop")
    )
    replica.incr("count")
    switch(process)
    assert copy.get("count") == b"2"


@pytest.mark.parametrize("lost", ["PUBLISH channel message", "SET key lost"])
def test_a_failover_may_lose_messages_but_no_write(
    stack: contextlib.ExitStack, tmp_path: Path, lost: str
) -> None:
    old, new = [stack.enter_context(redis_server(tmp_path / name, *AT_ONCE)) for name in "ab"]
    new.replicaof(LOOPBACK, port_of(old))
    eventually(lambda: new.info()["master_link_status"] == "up")
    [shard] = stack.enter_context(contextlib.closing(Source(parse_server(url(old))))).shards
    replica = stack.enter_context(contextlib.closing(Replica(shard, tmp_path)))
    replica.wait()
    eventually(lambda: new.info()["master_repl_offset"] >= replica.offset)
    new.replicaof("NO", "ONE")
    old.execute_command(*lost.split())
    eventually(lambda: lost.rsplit(maxsplit=1)[-1].encode() in replica.stream.read(1000))
    new.set("key", "later")
    shard.server = parse_server(url(new))
    if "SET" in lost:
        with pytest.raises(SourceChanged, match="a failover has lost writes"):
            eventually(lambda: b"later" in replica.stream.read(1000))
    else:
        eventually(lambda: b"later" in replica.stream.read(1000))
        replica.close()
        assert replica.surplus > 0 and b"key" not in b"".join(iter(lambda: replica.stream.read(1000), b""))
    assert new.info()["sync_full"] == 0


def test_a_diskless_source_writes_no_file_and_gets_each_ack_that_it_asks_for(
    stack: contextlib.ExitStack, tmp_path: Path
) -> None:
    source = stack.enter_context(redis_server(tmp_path / "source", *AT_ONCE))
    source.execute_command("DEBUG", "POPULATE", 50_000)
    replica = Replica(Source(parse_server(url(source))).shards[0], tmp_path)
    stack.callback(list, iter(lambda: replica.stream.read(1 << 20), b""))  # Its end closes its file.
    stack.callback(replica.close)
    file = b"".join(iter(lambda: replica.file.read(1 << 20), b""))
    assert file[-9] == 0xFF and not list(tmp_path.glob("source/*.rdb"))
    began_s = source.time()[0]
    for number in range(100):  # Periodic ACKs alone would need over a minute.
        assert source.pipeline(transaction=False).set("k", number).wait(1, 20_000).execute() == [True, 1]
    assert source.time()[0] - began_s < 30


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--user mover on >secret +psync +replconf +ping", "ACL SETUSER mover +psync +replconf +ping +info"),
        ("--user mover on >secret +@all -psync", "refuses PSYNC: NOPERM"),
        ("--user mover on >secret +@all --rename-command PSYNC other", "get an RDB file"),
    ],
)
def test_a_source_that_forbids_a_command_is_refused_at_once_with_advice(
    place: str, copy: Any, tmp_path: Path, options: str, advice: str
) -> None:
    with redis_server(tmp_path, *AT_ONCE, *options.split()) as source:
        source.set("key", 1)
        assert advice in refused("import", url(source).replace("//", "//mover:secret@"), place)
        assert (source.info()["sync_full"], copy.dbsize()) == (0, 0)


@pytest.mark.requires_tool("valkey-server")
def test_users_and_notifications_are_named_or_copied(place: str, copy: Any, tmp_path: Path) -> None:
    with redis_server(
        tmp_path, *AT_ONCE, "--notify-keyspace-events", "Ex", program="valkey-server"
    ) as source:
        ask(
            source,
            "ACL",
            "SETUSER",
            "shop",
            "on",
            ">secret",
            "~shop:*",
            "+get",
            "+commandlog",
            "(~log +append)",
        )
        ask(source, "ACL", "SETUSER", "odd", "on", "nopass", "db=1")
        ask(source, "ACL", "SETUSER", "default", "-keys")
        ended = respraft("import", "--yes", "--until-equal", url(source), place)
        assert ended.returncode == 0 and "not copied: default, odd, shop. --copy-settings" in ended.stderr
        assert "notify-keyspace-events Ex" in ended.stderr and copy.acl_getuser("shop") is None
        ended = respraft("import", "--yes", "--until-equal", "--copy-settings", url(source), place)
        assert ended.returncode == 3 and "Left out 1: ACL user\n  'odd': " in ended.stdout
        assert (
            "Copied the ACL user shop, without its rules for unknown commands: +commandlog." in ended.stdout
        )
        assert "not copied: default. Set" in ended.stderr and "notify" not in ended.stderr
    assert set(copy.config_get("notify-keyspace-events")["notify-keyspace-events"]) == {"E", "x"}
    assert copy.keys() == []
    with redis.Redis(LOOPBACK, int(place.rpartition(":")[2]), username="shop", password="secret") as shop:
        assert (shop.get("shop:1"), shop.append("log", "x")) == (None, 1)
        with pytest.raises(redis.exceptions.NoPermissionError):
            shop.get("log")
