"""While the disk of a node is nearly full, all nodes refuse the same commands."""

import pytest

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.budget import FIRST_TRY_CALLS_MAX, FURTHER_CALLS_MAX
from respraft.engine.disk_full import LASTS_MS
from respraft.engine.executor import JOURNAL_MAX
from respraft.engine.multi import Watched, encode_transaction
from respraft.engine.scripts.scripting import READS_MIN
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import NULL_ARRAY, OK, RESP2, encode
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.redis_server import REFERENCE, reference
from tests.unit.engine.test_whole_refusals import script, transaction, with_a_job, words


@pytest.fixture
def keyspace() -> Keyspace:
    """Return a keyspace with one key, while node 2 has little room."""
    keyspace = Keyspace()
    keyspace("SET old x")
    assert keyspace.apply([b"SHORTAGE", b"BEGIN", b"2"]) == OK
    return keyspace


@pytest.mark.parametrize(
    "line",
    ["SET new x", "LPUSH l a", "RAFT.ONCE me 1 SET new x", "EVAL \"return redis.call('set','a',1)\" 0"],
)
def test_commands_that_add_data_are_refused(keyspace: Keyspace, line: str) -> None:
    reply = keyspace(line)
    assert isinstance(reply, ReplyError)
    assert "the disk of node 2 is nearly full" in reply.text
    assert keyspace("DBSIZE") == 1


def test_a_refusal_counts_as_a_failed_call_of_its_command(keyspace: Keyspace) -> None:
    for line in ("SET new x", "XGROUP CREATE s g 0", "EVAL \"return redis.pcall('lpush','l',1)\" 0"):
        keyspace(line)
    failed = {name: each.failed for name, each in keyspace.machine.meter.usage().items() if each.failed}
    assert failed == {"set": 1, "xgroup|create": 1, "lpush": 1, "eval": 1}


def test_reads_and_deletions_go_on(keyspace: Keyspace) -> None:
    assert keyspace("GET old") == b"x"
    assert keyspace("EXPIRE old 100") == 1
    assert keyspace("RAFT.ONCE me 1 DEL old") == 1


def test_disk_full_ends_when_the_node_says_so(keyspace: Keyspace) -> None:
    keyspace.apply([b"SHORTAGE", b"BEGIN", b"3"])
    keyspace.apply([b"SHORTAGE", b"END", b"2"])
    assert isinstance(keyspace("SET new x"), ReplyError)
    keyspace.apply([b"SHORTAGE", b"END", b"3"])
    assert keyspace("SET new x") == OK


def test_disk_full_outlasts_a_restart(keyspace: Keyspace) -> None:
    keyspace.restart()
    assert "the disk of node 2 is nearly full" in keyspace.refusal("SET new x")


def test_an_entry_does_not_search_the_store_for_reports_if_there_are_none() -> None:
    searched = []

    class Store(MemoryStateStore):
        def keys(self, low, *args, **options):
            searched.append(low)
            return super().keys(low, *args, **options)

    machine = KeyspaceMachine(Store(), lookup=lookup)
    assert searched
    searched.clear()
    assert machine.apply(CommittedBatch(1, 1, [[b"SET", b"new", b"x"]])) == [OK]
    assert searched == []


def test_disk_full_of_a_node_that_is_gone_ends_by_itself(keyspace: Keyspace) -> None:
    keyspace.now_ms += LASTS_MS - 1
    assert isinstance(keyspace("SET new x"), ReplyError)
    keyspace.now_ms += 1
    assert keyspace("SET new x") == OK


# Transactions and scripts.

POP = "redis.call('LPOP', 'jobs') "
ADD = "redis.call('SET', 'new', 1) "
DISCARDED = "EXECABORT Transaction discarded because of: OOM command not allowed: the disk of node 2"
UNCHANGED, MOVED, TORN = [b"jobs"], [b"new"], []


def short_of_room(shortage: str = "BEGIN", level: int = FEATURE_LEVEL) -> Keyspace:
    keyspace = with_a_job(level)
    for name, flags in ("plain", ""), ("bold", "'allow-oom'"):
        function = f"function_name='{name}', callback=function() {POP}{ADD}end, flags={{{flags}}}"
        code = f"#!lua name={name}\nredis.register_function{{{function}}}"
        keyspace.apply([b"FUNCTION", b"LOAD", code.encode()])
    assert keyspace.apply([b"SHORTAGE", shortage.encode(), b"2"]) == OK
    keyspace.effects.clear()
    return keyspace


def code_of(reply: bytes) -> bytes:
    return reply.partition(b" ")[0] if reply.startswith(b"-") else reply


