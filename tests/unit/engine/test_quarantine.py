"""What a worker blames for a bad entry, and how commands like that one stay off the event loop."""

import shlex
from hashlib import sha1

import pytest
from msgspec import msgpack, structs

from respraft.compat import FEATURE_LEVEL
from respraft.engine.multi import encode_transaction
from respraft.engine.quarantine import WRITE_MS_MAX
from respraft.replica.bad_entries.ruling import Blame
from respraft.replica.state_machine import CommittedBatch, InWorker, LongWrite, TooLong, Verdict
from respraft.resp.replies import OK
from tests.support.marks import MemoryMarks
from tests.unit.commands.keyspace import Keyspace

MINUTE_MS = 60_000
SCRIPT = "return redis.call('SET', 'k', ARGV[1])"
SHA = sha1(SCRIPT.encode()).hexdigest()


def command(line):
    """Commands with `;` between them are a transaction."""
    commands = [[word.encode() for word in shlex.split(each)] for each in line.split(";")]
    return commands[0] if len(commands) == 1 else encode_transaction(commands, [0] * len(commands))


@pytest.fixture
def keyspace():
    keyspace = Keyspace()
    keyspace.machine.use_level(FEATURE_LEVEL)
    keyspace.apply(command("ACL SETUSER app 'on nopass ~* &* +@all'"))
    return keyspace


def fail_in(keyspace, *lines):
    """Blame the last step of an entry."""

    def apply(copy):
        copy.use_level(FEATURE_LEVEL)
        copy.apply(CommittedBatch(100, keyspace.now_ms, list(map(command, lines))))
        return copy.commit({})

    trace = MemoryMarks()
    keyspace.machine.begin_entry(apply, trace).close()
    keyspace.machine.avoid(trace.steps[-1], 100, keyspace.now_ms)
    keyspace.machine.commit({})
    return trace.steps[-1]


def long_write(keyspace, line):
    return LongWrite(102, keyspace.now_ms, command(line), 0, 0, lambda _: {})


def drop(keyspace, line, verdict):
    error = keyspace.machine.drop_long(long_write(keyspace, line), verdict)
    keyspace.machine.commit({})
    return str(error)


def is_long(keyspace, *lines):
    outcomes = keyspace.machine.apply(CommittedBatch(101, keyspace.now_ms, list(map(command, lines))))
    keyspace.machine.commit({})
    return isinstance(outcomes[0], TooLong)


@pytest.mark.parametrize(
    ("lines", "work", "user"),
    [
        (["INCR n", "AS app set k v"], "SET", "app"),
        (["AS app INCR n", *["SET k v"] * 20], "SET", "default"),
        (["AS app INCR n; AS app RAFT.ONCE c 1 XGROUP DESTROY k g"], "XGROUP DESTROY", "app"),
        ([f'EVAL "{SCRIPT}" 0 v'], f"EVAL of script {SHA}", "default"),
        (["FCALL Lock 0"], "FCALL of function lock", "default"),
    ],
)
def test_a_worker_names_the_command_and_its_user(keyspace, lines, work, user):
    blame = fail_in(keyspace, *lines)
    assert (blame.work, blame.user) == (work, user)


@pytest.mark.parametrize(
    "lines",
    [
        ["set k w"],
        ["SET k w"] * 20,
        [";".join(["SET k w"] * 20)],
        ["AS app RAFT.ONCE c 1 SET k w"],
        ["EVAL \"pcall(redis.pcall, 'SET', 'k', 'w')\" 0"],
    ],
)
def test_each_route_to_the_command_leads_to_a_worker_also_after_a_restart(keyspace, lines):
    fail_in(keyspace, "SET k v")
    keyspace.restart()
    assert is_long(keyspace, *lines) and not is_long(keyspace, "INCR n")
    assert keyspace("GET k") is None


def test_a_script_is_known_by_its_hash_also_as_a_read(keyspace):
    fail_in(keyspace, f'EVAL "{SCRIPT}" 0 v')
    assert "is refused for a while" in keyspace.refusal(f"EVALSHA {SHA.upper()} 0 v")
    [outcome] = keyspace.machine.read(
        [(0, command(f'EVAL_RO "{SCRIPT}" 0 w'))], keyspace.now_ms, keyspace.now_ms
    )
    assert isinstance(outcome, InWorker)
    assert not is_long(keyspace, "EVAL 'return 1' 0") and not is_long(keyspace, "SET k v")


