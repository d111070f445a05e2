"""What ACL SETUSER stores is loaded as the same user. Rules that were stored damaged grant nothing."""

from random import Random
from typing import Final

import pytest

from respraft import compat
from respraft.engine.acl.rules import User, changed, is_normal, load_user, stored_form
from respraft.engine.catalog.definition import Definition
from respraft.engine.multi import encode_transaction
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.server.commands.table import COMMANDS
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.commands.fakes import FakeClient, make_accounts

ODD: Final = (
    *(b"", b" ", b"  ", b"\n", b"\r", b"\t", b"\0", b"(", b")", b'"', b"'", b"\\", b"|", b"*", b"["),
    *(b"\xff", b"\xc3\xa9", b"\xc9", b"\x85", b"\xa0", b"a", b"a", b"B", b"0"),
)
INJECTED: Final = (b" +@all", b" nopass", b" allkeys", b" +flushall", b" (+@all", b" -@all", b" on", b" +")
STARTS: Final = (b"~", b"%R~", b"%W~", b"%RW~", b"&", b"+select|", b"+get|", b"+raft.node|")
PLAIN: Final = (
    *(b"on", b"off", b"nopass", b">a b", b"", b"allkeys", b"resetkeys", b"%RW~*", b"%R~*", b"%W~*", b"&*"),
    *(b"+@all", b"-@all", b"+get", b"-get", b"-select", b"+@read", b"-@read", b"-flushall", b"+client|id"),
)


def odd_word(rng: Random) -> bytes:
    return b"".join(rng.choices(ODD, k=rng.choice((1, 1, 2, 3))))


def made_up_rules(rng: Random, words: list[bytes], endings: tuple[bytes, ...]) -> list[bytes]:
    def rule() -> bytes:
        return rng.choice(PLAIN) if rng.random() < 0.6 else rng.choice(STARTS) + rng.choice(words)

    rules = [b"on", b">secret"]
    for _ in range(rng.randint(1, 6)):
        inner = [rule() for _ in range(rng.randint(0, 3))]
        injection = b"+get|a" + b"".join(rng.choices(endings, k=2))
        rules += rng.choice(
            ([rule()], [rule()], [rule()], [injection], [b"(%b)" % b" ".join(inner)], [b"(", *inner, b")"])
        )
    return rules


def allows(user: User, args: list[bytes]) -> bool:
    definition = COMMANDS.check(args)
    assert isinstance(definition, Definition)
    return user.denial(definition, args) is None


def rights(user: User, words: list[bytes]) -> set[tuple[bytes, ...]]:
    """Return the passwords and commands that a user may use, among some that have these words."""
    words = [word for word in (*words, b"a", b"other") if word]
    lines = [[b"FLUSHALL"], [b"CLIENT", b"ID"]]
    for word in words:
        lines += [[name, word] for name in (b"GET", b"SELECT", b"DEL", b"SUBSCRIBE", b"RAFT.NODE")]
    passwords = {(word,) for word in (b"secret", b"a b", b"wrong") if user.has_password(word)}
    return passwords | {tuple(line) for line in lines if allows(user, line)}


def set_user(keyspace: Keyspace, name: bytes, *rules: bytes) -> object:
    return keyspace.apply([b"ACL", b"SETUSER", name, User(name).text(), *rules])


def at_level(level: int) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_made_up_rules_are_refused_or_loaded_as_they_were_meant(seed: int) -> None:
    rng, keyspace, stored = Random(seed), at_level(3), 0
    for number in range(400):
        name, words = b"%d%b" % (number, odd_word(rng)), [odd_word(rng) for _ in range(3)]
        rules = made_up_rules(rng, words, (*INJECTED, *ODD))
        reply = set_user(keyspace, name, *rules)
        user = keyspace.machine.users[name]
        if reply != OK:
            assert isinstance(reply, ReplyError) and "internal" not in reply.text, rules
            assert user is None
            continue
        stored += 1
        meant = changed(User(name), rules, known_only=False)
        assert user is not None and not user.unreadable, rules
        assert rights(user, words) == rights(meant, words), rules
        assert len(user.selectors) == len(meant.selectors), rules
        assert set_user(keyspace, name, b"") == OK, "it can be stored again"
    assert stored > 80
    keyspace.restart()
    assert keyspace.machine.users.unreadable == []


@pytest.mark.slow
@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("seed", range(4))
def test_what_an_earlier_release_has_damaged_grants_no_more_than_was_meant(seed: int, level: int) -> None:
    rng, damaged = Random(seed), 0
    for _ in range(600):
        words = [word for word in (odd_word(rng) for _ in range(4)) if word.isascii()] or [b"a"]
        rules = made_up_rules(rng, words, (*INJECTED, b" 1"))
        try:
            meant = changed(User(b"x", compat=compat.at_level(level)), rules, known_only=False)
        except ReplyError:
            continue
        text = meant.text()
        for loaded in (load_user(b"x", text, compat=compat.at_level(each)) for each in (level, 3)):
            if loaded.unreadable:
                damaged += 1
                assert not is_normal(text)
                assert rights(loaded, words) <= rights(meant, words), text
                assert (loaded.flags(), loaded.passwords) == (meant.flags(), meant.passwords), text
                stored_form(loaded)
        if not is_normal(text):
            with pytest.raises(ReplyError, match="cannot be stored"):
                stored_form(meant)
    assert damaged > 50