AS_IN_REDIS = [
    *[
        [script(text)]
        for text in (
            ADD,
            POP,
            POP + ADD,
            ADD + POP,
            "redis.call('DEL', 'absent') " + ADD,
            "redis.call('GET', 'absent') " + ADD,
            "redis.call('PUBLISH', 'news', 1) " + ADD,
            "redis.pcall('HDEL', 'jobs', 'f') " + ADD,
            "redis.pcall('DEL') " + ADD,
            "return redis.pcall('SET', 'new', 1)",
            "redis.pcall('SET', 'new', 1) " + ADD,
            "redis.pcall('SET', 'new', 1) " + POP,
            "redis.pcall('SET', 'other', 1) " + POP + ADD,
            "#!lua\n" + POP + ADD,
            "#!lua\nredis.pcall('SET', 'new', 1) " + POP,
            "#!lua flags=allow-oom\n" + ADD,
            "#!lua flags=no-writes\nreturn 1",
            "#!lua flags=no-writes\n" + ADD,
        )
    ],
    [words("LPOP jobs"), words("SET new 1")],
    [words("SET new 1"), words("LPOP jobs")],
    [words("LPOP jobs"), words("GET new")],
    [words("GET new"), script(POP + ADD)],
    [words("LPOP jobs"), script("#!lua\n" + ADD)],
    [words("LPOP jobs"), script("#!lua flags=allow-oom\n" + ADD)],
]


@pytest.mark.requires_tool(REFERENCE)
def test_transactions_and_scripts_end_as_in_redis_at_maxmemory() -> None:
    with reference(REFERENCE) as redis:
        for commands in AS_IN_REDIS:
            lines = "CONFIG SET maxmemory 0", "FLUSHALL", "RPUSH jobs job", "CONFIG SET maxmemory 1"
            redis.run_all(list(map(words, lines)))
            keyspace, is_single = short_of_room(), len(commands) == 1
            own = keyspace.apply(commands[0] if is_single else transaction(*commands))
            right = redis.run_all(commands if is_single else [[b"MULTI"], *commands, [b"EXEC"]])[-1]
            assert code_of(encode(own, RESP2)) == code_of(right), commands
            state = words("EXISTS jobs new new other other other other")
            assert encode(keyspace.run(state), RESP2) == redis.run(state), commands


@pytest.mark.parametrize("shortage", ["BEGIN", "CRITICAL"])
@pytest.mark.parametrize(
    "args",
    [
        words("SET new 1"),
        words("RAFT.IF absent 0 SET new 1"),
        words("RAFT.ONCE me 1 SET new 1"),
        words("FCALL plain 0"),
        script(ADD),
        script("redis.pcall('SET', 'new', 1)"),
    ],
    ids=lambda args: b" ".join(args).decode(),
)
def test_a_transaction_is_refused_if_any_part_of_it_is(args: list[bytes], shortage: str) -> None:
    keyspace = short_of_room(shortage)
    for commands in (words("DEL jobs"), args), (args, words("DEL jobs")):
        assert str(keyspace.apply(transaction(*commands))).startswith(DISCARDED)
        assert (keyspace("KEYS *"), keyspace.effects) == (UNCHANGED, [])
    assert keyspace("RAFT.ONCE me 1 LPOP jobs") == b"job"


@pytest.mark.parametrize(
    ("args", "at_first", "when_critical"),
    [
        (script(POP + ADD), MOVED, UNCHANGED),
        (script(POP + "redis.pcall('SET', 'new', 1)"), MOVED, UNCHANGED),
        (script(POP + f"pcall(function() {ADD} end)"), MOVED, UNCHANGED),
        (script(POP + f"coroutine.resume(coroutine.create(function() {ADD} end))"), MOVED, UNCHANGED),
        (script("#!lua\n" + POP + ADD), UNCHANGED, UNCHANGED),
        (script("#!lua flags=allow-oom\n" + POP + ADD), MOVED, UNCHANGED),
        (words("FCALL plain 0"), UNCHANGED, UNCHANGED),
        (words("FCALL bold 0"), MOVED, UNCHANGED),
        ([*words("RAFT.IF absent 0"), *script(POP + ADD)], MOVED, UNCHANGED),
        ([*words("RAFT.ONCE me 1"), *script(POP + ADD)], MOVED, UNCHANGED),
        (transaction(script(POP + ADD)), MOVED, UNCHANGED),
    ],
)
@pytest.mark.parametrize("allows_long", [True, False])
def test_a_script_that_deletes_and_then_adds_runs_whole_or_not_at_all(
    args: list[bytes], at_first: list[bytes], when_critical: list[bytes], allows_long: bool
) -> None:
    for shortage, keys in ("BEGIN", at_first), ("CRITICAL", when_critical):
        keyspace = short_of_room(shortage)
        if not allows_long:
            keyspace.apply(words("CONFIG SET long-command-timeout 0"))
        reply = keyspace.apply(args)
        assert keyspace("KEYS *") == keys
        assert ("OOM command not allowed" in str(reply)) == (keys == UNCHANGED)


