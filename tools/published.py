"""Make respraft/engine/redis_commands.json: what Redis publishes about its commands, one command a line.

The facts come from a running redis-server 7.0 (COMMAND and COMMAND DOCS). The commands of NEWER come from
valkey-server 9.1, because Redis 7.0 does not have them. Those of OF_REDIS_8 come from Redis 8.8, without its
texts, which have another licence.
"""

import io
import json
import shutil
import tempfile
from pathlib import Path
from typing import Any, Final

from tests.unit.commands.redis_server import VERSIONS, RedisServer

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

_UNPUBLISHED: Final = ("display_text",)
"""Fields that COMMAND DOCS of Redis 7.0 does not have."""


def published_commands() -> str:
    """Return the text of the file.

    Raises:
        RuntimeError: A server is missing, or has another version.
    """
    releases = {"redis-server": "Redis 7.0", "valkey-server": "Valkey 9.1", "redis-server-8.8": "Redis 8.8"}
    for program, release in releases.items():
        if shutil.which(program) is None:
            raise RuntimeError(f"{program} is missing; install {release}")
    commands = _ask("redis-server")
    newer = _ask("valkey-server")
    of_redis_8 = _ask("redis-server-8.8")
    for name, (summary, complexity) in OF_REDIS_8.items():
        newer[name] = facts = of_redis_8[name]
        facts["docs"] = _without_texts(facts["docs"]) | {"summary": summary, "complexity": complexity}
    commands |= {name: newer[name] for name in NEWER}
    for name in OF_LEVEL_3:
        commands[name]["level"] = 3
    for name, flags in CORRECTED_KEY_FLAGS.items():
        commands[name]["key_specifications"][0]["flags"] = flags
    lines = [
        f"{json.dumps(name)}: {json.dumps(commands[name], separators=(',', ':'))}"
        for name in sorted(commands)
    ]
    return "{\n" + ",\n".join(lines) + "\n}\n"


def _without_texts(docs: dict[str, Any]) -> dict[str, Any]:
    """Return what COMMAND DOCS says of a command or an argument, without its sentences."""
    kept = {name: value for name, value in docs.items() if name not in ("summary", "complexity", "history")}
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
        pairs = [(_read(reply), _read(reply)) for _ in range(int(rest))]
        return {name: value for name, value in pairs if name not in _UNPUBLISHED}
    if kind in b"*~":
        return [_read(reply) for _ in range(int(rest))]
    return int(rest) if kind == b":" else rest
