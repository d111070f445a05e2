"""What a user may do after made-up rules is the same as in Redis, which tells it with ACL DRYRUN."""

from collections.abc import Iterator
from itertools import product
from random import Random
from typing import Final

import pytest

from respraft import compat
from respraft.engine.acl.rules import CATEGORIES, Selector, User, changed, load_user, stored_form
from respraft.engine.catalog.definition import Definition
from respraft.engine.parsing.glob import PatternMatcher
from respraft.server.commands.table import COMMANDS
from tests.unit.commands.redis_server import REFERENCE, RedisServer, reference

NAMES: Final = (
    *("get", "set", "keys", "flushall", "select"),
    *("client", "client|id", "client|list", "config|get"),
)
FIRST_WORDS: Final = ("+select|0", "+select|1", "+get|a")
KEY_RULES: Final = ("~a", "%R~a", "%W~a", "%RW~b*", "~b?")
LINES: Final = (
    *("GET a", "GET b", "SET a 1", "SET b1 1", "SET a 1 GET", "COPY a b1", "KEYS *", "FLUSHALL"),
    *("SELECT 0", "SELECT 1", "CLIENT ID", "CLIENT LIST", "CONFIG GET x", "SORT a STORE b1"),
    *("SINTERSTORE a b b1", "BITFIELD a GET u8 0", "XREAD STREAMS a b 0 0", "WAIT 0 0"),
)


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference(REFERENCE) as server:
        server.run([b"CONFIG", b"SET", b"loglevel", b"nothing"])  # It warns of each first argument.
        yield server


def is_allowed(user: User, line: str) -> bool:
    args = line.encode().split()
    definition = COMMANDS.check(args)
    assert isinstance(definition, Definition)
    return user.denial(definition, args) is None


def made_up_rules(rng: Random) -> list[bytes]:
    rules = [rng.choice(("+@all", "-@all"))]
    for _ in range(rng.randint(1, 8)):
        name = rng.choice((*NAMES, f"@{rng.choice(CATEGORIES)}"))
        rules.append(rng.choice((*FIRST_WORDS, *[f"+{name}", f"-{name}"] * 5)))
    keys = rng.choices(KEY_RULES, k=3) if rng.random() < 0.5 else ["allkeys"]
    return [rule.encode() for rule in (*rules, *keys)]


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("seed", range(4))
def test_made_up_rules_allow_what_redis_allows(redis: RedisServer, seed: int) -> None:
    rng = Random(seed)
    for _ in range(60):
        rules = made_up_rules(rng)
        redis.run([b"ACL", b"DELUSER", b"x"])
        assert redis.run([b"ACL", b"SETUSER", b"x", *rules]) == b"+OK\r\n", rules
        user = changed(User(b"x"), rules, known_only=True)
        assert b"\r\n%b\r\n" % user.selectors[0].describe()[b"commands"] in redis.run(
            [b"ACL", b"GETUSER", b"x"]
        )
        for line in LINES:
            theirs = redis.run([b"ACL", b"DRYRUN", b"x", *line.encode().split()])
            assert is_allowed(user, line) == (theirs == b"+OK\r\n"), (rules, line, theirs)


@pytest.mark.parametrize(
    ("rules", "line"),
    [("+flushall -@dangerous", "FLUSHALL"), ("+select|0 -@connection", "SELECT 0")],
)
def test_a_category_forbids_also_what_was_allowed_by_name(rules: str, line: str) -> None:
    assert not is_allowed(changed(User(b"x"), rules.encode().split(), known_only=True), line)
    # With a node of release 0.1.0 in the cluster, all nodes must allow what that node allows.
    old = changed(User(b"x", compat=compat.at_level(1)), rules.encode().split(), known_only=True)
    assert is_allowed(old, line)


@pytest.mark.parametrize("seed", range(4))
def test_the_last_rule_about_any_spelling_of_a_raft_command_counts(seed: int) -> None:
    add, remove, backup, once = ("NODE ADD", "NODE REMOVE", "BACKUP BEGIN", "ONCE a 1 PING")
    concerned = {
        **dict.fromkeys(("raft", "@admin", "@dangerous"), (add, remove, backup)),
        **dict.fromkeys(("raft.node", "raft|node", "RAFT|Node"), (add, remove)),
        **dict.fromkeys(("raft.backup", "raft|backup"), (backup,)),
        "@all": (add, remove, backup, once),
        "raft.once": (once,),
        "raft.node|add": (add,),
    }
    rng = Random(seed)
    for _ in range(200):
        user, allowed, rules = User(b"x"), set(), []
        for name in rng.choices(list(concerned), k=rng.randint(1, 6)):
            sign = "+" if name == "raft.node|add" else rng.choice("+-")
            rules.append(sign + name)
            text = stored_form(changed(user, [rules[-1].encode(), b"~*", b"+sync"], known_only=True))
            user = load_user(b"x", text, compat=compat.at_level(3))
            allowed = allowed | {*concerned[name]} if sign == "+" else allowed - {*concerned[name]}
        assert is_allowed(user, f"RAFT.{once}") == (once in allowed), rules
        for line in (add, remove, backup):
            spelled = (f"RAFT.{line}", f"RAFT {line}", f"Raft {line.lower()}")
            assert [is_allowed(user, each) for each in spelled] == [line in allowed] * 3, (rules, line)


@pytest.mark.parametrize("line", ["HGETEX a PXAT 1 FIELDS 1 f", "HGETDEL a FIELDS 1 f", "GETEX a PXAT 1"])
def test_a_user_who_may_only_read_a_key_cannot_remove_what_it_gets(line: str) -> None:
    assert not is_allowed(changed(User(b"x"), [b"+@all", b"%R~a"], known_only=True), line)
    assert is_allowed(changed(User(b"x"), [b"+@all", b"%RW~a"], known_only=True), line)


def test_a_pattern_for_keys_allows_what_its_glob_matches():
    texts = [bytes(text) for length in range(4) for text in product(b"ab*?[]\\", repeat=length)]
    for text in texts[1:]:
        selector, glob = Selector(compat.CURRENT), PatternMatcher(text)
        selector.change(b"%R~" + text)
        assert [key for key in texts if selector.may_read(key)] == glob.select(texts), text
