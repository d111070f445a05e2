"""Work outside any command: active expiry, and the building of indexes."""

import pytest

from respraft.engine import budget
from respraft.keyspace import indexes, upkeep
from respraft.keyspace.revision_clock import META_REVISIONS
from respraft.keyspace.rows.record import EXPIRY, META
from respraft.keyspace.upkeep import EXPIRY_PAUSE_MS
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.resp.replies import OK
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import Keyspace

TRY_STEPS = 1200
LARGE = ",".join(f"w{n}" for n in range(2000))


@pytest.fixture
def keyspace(monkeypatch):
    """The limits are a hundredth of the real ones."""
    monkeypatch.setattr(upkeep, "FIRST_TRY_STEPS", TRY_STEPS)
    monkeypatch.setattr(budget, "WRITE_WORK_MAX", 1000)
    monkeypatch.setattr(budget, "READ_WORK_MAX", 2500)
    keyspace = Keyspace()
    keyspace.machine.use_level(5)
    return keyspace


def long_write(keyspace):
    database, command = keyspace.machine.long_upkeep()
    return LongWrite(1 << 20, keyspace.now_ms, command, database, 0, lambda _: {})


def drop(keyspace):
    keyspace.machine.drop_long(long_write(keyspace), Verdict.OUT_OF_MEMORY)
    keyspace.machine.commit({})
    keyspace.restart()


def found(keyspace, query, index="i"):
    return keyspace(f"FT.SEARCH {index} {query} NOCONTENT").resp2[1:]


def steps_of_round(keyspace):
    rows = keyspace.machine._keyspace.budget
    before = rows.steps
    keyspace.pass_entry()
    return rows.steps - before


def begin_large_build(keyspace):
    keyspace(f"HSET k t {LARGE}")
    keyspace.apply(REFUSE_LONG_COMMANDS)
    assert keyspace("FT.CREATE i SCHEMA t TEXT") == OK


def fail(keyspace, name):
    keyspace.machine._keyspace.fail_upkeep(0, name, "it hangs", keyspace.now_ms)
    keyspace.machine.commit({})
    keyspace.restart()


def test_a_failed_index_refuses_searches_until_it_is_created_again(keyspace):
    keyspace("FT.CREATE i SCHEMA t TEXT")
    keyspace("HSET a t word")
    for name in (b"i", b"i", b"missing"):
        fail(keyspace, name)
    assert keyspace.machine.failed_indexes() == [(0, b"i")]
    for line in ("FT.SEARCH i word", "FT.DROPINDEX i DD"):
        assert "has failed: it hangs. Drop it with FT.DROPINDEX" in keyspace.refusal(line)
    keyspace("HSET b t word")
    info = keyspace("FT.INFO i")
    assert (info[b"failure"], info[b"num_docs"]) == (b"it hangs", 1)
    assert keyspace("FT.DROPINDEX i") == keyspace("FT.CREATE i SCHEMA t TEXT") == OK
    assert keyspace("FT.INFO i")[b"num_docs"] == 2
    assert keyspace.machine.failed_indexes() == []


def test_a_failed_index_is_not_built(keyspace):
    keyspace.apply_all([[b"HSET", b"%d" % n, b"t", b"word"] for n in range(1000)])
    keyspace("FT.CREATE i SCHEMA t TEXT")
    assert keyspace.machine.next_upkeep() == 0
    fail(keyspace, b"i")
    assert keyspace.machine.next_upkeep() is None
    assert keyspace("FT.INFO i")[b"indexing"] == 0


def test_expiry_pauses_when_it_has_failed(keyspace):
    keyspace("SET k v PX 1")
    fail(keyspace, b"")
    end_ms = keyspace.now_ms + EXPIRY_PAUSE_MS
    keyspace.now_ms = end_ms - 1
    keyspace.pass_entry()
    assert (keyspace("GET k"), keyspace("DBSIZE"), keyspace.machine.next_upkeep()) == (None, 1, end_ms)
    keyspace.now_ms = end_ms
    keyspace.pass_entry()
    assert (keyspace("DBSIZE"), keyspace.machine.next_upkeep()) == (1, None)
    drop(keyspace)
    assert (keyspace.machine.long_upkeep(), keyspace.machine.next_upkeep()) == (
        None,
        end_ms + EXPIRY_PAUSE_MS,
    )
    keyspace.now_ms += EXPIRY_PAUSE_MS
    assert (keyspace.finish_upkeep(), keyspace("DBSIZE")) == (1, 0)
    keyspace("SET k v PX 1")
    keyspace.now_ms += 1
    assert (keyspace.finish_upkeep(), keyspace("DBSIZE")) == (0, 0)


