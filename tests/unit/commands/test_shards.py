"""A group of a sharded cluster admits commands by their slots, keeps its slot index, and takes late news."""

import random
import shlex

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from respraft.commands.moves import Offer, Piece, checksum_with
from respraft.commands.registry import lookup
from respraft.commands.shards import Relayed, Shared
from respraft.config.keys import Given
from respraft.config.loader import load
from respraft.engine.effects import FOR_ALL_GROUPS, MESSAGE
from respraft.engine.multi import Watched, encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace import flusher
from respraft.keyspace.rows.record import PLACE_BYTES, RECORDS, SLOT_INDEX
from respraft.keyspace.shard_map import Card, GroupNode, Move, Plan, ShardMap, SlotRange
from respraft.keyspace.slots import by_slot, slot_of
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.resp.errors import ReplyError, Shelved
from respraft.resp.replies import NULL_ARRAY, OK, RESP2, encode
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import apply_entry

CARDS = {g: Card(g, g, 1, 1, (GroupNode(1, f"h{g}:1", f"h{g}:2", ready=True),)) for g in (1, 2)}
MAP = ShardMap("name", (SlotRange(0, 8191, 1), SlotRange(8192, 16383, 2)), CARDS, group=1)
MOVED = ReplyError("MOVED", "15495 h2:1")  # "a" is in group 2; "b" and "c" are in two slots of group 1.


class Group:
    def __init__(self, number=1, level=4):
        self.store, self.index, self.time_ms = MemoryStateStore(), 0, 1000
        self.machine = KeyspaceMachine(self.store, lookup=lookup)
        self.machine.use_level(level)
        self.machine.want_effects(MESSAGE)
        assert self("SHARD CREATE", replace(MAP, group=number)) == 1

    def all(self, commands, database=0):
        self.index += 1
        replies, self.effects = apply_entry(self.machine, self.index, self.time_ms, commands, database)
        return replies

    def __call__(self, line, *structs, database=0):
        return self.all([[*map(str.encode, shlex.split(line)), *map(msgpack.encode, structs)]], database)[0]

    def rows(self, kind):
        self.machine.flush()
        return [key[2:] for key, _ in self.store.iterate(kind + b"\0", kind + b"\1")]


@pytest.mark.parametrize(
    "line",
    [
        "SET a v",
        "GET a",
        "MSET a 1 {a}x 2",
        "EVAL x 1 a",
        "RAFT.IF a 0 PING",
        "RAFT.ONCE c 1 RAFT.IF a 0 DEL a",
    ],
)
def test_a_foreign_key_is_moved(line):
    assert Group()(line) == MOVED


@pytest.mark.parametrize("wrapper", ["", "RAFT.ONCE c 1"])
def test_the_last_destination_of_sort_needs_its_slot_from_level_9(wrapper):
    line, number = f"{wrapper} SORT {{by}}list STORE by STORE a", 1 + (slot_of(b"by") > 8191)
    assert Group(number, level=8)(line) == 0
    assert Group(number, level=9)(line).code == "CROSSSLOT"


@pytest.mark.parametrize("line", ["RAFT.ONCE c 1 INCR a", "RAFT.IF a 0 RAFT.ONCE c 1 INCR a"])
def test_a_dropped_request_is_redirected_if_its_error_cannot_be_stored(line):
    write = LongWrite(9, 1000, line.encode().split(), 0, 0, lambda _: {})
    assert Group().machine.drop_long(write, Verdict.KILLED) == MOVED
    source = Group(2)
    source("SHARD PLAN", Plan((SlotRange(8192, 16383, 1),)))
    source("SHARD FREEZE 8192 16383 1")
    assert isinstance(source.machine.drop_long(write, Verdict.KILLED), Shelved)


@pytest.mark.parametrize(
    "line", ["MGET b c", "MGET a b", "RAFT.IF b 0 SET c v", "SORT b STORE c", "EVAL x 2 b c"]
)
def test_two_slots_are_refused_even_in_one_group(line):
    assert Group()(line).code == "CROSSSLOT"


