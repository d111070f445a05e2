"""RAFT.IMPORT: only the source expires the keys that an importer writes."""

import random
from typing import Final

import pytest

from respraft.engine.state_machine import EXPIRED_KEYS_MAX
from respraft.keyspace.imports import LEASE_MS
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from tests.unit.commands.keyspace import NOON_MS, Keyspace

PAST: Final = NOON_MS - 5000


class Node(Keyspace):
    """A keyspace at level 3 with an import."""

    def __init__(self, now_ms: int = NOON_MS) -> None:
        super().__init__(now_ms)
        self.machine.use_level(3)
        self.id = self("RAFT.IMPORT BEGIN")

    def imported(self, line: str, database: int = 0) -> Reply:
        return self(f"RAFT.IMPORT RUN {self.id} {line}", database)

    def time_entry(self) -> None:
        self._index += 1
        self.machine.expire(self._index, self.now_ms)
        self.effects += self.machine.commit({})

    def wait(self, time_ms: int = 0) -> int:
        """Let time pass, and apply the entries that a leader would append. Return their number."""
        self.now_ms += time_ms
        entries = 0
        while (due_ms := self.machine.next_upkeep()) is not None and due_ms <= self.now_ms:
            entries += 1
            assert entries < 100, "active expiry spins"
            self.time_entry()
        return entries


def test_clients_do_not_see_an_expired_key_that_the_importer_can_still_renew() -> None:
    node = Node()
    node.imported(f"SET session 1 PXAT {NOON_MS + 10}")
    node("SET own 1 PX 10")
    assert node("GET session") == b"1"
    node.wait(1000)
    assert (node("GET session"), node("TTL session")) == (None, -2)
    assert (node("KEYS *"), node("RANDOMKEY")) == ([], None)
    assert (node("SCAN 0"), node("DEL session"), node("DBSIZE")) == ([b"0", []], 0, 1)
    assert [effect.key for effect in node.effects if effect.event == "expired"] == [b"own"]
    assert (node.imported("INCR session"), node.imported(f"PEXPIREAT session {NOON_MS + 3000}")) == (2, 1)
    assert (node("GET session"), node("PTTL session")) == (b"2", 2000)


_LARGE: Final = " ".join(f"f{number} v" for number in range(200))


@pytest.mark.parametrize(
    "lines",
    [
        "SET k 1 PXAT {t} | APPEND k 2 | INCRBYFLOAT k 1 | SETRANGE k 0 9 | SETBIT k 99 1 | SETNX k 5",
        "SET a 1 | PEXPIREAT a {t} | RENAME a b | COPY b c | MOVE c 1 | RENAMENX b k | SETNX k 2",
        "SET k 1 | GETEX k PXAT {t} | PEXPIREAT k {u} GT | MSETEX 1 k 2 XX PXAT {t} | INCREX k PXAT {u}",
        "RPUSH a 1 2 | PEXPIREAT a {t} | LPUSHX a 0 | LMOVE a k LEFT LEFT | SORT a STORE k | PEXPIREAT k {t}",
        "SADD a 1 2 | PEXPIREAT a {t} | ZADD b 1 x | PEXPIREAT b {t} | ZUNIONSTORE k 2 a b | PEXPIREAT k {t}",
        "XADD k 1-1 f v | PEXPIREAT k {t} | XADD k NOMKSTREAM 2-1 f v | XDEL k 1-1",
        "HSET k a 1 b 2 | HPEXPIREAT k {t} FIELDS 2 a b | HINCRBY k a 1 | HSETEX k PXAT {t} FIELDS 1 c 3"
        " | HGETEX k PXAT {u} FIELDS 1 b | HPERSIST k FIELDS 3 a b c",
        f"HSET k {_LARGE} | HPEXPIREAT k {{t}} FIELDS 2 f1 f2 | HSETNX k f1 w | HDEL k f2"
        " | HPERSIST k FIELDS 1 f1",
    ],
)
def test_an_importer_that_lags_gets_the_result_of_the_source(lines: str) -> None:
    source, copy = Node(PAST - 1000), Node()
    for line in f"{lines} | PERSIST k".format(t=PAST, u=PAST + 1).split("|"):
        reply = source(line)
        assert not isinstance(reply, ReplyError) and copy.imported(line) == reply, line
        copy.wait(10)
    copy(f"RAFT.IMPORT END {copy.id}")
    copy.wait()
    assert copy("DUMP k") == source("DUMP k") is not None
    assert copy.machine.sizes() == {0: (1, 0)}


def test_restore_keeps_a_key_and_fields_that_have_expired() -> None:
    source, copy = Node(PAST - 1000), Node()
    source(f"HSETEX k PXAT {PAST} FIELDS 1 f v")
    payload = source("DUMP k")
    assert isinstance(payload, bytes)
    copy.run([b"RAFT.IMPORT", b"RUN", *f"{copy.id} RESTORE k {PAST}".encode().split(), payload, b"ABSTTL"])
    copy.wait(10)
    assert (copy.imported("PERSIST k"), copy("EXISTS k")) == (1, 0)
    assert (copy.imported("HPERSIST k FIELDS 1 f"), copy("HGET k f")) == ([1], b"v")


def test_an_importer_may_send_what_other_sources_take_and_redis_7_4_refuses() -> None:
    node = Node()
    for line in ("HSET h f v", "XADD s 1-1 f v", "XADD s 5-1 f v", "XDEL s 5-1"):
        node(line)
    for line in (
        f"HPEXPIREAT h {1 << 50} FIELDS 1 f",
        f"HPEXPIREAT h {PAST} XX XX LT FIELDS 1 f",
        "XSETID s 2-1",
    ):
        assert node.refusal(line) and node.imported(line) in ([1], OK)