@pytest.mark.parametrize(
    "rules", ["%RW~* ~a", "%R~* ~a %W~*", "+get|\xe9", "(+get|a))", "~a) ~(b", "~ &", "()"]
)
def test_unusual_rules_are_stored(rules: str) -> None:
    user = changed(User(b"x"), rules.encode("latin-1").split(), known_only=True)
    assert load_user(b"x", stored_form(user), compat=compat.at_level(3)).text() == user.text()


@pytest.mark.parametrize(
    "rule", [b"+select|0 1", b"+select|0 +get", b"+select|0\n", b"+get|\0", b"(+get|\0)"]
)
def test_a_client_cannot_send_a_first_argument_with_white_space(rule: bytes) -> None:
    with pytest.raises(ReplyError, match="can't contain spaces"):
        changed(User(b"x"), [rule], known_only=True)


@pytest.mark.parametrize(
    ("rules", "kept"),
    [
        ([b"+@all", b"-select", b"+select|0 1", b"-flushall"], b"+@all -select -flushall"),
        ([b"+client|id", b"+get", b"+select|0 x +set", b"+del"], b"-@all +client|id +get"),
        ([b"+get", b"+select|0 +@all"], b"-@all +get"),
        ([b"+get", b"+select|0 nopass"], b"-@all +get"),
        ([b"+@all", b"-select", b"+select|0 (", b"-del", b"(+set)"], b"+@all -select -del"),
        ([b"+@all", b"-del", b"(~a) +get -set)"], b"+@all -del"),
        ([b"+get", b"resetkeys", b"%RW~*", b"~a"], b"-@all +get"),
    ],
)
def test_an_unreadable_user_keeps_what_is_certain_until_it_is_repaired(
    rules: list[bytes], kept: bytes
) -> None:
    keyspace = at_level(2)
    assert set_user(keyspace, b"x", b"on", b">secret", b"~*", *rules) == OK
    keyspace.machine.use_level(3)
    users = keyspace.machine.users
    assert users.unreadable == [b"x"]
    assert users[b"x"].text().endswith(b" ~* resetchannels " + kept)
    assert users[b"x"].has_password(b"secret") and not users[b"x"].has_password(b"other")
    assert set_user(keyspace, b"x", b"on") == OK
    assert users.unreadable == []
    assert users[b"x"].text().endswith(kept)


def test_entries_below_level_3_do_not_check_an_unreadable_default_user() -> None:
    keyspace = at_level(2)
    rules = (b"on", b"nopass", b"~*", b"+@all", b"-set", b"-select", b"+select|0 1")
    assert set_user(keyspace, b"default", *rules) == OK
    assert keyspace.apply([b"SET", b"a", b"1"]) == OK
    assert keyspace.apply(encode_transaction([[b"SET", b"a", b"2"]], [0])) == [OK]
    assert "cannot be loaded" in set_user(keyspace, b"default", b"reset").text
    keyspace.machine.use_level(3)
    assert keyspace.apply([b"SET", b"a", b"3"]).code == "NOPERM"
    assert keyspace.apply([b"INCR", b"a"]) == 3


def test_before_the_raise_a_client_is_checked_as_after_it() -> None:
    keyspace = at_level(1)
    assert set_user(keyspace, b"x", b"on", b"+set", b"~a") == OK
    assert set_user(keyspace, b"damaged", b"on", b"~*", b"+set", b"+select|0 1") == OK
    accounts = make_accounts(users=keyspace.machine.users)

    def checks() -> list[object]:
        lines = [[b"GET", b"a"], [b"SET", b"a", b"1"], [b"SET", b"b", b"1"]]
        clients = [FakeClient(1, user=accounts[name]) for name in (b"x", b"damaged")]
        return [accounts.check_for(client)(args) for client in clients for args in lines]

    before = checks()
    keyspace.machine.use_level(compat.LIVE_LEVEL_MIN)
    assert before == checks()
    assert [isinstance(each, Definition) for each in before] == [False, True, False, False, True, True]


def test_acl_load_stores_nothing_if_one_user_cannot_be_loaded() -> None:
    keyspace = at_level(3)
    assert set_user(keyspace, b"old", b"on") == OK
    good = User(b"").text()
    assert "'b' cannot be loaded" in keyspace.apply([b"ACL", b"LOAD", b"a", good, b"b", good + b" 1"]).text
    assert keyspace.machine.users.names() == [b"old"]
