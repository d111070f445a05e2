"""COMMAND INFO, COMMAND DOCS and the syntax of commands. tests/unit/commands/test_differential.py compares
them with Redis."""

import pytest

from respraft.engine.definition import Definition
from respraft.engine.documentation import command_docs, command_info, syntax
from respraft.resp.replies import RESP2, RESP3, encode
from respraft.server.commands.table import COMMANDS


def defined(name: str) -> Definition:
    definition = COMMANDS.named(name.encode())
    assert definition is not None
    return definition


@pytest.mark.parametrize("protocol", [RESP2, RESP3])
def test_every_command_is_documented(protocol: int) -> None:
    for definition in COMMANDS.commands:
        assert command_docs(definition)[b"summary"]
        assert encode([command_info(definition), command_docs(definition)], protocol)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("get", "GET key"),
        ("mset", "MSET key value [key value ...]"),
        ("del", "DEL key [key ...]"),
        (
            "set",
            "SET key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | "
            "PXAT unix-time-milliseconds | KEEPTTL]",
        ),
        ("copy", "COPY source destination [DB destination-db] [REPLACE]"),
        ("info", "INFO [section [section ...]]"),
        ("client|no-evict", "CLIENT NO-EVICT <ON | OFF>"),
        (
            "zunion",
            "ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX>] "
            "[WITHSCORES]",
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
        b"raft|cluster",
        b"raft|events",
        b"raft|help",
        b"raft|kill",
        b"raft|leader",
        b"raft|node",
        b"raft|server",
        b"raft|snapshot",
        b"raft|status",
        b"raft|transfer_leader",
    }
    assert docs[b"group"] == b"raft"
