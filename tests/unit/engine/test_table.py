"""Command tables: lookups, refusals, and definitions that agree with what Redis publishes."""

from typing import Final

import pytest

from respraft.commands.registry import lookup
from respraft.compat import LIVE_LEVEL_MIN, at_level
from respraft.engine.budget import READ_WORK_MAX, WRITE_WORK_MAX
from respraft.engine.catalog.definition import FIRST, FLAG_NAMES, Definition, Kind, counted, keys_of
from respraft.engine.catalog.documentation import published, published_at
from respraft.engine.catalog.table import CommandTable
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.server.commands.table import COMMANDS
from respraft.storage.state_memory import MemoryStateStore

DEFINITIONS: Final = [
    definition for command in COMMANDS.commands for definition in (command, *command.subcommands.values())
]


def name_of(definition: Definition) -> str:
    return definition.full_name


@pytest.mark.parametrize("definition", DEFINITIONS, ids=name_of)
def test_a_definition_is_what_redis_publishes(definition: Definition) -> None:
    if definition.documentation is not None or definition.name in (
        b"RAFT",
        b"RAFT.IMPORT",
        b"SENTINEL",
        b"JSON.DEBUG",
    ):
        assert definition.full_name not in published()
        return
    facts, earlier = published()[definition.full_name], published_at(at_level(2))[definition.full_name]
    flags = {name for flag, name in FLAG_NAMES.items() if definition.flags & flag}
    assert flags in (set(facts["flags"]), set(earlier["flags"]))
    assert (definition.arity, list(definition.keys)) == (facts["arity"], facts["keys"])
    assert (definition.earlier_arity or definition.arity) == earlier["arity"]


def test_each_command_of_redis_exists_or_is_refused_with_a_reason() -> None:
    ours = {definition.full_name for definition in DEFINITIONS}
    refused = {name.decode().lower() for name in COMMANDS.refused}
    assert not ours & refused
    missing = published().keys() - ours - refused
    assert missing == set()


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("failover", "FAILOVER is refused: every node takes writes"),
        ("Migrate a b", "MIGRATE is refused: respraft does not connect to Redis servers"),
        ("SENTINEL failover mymaster", "SENTINEL FAILOVER is refused: the nodes elect their leader"),
        ("MODULE load x", "MODULE LOAD is refused: respraft loads no modules"),
    ],
)
def test_a_refused_command_gets_the_reason(words: str, text: str) -> None:
    refusal = COMMANDS.check(words.encode().split())
    assert isinstance(refusal, ReplyError)
    assert refusal.text.startswith(text)


@pytest.mark.parametrize("definition", DEFINITIONS, ids=name_of)
def test_every_command_has_a_function_or_subcommands(definition: Definition) -> None:
    assert definition.name == definition.name.upper()
    assert definition.function is not None or definition.subcommands


def test_a_name_is_defined_once() -> None:
    definition = Definition(name=b"X|Y", arity=2, kind=Kind.READ)
    other = Definition(name=b"X|Y", arity=3, kind=Kind.READ)
    with pytest.raises(ValueError, match="x|y is defined twice"):
        CommandTable([definition, other])


@pytest.mark.parametrize("name", [b"GET", b"get", b"Get", b"gEt"])
def test_any_case_is_looked_up(name: bytes) -> None:
    definition = lookup(name)
    assert definition is not None
    assert definition.name == b"GET"


@pytest.mark.parametrize("name", [b"", b"GETX", b"client|kill", b"\xff"])
def test_what_is_no_command_is_not_found(name: bytes) -> None:
    assert COMMANDS.lookup(name) is None


@pytest.mark.parametrize("name", [b"client|kill", b"CLIENT|KILL", b"Client|Kill"])
def test_subcommands_have_full_names(name: bytes) -> None:
    definition = COMMANDS.named(name)
    assert definition is not None
    assert definition.name == b"CLIENT|KILL"
    assert COMMANDS.named(b"client|nosuch") is None


@pytest.mark.parametrize(
    ("words", "name"),
    [
        ("GET k", b"GET"),
        ("set k v", b"SET"),
        ("Set k v EX 1 NX", b"SET"),
        ("COMMAND", b"COMMAND"),
        ("command docs get", b"COMMAND|DOCS"),
        ("CLIENT SetName x", b"CLIENT|SETNAME"),
        ("RAFT status", b"RAFT|STATUS"),
        ("raft.status", b"RAFT.STATUS"),
    ],
)
def test_check_returns_the_definition(words: str, name: bytes) -> None:
    definition = COMMANDS.check(words.encode().split())
    assert isinstance(definition, Definition)
    assert definition.name == name


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("foo a b", "unknown command 'foo', with args beginning with: 'a' 'b' "),
        ("foo", "unknown command 'foo', with args beginning with: "),
        ("client|id", "unknown command 'client|id', with args beginning with: "),
        ("CLIENT x y", "unknown subcommand 'x'. Try CLIENT HELP."),
        ("raft x", "unknown subcommand 'x'. Try RAFT HELP."),
        ("GET", "wrong number of arguments for 'get' command"),
        ("GET a b", "wrong number of arguments for 'get' command"),
        ("SET a", "wrong number of arguments for 'set' command"),
        ("CLIENT", "wrong number of arguments for 'client' command"),
        ("CLIENT SETNAME", "wrong number of arguments for 'client|setname' command"),
        ("RAFT STATUS x", "wrong number of arguments for 'raft|status' command"),
        ("RAFT.STATUS x", "wrong number of arguments for 'raft.status' command"),
    ],
)
def test_check_refuses(words: str, text: str) -> None:
    assert COMMANDS.check(words.encode().split()) == ReplyError("ERR", text)


