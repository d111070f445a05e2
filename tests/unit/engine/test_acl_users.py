"""Access is checked when a command is applied, whoever has checked it before.

`tests/integration/wire/access.txt` compares users and rules with Redis.
"""

import pytest

from respraft.engine.acl.rules import User, changed
from respraft.engine.acl.users import AS, attributed
from respraft.engine.catalog.definition import Definition, keys_of
from respraft.engine.catalog.key_specs import key_uses, uniform_use
from respraft.engine.multi import encode_transaction
from respraft.replica.columns import Columns
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import NULL_ARRAY, OK
from respraft.server.commands.table import COMMANDS
from tests.unit.commands.keyspace import Keyspace

DENIED = " permissions to "


@pytest.fixture
def keyspace() -> Keyspace:
    return Keyspace()


def words(text: str) -> list[bytes]:
    return text.encode().split()


def set_user(keyspace: Keyspace, name: str, rules: str) -> None:
    assert keyspace.apply([b"ACL", b"SETUSER", name.encode(), User(b"").text(), *words(rules)]) == OK


def refusal(reply: object) -> str:
    assert isinstance(reply, ReplyError), reply
    return reply.text


def test_a_write_of_a_user_is_checked(keyspace: Keyspace) -> None:
    set_user(keyspace, "alice", "on ~a* +set")
    assert keyspace.apply(words("AS alice SET a1 x")) == OK
    assert DENIED in refusal(keyspace.apply(words("AS alice SET b x")))
    assert DENIED in refusal(keyspace.apply(words("AS alice DEL a1")))


def test_a_batch_may_have_commands_of_many_users(keyspace: Keyspace) -> None:
    set_user(keyspace, "alice", "on ~a* +set")
    set_user(keyspace, "root", "on ~* &* +@all")
    commands = ["AS alice SET b x", "SET b y", "AS root SET c z", "AS nobody SET d z"]
    replies = keyspace.apply_all([words(command) for command in commands])
    assert DENIED in refusal(replies[0])
    assert replies[1:3] == [OK, OK]
    assert "deleted" in refusal(replies[3])


def test_a_batch_checks_the_user(keyspace: Keyspace) -> None:
    set_user(keyspace, "alice", "on ~a* +set")
    set_user(keyspace, "root", "on ~* &* +@all")
    calls = [words(f"AS root SET key:{number} x") for number in range(20)]
    assert keyspace.apply_all(calls) == [OK] * 20
    calls[7] = words("AS alice SET key:7 x")
    replies = keyspace.apply_all(calls)
    assert DENIED in refusal(replies.pop(7))
    assert replies == [OK] * 19


def test_a_pop_finds_nothing_after_a_forbidden_push(keyspace: Keyspace) -> None:
    set_user(keyspace, "alice", "on ~a* +set")
    keyspace.machine.want_effects(0)
    pushed, popped = keyspace.apply_all([words("AS alice LPUSH jobs x"), words("BRPOP jobs 0")])
    assert DENIED in refusal(pushed)
    assert popped == NULL_ARRAY


@pytest.mark.parametrize("rules", ["on ~* &* +@all", "on ~key* +set"])
def test_calls_that_are_uniform_come_in_columns(keyspace: Keyspace, rules: str) -> None:
    set_user(keyspace, "alice", rules)
    keys = [b"key:%d" % number for number in range(20)]
    columns = Columns(AS, [[b"alice"] * 20, [b"SET"] * 20, keys, keys])
    assert keyspace.machine.apply(CommittedBatch(100, keyspace.now_ms, columns)) == [OK] * 20
    keyspace.machine.commit({})
    assert keyspace("GET key:7") == b"key:7"


def test_the_default_user_may_be_limited(keyspace: Keyspace) -> None:
    set_user(keyspace, "default", "on nopass ~a* +@all")
    assert keyspace.apply(words("SET a x")) == OK
    assert DENIED in refusal(keyspace.apply(words("SET b x")))
    set_user(keyspace, "default", "allkeys")
    assert keyspace.apply(words("SET b x")) == OK


def test_reads_of_a_transaction_are_checked_although_it_came_before_the_rules(keyspace: Keyspace) -> None:
    keyspace.machine.use_level(2)
    assert keyspace.apply(words("SET secret x")) == OK
    set_user(keyspace, "default", "on nopass ~a* +@all")
    transaction = encode_transaction([words("GET secret"), words("SET a 1")], [0, 0])
    refused, done = keyspace.apply(transaction)  # type: ignore[misc]
    assert DENIED in refusal(refused)
    assert done == OK


def test_from_level_2_a_category_overrides_earlier_rules(keyspace: Keyspace) -> None:
    keyspace.machine.use_level(1)
    set_user(keyspace, "alice", "on ~* +set")
    set_user(keyspace, "alice", "-@write")
    assert keyspace.apply(words("AS alice SET a x")) == OK
    keyspace.machine.use_level(2)
    set_user(keyspace, "alice", "-@write")
    assert "this user has no permissions to run" in refusal(keyspace.apply(words("AS alice SET a x")))


