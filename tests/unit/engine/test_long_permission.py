"""Who may run a long command: `long-command-timeout`, and the ACL rule `-@long`."""

from typing import Final

import pytest

from respraft.compat import CURRENT
from respraft.engine.acl.rules import User, changed, load_user, stored_form
from respraft.engine.acl.users import all_attributed
from respraft.engine.multi import encode_transaction
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from tests.unit.commands.keyspace import Keyspace

LONG: Final = [b"EVAL", b"for i = 1, 2e6 do end return 1", b"0"]


def at(level: int) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


def user_with(rules: bytes, name: bytes = b"u") -> User:
    return changed(User(name), rules.split(), known_only=True)


@pytest.mark.parametrize(
    ("rules", "denied"),
    [
        (b"+@all", False),
        (b"-@all +get +eval", False),
        (b"+@write -@slow -@dangerous", False),
        (b"+@all -@long", True),
        (b"-@LONG +@write +@slow (+@all ~*)", True),
        (b"-@long -@all +get", True),
        (b"-@long +@long", False),
        (b"-@long +@all", False),
        (b"-@long reset", False),
    ],
)
def test_only_its_own_rule_denies_long_commands_and_that_is_stored(rules: bytes, denied: bool) -> None:
    user = user_with(rules)
    loaded = load_user(b"u", stored_form(user), compat=CURRENT)
    assert user.denies_long == loaded.denies_long == denied
    assert (b"-@long" in loaded.selectors[0].describe()[b"commands"]) == denied


def test_the_rule_allows_and_forbids_no_command() -> None:
    assert user_with(b"+get +@long").text() == user_with(b"+get").text()
    assert user_with(b"+@all -@long -del").text().endswith(b" +@all -del -@long")


def test_the_rule_is_refused_in_a_selector() -> None:
    with pytest.raises(ReplyError, match="cannot be in a selector"):
        user_with(b"(+eval -@long)")


@pytest.mark.parametrize("name", [b"default", b"u"])
@pytest.mark.parametrize("rules", [b"~* &* +@all", b"~* +eval"])
def test_a_user_with_the_rule_is_refused_alone_and_in_a_transaction(name: bytes, rules: bytes) -> None:
    keyspace = at(3)
    for rule, outcome in ((b"-@long", ReplyError), (b"+@long", int)):
        assert keyspace.apply([b"ACL", b"SETUSER", name, user_with(rules).text(), rule]) == OK
        (command,) = all_attributed(keyspace.machine.users[name], [LONG])
        assert isinstance(keyspace.apply(command), outcome)
        reply = keyspace.apply(encode_transaction([command], [0]))
        assert isinstance(reply[0] if isinstance(reply, list) else reply, outcome)


def test_a_timeout_of_0_refuses_long_commands() -> None:
    keyspace = at(3)
    assert keyspace.apply(LONG) == 1
    assert keyspace.apply([b"CONFIG", b"SET", b"long-command-timeout", b"0"]) == OK
    assert isinstance(keyspace.apply(LONG), ReplyError)


def test_an_entry_of_level_2_does_not_know_the_setting() -> None:
    reply = at(2).apply([b"CONFIG", b"SET", b"long-command-timeout", b"5"])
    assert "no such replicated setting" in str(reply)
