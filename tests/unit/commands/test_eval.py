"""Scripts and functions in the log. `tests/integration/wire/scripts.txt` compares replies with Redis."""

from hashlib import sha1
from random import Random

import pytest

from respraft import compat
from respraft.commands import functions
from respraft.commands.registry import lookup
from respraft.costs import CODE_BYTES_PER_ELEMENT
from respraft.engine.outcomes import NeedsLog
from respraft.engine.scripts import scripting
from respraft.engine.state_machine import KeyspaceMachine
from respraft.lua.interpreter import DEFAULT_LIMITS, Interpreter, Limits, too_much_work
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.engine.test_multi import NOON, Session
from tests.unit.lua.host import run

FOREVER = "redis.call('set', KEYS[1], 'half') while true do end"


@pytest.fixture
def session() -> Session:
    return Session()


def test_a_script_without_an_end_is_stopped_and_changes_nothing(session: Session) -> None:
    reply = session.run("EVAL", FOREVER, 1, "k")
    assert isinstance(reply, ReplyError)
    assert session.run("EXISTS", "k") == 0


def test_a_transaction_goes_on_after_a_script_without_an_end(session: Session) -> None:
    session.run("SCRIPT", "LOAD", FOREVER)
    sha = session.run("SCRIPT", "LOAD", FOREVER)
    assert isinstance(sha, bytes)
    replies = session.transaction("SET a 1", f"EVALSHA {sha.decode()} 1 k", "GET a", "EXISTS k")
    assert isinstance(replies, list)
    assert isinstance(replies[1], ReplyError)
    assert replies[2:] == [b"1", 0]


def test_a_script_may_get_much_from_its_commands(session: Session) -> None:
    """It needs more memory than a used Lua state has, so it runs again in a new one."""
    session.machine.use_level(2)
    session.run("SET", "text", "x" * 2_000_000)
    many = "local t = {} for i = 1, 9 do t[i] = redis.call('GETRANGE', 'text', i, -1) end return #t"
    assert session.run("EVAL", many, 0) == 9


@pytest.mark.parametrize("level", [1, 2])
def test_a_script_may_do_more_work_if_it_calls_many_commands(session: Session, level: int) -> None:
    """Nodes with release 0.1.0 stop it, so all nodes do that until they are upgraded."""
    session.machine.use_level(level)
    reply = session.run("EVAL", "for i = 1, 15000 do redis.call('set', i, i) end return 1", 0)
    assert reply == (too_much_work() if level < 2 else 1)


def test_a_transaction_can_run_as_many_scripts_as_in_release_0_1_0() -> None:
    """BullMQ adds a flow of jobs with one script for each job."""
    work_left = []
    for level in (1, 2):
        interpreter = Interpreter()
        interpreter.compat = compat.at_level(level)
        assert run(interpreter, "for i = 1, 1000 do redis.pcall('get', 'k') end return 1") == 1
        work_left.append(interpreter.work_left)
    assert work_left[1] >= work_left[0]


def test_a_script_that_calls_commands_forever_is_stopped(session: Session) -> None:
    session.machine.use_level(2)
    assert session.run("EVAL", "while true do redis.call('incr', 'k') end", 0) == too_much_work()
    assert session.run("EXISTS", "k") == 0


@pytest.mark.parametrize("call", ["call", "pcall"])
def test_a_script_whose_commands_do_too_much_work_changes_nothing(session: Session, call: str) -> None:
    session.machine.use_level(2)
    session.run("RPUSH", "list", *range(40_000))
    script = f"redis.call('set', 'k', 1) for i = 1, 3 do redis.{call}('lrange', 'list', 0, -1) end"
    assert session.run("EVAL", script, 0) == too_much_work()
    assert session.run("EXISTS", "k") == 0


def test_one_script_does_not_use_up_the_work_of_the_next_entry(session: Session) -> None:
    session.run("EVAL", FOREVER, 1, "k")
    assert session.run("EVAL", "return 1", 0) == 1


def test_a_script_can_read_and_return_thousands_of_hashes(session: Session) -> None:
    """BullMQ's getJobs does this."""
    count, fields = 3000, [word for field in range(10) for word in (f"field{field}", "value")]
    for key in range(count):
        session.run("HSET", key, *fields)
    read = "for i, key in ipairs(ARGV) do ARGV[i] = {key, redis.call('hgetall', key)} end return ARGV"
    reply = session.run("EVAL", read, 0, *range(count))
    assert reply == [[b"%d" % key, [field.encode() for field in fields]] for key in range(count)]


