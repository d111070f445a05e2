"""Steps bound a command that reads or writes more rows than its elements say."""

import pytest

from respraft.engine.multi import encode_transaction
from respraft.replica.state_machine import CommittedBatch, TooLong
from respraft.resp.errors import ReplyError
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import Keyspace

FIELDS = " ".join(f"f{number} v" for number in range(1000))

HOLES = {
    "groups of a stream": (
        ["XADD s 1-1 a b", *[f"XGROUP CREATE s g{number} 0" for number in range(1000)]],
        "'XINFO', 'STREAM', 's'",
    ),
    "expired fields": (["HSET h kept v", f"HSETEX h PX 1 FIELDS 1000 {FIELDS}"], "'DUMP', 'h'"),
    "long elements": ([], "'PFADD', 'k', string.rep('x', 15000)"),
    "a huge exponent": ([], "'INCRBYFLOAT', 'k', '1e4900'"),
    "a huge exponent in a hash": ([], "'HINCRBYFLOAT', 'h', 'f', '1e-4900'"),
    "a huge stored number": (["SET k 1e4900"], "'INCREX', 'k', 'BYFLOAT', 1"),
}


def keyspace_with(lines, level):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    for line in lines:
        assert not isinstance(keyspace(line), ReplyError)
    keyspace.now_ms += 10
    return keyspace


def repeating(call, times):
    return [b"EVAL", f"for i = 1, {times} do redis.call({call}) end return 1".encode(), b"0"]


def first_try(keyspace, args):
    [reply] = keyspace.machine.apply(CommittedBatch(10_000, keyspace.now_ms, [args], [0]))
    return reply


@pytest.mark.parametrize("hole", HOLES)
@pytest.mark.slow
def test_a_script_with_many_steps_moves_to_a_worker_from_level_4(hole):
    lines, call = HOLES[hole]
    assert isinstance(first_try(keyspace_with(lines, 4), repeating(call, 150)), TooLong)
    assert first_try(keyspace_with(lines, 3), repeating(call, 150)) == 1


def test_the_worker_completes_it():
    lines, call = HOLES["groups of a stream"]
    assert keyspace_with(lines, 4).apply(repeating(call, 150)) == 1


def test_without_long_commands_a_script_with_many_steps_is_refused_and_undone():
    keyspace = keyspace_with([], 4)
    keyspace.apply(REFUSE_LONG_COMMANDS)
    reply = keyspace.apply(repeating(HOLES["a huge exponent"][1], 1000))
    assert "too much work" in reply.text
    assert keyspace("EXISTS k") == 0


def test_steps_end_an_entry():
    keyspace = keyspace_with(HOLES["groups of a stream"][0], 4)
    transaction = encode_transaction([[b"XINFO", b"STREAM", b"s"], [b"INCR", b"k"]], [0, 0])
    replies = keyspace.machine.apply(
        CommittedBatch(10_000, keyspace.now_ms, [transaction] * 1000, [0] * 1000)
    )
    assert 100 < len(replies) < 250


@pytest.mark.slow
@pytest.mark.parametrize("with_time_index", [False, True])
@pytest.mark.parametrize(
    ("line", "of_others"),
    [*[("XGROUP DELCONSUMER s g c", count) for count in (0, 30, 1500)], ("XGROUP DESTROY s g", 30)],
)
def test_many_pending_entries_go_in_bulk_with_the_same_results(line, of_others, with_time_index):
    def replies(level):
        keyspace = keyspace_with(["XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE s h 0"], level)
        count = 1200 + of_others
        keyspace.apply_all([[b"XADD", b"s", b"%d-1" % number, b"a", b"b"] for number in range(1, count + 1)])
        keyspace("XREADGROUP GROUP h c COUNT 5 STREAMS s >")
        for _ in range(3):
            keyspace("XREADGROUP GROUP g c COUNT 400 STREAMS s >")
            keyspace.restart()
            if of_others:
                keyspace(f"XREADGROUP GROUP g other COUNT {of_others // 3} STREAMS s >")
        if with_time_index:
            keyspace("XNACK s g FAIL IDS 1 7-1")
        found = [keyspace(line), keyspace("XINFO STREAM s FULL COUNT 0")]
        keyspace.restart()
        found += (
            keyspace("XGROUP CREATE s g 0"),
            keyspace("XREADGROUP GROUP g new COUNT 5000 CLAIM 0 STREAMS s >"),
        )
        rows = keyspace.machine.begin_scan().result()
        return repr([*found, keyspace("XPENDING s g"), len(list(rows))])

    assert replies(4) == replies(3)