@pytest.mark.parametrize(
    ("words", "keys"),
    [
        ("GET k", "k"),
        ("SET k v EX 10", "k"),
        ("MGET a b c", "a b c"),
        ("MSET a 1 b 2", "a b"),
        ("DEL a", "a"),
        ("RENAME a b", "a b"),
        ("COPY a b DB 1", "a b"),
        ("DBSIZE", ""),
        ("SCAN 0", ""),
        ("PING x", ""),
    ],
)
def test_keys_of(words: str, keys: str) -> None:
    args = words.encode().split()
    definition = lookup(args[0])
    assert definition is not None
    assert keys_of(definition, args) == keys.encode().split()


@pytest.mark.parametrize(
    ("words", "keys"),
    [
        ("X a 2 b c d", "a b c"),
        ("X a 0 b", "a"),
        ("X a 9 b", "a b"),
        ("X a -1 b", "a"),
        ("X a 123456789012x b", "a"),
    ],
)
def test_keys_after_their_number(words: str, keys: str) -> None:
    definition = Definition(name=b"X", arity=-3, kind=Kind.WRITE, keys=FIRST, more_keys=counted(2))
    assert keys_of(definition, words.encode().split()) == keys.encode().split()


@pytest.mark.parametrize(
    ("name", "most"),
    [
        ("del", WRITE_WORK_MAX),
        ("unlink", WRITE_WORK_MAX),
        ("mset", 2 * WRITE_WORK_MAX),
        ("mget", READ_WORK_MAX),
        ("exists", READ_WORK_MAX),
        ("touch", READ_WORK_MAX),
    ],
)
def test_a_command_with_very_many_arguments_is_admitted_as_a_long_one(name: str, most: int) -> None:
    definition = lookup(name.encode())
    assert definition is not None and definition.args_max == 1 + most
    assert CommandTable([definition]).check([name.encode(), *[b"k"] * (most + 1)]) is definition


def test_a_command_of_the_oldest_live_level_is_admitted_before_the_raise() -> None:
    """It then waits for the raise."""
    definition = Definition(name=b"NEW", arity=1, kind=Kind.WRITE, level=LIVE_LEVEL_MIN)
    assert CommandTable([definition], allows=lambda wanted: wanted <= 1).check([b"NEW"]) is definition


def test_a_command_above_the_feature_level_of_the_cluster_is_refused() -> None:
    old = Definition(name=b"OLD", arity=1, kind=Kind.WRITE)
    new = Definition(name=b"NEW", arity=1, kind=Kind.WRITE, level=LIVE_LEVEL_MIN + 1)
    level = LIVE_LEVEL_MIN
    table = CommandTable([old, new], allows=lambda wanted: wanted <= level)
    assert table.check([b"OLD"]) is old
    refusal = table.check([b"NEW"])
    assert isinstance(refusal, ReplyError) and f"'new' needs feature level {new.level}" in refusal.text
    assert "confirm the upgrade" in refusal.text
    level += 1
    assert table.check([b"NEW"]) is new


def test_only_the_new_arguments_of_a_command_need_its_feature_level():
    longer = Definition(name=b"OLD", arity=-2, earlier_arity=2, kind=Kind.WRITE, level=100)
    table = CommandTable([longer], allows=lambda wanted: wanted < 100)
    assert table.check([b"OLD", b"k"]) is longer
    assert "'old' with these arguments needs feature level 100" in table.check([b"OLD", b"k", b"MORE"]).text


@pytest.mark.parametrize("command", [[b"NEW", b"k"], [b"OLD", b"k", b"MORE"]])
@pytest.mark.parametrize(
    "route", [[b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0"], [b"RAFT.IF", b"k", b"0"], []]
)
def test_below_its_feature_level_a_command_fails_on_each_route_as_in_a_release_without_it(route, command):
    def define(name, arity, **more):
        return Definition(name=name, arity=arity, kind=Kind.WRITE, function=lambda _ctx, _args: 7, **more)

    def reply(definitions, level):
        table = CommandTable(definitions)
        machine = KeyspaceMachine(MemoryStateStore(), lookup=lambda name: table.lookup(name) or lookup(name))
        machine.use_level(level)
        return machine.apply(CommittedBatch(1, 1000, [[*route, *command]], [0]))[0]

    newer = [define(b"NEW", 2, level=3), define(b"OLD", -2, level=3, earlier_arity=2)]
    refusal = reply([define(b"OLD", 2)], 2)
    assert isinstance(refusal, ReplyError)
    assert reply(newer, 2) == refusal
    assert reply(newer, 3) == 7