def test_a_script_can_delete_many_jobs_of_a_queue(session: Session) -> None:
    """BullMQ's obliterate does this, with some more commands for each job."""
    jobs = 1500
    script = """
    for _, job in ipairs(ARGV) do
        local key = KEYS[1] .. job
        local parent = redis.call('hget', key, 'parentKey')
        local jobs = KEYS[1] .. parent .. ':dependencies'
        if redis.call('srem', jobs, key) == 1 then redis.call('scard', jobs) end
        redis.call('hget', key, 'deid')
        redis.call('del', key, key .. ':logs', key .. ':dependencies', key .. ':processed', key .. ':failed',
            key .. ':unsuccessful')
    end
    """
    for job in range(jobs):
        session.run("HSET", f"queue:{job}", "parentKey", "parent")
        session.run("SADD", "queue:parent:dependencies", f"queue:{job}")
    assert session.run("EVAL", script, 1, "queue:", *range(jobs)) is None
    assert session.run("DBSIZE") == 0


def test_scripts_and_functions_survive_a_restart() -> None:
    store = MemoryStateStore()
    session = Session()
    session.machine = KeyspaceMachine(store, lookup=lookup)
    sha = session.run("SCRIPT", "LOAD", "return 7")
    library = "#!lua name=lib\nredis.register_function('f', function() return 8 end)"
    session.run("FUNCTION", "LOAD", library)
    session.machine.flush()
    session.machine = KeyspaceMachine(store, lookup=lookup)
    assert isinstance(sha, bytes)
    assert session.run("EVALSHA", sha, 0) == 7
    assert session.run("FCALL", "f", 0) == 8


def test_flushall_keeps_scripts(session: Session) -> None:
    sha = session.run("SCRIPT", "LOAD", "return 7")
    session.run("FLUSHALL")
    assert session.run("SCRIPT", "EXISTS", str(sha, "ascii")) == [1]  # type: ignore[call-overload]


