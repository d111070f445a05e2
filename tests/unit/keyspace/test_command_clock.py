"""TIME in scripts and transactions."""

import pytest

from respraft.engine.multi import WITH_TIME, encode_transaction
from respraft.engine.outcomes import NeedsLog
from respraft.replica.state_machine import CommittedBatch
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import NOON_MS, Keyspace

ASK = b"return redis.call('TIME')"
SCRIPT = [b"EVAL", ASK, b"0"]
READ = [b"EVAL_RO", ASK, b"0"]
LONG = [b"EVAL", b"local t = redis.call('TIME') for i = 1, 6001 do redis.call('TIME') end return t", b"0"]
TRANSACTION = [*encode_transaction([SCRIPT, READ], [0, 0]), WITH_TIME]


def at_level(level=8):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


def us(reply):
    seconds, microseconds = map(int, reply)
    assert 0 <= microseconds < 1_000_000
    return seconds * 1_000_000 + microseconds


def test_each_script_gets_a_later_microsecond_also_in_a_worker_and_after_a_restart():
    keyspace = at_level()
    replies = keyspace.apply_all([SCRIPT] * 3)
    replies += [keyspace.apply(LONG), keyspace.apply(SCRIPT)]
    keyspace.restart()
    replies += keyspace.apply_all([SCRIPT] * 2)
    first = us(replies[0])
    assert first // 1000 == NOON_MS
    assert [us(each) for each in replies] == list(range(first, first + 7))


def test_time_stands_still_within_a_transaction():
    first, second = at_level().apply_all([TRANSACTION] * 2)
    assert [us(each) for each in first + second] == [us(first[0])] * 3 + [us(first[0]) + 1] * 3


def test_time_stands_still_within_a_read_and_differs_between_reads():
    keyspace, both = at_level(), encode_transaction([READ, READ], [0, 0])
    written = us(keyspace.apply(SCRIPT))
    times = [us(each) for _ in range(2) for each in keyspace.read(both)]
    assert times == [written + 1, written + 1, written + 2, written + 2]


def test_reads_change_no_time_of_a_write():
    reading, other = at_level(), at_level()
    for _ in range(3):
        reading.read(READ)
    batch = CommittedBatch(1, NOON_MS, [SCRIPT] * 2, [], [(0, 0, READ), (1, 0, READ)])
    times = [us(each) for each in reading.machine.apply(batch)]
    assert times[0] < times[2]
    assert times[1::2] == [us(each) for each in other.apply_all([SCRIPT] * 2)]


def test_a_script_that_is_undone_uses_up_no_time():
    keyspace = at_level()
    keyspace.apply(REFUSE_LONG_COMMANDS)
    first = us(keyspace.apply(SCRIPT))
    assert "ERR" in str(keyspace.apply([b"EVAL", b"redis.call('TIME') while true do end", b"0"]))
    assert us(keyspace.apply(SCRIPT)) == first + 1


def test_time_returns_to_the_clock_of_ttls_after_many_scripts():
    keyspace = at_level()
    for _ in range(5):
        last = keyspace.apply_all([SCRIPT] * 500)[-1]
    assert us(last) // 1000 <= NOON_MS + 3
    keyspace.now_ms += 4
    assert us(keyspace.apply(SCRIPT)) // 1000 == keyspace.now_ms


def test_the_last_digits_are_not_always_zero():
    """Scripts choose an element by `TIME[2] % count`."""
    keyspace, digits = at_level(), set()
    for _ in range(20):
        keyspace.now_ms += 3
        digits.add(us(keyspace.apply(SCRIPT)) % 10)
    assert len(digits) == 10


@pytest.mark.parametrize("step_ms", [3_600_000, -3_600_000])
def test_time_follows_clocks_that_are_set(step_ms):
    keyspace = at_level()
    keyspace.apply(SCRIPT)
    keyspace.machine.set_wall_offset(step_ms)
    assert us(keyspace.apply(SCRIPT)) // 1000 == NOON_MS + step_ms


def test_entries_of_level_7_keep_their_results():
    keyspace = at_level(7)
    assert [us(each) for each in keyspace.apply_all([SCRIPT] * 2)] == [NOON_MS * 1000] * 2
    assert not [key for key in keyspace.rows() if b"command-clock" in key]


def test_a_script_that_says_that_it_only_reads_gets_its_time_from_the_log():
    command = [b"EVAL", b"#!lua flags=no-writes\n" + ASK, b"0"]
    keyspace = at_level()
    assert us(keyspace.apply(command))
    assert keyspace.read(command) == NeedsLog(command)
