"""Imports are replicated state, and the simulator runs none. Here two nodes apply the same random entries."""

import random
from typing import Final

import pytest

from respraft.commands.registry import lookup
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.imports import LEASE_MS
from respraft.keyspace.rows.record import EXPIRY, RECORDS, imported_at, index_expiry, index_rows
from respraft.replica.state_machine import CommittedBatch, TooLong
from respraft.storage.state_interface import END
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import apply_long
from tests.unit.commands.keyspace import NOON_MS

_LINES: Final = """
    SET {s} 1 PXAT {t} | SET {s} 1 PXAT {t} | SET {s} {large} PXAT {t} | SET {s} 2 KEEPTTL | SET {s} 1
    INCR {s} | APPEND {s} 1 | GETEX {s} PXAT {t} | MSETEX 2 {s} 1 s0 2 PXAT {t} | MSET {s} 1 {h} 1
    HSETEX {h} PXAT {t} FIELDS 2 {f} v f9 v | HSETEX {h} PXAT {t} FIELDS 1 {f} {large} | HSET {h} {f} 1
    HPEXPIREAT {h} {t} FIELDS 1 {f} | HPERSIST {h} FIELDS 1 {f} | HDEL {h} {f} | HINCRBY {h} {f} 1
    HGETALL {h} | RPUSH {k} {large} | SADD {k} 1 | PEXPIREAT {k} {t} | PEXPIREAT {k} {t} | PERSIST {k}
    DEL {k} | RENAME {k} {h} | RENAME {s} {k} | MOVE {k} {d} | COPY {k} {s} DB {d} REPLACE
    HSETEX {h} PXAT {t} FIELDS 1 due {large} | HSET {h} stays {large} | HSET {h} stays {large}
    DBSIZE | RANDOMKEY | KEYS * | SCAN 0
""".replace("\n", "|").strip("| ")

_RARE_LINES: Final = ("FLUSHDB", "FLUSHALL", "SWAPDB 0 1")

_FILL: Final = b"for i = 1, 60 do redis.call('SET', 'many' .. i, i, 'PXAT', ARGV[1] + i % 9) end"
"""More keys than an entry with commands removes."""

_TOO_LONG: Final = [[b"SADD", b"set", b"1"], [b"SRANDMEMBER", b"set", b"-1000000"]]
"""A transaction that ends with these is undone."""


class _Node:
    def __init__(self, **limits: int) -> None:
        self.store = MemoryStateStore()
        self.machine = KeyspaceMachine(self.store, lookup=lookup, rng=random.Random(0), **limits)
        self.machine.use_level(3)

    def apply(self, index: int, time_ms: int, commands: list[list[bytes]], database: int, long: bool) -> str:
        """Apply an entry as a replica does. Return the replies, and how many keys have expired."""
        if long and commands:
            return repr(apply_long(self.machine, index, time_ms, commands[0], database))
        replies = self.machine.apply(CommittedBatch(index, time_ms, commands, [database] * len(commands)))
        shown = ["undone" if isinstance(reply, TooLong) else reply for reply in replies]
        expired = self.machine.expire(index, time_ms)
        self.machine.commit({})
        return repr((shown, expired))

    def expiry_index(self) -> dict[bytes, bytes]:
        """Return the rows of all expiry indexes, which must agree with the records."""
        self.machine.flush()
        rows = dict(self.store.iterate(b"", END))
        index = {key[1:]: value for key, value in rows.items() if key[:1] == EXPIRY}
        assert index == {
            key[1:2] + entry: value
            for key, record in rows.items()
            if key[:1] == RECORDS
            for entry, value in index_rows(key[2:], record).items()
        }
        return index


def _command(chance: random.Random, time_ms: int, imports: list[int]) -> list[bytes]:
    draw, expire_at = chance.random(), time_ms + chance.randrange(-40, 60)
    ours = b"%d" % chance.choice(imports or [1])
    if draw < 0.03:
        return [b"RAFT.IMPORT", chance.choice([b"RENEW", b"END"]), ours]
    if draw < 0.08:
        args = [b"EVAL", _FILL, b"0", b"%d" % expire_at]
    else:
        line = chance.choice(_RARE_LINES if draw < 0.1 else _LINES.split("|"))
        number, kind = chance.randrange(3), chance.choice("sh")
        names = {"s": f"s{number}", "h": f"h{number}", "k": f"{kind}{chance.randrange(3)}", "f": f"f{number}"}
        args = line.format(**names, t=expire_at, d=chance.randrange(2), large="1" * 5000).encode().split()
    return [b"RAFT.IMPORT", b"RUN", ours, *args] if imports and chance.random() < 0.6 else args


def _entry(chance: random.Random, time_ms: int, imports: list[int], long: bool) -> list[list[bytes]]:
    draw = chance.random()
    if draw < (0.02 if imports else 0.3):
        return [[b"RAFT.IMPORT", b"BEGIN"]]
    if draw < 0.06:  # These run as a batch.
        return [[b"SET", b"s%d" % each, b"1", b"PX", b"%d" % chance.randrange(1, 30)] for each in range(20)]
    commands = [_command(chance, time_ms, imports) for _ in range(chance.randrange(5))]
    if draw < 0.25 and commands:
        databases = [chance.randrange(2) for _ in commands]
        if draw < 0.15 and not long:
            change = [b"END", b"%d" % imports[0]] if imports and draw < 0.1 else [b"BEGIN"]
            commands, databases = [*commands, [b"RAFT.IMPORT", *change], *_TOO_LONG], [*databases, 0, 0, 0]
        return [encode_transaction(commands, databases)]
    return commands


@pytest.mark.parametrize("seed", range(2))
def test_restarts_and_evictions_change_no_reply_and_no_row(seed: int) -> None:
    chance, time_ms = random.Random(seed), NOON_MS
    nodes = steady, restless = _Node(), _Node(read_bytes_max=2000, changed_bytes_max=20_000)
    undone = 0
    for index in range(1, 400):
        time_ms += LEASE_MS // 2 if chance.random() < 0.02 else chance.randrange(6)
        leases = dict(steady.machine._keyspace.imports.leases)
        imports = sorted(leases)
        long, database = chance.random() < 0.02, chance.randrange(2)
        commands = _entry(chance, time_ms, imports, long)
        first, second = [node.apply(index, time_ms, commands, database, long) for node in nodes]
        assert first == second, index
        if "undone" in first:
            undone += 1
            running = steady.machine._keyspace.imports.leases
            assert set(running) <= set(imports)
            assert all(each in running for each, end_ms in leases.items() if end_ms > time_ms)
        if chance.random() < 0.3:
            entries = restless.expiry_index()
            first_reprieved = restless.machine._keyspace.imports.first_reprieved()
            due = [
                index_expiry(key[1:])
                for key, value in entries.items()
                if imported_at(value) < first_reprieved
            ]
            for node in nodes if due else ():
                assert (node.machine.next_upkeep() or min(due) + 1) <= min(due), "a key would not expire"
            if chance.random() < 0.5:
                restless.machine.restore(restless.store)
    assert undone and steady.machine.digest() == restless.machine.digest()
    for index in range(400, 420):
        steady.apply(index, time_ms + LEASE_MS, [], 0, False)
    assert (steady.expiry_index(), steady.machine.next_upkeep()) == ({}, None)