def test_a_series_runs_only_its_own_keys():
    replies = Group().all([[b"SET", key, b"v"] for key in [b"b", b"a", b"c"] * 20])
    assert replies == [OK, MOVED, OK] * 20


def test_a_full_disk_does_not_hide_where_a_key_is():
    group = Group()
    group("SHORTAGE BEGIN 1")
    assert [group("SET a v"), group("RAFT.ONCE c 1 SET a v")] == [MOVED] * 2
    assert group("SET b v").code == group("RAFT.ONCE c 1 SET b v").code == "OOM"


def test_on_a_full_disk_a_transaction_or_script_is_redirected_or_runs_whole():
    group, text = Group(level=7), '\'redis.call("DEL", KEYS[1]) return redis.call("INCR", KEYS[1])\''
    group("SHORTAGE BEGIN 1")
    replies = group.all([encode_transaction([[b"DEL", key], [b"INCR", key]], [0, 0]) for key in (b"a", b"b")])
    assert [reply.code for reply in replies] == ["MOVED", "EXECABORT"]
    assert [group(f"EVAL {text} 1 {key}") for key in "ab"] == [MOVED, 1]


def test_a_transaction_is_checked_as_a_whole():
    def run(keys, watched=()):
        commands = [[b"INCR", key] for key in keys]
        command = encode_transaction(commands, [0] * len(keys), [Watched(0, key, 0) for key in watched])
        return Group().all([command])[0]

    assert run([b"a"]) == run([b"b"], [b"a"]) == MOVED
    assert run([b"b", b"c"]).code == "CROSSSLOT"
    assert run([b"b", b"b"], [b"c"]) == [1, 2]


def test_once_keeps_a_record_for_each_slot_and_none_of_a_redirection():
    group = Group()
    assert group("RAFT.ONCE id 1 INCR a") == MOVED
    lines = ["5 INCR b", "2 INCR c", "5 INCR b", "9 INCR b", "2 INCR c"]
    replies = [encode(group(f"RAFT.ONCE id {line}"), RESP2) for line in lines]
    assert replies == [b":%d\r\n" % number for number in (1, 1, 1, 2, 1)]
    assert "needs a command with a key" in group("RAFT.ONCE id 10 FLUSHALL").text


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("return redis.call('INCR', 'c')", 1),
        ("return redis.call('INCR', 'a')", "non local key"),
        ("return redis.call('MGET', 'b', 'c')", "Command 'mget' in script"),
        ("#!lua\nreturn redis.call('INCR', 'c')", "do not hash to the same slot"),
        ("#!lua flags=allow-cross-slot-keys\nreturn redis.call('INCR', 'c')", 1),
        ("#!lua flags=no-cluster\nreturn 1", "'no-cluster' flag"),
        ("return redis.call('SELECT', 1)", "SELECT is not allowed"),
    ],
)
def test_a_script_is_never_told_moved(script, expected):
    [reply] = Group().all([[b"EVAL", script.encode(), b"1", b"b"]])
    assert reply == expected or (reply.code == "ERR" and expected in reply.text)


def test_there_is_one_database_and_sort_stays_in_its_slot():
    group = Group()
    for line in (
        "MOVE b 1",
        "SWAPDB 0 1",
        "SORT b BY w_*",
        "SORT b GET {c}*",
        "SORT b GET *{b}",
    ):
        assert "cluster mode" in group(line).text.lower()
    assert group("SORT b BY {b}w_* GET # GET {b}*->f") == group("SORT b BY nosort") == []
    assert group("COPY b {b}x DB 1").text == "DB index is out of range"
    assert "SELECT 0" in group("SET b v", database=3).text