def test_active_expiry_passes_each_reprieved_key_once_also_after_a_restart() -> None:
    node = Node()
    for number in range(2 * EXPIRED_KEYS_MAX):
        node.imported(f"SET k{number} v PXAT {PAST + number}")
    node("SET own 1 PX 10")
    assert node.wait(10) <= 3 and node("DBSIZE") == 2 * EXPIRED_KEYS_MAX
    node.restart()
    assert node.wait(10) <= 1 and node.machine.next_upkeep() == NOON_MS + LEASE_MS
    assert node(f"RAFT.IMPORT END {node.id}") == OK
    node.wait()
    assert (node("DBSIZE"), node.machine.next_upkeep()) == (0, None)


def test_an_import_ends_a_minute_after_its_last_renewal() -> None:
    node = Node()
    node.imported(f"SET gone v PXAT {PAST}")
    node.imported(f"SET stays v PXAT {NOON_MS + 3 * LEASE_MS}")
    node.wait(LEASE_MS - 1)
    assert node(f"RAFT.IMPORT RENEW {node.id}") == OK
    node.restart()
    node.wait(LEASE_MS - 1)
    assert (node.machine.imports(), node("DBSIZE")) == (1, 2)
    node.wait(1)
    assert (node.machine.imports(), node("DBSIZE"), node("PTTL stays")) == (0, 1, LEASE_MS + 1)
    for line in ("RENEW {}", "END {}", "RUN {} SET k v"):
        assert node.refusal("RAFT.IMPORT " + line.format(node.id)).startswith("NOIMPORT ")


def test_an_import_reprieves_its_keys_when_another_one_ends_but_not_those_of_earlier_ones() -> None:
    node = Node()
    node.imported(f"SET first v PXAT {PAST}")
    first, node.id = node.id, node("RAFT.IMPORT BEGIN")
    node.imported(f"SET second v PXAT {PAST}")
    node.wait(10)
    assert (node.machine.imports(), node("DBSIZE")) == (2, 2)
    node(f"RAFT.IMPORT END {first}")
    node.wait()
    assert (node("DBSIZE"), node.imported("PERSIST second")) == (1, 1)


def test_the_write_of_another_client_makes_a_reprieved_key_an_ordinary_one() -> None:
    node = Node()
    node.imported(f"SET expired 5 PXAT {PAST}")
    node.imported(f"SET live 5 PXAT {NOON_MS + 100}")
    node.imported(f"HSET hash {_LARGE}")
    node.imported(f"HPEXPIREAT hash {PAST} FIELDS 1 f1")
    node.wait(10)
    assert [node(line) for line in ("INCR expired", "INCR live", "HSET hash f2 w")] == [1, 6, 0]
    node.wait(100)
    assert (node("DBSIZE"), node("TTL expired"), node.imported("HEXISTS hash f1")) == (2, -1, 0)


def test_a_long_command_of_the_importer_sees_reprieved_keys() -> None:
    node = Node()
    node.imported(f"SET k 1 PXAT {PAST}")
    node.wait(10)
    assert node.imported("EVAL \"for i = 1, 2e7 do end return redis.call('INCR', 'k')\" 0") == 2
    assert node.machine.meter.long_commands
    node.wait(10)
    assert (node("GET k"), node.imported("GET k")) == (None, b"2")


def test_a_command_that_fails_leaves_no_rights_of_the_importer_behind() -> None:
    node = Node()
    node.imported(f"SET k v PXAT {PAST}")
    assert isinstance(node.imported("INCR k"), ReplyError)
    assert node("GET k") is None


def test_an_import_needs_level_3_and_the_rights_of_an_administrator() -> None:
    old = Keyspace()
    old.machine.use_level(2)
    assert "unknown command" in old.refusal("RAFT.IMPORT BEGIN")
    node = Node()
    node.apply([b"ACL", b"SETUSER", b"writer", b"on ~* +@read +@write", b"on"])
    for line in ("BEGIN", f"RUN {node.id} SET k v"):
        assert str(node.apply(f"AS writer RAFT.IMPORT {line}".encode().split())).startswith("NOPERM ")


@pytest.mark.parametrize("seed", range(10))
def test_a_node_that_restarts_has_the_state_of_one_that_does_not(seed: int) -> None:
    chance, nodes = random.Random(seed), (Node(), Node())
    for _ in range(150):
        key, time_ms = chance.randrange(6), nodes[0].now_ms + chance.randrange(-30, 30)
        line = chance.choice(
            [
                f"SET s{key} 1 PXAT {time_ms}",
                f"INCR s{key}",
                f"HSETEX h{key} PXAT {time_ms} FIELDS 1 f{time_ms % 3} v",
                f"PEXPIREAT h{key} {time_ms}",
                "FLUSHDB" if key == 0 else f"DEL s{key}",
            ]
        )
        is_imported, pause_ms = chance.random() < 0.6, chance.randrange(8)
        for node in nodes:
            (node.imported if is_imported else node)(line)
            node.now_ms += pause_ms
            node.time_entry()
        if chance.random() < 0.3:
            nodes[0].restart()
    assert nodes[0].machine.digest() == nodes[1].machine.digest()
    nodes[1].wait(LEASE_MS)
    assert not any(expiring for _, expiring in nodes[1].machine.sizes().values())


def test_help_explains_each_subcommand() -> None:
    lines = [line.text for line in Node()("RAFT.IMPORT HELP")[1:]]
    named = [line.split()[0] for line in lines if not line.startswith(" ")]
    assert named == ["BEGIN", "END", "RENEW", "RUN", "HELP"]
