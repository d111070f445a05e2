"""`busy-reply-threshold`: which commands get BUSY during a long script, and from when."""

import pytest

from respraft.replica.status import LongReadStatus
from respraft.resp.errors import ReplyError
from respraft.server.clients.busy import Busy
from respraft.server.commands.table import COMMANDS


def during(running: str, age_ms: float) -> Busy:
    return Busy(lambda: 10, lambda: [LongReadStatus(running.encode().split(), 0, age_ms)])


@pytest.mark.parametrize(("threshold_ms", "is_wanted"), [(0, False), (1, True), (4999, True), (5000, False)])
def test_only_a_threshold_below_the_default_has_an_effect(threshold_ms: int, is_wanted: bool) -> None:
    assert Busy(lambda: threshold_ms, list).is_wanted is is_wanted


@pytest.mark.parametrize(
    ("running", "age_ms", "line", "remedy"),
    [
        ("EVAL x 0", 10, "PING", "SCRIPT KILL"),
        ("EVAL x 0", 10, "GET k", "SCRIPT KILL"),
        ("RAFT.ONCE me 1 FCALL f 0", 10, "SET k v", "FUNCTION KILL"),
        ("EVAL x 0", 9, "PING", None),
        ("SORT list", 10, "PING", None),
        *[
            ("EVAL x 0", 10, line, None)
            for line in ("SCRIPT KILL", "FUNCTION STATS", "MULTI", "AUTH x", "RAFT.KILL", "RAFT STATUS")
        ],
    ],
)
def test_commands_get_busy_as_in_redis(running: str, age_ms: int, line: str, remedy: str | None) -> None:
    args = line.encode().split()
    found = during(running, age_ms).check(COMMANDS.check)(args)
    if remedy is None:
        assert found is COMMANDS.check(args)
    else:
        text = f"Redis is busy running a script. You can only call {remedy} or SHUTDOWN NOSAVE."
        assert found == ReplyError("BUSY", text)


def test_only_fcall_is_a_running_function() -> None:
    assert during("AS user fcall f 0", 3.5).running_function() == ([b"fcall", b"f", b"0"], 3)
    assert during("EVAL x 0", 3.5).running_function() is None
