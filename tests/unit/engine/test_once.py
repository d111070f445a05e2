"""A long write that is dropped stores its error as the reply of its RAFT.ONCE requests."""

import pytest

from respraft.engine.multi import encode_transaction
from respraft.engine.once import DROPPED_REQUESTS_MAX
from respraft.replica.state_machine import CommittedBatch, LongWrite, Verdict
from respraft.resp.replies import RESP2, encode
from tests.unit.commands.keyspace import NOON_MS, Keyspace
from tests.unit.engine.test_acl_users import set_user

DROPS = [verdict for verdict in Verdict if verdict is not Verdict.KEEP]


@pytest.fixture
def keyspace():
    keyspace = Keyspace()
    keyspace.machine.use_level(4)
    return keyspace


def words(line):
    return line.encode().split()


def transaction(*lines):
    return encode_transaction([words(line) for line in lines], [0] * len(lines))


def drop(keyspace, command, verdict=Verdict.KILLED):
    """Return the reply to a dropped write, as it is sent."""
    reply = keyspace.machine.drop_long(LongWrite(1000, NOON_MS, command, 0, 0, lambda _: {}), verdict)
    keyspace.machine.commit({})
    return encode(reply, RESP2)


def send(keyspace, line):
    [reply] = keyspace.machine.apply(CommittedBatch(1001, NOON_MS, [words(line)]))
    keyspace.machine.commit({})
    return encode(reply, RESP2)


@pytest.mark.parametrize("verdict", DROPS)
@pytest.mark.parametrize(
    "command",
    [
        words("RAFT.ONCE me 1 INCR n"),
        words("AS default raft.once me 1 INCR n"),
        words("RAFT.IF k 0 RAFT.ONCE me 1 RAFT.IF k 0 INCR n"),
        words("RAFT.IMPORT RUN 7 RAFT.ONCE me 1 INCR n"),
        words("RAFT.ONCE outer 1 RAFT.ONCE me 1 INCR n"),
        transaction("SET k v", "RAFT.ONCE other 9 INCR n", "RAFT.IF k 7 Raft.Once me 1 INCR n", "INCR n"),
    ],
)
def test_no_copy_of_a_dropped_request_is_executed(keyspace, command, verdict):
    error = drop(keyspace, command, verdict)
    assert b"othing was changed" in error
    assert send(keyspace, "RAFT.ONCE me 1 INCR n") == error
    assert send(keyspace, "RAFT.ONCE me 2 INCR n") == b":1\r\n"


def test_level_3_stores_nothing(keyspace):
    keyspace.machine.use_level(3)
    before = keyspace.machine.digest()
    assert b"killed" in drop(keyspace, words("RAFT.ONCE me 1 INCR n"))
    assert keyspace.machine.digest() == before


def test_a_dropped_copy_of_an_executed_request_gets_its_reply(keyspace):
    assert send(keyspace, "RAFT.ONCE me 1 INCR n") == b":1\r\n"
    assert drop(keyspace, words("RAFT.ONCE me 1 INCR n")) == b":1\r\n"
    assert b"killed" in drop(keyspace, transaction("RAFT.ONCE me 1 INCR n"))
    assert send(keyspace, "RAFT.ONCE me 1 INCR n") == b":1\r\n"
    send(keyspace, "RAFT.ONCE me 2 INCR n")
    assert drop(keyspace, words("RAFT.ONCE me 1 INCR n")).startswith(b"-EXECUTED")


@pytest.mark.parametrize(
    "command",
    [
        words("RAFT.ONCE me 2 INCR n"),
        words("RAFT.ONCE me one INCR n"),
        words("RAFT.ONCE me 1"),
        words("RPUSH RAFT.ONCE me 1 INCR n"),
        words("AS deleted RAFT.ONCE me 1 INCR n"),
        words("RAFT.IF k 0 " * 9 + "RAFT.ONCE me 1 INCR n"),
        transaction("", "AS x", "RAFT.IF k 0 RAFT.ONCE", "RAFT.ONCE"),
        [b"EXEC", b"RAFT.ONCE"],
    ],
)
def test_a_request_that_could_not_run_is_not_recorded(keyspace, command):
    before = keyspace.machine.digest()
    assert drop(keyspace, command).startswith(b"-")
    assert keyspace.machine.digest() == before


def test_only_a_user_who_may_run_raft_once_uses_a_number(keyspace):
    set_user(keyspace, "denied", "on ~* +@all -raft.once")
    set_user(keyspace, "allowed", "on ~* +@all -flushall")
    drop(keyspace, transaction("AS denied RAFT.IF k 0 RAFT.ONCE a 1 INCR n"))
    error = drop(keyspace, transaction("AS allowed RAFT.IF k 0 RAFT.ONCE b 1 INCR n"))
    assert (send(keyspace, "RAFT.ONCE a 1 INCR n"), send(keyspace, "RAFT.ONCE b 1 INCR n")) == (
        b":1\r\n",
        error,
    )


def test_the_requests_of_a_transaction_are_recorded_in_order_up_to_a_limit(keyspace):
    most = DROPPED_REQUESTS_MAX
    error = drop(keyspace, transaction(*[f"RAFT.ONCE me {number} INCR n" for number in range(1, most + 2)]))
    assert send(keyspace, f"RAFT.ONCE me {most} INCR n") == error
    assert send(keyspace, f"RAFT.ONCE me {most + 1} INCR n") == b":1\r\n"


@pytest.mark.parametrize("level", [8, 9])
@pytest.mark.parametrize("first", ["", "AS admin ", "AS payroll "])
def test_a_limited_user_gets_no_stored_reply_of_another_from_level_9(keyspace, level, first):
    keyspace.machine.use_level(level)
    for name, keys in (("admin", "~* &*"), ("payroll", "~pay:*"), ("shop", "~shop:*")):
        set_user(keyspace, name, f"on {keys} +@all")
    send(keyspace, "SET pay:ann 90")
    for sender in (first, first, "AS admin "):
        assert send(keyspace, f"{sender}RAFT.ONCE id 1 GETDEL pay:ann") == b"$2\r\n90\r\n"
    reply = send(keyspace, "AS shop RAFT.ONCE id 1 GET shop:a")
    assert reply.startswith(b"-EXECUTED" if level == 9 else b"$2\r\n90")


def test_the_error_of_a_dropped_request_belongs_to_its_user(keyspace):
    keyspace.machine.use_level(9)
    set_user(keyspace, "shop", "on ~shop:* +@all")
    line = "AS shop RAFT.ONCE id 1 INCR shop:n"
    assert drop(keyspace, words(line)) == send(keyspace, line)
