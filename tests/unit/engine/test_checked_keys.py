"""The keys that the ACL checks are the keys that a command uses, even if its arguments look like options.

Calls come from the grammar of COMMAND DOCS, with repeated and shuffled options. Each runs in two keyspaces.
In the first, every argument is also a key. The second has only the checked keys, and those that the command
need not be able to read have other contents. A difference between the two is a read that the ACL has missed.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Final

import hiredis
import pytest

from respraft.compat import CURRENT, FEATURE_LEVEL
from respraft.engine.acl.rules import Selector, User
from respraft.engine.catalog.definition import (
    BY_PREFIX,
    CALLS,
    MOVABLE_KEYS,
    WRITE,
    Args,
    Definition,
    Kind,
    keys_of,
)
from respraft.engine.catalog.documentation import docs_of, group
from respraft.engine.catalog.key_specs import KeyUse, key_uses
from respraft.engine.multi import encode_transaction
from respraft.engine.slot_check import with_wrapped
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, RESP3, Later, encode
from respraft.server.commands.table import COMMANDS
from tests.costly.calls import Caller, Option
from tests.costly.data import LIBRARY, SCRIPT
from tests.unit.commands.keyspace import Keyspace

ALL: Final = [each for one in COMMANDS.commands for each in (one, *one.subcommands.values()) if each.function]

OF_ALL_KEYS: Final = {
    *(b"DBSIZE", b"KEYS", b"RANDOMKEY", b"SCAN", b"FLUSHALL", b"FLUSHDB", b"SWAPDB"),
    *(b"CLUSTER|COUNTKEYSINSLOT", b"CLUSTER|GETKEYSINSLOT"),
}
"""As in Redis, only a rule about the command restricts these."""

GUESSES: Final = {b"DELIFEQ"}
"""As in Valkey, who may write a key may test whether it has a certain value."""

WRITES_AS_READER: Final = {b"XREADGROUP", b"PFDEBUG"}
"""As in Redis, these need only the right to read: they change a consumer group, or an encoding."""

TEMPLATES: Final = {
    "string": ["SET {key} {secret} EX 99"],
    "bitmap": ["SET {key} {secret}"],
    "hash": ["HSET {key} m0 1 m1 1 {secret} {secret}", "HEXPIRE {key} 99 FIELDS 1 m1"],
    "list": ["RPUSH {key} {secret} 1 {secret}"],
    "set": ["SADD {key} m0 m1 {secret}"],
    "sorted-set": ["ZADD {key} 1 m0 2 m1 3 {secret}"],
    "geo": ["GEOADD {key} 1 1 m0 1 1 m1 1 1 {secret}"],
    "hyperloglog": ["PFADD {key} {secret}"],
    "json": ['JSON.SET {key} $ {{"m0":[1,{secret}],"m1":true,"a":"{secret}","b":{secret}}}'],
    "stream": [
        *("XADD {key} 1-1 m0 {secret}", "XADD {key} 2-1 m0 {secret}"),
        *("XGROUP CREATE {key} m0 0", "XGROUP CREATE {key} STREAMS 0"),
        "XREADGROUP GROUP m0 m0 COUNT 1 STREAMS {key} >",
    ],
}
"""By the group of COMMAND DOCS whose commands take them."""

SECRETS: Final = (70707, 80808)
OF_TEMPLATES: Final = 15
DATABASES: Final = (0, 1, 9)
"""Those that calls name."""

TRIES_MAX: Final = 400
"""For a call that succeeds."""

type Contents = dict[tuple[int, bytes], object]


def words(text: str) -> Args:
    return text.encode().split()


def at_level(level: int) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


def tokens_in(arguments: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    for argument in arguments:
        yield from [argument["token"]] if argument.get("token", "").isalpha() else []
        yield from tokens_in(argument.get("arguments", ()))


class ConfusingCaller(Caller):
    """Names keys and other things after the options of the command."""

    def __init__(self, definition: Definition, draw: random.Random, payload: bytes) -> None:
        super().__init__(definition, draw, [payload], many=2)
        tokens = list(tokens_in(docs_of(definition).get("arguments", ())))
        self._words = [*tokens, *map(str.lower, tokens), "a", "b", "1", "2"]
        self.named_keys: set[bytes] = set()
        """What the grammar has taken for keys in the last call."""
        self.is_regular = True
        """The last call has the right number of keys."""

    def call(self, option: Option, key: str = "", *, alone: bool = False, repeats: int = 0) -> Args:
        self.named_keys, self.is_regular = set(), True
        return super().call(option, key, alone=alone, repeats=repeats)

    def _sequence(self, arguments: Sequence[Mapping[str, Any]], path: Option, number: int) -> Iterator[bytes]:
        if path or self._draw.random() < 0.4:
            yield from super()._sequence(arguments, path, number)
            return
        options = [at for at, each in enumerate(arguments) if "optional" in each.get("flags", ())]
        for at in range(len(arguments)):
            for place in self._draw.choices(options, k=self._draw.randrange(2)) if at in options else [at]:
                for _ in range(self._draw.choice((1, 1, 2)) if at in options else 1):
                    self._drawn.pop((place,), None)
                    yield from self._repeated(arguments[place], (place,), number)

    def _one(self, argument: Mapping[str, Any], path: Option, number: int) -> Iterator[bytes]:
        kind, word = argument["type"], self._draw.choice(self._words).encode()
        if kind == "key":
            self.named_keys.add(word)
            yield word
        elif argument["name"] == "command":
            yield self._draw.choice((b"GETDEL", b"MGET", b"DEL"))
        elif argument["name"] == "value" and self._draw.random() < 0.3:
            yield b"%d" % SECRETS[0] if self._name[0] in GUESSES else word
        elif argument["name"] == "path":
            yield self._draw.choice((b"$", b"$.*"))
        elif kind in ("string", "pattern") and self._draw.random() < 0.3:
            yield word
        elif argument["name"] == "numkeys" and self._draw.random() < 0.2:
            self.is_regular = False
            yield self._draw.choice((b"0", b"1", b"2", b"+1", b"01", b"-1", b"1.0", b" 1", b"4294967297"))
        else:
            yield from (each[:200] for each in super()._one(argument, path, number))


class World:
    """A keyspace that is filled anew for each call."""

    def __init__(self, command_group: str) -> None:
        self.keyspace = at_level(FEATURE_LEVEL)
        self.keyspace.machine.want_effects(0)
        self.keyspace.apply_all(
            [
                words(line.format(key=f"{kind}{secret}", secret=secret))
                for kind in ([command_group] if command_group in TEMPLATES else ["string", "list"])
                for secret in SECRETS
                for line in TEMPLATES[kind]
            ],
            OF_TEMPLATES,
        )
        if command_group not in TEMPLATES:  # The commands of a data type run no Lua.
            self.keyspace.apply_all(
                [[b"SCRIPT", b"LOAD", SCRIPT], [b"FUNCTION", b"LOAD", LIBRARY.format(0).encode()]]
            )

    def fill(self, templates: dict[bytes, str]) -> None:
        for database in DATABASES:
            self.keyspace.apply([b"FLUSHDB"], database)
        copies = [[b"COPY", template.encode(), key, b"DB", b"0"] for key, template in templates.items()]
        self.keyspace.apply_all([*copies, [b"PING"]], OF_TEMPLATES)

    def keys(self, database: int) -> list[bytes]:
        reader = hiredis.Reader()
        reader.feed(encode(self.keyspace.read([b"KEYS", b"*"], database), RESP2))
        return list(reader.gets())

    def run(self, args: Args) -> bytes:
        reply = self.keyspace.run(args)
        return repr(reply.args).encode() if isinstance(reply, Later) else encode(reply, RESP3)

    def contents(self) -> Contents:
        read = self.keyspace.read
        return {
            (database, key): (read([b"DUMP", key], database), read([b"PEXPIRETIME", key], database))
            for database in DATABASES
            for key in self.keys(database)
        }


def checked(definition: Definition, args: Args) -> list[KeyUse]:
    calls = with_wrapped(definition, args, COMMANDS.check)
    return [use for each, call in calls for use in key_uses(each, call)]


def differing(first: Contents, second: Contents) -> set[bytes]:
    return {
        key
        for database, key in {*first, *second}
        if first.get((database, key)) != second.get((database, key))
    }


@cache
def payload() -> bytes:
    dumped = World("string").keyspace.read([b"DUMP", b"string%d" % SECRETS[0]], OF_TEMPLATES)
    assert isinstance(dumped, bytes)
    return dumped


def try_call(
    definition: Definition, args: Args, worlds: list[World], draw: random.Random
) -> tuple[bool, bool]:
    """Check one call. Return whether it has succeeded, and whether it has changed a key."""
    uses = checked(definition, args)
    named, readable = {use.key for use in uses}, {use.key for use in uses if use.reads}
    readable = named if definition.name in GUESSES else readable
    writable = named if definition.name in WRITES_AS_READER else {use.key for use in uses if use.writes}
    kind = group(definition) if group(definition) in TEMPLATES else draw.choice(("string", "list", "list"))
    # SORT looks up its elements as keys, and one of them is 1.
    present = [word for word in dict.fromkeys([*args[1:], b"1"]) if draw.random() < 0.8]
    full, bare = worlds
    full.fill(dict.fromkeys(present, f"{kind}{SECRETS[0]}"))
    bare.fill({key: f"{kind}{SECRETS[key not in readable]}" if key in named else "absent" for key in present})
    before = full.contents()
    reply = full.run(args)
    assert reply == bare.run(args), f"the reply to {args} depends on a key that it may not read"
    after = full.contents()
    changed = differing(before, after)
    assert changed <= writable, f"{args} changes a key that it may not write"
    if changed:
        unlike = differing(after, bare.contents())
        assert not unlike & readable, f"{args} stores what it may not read"
        created = {key for _, key in after} - {key for _, key in before}
        assert not unlike & created, f"{args} stores what it may not read"
    return not reply.startswith(b"-"), bool(changed)


@pytest.mark.parametrize(
    "definition",
    [
        each
        for each in ALL
        if each.kind is not Kind.LOCAL and each.name not in OF_ALL_KEYS and not each.flags & BY_PREFIX
    ],
    ids=lambda each: each.full_name,
)
def test_a_command_uses_the_keys_that_the_acl_checks(definition: Definition) -> None:
    """The commands of search indexes are checked by prefix: see `tests/integration/test_search.py`."""
    draw, worlds = random.Random(definition.name), [World(group(definition)), World(group(definition))]
    caller = ConfusingCaller(definition, draw, payload())
    options = list(caller.options())
    has_keys = bool(definition.keys.step or definition.more_keys)
    calls = 2 + len(options) * (8 if definition.flags & MOVABLE_KEYS else 1)
    has_succeeded, has_written = not has_keys, not (has_keys and definition.flags & WRITE)
    for number in range(calls + TRIES_MAX):
        if number >= calls and has_succeeded and has_written:
            break
        args = caller.call(options[number % len(options)])
        if COMMANDS.check(args) is not definition or Selector(CURRENT).denial_of_patterns(definition, args):
            continue
        succeeds, writes = try_call(definition, args, worlds, draw)
        has_succeeded, has_written = has_succeeded or succeeds, has_written or writes
        uses = [use.key for use in key_uses(definition, args)]
        assert uses == keys_of(definition, args) or definition.name == b"SPUBLISH", "slots have the same keys"
        if succeeds and caller.is_regular and not definition.flags & CALLS:  # Scripts have optional keys.
            assert {*uses} <= caller.named_keys, f"{args} is checked for what is no key"
    assert has_succeeded and has_written, "no call has exercised the command. Extend TEMPLATES"


def test_watch_is_the_only_local_command_with_keys() -> None:
    local = [each for each in ALL if each.kind is Kind.LOCAL]
    assert [each.name for each in local if key_uses(each, [each.name, *[b"1"] * 9])] == [b"WATCH"]


@pytest.mark.parametrize(
    ("line", "uses"),
    [
        ("SORT a STORE limit STORE b", "a:R b:W"),
        ("SORT a STORE store ALPHA", "a:R store:W"),
        ("SORT a BY store DESC", "a:R"),
        ("GEORADIUS a 1 1 1 m STORE b STOREDIST c", "a:R c:W"),
        ("GEORADIUS a 1 1 1 m STORE store ASC", "a:R store:W"),
        ("GEORADIUSBYMEMBER a store 1 m", "a:R"),
        ("XREADGROUP COUNT 1 GROUP STREAMS STREAMS STREAMS a b > >", "a:R b:R"),
        ("XREAD STREAMS STREAMS a 0 0", "STREAMS:R a:R"),
    ],
)
def test_a_value_is_not_taken_for_an_option(line: str, uses: str) -> None:
    found = key_uses(COMMANDS.check(words(line)), words(line))
    assert " ".join(f"{use.key.decode()}:{'R' * use.reads}{'W' * use.writes}" for use in found) == uses


def with_user(level: int, rules: str) -> Keyspace:
    keyspace = at_level(level)
    assert keyspace.apply([b"ACL", b"SETUSER", b"u", User(b"").text(), *words(f"on +@all {rules}")]) == OK
    return keyspace


SORT: Final = words("SORT limit:list STORE limit STORE other")
ROUTES: Final = {
    "plain": [*words("AS u"), *SORT],
    "transaction": encode_transaction([[*words("AS u"), *SORT]], [0], []),
    "script": [*words("AS u EVAL"), b"return redis.call(unpack(ARGV))", b"0", *SORT],
    "wrapped": [*words("AS u RAFT.ONCE c 1 RAFT.IF limit 0"), *SORT],
}


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize(("level", "stored"), [(8, 1), (9, 0)])
def test_sort_stores_in_a_forbidden_key_only_in_entries_below_level_9(
    route: str, level: int, stored: int
) -> None:
    keyspace = with_user(level, "~limit*")
    keyspace("RPUSH limit:list 7")
    keyspace.apply(ROUTES[route])
    assert keyspace("EXISTS other") == stored


@pytest.mark.parametrize(
    "line",
    [
        "SORT a STORE get ALPHA",
        "GEORADIUS a 1 1 1 m STORE other STORE get",
        "GEORADIUSBYMEMBER a store 1 m",
        "XREADGROUP COUNT 1 GROUP STREAMS c STREAMS a >",
    ],
)
@pytest.mark.parametrize("level", [8, 9])
def test_a_value_that_looks_like_an_option_is_refused_only_below_level_9(line: str, level: int) -> None:
    reply = with_user(level, "%R~a %W~get").apply(words(f"AS u {line}"))
    assert (isinstance(reply, ReplyError) and "permissions" in reply.text) == (level < 9)