def test_equal_arguments_are_refused_and_each_dropped_retry_renews_the_quarantine(keyspace):
    fail_in(keyspace, "SET k v")
    for _ in range(3):
        assert "is refused for a while" in keyspace.refusal("SET k v")
        keyspace.now_ms += 9 * MINUTE_MS
        assert is_long(keyspace, "SET k v")
        write = LongWrite(102, keyspace.now_ms, command("INCR n; SET k v"), 0, 0, lambda _: {})
        keyspace.machine.drop_long(write, Verdict.TIMED_OUT)
        keyspace.machine.commit({})
    keyspace.now_ms += 10 * MINUTE_MS
    assert not is_long(keyspace, "SET k v") and keyspace("GET k") == b"v"


def test_without_long_commands_the_kind_is_refused_until_an_operator_ends_that(keyspace):
    fail_in(keyspace, "SET k v")
    keyspace.apply(command("CONFIG SET long-command-timeout 0"))
    assert "runs only in a worker" in keyspace.refusal("SET k w")
    keyspace.apply(command("CONFIG SET quarantine-time 0"))
    assert keyspace("SET k v") == OK


def test_level_4_has_no_such_setting(keyspace):
    keyspace.machine.use_level(4)
    assert "no such replicated setting" in str(keyspace.apply(command("CONFIG SET quarantine-time 0")))


@pytest.mark.parametrize("timeout_ms", [0, 30_000])
@pytest.mark.parametrize(
    "line", ["INCR n; SET k v", "EVAL \"redis.call('INCR', 'n') pcall(redis.pcall, 'SET', 'k', 'v')\" 0"]
)
def test_a_refusal_undoes_the_whole_transaction_or_script(keyspace, line, timeout_ms):
    fail_in(keyspace, "SET k v" if timeout_ms else "SET k other")
    keyspace.apply(command(f"CONFIG SET long-command-timeout {timeout_ms}"))
    assert ("hung or crashed" if timeout_ms else "To allow long commands") in keyspace.apply(
        command(line)
    ).text
    assert keyspace("GET n") is None


def test_a_retry_has_little_time_and_no_arguments_are_refused_on_a_guess(keyspace):
    fail_in(keyspace, "SET k other")
    write = LongWrite(102, keyspace.now_ms, command("SET k v; SET k w"), 0, 0, lambda _: {})
    assert keyspace.machine.begin_long(write).timeout_ms == WRITE_MS_MAX
    assert "its quarantine allows" in str(keyspace.machine.drop_long(write, Verdict.TIMED_OUT))
    keyspace.machine.commit({})
    assert is_long(keyspace, "SET k v") and is_long(keyspace, "SET k w")


@pytest.mark.parametrize("line", ["PEXPIRE book 1", "FT.CREATE new SCHEMA text TEXT"])
def test_other_indexes_leave_the_document_of_a_failed_one_to_a_worker(keyspace, line):
    for name in ("failed", "other"):
        keyspace(f"FT.CREATE {name} SCHEMA text TEXT")
    keyspace("HSET book text words")
    keyspace.machine.avoid(Blame(is_upkeep=True, index=b"failed", key=b"book"), 100, keyspace.now_ms)
    keyspace.machine.commit({})
    assert "book" in keyspace.refusal("FT.SEARCH failed *")
    keyspace(line)
    keyspace.now_ms += 10
    assert keyspace.finish_upkeep() == 1


def test_a_read_in_a_worker_does_not_see_a_write_of_its_pipeline_that_was_refused(keyspace):
    fail_in(keyspace, "SET k v")
    fail_in(keyspace, "INCR n; MGET k other")
    reads = [(position, 0, command("MGET k")) for position in (0, 1)]
    _, _, last, _ = keyspace.machine.apply(
        CommittedBatch(101, keyspace.now_ms, list(map(command, ["SET k v", "INCR n"])), [], reads)
    )
    assert last.run.finish()[last.number] == [None]