@pytest.mark.parametrize("seed", range(5))
def test_the_slot_index_has_exactly_the_keys(seed, monkeypatch):
    monkeypatch.setattr(flusher, "SORTED_ROWS_MIN", 4)
    group, rng = Group(), random.Random(seed)
    keys = [f"{{{tag}}}{number}" for tag in "bcf" for number in range(12)]
    lines = [
        "SET {0} v",
        "SET {0} v PX 20",
        "DEL {0}",
        "RENAME {0} {1}",
        "COPY {0} {1}",
        "LPUSH {0} v",
        "LPOP {0}",
    ]
    lines += ["HSET {0} f v", "HPEXPIRE {0} 10 FIELDS 1 f", "EVAL \"redis.call('DEL', KEYS[1])\" 1 {0}"]
    for _ in range(300):
        group.time_ms += rng.randrange(10)
        if rng.random() < 0.1:
            group.all([[b"SET", key.encode(), b"v"] for key in rng.choices(keys, k=20)])
        else:
            group("FLUSHALL" if rng.random() < 0.02 else rng.choice(lines).format(*rng.sample(keys, 2)))
        group.machine.expire(group.index, group.time_ms)
        group.machine.commit({})
        counts = [group(f"CLUSTER COUNTKEYSINSLOT {slot_of(tag)}") for tag in (b"b", b"c", b"f")]
        assert sum(counts) == group("DBSIZE")
        if rng.random() < 0.1:
            assert group.rows(SLOT_INDEX) == sorted(by_slot(key[PLACE_BYTES:]) for key in group.rows(RECORDS))
            group.machine.restore(group.store)


def test_a_write_that_is_undone_and_runs_in_a_worker_leaves_the_index_exact():
    group = Group()
    script = (
        "redis.call('FLUSHALL') for i = 1, 3 do redis.call('SET', '{b}' .. i, 1) end for i = 1, 2e7 do end"
    )
    group("SET c v")
    assert group(f'EVAL "{script}" 1 b') is None
    assert group(f"CLUSTER GETKEYSINSLOT {slot_of(b'b')} 2") == [b"{b}1", b"{b}2"]
    assert group.rows(SLOT_INDEX) == [by_slot(b"{b}%d" % number) for number in (1, 2, 3)]


def test_a_map_is_created_once_and_only_without_keys():
    group = Group()
    assert group("SHARD CREATE", MAP) == 0
    assert "already" in group("SHARD CREATE", replace(MAP, name="other")).text
    group.machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
    group.machine.use_level(4)
    group("SET k v", database=5)
    assert "has keys" in group("SHARD CREATE", MAP).text and group.machine.slots is None


def test_late_cards_change_nothing():
    group = Group()
    moved = replace(CARDS[2], version=3, nodes=(GroupNode(1, "[::1]:7", "[::1]:8", ready=True),))
    assert [group("SHARD LEARN", [card], []) for card in (moved, replace(CARDS[2], version=2))] == [1, 0]
    assert group("GET a") == ReplyError("MOVED", "15495 ::1:7")
    assert group("SHARD LEARN", [replace(CARDS[1], version=9)], []) == 0
    terms = [group("SHARD CARD", replace(CARDS[1], term=term), ()) for term in (3, 3, 2, 4)]
    assert terms == [1, 1, 1, 2]


def test_only_group_1_changes_users_and_the_others_take_newer_ones():
    first, second = Group(), Group(2)
    assert second("ACL SETUSER ann off on").code == "TRYAGAIN"
    first("ACL SETUSER ann off on")
    old = msgpack.decode(first("SHARD SHARED"), type=Shared)
    first("ACL DELUSER ann")
    first("CONFIG SET stream-node-max-entries 5")
    for shared in (old, msgpack.decode(first("SHARD SHARED"), type=Shared), old):
        second("SHARD SHARE", shared)
    assert second.machine.users.names() == [] and second.machine.settings() == first.machine.settings()


