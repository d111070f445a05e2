"""COMMAND INFO, COMMAND DOCS and the syntax of commands."""

from typing import Any

import hiredis
import pytest

from respraft.compat import at_level
from respraft.engine.catalog.definition import Definition
from respraft.engine.catalog.documentation import command_docs, command_info
from respraft.resp.replies import RESP2, RESP3, encode
from respraft.server.commands.table import COMMANDS
from tests.unit.commands.redis_server import FROZEN, REFERENCE, reference
from tools.command_syntax import syntax
from tools.published import NEWER, NEWER_OPTIONS

NIL = (b"*1\r\n$-1\r\n", b"*1\r\n_\r\n")


def defined(name: str) -> Definition:
    definition = COMMANDS.named(name.encode())
    assert definition is not None
    return definition


@pytest.mark.parametrize("protocol", [RESP2, RESP3])
def test_every_command_is_documented(protocol: int) -> None:
    for definition in COMMANDS.commands:
        assert command_docs(definition)[b"summary"]
        assert encode([command_info(definition), command_docs(definition)], protocol)


def without_subcommands() -> list[Definition]:
    """Redis lists subcommands in the order of a hash table, and has some that respraft refuses."""
    return [each for command in COMMANDS.commands for each in command.subcommands.values() or [command]]


@pytest.mark.parametrize(
    ("program", "level"),
    [
        pytest.param(REFERENCE, 3, marks=pytest.mark.requires_tool(REFERENCE)),
        pytest.param(FROZEN, 2, marks=pytest.mark.requires_tool(FROZEN)),
    ],
)
def test_command_info_is_that_of_the_reported_version(program: str, level: int) -> None:
    compared = 0
    with reference(program) as redis:
        for protocol in (RESP2, RESP3):
            redis.run([b"HELLO", b"%d" % protocol])
            for definition in without_subcommands():
                theirs = redis.run([b"COMMAND", b"INFO", definition.name])
                if theirs not in NIL:
                    assert encode([command_info(definition, at_level(level))], protocol) == theirs
                    compared += 1
    assert compared > 600


@pytest.mark.requires_tool(REFERENCE)
def test_command_docs_are_those_of_redis_except_for_newer_options_and_its_newest_sentences() -> None:
    def fields(data: bytes) -> dict[bytes, Any]:
        reader = hiredis.Reader()
        reader.feed(data)
        return next(iter(reader.gets().values()), {})

    with reference(REFERENCE) as redis:
        redis.run([b"HELLO", b"3"])
        for definition in without_subcommands():
            name = definition.full_name
            theirs = fields(redis.run([b"COMMAND", b"DOCS", definition.name]))
            ours = fields(encode({b"name": command_docs(definition)}, RESP3))
            own = {b"history"}
            own |= {b"arguments"} if name in NEWER_OPTIONS else set()
            own |= {b"summary", b"complexity"} if name in NEWER else set()
            assert all(ours[field] == theirs[field] for field in theirs.keys() - own), name


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("get", "GET key"),
        ("mset", "MSET key value [key value ...]"),
        ("del", "DEL key [key ...]"),
        ("zscan", "ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]"),
        ("copy", "COPY source destination [DB destination-db] [REPLACE]"),
        ("info", "INFO [section [section ...]]"),
        ("client|no-evict", "CLIENT NO-EVICT <ON | OFF>"),
        (
            "zunion",
            "ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | "
            "COUNT>] [WITHSCORES]",
        ),
        ("raft.status", "RAFT.STATUS"),
        (
            "raft|cluster",
            "RAFT CLUSTER <INIT [cluster-id] | JOIN address [address ...] [ID node-id] [LEARNER]>",
        ),
    ],
)
def test_syntax(name: str, text: str) -> None:
    assert syntax(defined(name)) == text


def test_docs_name_the_subcommands() -> None:
    docs = command_docs(defined("raft"))
    assert set(docs[b"subcommands"]) == {
        b"raft|backup",
        b"raft|shard",
        b"raft|cluster",
        b"raft|events",
        b"raft|help",
        b"raft|kill",
        b"raft|skip",
        b"raft|upgrade",
        b"raft|leader",
        b"raft|node",
        b"raft|server",
        b"raft|snapshot",
        b"raft|status",
        b"raft|transfer_leader",
    }
    assert docs[b"group"] == b"raft"
