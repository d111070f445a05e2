"""A user's state machine in the simulator, with crashes, lost disks and snapshots from other nodes.

It has the commands that the simulated clients send, except those with a TTL. So all checkers test it
like the keyspace: no write is lost or applied twice, reads are linearizable, and all nodes have the same
state.
"""

import logging
from collections.abc import Sequence
from functools import partial
from typing import Any

import pytest

from respraft.library.adapter import Fresh, UserMachine
from respraft.library.commands import command
from respraft.library.machine import Context, Machine
from respraft.replica.state_machine import (
    Command,
    CommittedBatch,
    DatabaseCommand,
    Reply,
)
from respraft.resp.replies import OK
from respraft.storage.state_interface import StateStore
from tests.simulation.client import COUNTERS, REGISTERS
from tests.simulation.search import run_until
from tests.simulation.simulation import run_seed
from tests.simulation.user_machines import ONLY_OWN_CALLS, NoReference, WatchedUserMachine

JOURNAL_BYTES: int = 4000
"""Small, so that snapshots are also written between flushes."""


class Registers(Machine):
    """A dictionary, with a command that fails after it has changed something."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}

    @command("GET", arity=2, kind="read")
    def get(self, context: Context, key: bytes) -> bytes | None:
        return self.values.get(key)

    @command("SET", arity=-3)
    def set(self, context: Context, key: bytes, value: bytes, option: bytes = b"") -> Any:
        old = self.values.get(key)
        if (option == b"NX" and old is not None) or (option == b"XX" and old is None):
            return None
        self.values[key] = value
        return old if option == b"GET" else OK

    @command("SETNX", arity=3)
    def setnx(self, context: Context, key: bytes, value: bytes) -> int:
        return 0 if key in self.values else int(self.set(context, key, value) is OK)

    @command("GETSET", arity=3)
    def getset(self, context: Context, key: bytes, value: bytes) -> bytes | None:
        old: bytes | None = self.set(context, key, value, b"GET")
        return old

    @command("APPEND", arity=3)
    def append(self, context: Context, key: bytes, value: bytes) -> int:
        self.values[key] = self.values.get(key, b"") + value
        return len(self.values[key])

    @command("DEL", arity=3)
    def delete(self, context: Context, *keys: bytes) -> int:
        return sum(self.values.pop(key, None) is not None for key in keys)

    @command("INCR", arity=2)
    def incr(self, context: Context, key: bytes) -> int:
        number = int(self.values.get(key, b"0")) + 1
        self.values[key] = b"%d" % number
        return number

    @command("FAIL", arity=1)
    def fail(self, context: Context) -> None:
        self.values[b"half"] = b"done"
        raise ValueError("only half of it")


class WithDatabases(WatchedUserMachine):
    """Adds databases as a part of the key, and a failing command after each batch."""

    def execute(self, batch: CommittedBatch) -> list[Reply]:
        index, time_ms, commands = batch.index, batch.time_ms, batch.commands
        places = batch.databases or [0] * len(commands)
        placed = [_placed(database, args) for database, args in zip(places, commands, strict=True)]
        placed_reads = [(position, 0, _placed(database, args)) for position, database, args in batch.reads]
        replies = super().execute(CommittedBatch(index, time_ms, placed, (), placed_reads))
        super().execute(CommittedBatch(index, time_ms, [[b"FAIL"]]))
        return replies

    def read(self, commands: Sequence[DatabaseCommand], log_time_ms: int, now_ms: int) -> list[Reply] | None:
        placed = [(0, _placed(database, args)) for database, args in commands]
        return super().read(placed, log_time_ms, now_ms)


def _placed(database: int, args: Command) -> Command:
    name, key, *rest = args
    return [name, b"%d:%b" % (database, key), *rest]


def new_machine(store: StateStore, **_: object) -> UserMachine:
    machine = Registers()
    return WithDatabases(store, machine, fresh=Fresh.of(machine), journal_bytes_min=JOURNAL_BYTES)


def test_clusters_with_a_users_state_machine_pass_all_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    keys = REGISTERS + COUNTERS
    # It would log thousands of failures.
    monkeypatch.setattr(logging.getLogger("respraft.machine"), "disabled", True)
    monkeypatch.setattr("tests.simulation.node.SimulatedNode.machine_type", staticmethod(new_machine))
    monkeypatch.setattr("tests.simulation.simulation.Simulation.reference_type", NoReference)
    monkeypatch.setattr("tests.simulation.client.KEYS", keys)
    monkeypatch.setattr("tests.simulation.simulation.KEYS", keys)
    monkeypatch.setattr("respraft.library.adapter.READS_S_MAX", float("inf"))
    run = partial(run_seed, ticks=250, overrides=ONLY_OWN_CALLS)
    run_until({"commands": 500, "lives": 10, "installs": 1}, run, least=2)