def test_a_starved_worker_renews_the_refusal_only_of_a_call_that_has_failed(keyspace):
    fail_in(keyspace, "SET k v")
    keyspace.now_ms += 9 * MINUTE_MS
    drop(keyspace, "SET k w", Verdict.STARVED)
    drop(keyspace, "SET k v", Verdict.STARVED)
    keyspace.now_ms += 2 * MINUTE_MS
    assert is_long(keyspace, "SET k w") and "is refused" in keyspace.refusal("SET k v")


@pytest.mark.parametrize(
    ("failed", "similar", "other"),
    [
        (["ZADD bad 1 m"], "ZADD bad 2 m", "ZADD {} 1 m"),
        (["MSET a 1 bad 1"], "MSET b 2 bad 2", "MSET {} 1"),
        ([*["SET a v"] * 20, "SET bad v"], "SET bad w", "SET {} v"),
        (["INCR n; RAFT.ONCE c 1 LPUSH bad v"], "LPUSH bad w", "INCR n; LPUSH {} v"),
        ([f'EVAL "{SCRIPT}" 1 bad v'], f"EVALSHA {SHA} 1 bad w", f'EVAL "{SCRIPT}" 1 {{}} v'),
        (["PUBLISH bad v"], "PUBLISH bad w", "PUBLISH {} v"),
        ([f"SADD {'k' * 200}bad m"], f"SADD {'k' * 200}bad n", f"SADD {'k' * 200}{{}} m"),
    ],
    ids=range(7),
)
def test_a_quarantine_has_the_failed_keys_until_another_key_fails(keyspace, failed, similar, other):
    blame = fail_in(keyspace, *failed)
    keyspace.machine.avoid(blame, 100, keyspace.now_ms)  # Once at the entry, and once at its ruling.
    keyspace.machine.commit({})
    keyspace.restart()
    assert is_long(keyspace, similar)
    drop(keyspace, similar, Verdict.WORKER_DIED)
    assert not is_long(keyspace, other.format("sound")) and not is_long(
        keyspace, *[other.format("sound")] * 20
    )
    fail_in(keyspace, other.format("second"))
    keyspace.restart()
    assert is_long(keyspace, other.format("sound"))
    keyspace.now_ms += 10 * MINUTE_MS
    fail_in(keyspace, *failed)
    assert not is_long(keyspace, other.format("sound"))


def test_a_quarantine_of_level_5_is_wide_and_stays_so(keyspace):
    keyspace.machine.use_level(5)
    blame = fail_in(keyspace, "SET k v")
    assert keyspace.machine.meta(b"quarantine") == msgpack.encode({("SET", blame.digest): keyspace.now_ms})
    keyspace.machine.use_level(6)
    drop(keyspace, "SET k w", Verdict.WORKER_DIED)
    assert is_long(keyspace, "SET other v")


def test_a_barred_write_keeps_its_first_try_and_a_refusal_does_not_renew_the_bar(keyspace):
    def bars(line):
        return keyspace.machine.bars(long_write(keyspace, line))

    drop(keyspace, "AS app RAFT.ONCE c 1 SET k v", Verdict.ENDED_NODE)
    keyspace.restart()
    assert bars("SET k w") and not bars("SET other w") and not is_long(keyspace, "SET k w")
    keyspace.now_ms += 9 * MINUTE_MS
    drop(keyspace, "SET k w", Verdict.ENDED_NODE)
    keyspace.now_ms += MINUTE_MS
    assert not bars("SET k w")


def test_a_transaction_is_barred_by_its_keys(keyspace):
    drop(keyspace, "INCR n; SET k 1", Verdict.ENDED_NODE)
    assert keyspace.machine.bars(long_write(keyspace, "INCR n; SET k 2"))
    assert not keyspace.machine.bars(long_write(keyspace, "INCR m; SET other 1"))


@pytest.mark.parametrize("line", ["SET k w", "INCR n; SET k w"])
def test_a_suspect_whose_workers_have_ended_nodes_is_barred_at_once(keyspace, line):
    blame = fail_in(keyspace, "SET k v")
    assert not keyspace.machine.bars(long_write(keyspace, line))
    keyspace.machine.avoid(structs.replace(blame, is_fatal=True), 100, keyspace.now_ms)
    assert keyspace.machine.bars(long_write(keyspace, line))
