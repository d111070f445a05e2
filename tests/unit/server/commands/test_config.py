"""CONFIG: which settings there are, which ones can change, and that texts and checks are those of Redis."""

import shlex
from dataclasses import replace
from types import SimpleNamespace
from typing import Final

import pytest

from respraft.commands.internal import REPLICATED
from respraft.keyspace.settings import DEFAULTS, EVENT_LEASE, LONG_TIMEOUT
from respraft.raft.message import NOBODY
from respraft.resp.errors import busy
from respraft.resp.replies import encode
from respraft.server.commands.views import Ask
from respraft.server.pubsub.change_feed import SETTING
from respraft.server.pubsub.keyspace_notifications import SETTING as KEY_EVENTS
from tests.unit.commands.redis_server import REFERENCE, reference
from tests.unit.server.commands.fakes import STATUS, FakeServer

VALUES: Final = (
    *(
        "-1",
        "''",
        "' 1'",
        "1kb",
        "1K",
        "1b",
        "1Mb",
        "1g",
        "1GB",
        "1tb",
        "kb",
        "007",
        "+5",
        "1.5",
        "0",
        "5",
        "-3",
    ),
    *("2147483647", "2147483648", "-2147483648", "-2147483649", "9223372036854775807", "9223372036854775808"),
    *("99999999999999999999999", "9" * 127, "9" * 128),
)
"""What CONFIG SET gets for each replicated setting. A product that needs more than 64 bits is not here: Redis
keeps the lower 64 bits of it."""

LINES: Final = """
CONFIG SET
CONFIG SET hash-max-listpack-entries
CONFIG SET hash-max-listpack-entries 3 x
CONFIG SET nope 3
CONFIG SET HASH-max-listpack-entries 3
CONFIG GET HASH-max-ziplist-entries
CONFIG SET hash-max-listpack-entries 3 hash-max-ziplist-entries 5
CONFIG GET hash-max-listpack-entries
CONFIG SET hash-max-ziplist-entries 4 hash-max-listpack-entries 6
CONFIG GET hash-max-listpack-entries
CONFIG SET hash-max-listpack-entries 3 Hash-max-listpack-entries 5
CONFIG SET hash-max-ziplist-entries x
CONFIG SET hash-max-listpack-entries 7 nope 5 nope2 6
CONFIG SET nope 5 hash-max-listpack-entries 7 hash-max-listpack-entries 8
CONFIG SET hash-max-listpack-entries 7 hash-max-listpack-entries 8 nope 5
CONFIG SET hash-max-listpack-entries 7 databases 8
CONFIG SET list-max-listpack-size x hash-max-listpack-entries y
CONFIG SET timeout 5 hash-max-listpack-entries y
CONFIG GET timeout
CONFIG SET timeout 5 hash-max-listpack-entries 9
CONFIG GET timeout
CONFIG GET hash-max-listpack-entries
CONFIG GET
CONFIG GET nope
CONFIG SET timeout -1
CONFIG SET timeout 2147483648
CONFIG SET timeout 0
CONFIG SET maxclients 0
CONFIG SET maxclients x
CONFIG SET maxclients 100
CONFIG GET maxclients
CONFIG SET maxmemory 1%
CONFIG SET maxmemory 0mb
CONFIG SET maxmemory-policy NoEviction
CONFIG GET maxmemory-policy
CONFIG SET notify-keyspace-events KEx
CONFIG GET notify-keyspace-events
CONFIG SET notify-keyspace-events KEq
CONFIG SET notify-keyspace-events AKE
CONFIG GET notify-keyspace-events
CONFIG SET notify-keyspace-events ''
CONFIG GET notify-keyspace-events
CONFIG SET client-output-buffer-limit ''
CONFIG SET client-output-buffer-limit 'wrong number'
CONFIG SET client-output-buffer-limit 'master 1mb 1mb 60'
CONFIG SET client-output-buffer-limit 'normal 1mbs 1mb 60'
CONFIG SET client-output-buffer-limit 'pubsub 1mb 1mb 60s'
CONFIG SET client-output-buffer-limit 'pubsub 1mb 1mb -1'
CONFIG SET client-output-buffer-limit 'replica 0 0 0'
CONFIG GET client-output-buffer-limit
CONFIG SET client-output-buffer-limit 'normal 0 0 0 PubSub 5mb 6k 80'
CONFIG GET client-output-buffer-limit
CONFIG SET save ''
CONFIG GET save
CONFIG SET appendonly yes
CONFIG SET appendfsync always
CONFIG SET daemonize yes
CONFIG GET daemonize
CONFIG GET lua-time-limit
CONFIG GET min-replicas-to-write
CONFIG RESETSTAT x
CONFIG RESETSTAT
"""


def test_settings_come_from_the_configuration() -> None:
    assert FakeServer().run(b"CONFIG GET port bind maxclients timeout dir proto-max-bulk-len") == {
        b"bind": b"127.0.0.1",
        b"dir": b"/data/node-1",
        b"maxclients": b"500",
        b"port": b"7001",
        b"proto-max-bulk-len": b"67108864",
        b"timeout": b"60",
    }


