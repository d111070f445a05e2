"""Make respraft/engine/catalog/redis_commands.json: what Redis publishes about its commands, one command a
line.

The facts come from a running Redis 7.4 (COMMAND and COMMAND DOCS), and those below feature level 3 from Redis
7.0. The commands of OF_REDIS_8 and the options of NEWER_OPTIONS come from Redis 8.8, and the other newer
commands from Valkey 9.1.

Sentences come only from Redis 7.2 and Valkey, which have the BSD licence, or stand in this file. Redis 7.4
and 8.8 have other licences.
"""

import io
import json
import shutil
import tempfile
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

from tests.unit.commands.redis_server import FROZEN, REFERENCE, VERSIONS, RedisServer

OF_REDIS_8: Final = {
    "delex": ("Delete a key, or a string that has or lacks a value or a digest", "O(N) for N bytes"),
    "digest": ("Get the XXH3 hash of a string, as 16 hex digits", "O(N) for N bytes"),
    "increx": ("Add to a number within bounds, and change its TTL", "O(1)"),
    "msetex": ("Set several strings with one TTL, all or none", "O(N) for N keys"),
    "xackdel": ("Acknowledge entries in a group, and delete them as XDELEX does", "O(G) an id for G groups"),
    "xcfgset": ("Set how many ids of a producer XADD IDMP remembers, and how long", "O(N) for N ids"),
    "xdelex": ("Delete entries, with regard to the groups that need them", "O(G) an id for G groups"),
    "xidmprecord": ("Give an entry an idempotent id, as if XADD IDMP had added it", "O(1)"),
    "xnack": ("Release pending entries, so that any consumer can claim them at once", "O(1) an id"),
}
"""Each with its summary and its complexity."""

OF_LEVEL_3: Final = ("client|capa", "cluster|myshardid", "delifeq", "script|show", *OF_REDIS_8)
"""Below feature level 3, a script that calls one of these is told that it is unknown."""

NEWER: Final = (
    *OF_LEVEL_3,
    "client|no-touch",
    "client|setinfo",
    "hexpire",
    "hexpireat",
    "hexpiretime",
    "hgetdel",
    "hgetex",
    "hpersist",
    "hpexpire",
    "hpexpireat",
    "hpexpiretime",
    "hpttl",
    "hsetex",
    "httl",
    "waitaof",
)

CORRECTED_KEY_FLAGS: Final = {"hgetex": ["RW", "access", "update"]}
"""ACL rules go by these flags, also when a log entry is applied. Valkey 9.1.0 lacks `update` for HGETEX,
which would let a user who may only read a hash delete its fields."""

NEWER_OPTIONS: Final = {
    "bitop": ("8.2.0", "Added the operators `DIFF`, `DIFF1`, `ANDOR` and `ONE`."),
    "set": ("8.4.0", "Added the conditions `IFEQ`, `IFNE`, `IFDEQ` and `IFDNE`."),
    "xadd": ("8.6.0", "Added `IDMP` and `IDMPAUTO`, and in 8.2.0 `KEEPREF`, `DELREF` and `ACKED`."),
    "xreadgroup": ("8.4.0", "Added `CLAIM`."),
    "xtrim": ("8.2.0", "Added `KEEPREF`, `DELREF` and `ACKED`."),
    "zscan": ("8.0.0", "Added `NOSCORES`, as in Valkey."),
    **dict.fromkeys(
        ("zinter", "zinterstore", "zunion", "zunionstore"), ("8.8.0", "Added `AGGREGATE COUNT`.")
    ),
}
"""Commands of Redis 7.4 that have more options here, each with the line for its history."""

_CHANGES_OF_7_4: Final = {"client|kill": ("7.4.0", "Added the filter `MAXAGE`.")}

_TEXTS: Final = ("summary", "complexity", "history", "replaced_by")

_REDIS_7_2: Final = "redis-server-7.2"
_REDIS_8: Final = "redis-server-8.8"
_VALKEY: Final = "valkey-server"