def test_a_relayed_message_is_published_once_and_not_relayed_again():
    group = Group()
    messages = [Relayed((7, number), b"channel", b"%d" % number) for number in range(3)]
    group("SHARD PUBLISH 2", messages[:2])
    assert group("SHARD PUBLISH 2", messages) == 1
    assert [(each.kind, each.text) for each in group.effects] == [(MESSAGE, b"2")]
    group("PUBLISH channel own")
    assert group.effects[0].kind == MESSAGE | FOR_ALL_GROUPS


def test_all_groups_of_a_host_have_their_own_ports_and_paths(tmp_path):
    def config(group):
        given = {"node.group": group, "node.id": 2, "cluster.members": "1=127.0.0.1:7001,2=127.0.0.1:7002"}
        given |= {"node.data_dir": tmp_path, "backup.directory": "/b", "client.unixsocket": "/s"}
        return load(None, {}, {key: Given(str(value), "a flag") for key, value in given.items()})

    configs = [config(group) for group in range(1, 101)]
    assert len({address for each in configs for address in each.listeners.values()}) == 300
    third = configs[2]
    assert third.announced == ("127.0.0.1:7122", "127.0.0.1:7022") and third.client.unixsocket == "/s-3"
    assert (third.node.data_dir, third.backup.directory) == (tmp_path / "group-3", "/b/group-3")
    (tmp_path / "raft").mkdir()
    assert config(1).node.data_dir == tmp_path


@pytest.mark.parametrize(("level", "is_kept"), [(6, False), (7, True)])
def test_the_branch_of_another_group_is_stored_only_if_all_members_know_that_field(level, is_kept):
    group = Group(level=level)
    assert group("SHARD LEARN", [replace(CARDS[2], version=1, branch="b")], []) == 1
    assert (b"branch" in msgpack.encode(group.machine.slots.map)) == is_kept


def test_a_branch_at_other_addresses_replaces_only_a_silent_group():
    group, nodes = Group(level=7), (GroupNode(1, "clone:1", "clone:2", ready=True),)
    clone = replace(CARDS[2], version=1, branch="b", nodes=nodes)
    assert group("SHARD LEARN", [clone], []) == 0
    group("SHARD CARD", CARDS[1], [2])
    assert group("SHARD LEARN", [clone], []) == 1


def move_slot(source, target, slot):
    number = target.machine.slots.map.group
    source("SHARD PLAN", Plan((SlotRange(slot, slot, number),)))
    frozen = source(f"SHARD FREEZE {slot} {slot} {number}")
    move = msgpack.decode(frozen, type=Move)
    [read] = source.machine.read([(0, [b"SHARD", b"READ", b"%d" % move.number, b""])], 1000, 1000)
    data, libraries = (
        msgpack.decode(read, type=Piece).data,
        msgpack.decode(source("SHARD OFFER"), type=Offer).libraries,
    )
    target.all([[b"SHARD", b"STAGE", frozen, libraries.encode(), b"0", data]])
    source(f"SHARD GIVE {move.number} 1 {checksum_with(0, data)}")
    target("SHARD TAKE", source.machine.slots.map.move)
    source(f"SHARD END {move.number}")
    for group in (source, target):
        while group("SHARD STEP"):
            pass
    assert target.machine.slots.serves(b"a" if slot == slot_of(b"a") else b"b")


def test_a_slot_that_arrives_aborts_only_transactions_that_watch_its_absent_keys():
    first, second = Group(1, level=8), Group(2, level=8)
    since = first.machine.revisions.last + 1
    commands = [encode_transaction([], [], [Watched(0, key, -since, first.time_ms)]) for key in (b"b", b"c")]
    move_slot(second, first, slot_of(b"a"))
    assert first.all(commands) == [[], []]
    move_slot(first, second, slot_of(b"b"))
    assert second.all([[b"SET", b"b", b"v"], [b"DEL", b"b"]]) == [OK, 1]
    move_slot(second, first, slot_of(b"b"))
    assert first.all(commands) == [NULL_ARRAY, []]
    assert first.machine.meter.watch_fallbacks == 1
