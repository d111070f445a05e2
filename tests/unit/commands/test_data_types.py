"""Every generic command works on every type in the table, also on one that only this test adds."""

import io
import random

import pytest

from respraft.commands.registry import KEYSPACE_COMMANDS, lookup
from respraft.commands.types.table import TYPES
from respraft.engine.catalog.definition import defined_in
from respraft.engine.catalog.documentation import group
from respraft.engine.effects import ALL_EFFECTS
from respraft.engine.state_machine import KeyspaceMachine
from respraft.migration.export import export
from respraft.rdb.dump import unseal
from respraft.replica.applier import META_APPLIED, encode_applied
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, SimpleString
from respraft.server.pubsub.keyspace_notifications import KINDS
from respraft.storage.state_memory import MemoryStateStore
from tests.costly.calls import Caller
from tests.support.long_commands import apply_entry
from tests.unit.commands import counter_type

CREATED_BY = {
    "string": "APPEND k {}",
    "list": "RPUSH k {}",
    "set": "SADD k {}",
    "hash": "HSET k {} v",
    "zset": "ZADD k 1 {}",
    "stream": "XADD k * f {}",
    "ReJSON-RL": 'JSON.MERGE k $ {{"{}":1}}',
    "counter": "COUNTER.ADD k",
}
GENERIC = [each for each in KEYSPACE_COMMANDS if group(each) == "generic" or each.name == b"MEMORY|USAGE"]


class Node:
    def __init__(self, kind, elements):
        [add] = defined_in(counter_type)
        self.store, self.index = MemoryStateStore(), 0
        self.machine = KeyspaceMachine(
            self.store, lookup=lambda name: add if name == add.name else lookup(name)
        )
        self.machine.use_level(4)
        self.machine.want_effects(ALL_EFFECTS)
        for number in range(elements):
            self(CREATED_BY[kind.name].format(f"element-{number:040}"))

    def __call__(self, line, *more, database=0):
        self.index += 1
        args = [*line.encode().split(), *more]
        [reply], self.effects = apply_entry(self.machine, self.index, 1000, [args], database)
        return reply


ADDED = pytest.param(
    counter_type.CounterType,
    marks=pytest.mark.interpreted("only a compiled module can inherit from a compiled class"),
)


@pytest.fixture(params=[*map(type, TYPES.values()), ADDED], ids=lambda kind: kind.name)
def kind(request, monkeypatch):
    monkeypatch.setitem(TYPES, request.param.number, kind := request.param())
    return kind


@pytest.mark.parametrize("elements", [1, 200])
def test_a_value_keeps_its_type_and_content_wherever_it_goes(kind, elements):
    node = Node(kind, elements)
    assert [effect.kind for effect in node.effects] == [kind.event] == [KINDS[kind.letter]]
    assert node("TYPE k") == SimpleString(kind.name)
    assert node(f"SCAN 0 TYPE {kind.name}")[1] == [b"k"]
    assert node("OBJECT ENCODING k").isalpha() and node("MEMORY USAGE k") > 0
    payload = node("DUMP k")
    assert [node("RESTORE a 0", payload), node("COPY a b"), node("RENAME b c"), node("MOVE c 1")] == [
        OK,
        1,
        OK,
        1,
    ]
    assert node("DUMP c", database=1) == payload
    node.machine.commit({META_APPLIED: encode_applied(node.index, 1, 1000)})
    node.machine.flush()
    file = io.BytesIO()
    assert export(node.store, file).keys == 3
    value = unseal(payload, any_version=True)
    assert kind.name == "stream" or value[:1] + b"\1c" + value[1:] in file.getvalue()


def test_no_generic_command_has_an_internal_error_or_refuses_the_type(kind):
    node, draw = Node(kind, 3), random.Random(0)
    payload = node("DUMP k")
    assert len(GENERIC) > 25
    for definition in GENERIC:
        caller = Caller(definition, draw, [payload], many=2)
        for option in caller.options():
            node("RESTORE k 0", payload, b"REPLACE")
            reply = node("", *caller.call(option, "k"))
            if isinstance(reply, ReplyError) and not definition.name.startswith(b"SORT"):
                assert reply.code != "WRONGTYPE", definition.name
    assert node.machine.meter.internal_errors == 0