def test_what_redis_benchmark_asks_for() -> None:
    server = FakeServer()
    assert server.wire(b"CONFIG GET save") == b"*2\r\n$4\r\nsave\r\n$0\r\n\r\n"
    assert server.wire(b"CONFIG GET appendonly") == b"*2\r\n$10\r\nappendonly\r\n$3\r\nyes\r\n"


def test_only_subscribers_have_limits_of_their_own_for_unread_bytes() -> None:
    reply = FakeServer().run_words([b"CONFIG", b"SET", b"client-output-buffer-limit", b"normal 1mb 0 0"])
    assert "Other clients share client.output_buffer_bytes_max" in str(reply)


def test_config_get_matches_patterns() -> None:
    server = FakeServer()
    assert server.run(b"CONFIG GET MAXM?MORY *memory-p* nope?") == {
        b"maxmemory": b"0",
        b"maxmemory-policy": b"noeviction",
    }
    assert server.wire(b"CONFIG GET *size") == encode(
        {b"list-max-listpack-size": b"-2", b"list-max-ziplist-size": b"-2"}, 2
    )


OF_REDIS = [name for name in REPLICATED if name not in (SETTING, LONG_TIMEOUT, "quarantine-time")]


@pytest.mark.requires_tool(REFERENCE)
def test_replies_are_those_of_redis() -> None:
    server = FakeServer()
    with reference(REFERENCE) as redis:
        redis.run([b"CONFIG", b"SET", b"timeout", b"60"])
        lines = [f"CONFIG SET {name} {value}" for name in OF_REDIS for value in VALUES]
        for line in LINES.strip().split("\n") + lines:
            words = [word.encode() for word in shlex.split(line)]
            assert server.wire_words(words) == redis.run(words), line
        for name in OF_REDIS:
            assert server.wire(b"CONFIG GET " + name.encode()) == redis.run(
                [b"CONFIG", b"GET", name.encode()]
            )


@pytest.mark.requires_tool(REFERENCE)
def test_defaults_are_those_of_redis() -> None:
    assert {*REPLICATED, KEY_EVENTS, EVENT_LEASE} == DEFAULTS.keys()
    with reference(REFERENCE) as redis:
        for name in OF_REDIS:
            line = b"CONFIG GET " + name.encode()
            assert FakeServer().wire(line) == redis.run(line.split())


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (b"appendonly no", "every write is on disk before its reply, and nothing else is possible"),
        (b"save 900", "every write is on disk before its reply. For a dump, set storage.dbfilename"),
        (b"maxmemory 100mb", "data is limited by the disk and not by memory, so only 0 is possible"),
        (
            b"maxmemory-policy allkeys-lru",
            "keys are never evicted. Give keys a TTL instead, for example with SET and EX",
        ),
        (
            b"port 80",
            "change it in the configuration file or the flags of this node, and start the node again",
        ),
        (b"maxclients 2000000", "client.max_clients is 2000000; it must be between 1 and 1000000"),
    ],
)
def test_a_setting_that_cannot_change_says_why(words: bytes, reason: str) -> None:
    name = words.split()[0]
    server = FakeServer()
    before = server.wire(b"CONFIG GET " + name)
    refusal = f"-ERR CONFIG SET failed (possibly related to argument '{name.decode()}') - {reason}\r\n"
    assert server.wire(b"CONFIG SET timeout 7 " + words) == refusal.encode()
    assert server.wire(b"CONFIG GET " + name) == before
    assert server.config.client.idle_timeout_s == 60


def test_a_change_that_the_cluster_refuses_changes_no_setting_of_the_node() -> None:
    server = FakeServer()
    barrier = server.run(b"CONFIG SET timeout 7 set-max-intset-entries 3")
    assert isinstance(barrier, Ask) and barrier.refused(busy()) == busy()
    asked = barrier.then([])
    assert asked.then([busy()]) == busy()
    assert server.wire(b"CONFIG GET timeout") == encode({b"timeout": b"60"}, 2)


def test_the_timeout_of_long_commands_is_a_replicated_setting() -> None:
    line = b"CONFIG SET long-command-timeout 500"
    server = FakeServer()
    assert server.wire(b"CONFIG GET long-*") == encode({b"long-command-timeout": b"30000"}, 2)
    assert server.wire(line) == b"+OK\r\n"
    assert server.wire(b"CONFIG GET long-*") == encode({b"long-command-timeout": b"500"}, 2)


def test_without_a_leader_config_get_returns_what_the_node_knows() -> None:
    server = FakeServer(status=replace(STATUS, leader_id=NOBODY))
    assert server.run(b"CONFIG GET set-max-intset-entries") == {b"set-max-intset-entries": b"512"}


def test_a_node_without_a_keyspace_has_no_replicated_settings() -> None:
    class Library(FakeServer):
        def __init__(self) -> None:
            super().__init__()
            self.machine = SimpleNamespace(settings=dict)

    assert Library().run(b"CONFIG GET set-max-*") == {}
    assert str(Library().run(b"CONFIG SET set-max-intset-entries 3")).startswith("ERR Unknown option")


def test_resetstat_lets_the_counters_of_info_begin_at_zero() -> None:
    server = FakeServer()
    assert b"total_commands_processed:99\r\n" in server.wire(b"INFO stats")
    assert server.wire(b"CONFIG RESETSTAT") == b"+OK\r\n"
    assert b"total_commands_processed:0\r\n" in server.wire(b"INFO stats")