def test_random_numbers_and_the_time_come_from_the_log(session: Session) -> None:
    other = Session()
    script = "return {math.random(1000000), redis.call('time')[1], redis.call('srandmember', KEYS[1], 5)}"
    for each in (session, other):
        each.run("SADD", "s", *range(100))
    replies = [each.run("EVAL", script, 1, "s") for each in (session, other)]
    assert replies[0] == replies[1]
    assert isinstance(replies[0], list)
    assert replies[0][1] == b"%d" % (NOON // 1000)


def test_evalsha_finds_scripts_of_eval_until_there_are_many_others(session: Session) -> None:
    session.run("EVAL", "return 7", 0)
    sha = str(session.run("SCRIPT", "LOAD", "return 8"), "ascii")  # type: ignore[call-overload]
    first = sha1(b"return 7").hexdigest()
    assert session.run("EVALSHA", first, 0) == 7
    session.machine._keyspace.scripts._sent._bytes_max = 1000
    for number in range(20):
        assert session.run("EVAL", f"return {number} + 100", 0) == number + 100
    assert session.run("SCRIPT", "EXISTS", first, sha) == [0, 1]
    reply = session.run("EVALSHA", first, 0)
    assert isinstance(reply, ReplyError)
    assert reply.code == "NOSCRIPT"


def test_each_cached_or_evicted_script_counts_once(session: Session) -> None:
    session.machine.use_level(3)
    session.machine._keyspace.scripts._sent._bytes_max = 1000
    draw, texts, evicted = Random(1), [f"return {number}" for number in range(40)], 0
    names, cached = [sha1(text.encode()).hexdigest() for text in texts], [0] * len(texts)
    for text in draw.choices(texts, k=150):
        session.run(*(("EVAL", text, 0) if draw.random() < 0.9 else ("SCRIPT", "LOAD", text)))
        before, cached = cached, session.run("SCRIPT", "EXISTS", *names)
        evicted += sum(old > new for old, new in zip(before, cached, strict=True))
        usage = session.machine.script_usage()
        assert (usage.scripts, usage.evicted) == (sum(cached), evicted)
    assert evicted > 20


def test_a_flush_frees_the_compiled_code(session: Session) -> None:
    session.run("EVAL", f"return '{'x' * 100_000}'", 0)
    function = f"function() return '{'y' * 100_000}' end"
    session.run("FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', {function})")
    session.run("EVAL", "return 1", 0)  # The sandbox keeps the code of the last run.
    sizes = [session.machine.script_usage().compiled_bytes]
    for command in ("SCRIPT", "FUNCTION"):
        session.run(command, "FLUSH")
        sizes.append(session.machine.script_usage().compiled_bytes)
    assert sizes[0] - 100_000 > sizes[1] > sizes[2] + 100_000


@pytest.mark.interpreted("patches a constant")
def test_level_3_takes_more_functions(session: Session, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(functions, "FEW_FUNCTIONS", 1)
    library = "#!lua name=l\nredis.register_function('f', function() end)"
    session.machine.use_level(2)
    assert "too many functions" in str(session.run("FUNCTION", "LOAD", library))
    assert session.machine.script_usage().functions == 0
    session.machine.use_level(3)
    assert session.run("FUNCTION", "LOAD", library) == b"l"
    assert session.machine.script_usage().functions == 1


def test_a_script_of_a_read_inside_an_entry_does_not_count() -> None:
    """Only the node has the read that got it from a client."""
    nodes = Session(), Session()
    scripts = [[b"EVAL", FOREVER.encode(), b"1", b"k"] for _ in range(4)]
    reads = [(1, 0, [b"EVAL_RO", b"while true do end", b"0"])]
    theirs = nodes[0].machine.apply(CommittedBatch(9, NOON, scripts))
    ours = nodes[1].machine.apply(CommittedBatch(9, NOON, scripts, [], reads))
    del ours[1]
    assert ours == theirs
    assert len(theirs) < len(scripts)


def test_raft_if_runs_a_script(session: Session) -> None:
    script = "return redis.call('set', KEYS[1], 1)"
    assert session.run("RAFT.IF", "k", 0, "EVAL", script, 1, "k") == session.run("SET", "other", 1)


def _one_begins_again() -> list[Session]:
    """Return two nodes. Only the second one begins a script again that needs more than a little memory."""
    return [Session(Limits(first_try_bytes=size)) for size in (DEFAULT_LIMITS.memory_bytes, 2 << 20)]


def test_a_script_that_begins_again_on_one_node_has_the_same_outcome() -> None:
    """A Lua state that has run other scripts has less memory left, so there a script may need a new one."""
    nodes = _one_begins_again()
    script = """
        redis.call('set', 'large', string.rep('x', 10000))
        redis.call('set', 'drawn', redis.call('srandmember', 'members'))
        redis.call('set', 'sum', redis.call('get', 'sum') .. 'a')
        redis.call('select', 3)
        redis.call('append', 'sum', 'b')
        redis.call('rpush', 'list', unpack(KEYS))
        local memory = {} for i = 1, 30 do memory[i] = i .. string.rep('x', 100000) end
    """
    keys = [f"key:{number}" for number in range(300)]
    for node in nodes:
        node.run("SADD", "members", *range(100))
        node.run("SET", "sum", "")
        assert node.run("EVAL", script, len(keys), *keys) is None
    assert nodes[0].machine.digest() == nodes[1].machine.digest()


def test_a_script_that_begins_again_in_a_transaction_draws_the_same() -> None:
    script = "local m = redis.call('srandmember', 'members') string.rep('x', 3000000) return m"
    replies = []
    for node in _one_begins_again():
        node.run("SADD", "members", *range(100))
        sha = str(node.run("SCRIPT", "LOAD", script), "ascii")  # type: ignore[call-overload]
        replies.append(node.transaction("SRANDMEMBER members", f"EVALSHA {sha} 0", "SPOP members"))
    assert replies[0] == replies[1]


def test_a_long_script_can_be_compiled_after_others() -> None:
    session = Session(Limits(first_try_bytes=8 << 20))
    session.run("EVAL", "local t = {} for i = 1, 20000 do t[i] = i .. 'x' end", 0)
    assert session.run("EVAL", "return 1" + " + 1" * 100_000, 0) == 100_001


def test_the_scripts_of_a_transaction_share_a_limit_and_fail_together(session: Session) -> None:
    loop = "for i = 1, 400000 do local x = i end return redis.call('incr', KEYS[1])"
    sha = session.run("SCRIPT", "LOAD", loop)
    assert isinstance(sha, bytes)
    call = f"EVALSHA {sha.decode()} 1 n"
    assert session.transaction(call, call, call) == [1, 2, 3]
    refused = session.transaction("SET a 1", *[call] * 12)
    assert isinstance(refused, ReplyError)
    assert "too much work" in refused.text
    assert session.run("EXISTS", "a") == 0
    assert session.run("GET", "n") == b"3"


def test_a_script_that_has_only_read_needs_no_log_entry_until_it_writes(session: Session) -> None:
    machine = session.machine
    script = b"""
        if KEYS[1] == 'new' then pcall(redis.call, 'set', 'new', 1) end
        return redis.call('get', KEYS[1])
    """
    args = [b"EVAL", script, b"1", b"k"]
    session.run("SET", "k", "v")
    for _ in range(scripting.READS_MIN):
        assert not machine.may_only_read(args)
        assert session.apply(args) == b"v"
    assert machine.may_only_read(args)
    assert machine.read([(0, args)], NOON, NOON) == [b"v"]
    args[-1] = b"new"
    assert machine.read([(0, args)], NOON, NOON) == [NeedsLog(args)]
    assert not machine.may_only_read(args)
    assert session.run("EXISTS", "new") == 0
    assert session.apply(args) == b"1"


def test_a_script_that_must_read_cannot_write_in_a_transaction(session: Session) -> None:
    sha = str(session.run("SCRIPT", "LOAD", "return redis.call('incr', 'n')"), "ascii")  # type: ignore[call-overload]
    replies = session.transaction(f"EVALSHA_RO {sha} 0", "INCR n")
    assert isinstance(replies, list)
    assert isinstance(replies[0], ReplyError)
    assert replies[1] == 1


@pytest.mark.parametrize("call", ["EVAL", "RAFT.IF"])
def test_a_swapdb_that_is_undone_leaves_the_databases_in_place(session: Session, call: str) -> None:
    """A read between the commands changes nothing: other nodes do not have it."""
    other = Session()
    script = ["EVAL", "redis.call('swapdb', 0, 1) while true do end", "0"]
    for node in (session, other):
        assert isinstance(node.run(*(script if call == "EVAL" else ["RAFT.IF", "k", 0, *script])), ReplyError)
    other.machine.read([(0, [b"GET", b"k"])], NOON, NOON)
    for node in (session, other):
        node.run("SET", "k", "v")
    assert session.machine.digest() == other.machine.digest()
    assert session.machine.read([(0, [b"GET", b"k"])], NOON, NOON) == [b"v"]


@pytest.mark.parametrize("size", [10_000, 900_000])
def test_an_entry_ends_early_when_many_new_scripts_were_compiled(session: Session, size: int) -> None:
    """It does not matter which scripts a node has compiled already."""
    scripts = [b"return %d" % number + b" " * size for number in range(300)]
    session.run("EVAL", scripts[1] + b" ", 0)
    replies = session.machine.apply(CommittedBatch(9, NOON, [[b"EVAL", script, b"0"] for script in scripts]))
    assert replies == list(range(len(replies)))
    assert 1 < len(replies) <= 100_000 // (size // CODE_BYTES_PER_ELEMENT) + 1


@pytest.mark.parametrize("command", ["EVAL", "EVAL_RO", "SCRIPT LOAD", "FUNCTION LOAD"])
def test_a_script_of_10_mb_is_refused_with_the_reason(session: Session, command: str) -> None:
    code = b"#!lua name=lib\n" * command.startswith("FUNCTION") + b"return 1" + b" " * 10_000_000
    reply = session.run(*command.split(), code, *["0"] * command.startswith("EVAL"))
    assert isinstance(reply, ReplyError)
    assert "the code is too long: at most 1048576 bytes" in reply.text


def test_scripts_get_the_replies_of_release_0_1_0_while_a_node_may_have_it(session: Session) -> None:
    session.run("SADD", "set", 10, 9)
    session.run("GEOADD", "places", 2, 48, "Paris")
    calls = {
        "'sort', 'set', 'by', 'nosort'": ([b"9", b"10"], [b"10", b"9"]),
        "'geosearch', 'places', 'frommember', 'Paris', 'byradius', 1, 'km', 'byradius', 1, 'm'": (
            ReplyError("ERR", "syntax error"),
            [b"Paris"],
        ),
        "'xinfo', 'nosuch'": (
            ReplyError("ERR", "This Redis command is not allowed from script"),
            ReplyError("ERR", "Unknown Redis command called from script"),
        ),
    }
    for level in (1, 2):
        session.machine.use_level(level)
        for call, replies in calls.items():
            assert session.run("EVAL", f"return redis.pcall({call})", 0) == replies[level == 2]
