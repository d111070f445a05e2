"""The fence and the records of proxied connections, on a state machine without a replica."""

from hashlib import blake2b

import pytest

from respraft.backup.logged_commands import Query, _matches
from respraft.engine.ledger import FENCED, RECORD_BYTES, REPLY_BYTES_MAX, UNRUN, is_fenced
from respraft.engine.multi import encode_transaction
from respraft.keyspace.connection_records import GENERATION_MS, ROWS_PREFIX, replies_in
from respraft.raft.message import KIND_NORMAL, Entry
from respraft.replica.payload import Body, is_skipped, parse_commands, parse_spans
from respraft.replica.stamp import RESUME, TRY, WRITES, Stamp
from respraft.replica.state_machine import CommittedBatch, LongWrite, Verdict
from respraft.resp.replies import NULL_ARRAY, OK, encode
from respraft.services.integrity.consistency_check import _add
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import NOON_MS, Keyspace


def stamp(epoch=1, position=0, seen=0, kind=WRITES, connection=b"c"):
    return Stamp(connection, epoch, position, seen, 2, kind)


def words(line):
    return line.encode().split() if isinstance(line, str) else line


class Log:
    def __init__(self):
        self.machine = Keyspace().machine
        self.machine.use_level(6)
        self.index, self.now_ms = 1000, NOON_MS

    def apply(self, *lines, spans=()):
        self.index += 1
        replies = self.machine.apply(
            CommittedBatch(self.index, self.now_ms, list(map(words, lines)), spans=spans)
        )
        self.machine.expire(self.index, self.now_ms)
        self.machine.commit({})
        return replies

    def bundle(self, *lines, done=0, **fields):
        return self.apply(*lines, spans=[(0, len(lines), done, [stamp(**fields)])])

    def resume(self, **fields):
        self.bundle("PING", kind=RESUME, **fields)
        return self.stored()

    def stored(self, connection=b"c"):
        record = self.machine.connections.get(connection)
        return None if record is None else replies_in(record)

    def age(self):
        while (due_ms := self.machine.next_upkeep()) is not None:
            self.now_ms = due_ms
            self.apply()

    def long(self, line, **fields):
        self.index += 1
        return LongWrite(
            self.index, self.now_ms, words(line), 0, 0, lambda _: {}, [(0, 1, 0, [stamp(**fields)])]
        )


@pytest.fixture
def log():
    return Log()


@pytest.mark.parametrize("pack_bytes_min", [0, 1 << 20])
def test_a_payload_keeps_its_commands_and_their_stamps(pack_bytes_min):
    commands, spans = [words("INCR counter")] * 20, [(at, 1, 0, [stamp()]) for at in range(20)]
    payload = Body(commands, [], pack_bytes_min, spans).payload(1, 1)
    assert (list(parse_commands(payload)[0]), parse_spans(payload)) == (commands, spans)
    assert not is_skipped(payload)


def test_a_resume_finds_the_replies_and_fences_the_rest_of_the_bundle(log):
    log.bundle("INCR n", "GET n")
    log.bundle("DEL n", done=2)
    assert log.resume(epoch=2) == [b":1\r\n", b"$1\r\n1\r\n", b":1\r\n"]
    assert log.bundle("INCR n", done=3) == [FENCED]
    assert log.bundle("INCR n", epoch=2, position=3) == [1]
    assert log.stored() == [b":1\r\n"]


def test_a_series_leaves_out_a_fenced_connection(log):
    log.resume(epoch=2)
    spans = [(0, 5, 0, [stamp(connection=b"other")]), (5, 2, 0, [stamp()])]
    assert log.apply(*["INCR n"] * 12, spans=spans) == [1, 2, 3, 4, 5, FENCED, FENCED, 6, 7, 8, 9, 10]


def test_a_resume_covers_an_old_copy_behind_it_in_its_entry(log):
    log.apply("PING", "INCR n", spans=[(0, 1, 0, [stamp(epoch=2, kind=RESUME)]), (1, 1, 0, [stamp()])])
    assert log.stored() == [b":1\r\n"]
    assert log.bundle("INCR n", done=1) == [FENCED]


def test_records_expire_to_nothing_and_are_not_taken_for_unexecuted(log):
    log.bundle("INCR n")
    log.age()
    assert log.now_ms == NOON_MS + 2 * GENERATION_MS
    assert not [key for key, _ in log.machine.begin_scan().result() if key.startswith(ROWS_PREFIX)]
    assert log.resume(epoch=2) is None
    assert log.bundle("INCR n", epoch=2) == [FENCED]
    seen = log.machine.revisions.last
    log.now_ms += 365 * 86_400_000
    assert log.bundle("INCR n", position=1, seen=seen) == [2]