@pytest.mark.parametrize("line", ["PEXPIRE k 1", "HPEXPIRE k 1 FIELDS 1 t"])
def test_upkeep_shows_its_index_and_document(keyspace, line):
    shown = []
    keyspace.machine._keyspace.show_upkeep = lambda *place: shown.append(place)
    for each in ("FT.CREATE i SCHEMA t TEXT", "HSET k t word u 1", line, "SWAPDB 0 3"):
        keyspace(each)
    assert not shown
    keyspace.now_ms += 1
    keyspace.pass_entry()
    assert shown[-2:] == [(3, b"i", b"k"), (3, b"", b"")]


@pytest.mark.parametrize(("level", "workers"), [(4, 0), (5, 1)])
@pytest.mark.parametrize(
    ("write", "schema"),
    [
        (f"HSET k t {LARGE}", "SCHEMA t TEXT"),
        (f"HSET k t {LARGE}", "SCHEMA t TAG"),
        (f"JSON.SET k $ '{list(range(500))}'", "ON JSON SCHEMA $[*] AS n NUMERIC"),
    ],
    ids=["text", "tags", "json"],
)
def test_a_build_leaves_a_large_document_to_a_worker(keyspace, monkeypatch, write, schema, level, workers):
    monkeypatch.setattr("respraft.commands.search.indexes.BUILD_STEPS", 0)
    keyspace.machine.use_level(level)
    keyspace(write)
    keyspace(f"FT.CREATE i {schema}")
    assert (keyspace.finish_upkeep(), found(keyspace, "*")) == (workers, [b"k"])


def test_a_build_pays_for_values_that_it_reads_and_leaves_out(keyspace):
    keyspace.apply_all([[b"HSET", b"%d" % n, b"n", b"x" * 400_000] for n in range(20)])
    keyspace("FT.CREATE i SCHEMA n NUMERIC")
    assert 0 < keyspace("FT.INFO i")[b"hash_indexing_failures"] < 20


def test_rows_that_repeat_a_long_key_are_left_to_a_worker(keyspace):
    keyspace(f"HSET {'k' * 10_000} t {LARGE[:80]}")
    keyspace.apply(REFUSE_LONG_COMMANDS)
    keyspace("FT.CREATE i SCHEMA t TEXT")
    assert keyspace.finish_upkeep() == 1


def test_upkeep_gets_a_worker_whatever_is_refused_to_clients(keyspace):
    begin_large_build(keyspace)
    assert keyspace.machine.next_upkeep() is None
    keyspace.apply([b"SHORTAGE", b"BEGIN", b"1"])
    keyspace.apply([b"ACL", b"SETUSER", b"default", b"on nopass ~*", b"-@all", b"+@search", b"-@long"])
    assert (keyspace.finish_upkeep(), found(keyspace, "w7")) == (1, [b"k"])


def test_an_index_fails_when_its_worker_is_stopped_twice(keyspace):
    begin_large_build(keyspace)
    drop(keyspace)
    assert not keyspace.machine.failed_indexes()
    drop(keyspace)
    assert "the key k was stopped, because it needs too much memory" in keyspace.refusal("FT.SEARCH i *")
    assert keyspace.finish_upkeep() == 0


def test_a_defect_in_the_worker_of_upkeep_is_no_result(keyspace, monkeypatch):
    begin_large_build(keyspace)
    monkeypatch.setattr(indexes, "entry_of_hash", None)
    with pytest.raises(RuntimeError, match="upkeep has failed"):
        keyspace.run_long_upkeep()


@pytest.mark.parametrize("line", ["FT.DROPINDEX i", "FLUSHALL"])
def test_upkeep_of_an_index_that_is_gone_does_nothing(keyspace, line):
    begin_large_build(keyspace)
    write = long_write(keyspace)
    keyspace(line)
    keyspace.restart()
    keyspace.machine.drop_long(write, Verdict.KILLED)
    assert (keyspace.apply(write.command), keyspace.finish_upkeep()) == (OK, 0)


@pytest.mark.parametrize(
    ("line", "left"),
    [("PEXPIRE k 1", []), ("HPEXPIRE k 1 FIELDS 1 t", []), ("HPEXPIRE k 1 FIELDS 1 u", [b"k"])],
)
def test_expiry_has_one_first_try_for_all_indexes_of_a_key(keyspace, line, left):
    for name in "ijk":
        keyspace(f"FT.CREATE {name} SCHEMA t TEXT")
    keyspace(f"HSET k t {LARGE[:4000]} u 1")
    keyspace(line)
    keyspace.now_ms += 1
    assert steps_of_round(keyspace) < 2.2 * TRY_STEPS, "expiry tries it, and then one index does"
    keyspace.restart()
    assert [found(keyspace, "w7", name) for name in "ijk"] == [left] * 3
    assert keyspace.finish_upkeep() == (0 if left else 3), "a text that stays is not indexed again"
    assert [found(keyspace, "w7", name) for name in "ijk"] == [left] * 3