@pytest.mark.parametrize("calls", [FIRST_TRY_CALLS_MAX + FURTHER_CALLS_MAX, JOURNAL_MAX])
@pytest.mark.parametrize(("shortage", "keys"), [("BEGIN", MOVED), ("CRITICAL", UNCHANGED)])
def test_the_same_holds_in_a_worker(shortage: str, keys: list[bytes], calls: int) -> None:
    keyspace = with_a_job()
    keyspace.apply([b"SADD", b"many", *[b"%d" % number for number in range(calls)]])
    keyspace.apply([b"SHORTAGE", shortage.encode(), b"2"])
    keyspace.apply(script(POP + f"for i = 1, {calls} do redis.call('SREM', 'many', i - 1) end " + ADD))
    assert keyspace.machine.meter.long_commands["write", "completed"]
    assert keyspace("EXISTS jobs many") == (2 if keys == UNCHANGED else 0)
    assert keyspace("EXISTS new") == (keys == MOVED)


def test_a_script_that_begins_again_in_another_lua_state_has_not_written() -> None:
    keyspace = short_of_room()
    keyspace.apply(script("redis.pcall('SET', 'new', 1) " + POP + "local keys = {[{}] = 1}"))
    assert keyspace("KEYS *") == []


def test_a_script_that_is_first_tried_as_a_read_is_decided_in_the_log() -> None:
    keyspace, text = short_of_room(), "if ARGV[1] then " + POP + ADD + "end"
    for _ in range(READS_MIN):
        keyspace.apply(script(text))
    assert keyspace.machine.may_only_read(script(text))
    keyspace.apply(keyspace.read(script(text, b"now")).command)
    assert keyspace("KEYS *") == MOVED


def test_a_script_that_fails_for_lack_of_room_publishes_nothing() -> None:
    keyspace = short_of_room()
    assert keyspace.apply(script("redis.call('PUBLISH', 'news', 1) " + ADD)).code == "OOM"
    assert keyspace.effects == []


def test_a_script_that_may_add_data_keeps_to_the_acl_rules() -> None:
    keyspace = short_of_room()
    keyspace.apply([b"ACL", b"SETUSER", b"alice", b"off", b"on", b"~jobs", b"+@all"])
    assert "ACL failure" in keyspace.apply([b"AS", b"alice", *script(POP + ADD)]).text
    assert keyspace("EXISTS new") == 0


@pytest.mark.parametrize(
    "args",
    [script(POP), script("#!lua\n" + POP), transaction(words("LPOP jobs"), words("DEL other"), script(POP))],
)
def test_deleting_stays_possible_when_the_shortage_is_critical(args: list[bytes]) -> None:
    keyspace = short_of_room("CRITICAL")
    keyspace.apply(args)
    assert keyspace("KEYS *") == []


def test_a_critical_shortage_outlasts_a_restart_and_ends_with_the_next_report() -> None:
    keyspace = short_of_room("CRITICAL")
    keyspace.apply(words("SHORTAGE BEGIN 1"))
    keyspace.restart()
    assert keyspace.apply(script(POP + ADD)).code == "OOM"
    keyspace.apply(words("SHORTAGE BEGIN 2"))
    assert keyspace.apply(script(POP + ADD)) is None


def test_a_changed_watched_key_is_reported_before_the_full_disk() -> None:
    command = encode_transaction([words("SET new 1")], [0], [Watched(0, b"jobs", 1)])
    assert short_of_room().apply(command) is NULL_ARRAY


def test_the_retry_of_a_request_that_has_run_gets_its_reply_also_in_a_transaction() -> None:
    keyspace, command = with_a_job(), transaction(words("RAFT.ONCE me 1 INCR new"))
    assert keyspace.apply(command) == [1]
    keyspace.apply(words("SHORTAGE CRITICAL 2"))
    assert encode(keyspace.apply(command), RESP2) == encode([1], RESP2)


def test_a_request_that_was_refused_does_not_run_later() -> None:
    keyspace, request = short_of_room("CRITICAL"), [*words("RAFT.ONCE me 1"), *script(POP + ADD)]
    first = keyspace.apply(request)
    keyspace.apply(words("SHORTAGE END 2"))
    assert encode(keyspace.apply(request), RESP2) == encode(first, RESP2)
    assert (first.code, keyspace("KEYS *")) == ("OOM", UNCHANGED)


@pytest.mark.parametrize("args", [script(POP + ADD), transaction(words("LPOP jobs"), words("SET new 1"))])
def test_below_level_7_only_the_command_that_adds_is_refused(args: list[bytes]) -> None:
    keyspace = short_of_room(level=6)
    assert b"-OOM" in encode(keyspace.apply(args), RESP2)
    assert keyspace("KEYS *") == TORN