def test_no_record_expires_while_the_log_stands_still(log):
    log.bundle("INCR n")
    for passed_ms in (GENERATION_MS, 86_400_000):
        log.now_ms += passed_ms
        log.apply()
    assert log.resume(epoch=2) == [b":1\r\n"]


def test_a_full_record_ends_its_bundle(log):
    value = bytes(RECORD_BYTES)
    log.apply([b"SET", b"k", value])
    assert log.bundle("GETDEL k", "INCR n") == [value, UNRUN]
    assert log.bundle("INCR n", done=1) == log.bundle("INCR n", done=2) == [UNRUN]
    assert log.stored() == [encode(value, 2)]


@pytest.mark.parametrize(("line", "stored"), [("GET k", []), ("GETDEL k", [None])])
def test_nothing_runs_behind_a_reply_that_is_too_large_to_store(log, line, stored):
    log.apply([b"SET", b"k", bytes(REPLY_BYTES_MAX)])
    assert log.bundle(line, "DEL k")[1] is UNRUN
    assert log.bundle("DEL k", done=1) == [UNRUN]
    assert log.resume(epoch=2) == stored


@pytest.mark.parametrize("setting", ["PING", REFUSE_LONG_COMMANDS])
def test_a_long_read_leaves_the_log(log, setting):
    log.apply(setting)
    assert log.bundle("SET k v", [b"MGET", *[b"k"] * 150_000]) == [OK, UNRUN]
    assert log.bundle("DEL k", done=2) == [UNRUN]


def test_a_try_uses_its_position_only_when_it_finds_an_element(log):
    assert log.bundle("BLPOP q 0", kind=TRY) == [NULL_ARRAY]
    log.apply("RPUSH q a b")
    assert encode(log.bundle("BLPOP q 0", kind=TRY)[0], 2) == log.stored()[0] == encode([b"q", b"a"], 2)
    assert log.bundle("BLPOP q 0", kind=TRY) == [FENCED]


def test_each_client_of_a_shared_transaction_has_its_own_reply(log):
    log.apply("RPUSH q a b")
    shared = encode_transaction([words("BLPOP q 0")] * 3, [0] * 3)
    log.apply(shared, spans=[(0, 1, 0, [stamp(kind=1), stamp(kind=2, connection=b"late")])])
    assert (log.stored(), log.stored(b"late")) == ([encode([b"q", b"b"], 2)], None)


def test_a_dropped_long_write_has_its_error_stored_unless_it_is_fenced(log):
    error = log.machine.drop_long(log.long("INCR n"), Verdict.KILLED)
    log.machine.commit({})
    assert log.resume(epoch=2) == [encode(error, 2)]
    assert log.machine.drop_long(log.long("INCR n", position=1), Verdict.KILLED) is FENCED


def test_a_worker_fences_and_stores_too(log):
    assert log.machine.begin_long(log.long("INCR n")).keep().reply == 1
    assert log.resume(epoch=2) == [b":1\r\n"]
    assert is_fenced(log.machine.begin_long(log.long("INCR n", position=1)).keep().reply)


def test_neither_subscribers_nor_the_words_of_an_error_make_nodes_differ():
    digests = []
    for count, text in ((1, b"short"), (200, b"a longer wording")):
        log, digest = Log(), blake2b()
        log.machine.count_receivers(lambda _kind, _channel, count=count: count)
        commands = [words("PUBLISH c m"), [text]]
        log.bundle(*commands, encode_transaction(commands, [0, 0]))
        assert log.stored()[0] == log.stored()[2][0] == b""
        assert text in log.stored()[1]
        _add(digest, log.machine.begin_scan().result())
        digests.append(digest.digest())
    assert digests[0] == digests[1]


def test_find_shows_neither_logged_reads_nor_resumes():
    spans = [(0, 1, 0, [stamp(kind=RESUME)]), (1, 2, 0, [stamp(connection=b"other")])]
    body = Body([words(line) for line in ("PING", "AS app GET k", "AS app DEL k")], [], 0, spans)
    entry = Entry(index=1, term=1, time_ms=0, kind=KIND_NORMAL, payload=body.payload(1, 1))
    assert list(_matches(entry, Query(range(1), [], [], []))) == [(2, 0, b"app", [b"DEL", b"k"])]