@pytest.mark.parametrize(
    "line",
    [
        "SET {large} v PX 1",
        "HSETEX h PX 1 FIELDS 1 {n} {large}",
        "HSETEX h PX 1 FIELDS 1 {large} v",
        "HSETEX {n} PX 1 FIELDS 1 f {large}",
    ],
)
@pytest.mark.parametrize("databases", [1, 10])
@pytest.mark.parametrize("level", [4, 5])
def test_a_round_of_expiry_is_bounded_by_bytes(keyspace, monkeypatch, line, databases, level):
    monkeypatch.setattr(indexes, "EXPIRY_STEPS", 5)
    keyspace.machine.use_level(level)
    keyspace("HSET h stays 1")
    for n in range(10):
        keyspace.run(line.format(n=n, large=str(n) * 20_000).encode().split(), n % databases)
    keyspace.now_ms += 1
    keyspace.pass_entry()
    assert any(row.startswith(EXPIRY) for row in keyspace.rows()) == (level == 5)
    keyspace.finish_upkeep()
    assert keyspace.machine.sizes() == {0: (1, 0)}


def test_fields_that_are_too_much_for_a_first_try_expire_in_a_worker(keyspace, monkeypatch):
    monkeypatch.setattr(indexes, "EXPIRY_STEPS", 1)
    keyspace("HSET h stays 1")
    for n in range(3):
        keyspace.run([b"HSETEX", b"h", b"PX", b"1", b"FIELDS", b"1", b"%d" % n * 200_000, b"v"])
    before = keyspace.rows()
    del before[META + META_REVISIONS]
    keyspace.now_ms += 1
    keyspace.pass_entry()
    assert before.items() <= keyspace.rows().items()
    assert keyspace.finish_upkeep() > 0
    assert keyspace.machine.next_upkeep() is None and keyspace("HLEN h") == 1


@pytest.mark.parametrize("level", [4, 5])
@pytest.mark.parametrize(
    "line", ["DEL {keys}", "MSET {pairs}", "HSET new t {large}", "RENAME large new", "FT.SEARCH i *"]
)
@pytest.mark.interpreted("mypyc compiles the limits into the code")
def test_without_long_commands_the_work_on_indexes_is_refused_above_a_limit(keyspace, line, level):
    keyspace.machine.use_level(level)
    keyspace("FT.CREATE i SCHEMA t TEXT t AS u TAG")
    keys = [str(n) for n in range(20)]
    for key in keys:
        keyspace(f"HSET {key} t {LARGE[:300]}")
    keyspace(f"HSET large t {LARGE} x 1")
    keyspace("HPEXPIRE large 1 FIELDS 1 x")
    keyspace.now_ms += line.startswith("FT.")
    keyspace.apply(REFUSE_LONG_COMMANDS)
    reply = keyspace(line.format(keys=" ".join(keys), pairs=" v ".join([*keys, ""]), large=LARGE))
    assert ("too much work" in str(reply)) == (level == 5)


@pytest.mark.parametrize(
    ("ttl", "line", "left"),
    [
        ("PERSIST k", "DEL k", []),
        ("PERSIST k", "SET k new", []),
        ("PERSIST k", "HSET k t new", [b"k"]),
        ("PERSIST k", "EVAL 'redis.call([[UNLINK]], KEYS[1])' 1 k", []),
        ("PEXPIRE k 1", "HSET k u new", [b"k"]),
        ("HPEXPIRE k 1 FIELDS 1 t", "HSET k u new", [b"k"]),
    ],
)
def test_without_long_commands_any_document_can_be_deleted_or_replaced(keyspace, ttl, line, left):
    for name in "ij":
        keyspace(f"FT.CREATE {name} SCHEMA t TEXT u TEXT")
    keyspace(f"HSET k t {LARGE} u old")
    keyspace(ttl)
    keyspace.now_ms += 1
    keyspace.apply(REFUSE_LONG_COMMANDS)
    assert keyspace(line) in (0, 1, OK, None)
    for _ in range(2):
        assert (found(keyspace, "w7"), found(keyspace, "new"), found(keyspace, "*")) == ([], left, left)
        keyspace.finish_upkeep()


def test_dropindex_dd_keeps_a_key_that_is_no_document_any_more(keyspace):
    keyspace("FT.CREATE i SCHEMA t TEXT")
    keyspace(f"HSET k t {LARGE}")
    keyspace("PEXPIRE k 1")
    keyspace.now_ms += 1
    keyspace.pass_entry()
    keyspace("SET k v")
    assert (keyspace("FT.DROPINDEX i DD"), keyspace("GET k")) == (OK, b"v")


def test_upkeep_whose_worker_has_starved_comes_again(keyspace):
    begin_large_build(keyspace)
    for _ in range(5):
        keyspace.machine.drop_long(long_write(keyspace), Verdict.STARVED)
        keyspace.machine.commit({})
    assert keyspace.finish_upkeep() and not keyspace.machine.failed_indexes()
