"""Effects as the machine hands them out with each run."""

import pytest

from respraft.commands.registry import lookup
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import ALL_EFFECTS, GENERIC_EVENT, HASH_EVENT
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.storage.state_memory import MemoryStateStore

NOON = 1_700_000_000_000


@pytest.fixture
def machine() -> KeyspaceMachine:
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
    machine.want_effects(ALL_EFFECTS)
    return machine


def run(machine: KeyspaceMachine, index: int, *lines: str, database: int = 0) -> list[KeyEffect]:
    """Apply one entry with these commands, end the run, and return its effects."""
    commands = [line.encode().split() for line in lines]
    machine.apply(CommittedBatch(index, NOON, commands, [database] * len(commands)))
    machine.expire(index, NOON)
    return machine.commit({})


def test_an_effect_says_what_happened_to_which_key(machine: KeyspaceMachine) -> None:
    run(machine, 1, "SET k v", database=2)
    assert run(machine, 7, "SET other v", "DEL k", database=2)[-1:] == [
        KeyEffect(GENERIC_EVENT, "del", b"k", 2, (7 << 20) | 1)
    ]


def test_each_effect_is_handed_out_once(machine: KeyspaceMachine) -> None:
    run(machine, 1, "SET k v")
    assert len(run(machine, 2, "DEL k")) == 1
    assert run(machine, 3, "DEL k") == []


def test_effects_that_nobody_wants_are_not_collected(machine: KeyspaceMachine) -> None:
    machine.want_effects(HASH_EVENT)
    run(machine, 1, "SET k v")
    assert run(machine, 2, "DEL k") == []


def test_the_wanted_kinds_stay_when_the_state_is_replaced(machine: KeyspaceMachine) -> None:
    machine.restore(MemoryStateStore())
    run(machine, 1, "SET k v")
    assert len(run(machine, 2, "DEL k")) == 1


def test_an_expired_key_is_reported_when_it_is_removed(machine: KeyspaceMachine) -> None:
    run(machine, 1, "SET k v PX 5")
    machine.expire(2, NOON + 5)
    assert [(effect.event, effect.key) for effect in machine.commit({})] == [("expired", b"k")]


@pytest.mark.parametrize("commands", [["SET k w"], ["SET k w", "INCR n"], ["INCR n", "SETNX k w"]])
def test_a_key_that_is_set_after_it_expired_is_reported_first(
    machine: KeyspaceMachine, commands: list[str]
) -> None:
    run(machine, 1, "SET k v PX 5")
    machine.apply(CommittedBatch(2, NOON + 5, [line.encode().split() for line in commands]))
    machine.expire(2, NOON + 5)
    effects = [effect.event for effect in machine.commit({}) if effect.key == b"k"]
    assert effects == ["expired", "set"]


def test_reads_inside_an_entry_do_not_change_the_order_of_its_effects(machine: KeyspaceMachine) -> None:
    """Only one node runs these reads. They divide the SETs that run together."""
    other = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
    other.want_effects(ALL_EFFECTS)
    commands = [line.split() for line in (b"SET a 1 PX 9", b"SET b 1 EX 1", b"SET a 2", b"SET c 1")]
    effects = []
    for node, reads in ((machine, []), (other, [(place, 0, [b"GET", b"a"]) for place in range(5)])):
        run(node, 1, "SET a v PX 5", "SET b v PX 5", "SET c v PX 5")
        node.apply(CommittedBatch(2, NOON + 5, commands, [], reads))
        effects.append(node.commit({}))
    assert effects[0] == effects[1]
    assert [effect.event for effect in effects[0]].count("expired") == 3


SMALL = "HSET k a 1 b 2"
LARGE = "HSET k a 1 b 2 " + " ".join(f"x{number} y" for number in range(200))


@pytest.mark.parametrize("creates", [SMALL, LARGE])
@pytest.mark.parametrize(
    ("expiring", "command", "events"),
    [
        ("1 a", "HSET k a 3", ["hexpired", "hset"]),
        ("2 a b", "HSET k a 3 b 4", ["hexpired", "hset"]),
        ("1 a", "HINCRBY k a 3", ["hexpired", "hincrby"]),
        ("1 a", "HSETEX k EX 9 FIELDS 1 a 3", ["hexpired", "hset", "hexpire"]),
        ("1 a", "HSET k b 3", ["hset"]),
    ],
)
def test_expired_fields_are_reported_once_and_before_what_replaces_them(
    machine: KeyspaceMachine, creates: str, expiring: str, command: str, events: list[str]
) -> None:
    """valkey-server 9.1 publishes the same. It removes other expired fields later."""
    run(machine, 1, creates, f"HPEXPIRE k 5 FIELDS {expiring}")
    machine.apply(CommittedBatch(2, NOON + 5, [command.encode().split()]))
    machine.expire(2, NOON + 5)
    found = [effect.event for effect in machine.commit({})]
    assert sorted(found) == sorted({*events, "hexpired"})
    assert [event for event in found if event in events] == events


@pytest.mark.parametrize("command", ["HDEL k b", "HLEN k", "HGETDEL k FIELDS 1 b"])
@pytest.mark.parametrize("creates", [SMALL, LARGE])
def test_expired_fields_are_reported_whatever_removes_them(
    machine: KeyspaceMachine, creates: str, command: str
) -> None:
    run(machine, 1, creates, "HPEXPIRE k 5 FIELDS 1 a")
    machine.apply(CommittedBatch(2, NOON + 5, [command.encode().split()]))
    machine.expire(2, NOON + 5)
    assert [effect.event for effect in machine.commit({})].count("hexpired") == 1
