"""Each node tells its store of the records that waiting commands will need."""

from concurrent.futures import Future

import pytest

from respraft.keyspace.rows.record import RECORDS, placed, prefix_of
from respraft.raft.message import KIND_NORMAL, Entry, HardState
from respraft.raft.ready import LogWrite
from respraft.replica.bundle import Bundle
from respraft.replica.lookahead import DECODED_BYTES_MAX, Lookahead
from respraft.replica.payload import PACKED_BYTES_MAX, Body
from respraft.replica.sample import STRIDE, Sample
from respraft.storage.read_ahead import KEY_BYTES_MAX
from tests.unit.replica.cluster import Cluster


def records(*keys, database=0):
    return sorted(prefix_of(RECORDS, database) + placed(key.encode()) for key in keys)


@pytest.fixture
def cluster():
    """Each store wants to read ahead, and notes the keys in `told`."""
    cluster = Cluster()
    for node in cluster.live():
        node.state.told = []
        node.state.read_ahead = node.state.told.extend
        node.state.wants_read_ahead = lambda: True
    cluster.settle()
    return cluster


def test_all_nodes_read_ahead_while_an_entry_waits_for_its_fsync(cluster):
    origin = cluster.followers()[0]
    for node in cluster.live():
        node.disk_held = True
    writes = ["SET a 1", "MSET b 1 c 1", "EVAL return 1 d", "AS default INCR e"]
    cluster.submit(origin.id, "client", writes, database=2)
    cluster.settle()
    assert not origin.replies("client")
    for node in cluster.live():
        assert sorted(node.state.told) == records(*"abcde", database=2)


def test_only_its_own_node_reads_ahead_while_a_read_waits_for_its_barrier(cluster):
    origin = cluster.followers()[0]
    cluster.lose = lambda sent: True
    cluster.submit(origin.id, "client", ["GET a", "GET b", "GET c"])
    cluster.settle()
    assert not origin.replies("client")
    assert sorted(origin.state.told) == records(*"abc") and not cluster.leader().state.told


def test_records_in_memory_and_long_keys_are_left_out(cluster):
    node = cluster.leader()
    cluster.ask(node.id, "SET written 1")
    node.machine.flush()
    cluster.ask(node.id, "SET changed 1", "GET absent")
    node.state.told.clear()
    cluster.ask(node.id, f"DEL written changed absent other {'x' * (KEY_BYTES_MAX + 1)}")
    assert node.state.told == records("other")


def test_nothing_is_read_ahead_unless_the_store_wants_it(cluster):
    node = cluster.leader()
    node.state.wants_read_ahead = lambda: False
    cluster.settle()
    assert cluster.ask(node.id, "INCR a", "GET b") == [1, None]
    assert not node.state.told


def batch(*commands, databases=()):
    return Body(commands, databases, PACKED_BYTES_MAX).payload(1, 1)


@pytest.mark.parametrize(
    "payload",
    [
        batch([b"SET", b"b", b"1"])[:-1],
        batch([b"SET", b"b", b"1"], databases=[99]),
        batch([]),
        batch([b"SET"], [b"NOSUCH", b"b"], [b"EVAL", b"return", b"x", b"b"], [b"AS"], [b"EXEC", b"b"]),
        batch([b"SET", b"b", bytes(DECODED_BYTES_MAX)]),
        b"\x63unknown",
        b"",
    ],
    ids=["cut", "database", "no name", "malformed", "large", "kind", "empty"],
)
def test_an_entry_that_cannot_be_read_ahead_is_passed_over(cluster, payload):
    node = cluster.leader()
    entries = [
        Entry(term=1, index=index, time_ms=0, kind=KIND_NORMAL, payload=each)
        for index, each in enumerate((batch([b"SET", b"a", b"1"]), payload), 1)
    ]
    Lookahead(node.machine).show(LogWrite(1, HardState(), entries, []))
    assert node.state.told == records("a")


MANY = " ".join(map(str, range(2 * STRIDE)))


def make_cold(node):
    """Return the future for which the fetches of a node wait."""
    fetched = Future()
    node.state.is_cold, node.state.fetch = lambda keys: True, lambda keys: [fetched]
    return fetched


@pytest.mark.parametrize(
    ("commands", "reply"),
    [([f"DEL {MANY}"], 0), (["INCR a", f"EXISTS {MANY}"], 1)],
    ids=["write", "read behind a write"],
)
def test_an_entry_and_the_reads_behind_it_wait_for_its_cold_rows(commands, reply):
    cluster = Cluster(1)
    node = cluster.leader()
    fetched = make_cold(node)
    for client, sent in (("cold", commands), ("later", ["GET 7"])):
        cluster.submit(node.id, client, sent)
        for _ in range(10):
            cluster.now_ms += 1
            cluster.turn(node)
    assert not node.answers and node.holding
    fetched.set_result(None)
    cluster.settle()
    assert node.replies("cold")[0] == reply and node.replies("later") == [None]


def test_other_clients_go_on_while_a_read_waits_for_its_cold_rows():
    cluster = Cluster(1)
    node = cluster.leader()
    fetched = make_cold(node)
    sent = {"cold": f"EXISTS {MANY}", "gone": f"EXISTS {MANY}", "reader": "GET a", "writer": "INCR 7"}
    for client, command in sent.items():
        cluster.submit(node.id, client, [command])
    for _ in range(10):
        cluster.now_ms += 1
        cluster.turn(node)
    assert set(node.answers) == {"reader", "writer"} and node.holding
    node.replica.client_gone("gone")
    fetched.set_result(None)
    cluster.settle()
    assert node.replies("cold") == [1] and not node.replies("gone")


@pytest.mark.parametrize("stride", [1, 7, 101])
def test_small_reads_give_the_same_sample_without_a_look_at_each(stride):
    def sampled(read_bytes):
        sample = Sample(stride)
        for count in (1, 6, 7, 16, 250, 0, 101):
            reads = [(0, [b"GET", b"%d" % number]) for number in range(count)]
            sample.add_reads([Bundle(None, count % 3, [], reads, read_bytes * count)])
        return sample.commands

    assert sampled(30) == sampled(1000) and len(sampled(30)) == 381 // stride