@pytest.mark.parametrize("wrapped", ["RAFT.IF a 0 SET b x", "RAFT.ONCE me 1 SET b x"])
def test_a_command_inside_another_one_is_checked(keyspace: Keyspace, wrapped: str) -> None:
    set_user(keyspace, "alice", "on ~a* +@all")
    assert DENIED in refusal(keyspace.apply(words(f"AS alice {wrapped}")))


def test_a_script_runs_with_the_access_of_its_user(keyspace: Keyspace) -> None:
    set_user(keyspace, "alice", "on ~a* +@all")
    script = b"return redis.call('set', ARGV[1], 'x')"
    assert keyspace.apply([AS, b"alice", b"EVAL", script, b"0", b"a"]) == OK
    assert "No permissions to access a key" in refusal(
        keyspace.apply([AS, b"alice", b"EVAL", script, b"0", b"b"])
    )
    assert keyspace.apply([b"EVAL", script, b"0", b"b"]) == OK


def test_a_script_may_ask_for_a_command_with_a_wrong_number_of_arguments(keyspace: Keyspace) -> None:
    set_user(keyspace, "alice", "on ~a* +@all")
    for asked in ("'get'", "'nothing'", "'AS', 'root', 'GET'"):
        keyspace.apply([AS, b"alice", b"EVAL", b"return redis.acl_check_cmd(%b)" % asked.encode(), b"0"])
        assert keyspace.apply([b"EVAL", b"return {1}", b"0"]) == [1], "the next script is not concerned"
    script = b"return redis.acl_check_cmd('get')"
    assert keyspace.apply([AS, b"alice", b"EVAL", script, b"0"]) == 1
    assert "wrong number" in refusal(keyspace.apply(words("AS alice RAFT.IF a 0 GET")))


def test_rules_of_a_newer_release_are_kept(keyspace: Keyspace) -> None:
    set_user(keyspace, "alice", "on ~* +later +@future +get")
    assert keyspace.machine.users[b"alice"] is not None
    assert DENIED in refusal(keyspace.apply(words("AS alice SET a x")))


def test_only_what_must_be_checked_names_its_user() -> None:
    alice, default = User(b"alice"), User(b"default")
    for text, is_named in (("SET a x", True), ("GET a", False), ("EVAL_RO x 0", True)):
        args = words(text)
        definition = COMMANDS.check(args)
        assert isinstance(definition, Definition)
        assert attributed(alice, definition, args) == ([AS, b"alice", *args] if is_named else args)
        assert attributed(default, definition, args) == args


@pytest.mark.parametrize(
    "text",
    [
        "GEORADIUS a 1 1 1 m STORE b STORE c",
        "GEORADIUS a 1 1 1 m STORE store ASC",
        "GEORADIUSBYMEMBER a store 1 m",
        "SORT a BY x STORE b STORE c",
        "SORT a STORE b BY store ALPHA",
        "XREADGROUP GROUP g c STREAMS a b 1 1",
        "ZUNIONSTORE a 2 b c WEIGHTS 1 1",
        "EVAL x 2 a b c",
        "BITOP AND a b c",
        "MSET a 1 b 2",
        "RAFT.IF a 0 SET b x",
        "BLPOP a b 0",
        "SINTERCARD 2 a b LIMIT 1",
    ],
)
def test_no_key_escapes_the_rules(text: str) -> None:
    args = words(text)
    definition = COMMANDS.check(args)
    assert isinstance(definition, Definition)
    assert {*keys_of(definition, args)} <= {use.key for use in key_uses(definition, args)}


def test_what_is_decided_once_for_a_command_holds_for_its_calls():
    commands = [each for one in COMMANDS.by_name.values() for each in (one, *one.subcommands.values())]
    uniform = [(each, use) for each in commands if (use := uniform_use(each))]
    assert {b"EVALSHA", b"HSET", b"DEL"} <= {each.name for each, _ in uniform}
    for definition, use in uniform:
        for more in (0, 4) if definition.arity < 0 else (0,):
            args = [definition.name, *[b"%d" % place for place in range(1, definition.args_min + more)]]
            assert key_uses(definition, args) == [use._replace(key=key) for key in keys_of(definition, args)]


def test_passwords() -> None:
    user = changed(User(b"alice"), [b"on", b">one", b">two"], known_only=True)
    assert [user.has_password(word) for word in (b"one", b"two", b"three")] == [True, True, False]
    assert not changed(user, [b"off"], known_only=True).has_password(b"one")
    assert not changed(user, [b"<one"], known_only=True).has_password(b"one")
    assert b"one" not in user.text()
