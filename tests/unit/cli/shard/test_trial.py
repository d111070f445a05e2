"""The dry run of `shard enable` counts what a sharded cluster refuses, and nothing else."""

import pytest

from respraft.cli.shard.trial import refusals
from respraft.resp.quoting import quote
from respraft.server.stats.monitor import shortened


def refused(text, database=0):
    commands = [shortened(line.encode().split()) for line in text.split(";")]
    return [
        name for name, _ in refusals([b"1.0 [%d host:1] %b" % (database, quote(each)) for each in commands])
    ]


@pytest.mark.parametrize(
    "text",
    [
        *("MGET a b", "SSUBSCRIBE a b", "WATCH a b", "EVAL x 2 a b", "MULTI; GET a; GET b; EXEC"),
        *("COPY {a}1 {a}2 DB 1", "SELECT 1", "MOVE a 1", "SWAPDB 0 1", "SORT a BY w*", "FT._LIST"),
        *("RAFT.ONCE id 7 PUBLISH a b", "MSET" + " a 1 b 2" * 30),
    ],
)
def test_a_refusal_is_counted(text):
    assert refused(text) == [text.rpartition(";")[2].split()[0]]


def test_what_works_or_fails_either_way_is_not_counted():
    text = "SELECT 0; SORT a BY {a}*; LPUSH a 1; SADD a 1; RENAME a {a}2; RAFT.ONCE id 7 RENAME a {a}2"
    assert refused(f"{text}; MULTI; GET a; GET b; DISCARD; EXEC; MSET{' {a}1 1 {a}2 2' * 30}") == []
    assert refused("PING; DBSIZE", database=1) == ["DBSIZE"]