def published_commands() -> str:
    """Return the text of the file.

    Raises:
        RuntimeError: A server is missing, or has another version.
    """
    programs = (REFERENCE, FROZEN, _REDIS_7_2, _REDIS_8, _VALKEY)
    for program in programs:
        if shutil.which(program) is None:
            raise RuntimeError(f"{program} is missing; conda-forge has it")
    commands, frozen, of_7_2, of_8, valkey = map(_ask, programs)
    for name, facts in commands.items():
        texts = of_7_2.get(name) or valkey[name]
        _use_texts(facts, texts["docs"], [each.get("notes") for each in texts["key_specifications"]])
        earlier = frozen.get(name) or valkey[name]
        if differing := {
            field: earlier[field] for field in facts.keys() - {"docs"} if earlier[field] != facts[field]
        }:
            facts["earlier"] = dict(sorted(differing.items()))
    for name, (summary, complexity) in OF_REDIS_8.items():
        commands[name] = of_8[name]
        _use_texts(commands[name], {"summary": summary, "complexity": complexity}, [])
    commands |= {name: valkey[name] for name in NEWER if name not in commands}
    for name in NEWER_OPTIONS:
        docs = (valkey if name == "zscan" else of_8)[name]["docs"]
        commands[name]["docs"]["arguments"] = _without_texts(docs)["arguments"]
    for name, change in (_CHANGES_OF_7_4 | NEWER_OPTIONS).items():
        commands[name]["docs"].setdefault("history", []).append(change)
    for name in OF_LEVEL_3:
        commands[name]["level"] = 3
    for name, flags in CORRECTED_KEY_FLAGS.items():
        commands[name]["key_specifications"][0]["flags"] = flags
    lines = [
        f"{json.dumps(name)}: {json.dumps(commands[name], separators=(',', ':'))}"
        for name in sorted(commands)
    ]
    return "{\n" + ",\n".join(lines) + "\n}\n"


def _use_texts(facts: dict[str, Any], texts: dict[str, Any], notes: list[str | None]) -> None:
    """Replace the sentences about a command, and the notes about its keys. The order of fields stays."""
    docs = facts["docs"]
    merged = _without_texts(docs) | {field: texts[field] for field in _TEXTS if field in texts}
    facts["docs"] = {field: merged[field] for field in docs if field in merged}
    for specification, note in zip_longest(facts["key_specifications"], notes):
        if "notes" in specification:
            specification["notes"] = note
            if note is None:
                del specification["notes"]


def _without_texts(docs: dict[str, Any]) -> dict[str, Any]:
    """Return what COMMAND DOCS says of a command or an argument, without its sentences."""
    kept = {name: value for name, value in docs.items() if name not in _TEXTS}
    if "arguments" in kept:
        kept["arguments"] = [_without_texts(each) for each in kept["arguments"]]
    return kept


def _ask(program: str) -> dict[str, Any]:
    """Return everything that a server says of its commands, by full name."""
    with tempfile.TemporaryDirectory() as directory, RedisServer(Path(directory), program) as server:
        if not server.version().startswith(VERSIONS.get(program, "")):
            raise RuntimeError(f"{program} has version {server.version()}; {VERSIONS[program]}x is needed")
        server.run([b"HELLO", b"3"])
        commands: dict[str, Any] = {}
        for row in _decode(server.run([b"COMMAND"])):
            _add(commands, row)
        _add_docs(commands, _decode(server.run([b"COMMAND", b"DOCS"])))
        return commands


def _add(commands: dict[str, Any], row: list[Any]) -> None:
    name, arity, flags, first, last, step, categories, tips, key_specifications, subcommands = row
    commands[name] = {
        "arity": arity,
        "flags": flags,
        "keys": [first, last, step],
        "categories": [category.removeprefix("@") for category in categories],
        "tips": tips,
        "key_specifications": key_specifications,
    }
    for subcommand in subcommands:
        _add(commands, subcommand)


def _add_docs(commands: dict[str, Any], docs: dict[str, Any]) -> None:
    for name, each in docs.items():
        _add_docs(commands, each.pop("subcommands", {}))
        commands[name]["docs"] = each


def _decode(reply: bytes) -> Any:
    return _read(io.BytesIO(reply))


def _read(reply: io.BytesIO) -> Any:
    """Read one RESP3 value. Sets become lists, because the order of flags matters."""
    line = reply.readline()
    kind, rest = line[:1], line[1:-2].decode()
    if kind == b"$":
        return reply.read(int(rest) + 2)[:-2].decode()
    if kind == b"%":
        return {_read(reply): _read(reply) for _ in range(int(rest))}
    if kind in b"*~":
        return [_read(reply) for _ in range(int(rest))]
    return int(rest) if kind == b":" else rest
