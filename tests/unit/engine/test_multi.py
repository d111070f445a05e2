"""A transaction in the log: its commands run as one step."""

import pytest

from respraft.commands.registry import lookup
from respraft.engine.budget import WRITE_WORK_MAX
from respraft.engine.multi import Watched, encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.lua.interpreter import DEFAULT_LIMITS, Limits
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import NULL_ARRAY, OK
from respraft.storage.state_memory import MemoryStateStore

NOON = 1_700_000_000_000


class Session:
    """Entries with one command each."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        """`limits` are those of scripts."""
        self.machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
        self.machine._executor.scripting.limits = limits
        self.index = 0

    def run(self, *words: str | bytes | int) -> object:
        """Run one command."""
        return self.apply([word if isinstance(word, bytes) else str(word).encode() for word in words])

    def transaction(self, *lines: str, database: int = 0, watched: tuple[Watched, ...] = ()) -> object:
        """Run a transaction."""
        commands = [line.encode().split() for line in lines]
        return self.apply(encode_transaction(commands, [database] * len(commands), watched))

    def apply(self, args: list[bytes]) -> object:
        self.index += 1
        [reply] = self.machine.apply(CommittedBatch(self.index, NOON, [args]))
        self.machine.commit({})
        return reply


@pytest.fixture
def session() -> Session:
    return Session()


def test_a_transaction_returns_the_replies_of_its_commands(session: Session) -> None:
    assert session.transaction("SET k 1", "INCR k", "GET k") == [OK, 2, b"2"]


def test_commands_of_a_transaction_are_counted_if_they_run(session: Session) -> None:
    session.transaction("SET k 1", "AS alice INCR k", "INCR k")
    session.transaction("SET k 1", watched=(Watched(0, b"k", 1),))
    calls = {name: usage.calls for name, usage in session.machine.meter.usage().items()}
    assert calls == {"exec": 2, "incr": 2, "set": 1}


def test_a_transaction_may_have_no_commands(session: Session) -> None:
    """A client sends WATCH, MULTI and EXEC to find out whether a key has changed."""
    assert session.transaction(watched=(Watched(0, b"k", 0),)) == []
    assert session.transaction(watched=(Watched(0, b"k", 1),)) is NULL_ARRAY
    read = encode_transaction([], [], [Watched(0, b"k", 0)])
    assert session.machine.read([(0, read)], NOON, NOON) == [[]]


def test_a_command_that_fails_leaves_the_others_alone(session: Session) -> None:
    replies = session.transaction("SET k text", "INCR k", "APPEND k !")
    assert isinstance(replies, list)
    assert isinstance(replies.pop(1), ReplyError)
    assert replies == [OK, 5]


def test_a_command_that_fails_undoes_only_its_own_changes(session: Session) -> None:
    session.run("SET", "text", "x")
    replies = session.transaction("SET k 1", "SINTERSTORE k text", "GET k")
    assert isinstance(replies, list)
    assert replies[2] == b"1"


def test_all_keys_of_a_transaction_have_its_revision(session: Session) -> None:
    session.transaction("SET a 1", "SET b 1")
    assert session.run("RAFT.REVISION", "a") == session.run("RAFT.REVISION", "b") == session.index - 2 << 20


def test_a_transaction_does_nothing_after_a_watched_key_has_changed(session: Session) -> None:
    session.run("SET", "k", 1)
    revision = session.run("RAFT.REVISION", "k")
    assert isinstance(revision, int)
    watched = (Watched(0, b"k", revision),)
    assert session.transaction("INCR other", watched=watched) == [1]
    session.run("SET", "k", 1)
    assert session.transaction("INCR other", watched=watched) is NULL_ARRAY
    assert session.run("GET", "other") == b"1"


def test_a_watched_key_may_be_absent_and_in_another_database(session: Session) -> None:
    assert session.transaction("SET k 1", database=3, watched=(Watched(3, b"k", 0),)) == [OK]
    assert session.transaction("SET k 2", watched=(Watched(3, b"k", 0),)) is NULL_ARRAY


def test_a_transaction_past_the_limit_of_work_changes_nothing(session: Session) -> None:
    half = WRITE_WORK_MAX // 2 + 1
    for start in range(0, half, 10_000):
        session.run("SADD", "s", *range(start, min(start + 10_000, half)))
    reply = session.transaction("SET k 1", "SUNIONSTORE a s", "SUNIONSTORE b s")
    assert isinstance(reply, ReplyError)
    assert session.run("EXISTS", "k", "a", "b") == 0


def test_raft_if_runs_its_command_only_at_that_revision(session: Session) -> None:
    session.run("SET", "lock", "me")
    token = session.run("RAFT.REVISION", "lock")
    refused = session.run("RAFT.IF", "lock", 7, "DEL", "lock")
    assert isinstance(refused, ReplyError)
    assert refused.code == "CHANGED"
    assert session.run("RAFT.IF", "lock", str(token), "DEL", "lock") == 1
    assert session.run("RAFT.IF", "lock", 0, "SET", "lock", "you") is OK


def test_raft_if_may_have_several_conditions(session: Session) -> None:
    session.run("SET", "a", 1)
    assert isinstance(session.run(*["RAFT.IF", "b", "0", "RAFT.IF", "a", "0", "SET", "b", "1"]), ReplyError)
    assert session.run(*["RAFT.IF", "b", "0", "RAFT.IF", "c", "0", "SET", "b", "1"]) is OK


def test_raft_if_cannot_change_settings_past_the_checks_of_config_set(session: Session) -> None:
    assert isinstance(
        session.run("RAFT.IF", "k", 0, "CONFIG", "SET", "hash-max-listpack-entries", -5), ReplyError
    )


def test_raft_if_cannot_call_itself_without_end(session: Session) -> None:
    reply = session.apply([b"RAFT.IF", b"k", b"0"] * 2000 + [b"GET", b"k"])
    assert isinstance(reply, ReplyError)
    assert reply.text == "This Redis command is not allowed from script"
