"""`respraft shard enable --dry-run`: which of the commands that clients send now would be refused."""

import codecs
import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import hiredis

from respraft.cli.shard_groups import describe
from respraft.cli.survey import at
from respraft.commands.registry import KEYSPACE
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.slot_check import all_keys
from respraft.keyspace.slots import slot_of
from respraft.net.client import Connection, Server, ServerRefused

COMMANDS_MAX: Final = 200_000
"""So many commands of each node are looked at."""

_LINE: Final = re.compile(rb"\S+ \[([0-9]+) (.*?)\] (\".*)")
_WORD: Final = re.compile(rb'"((?:[^"\\]|\\.)*)"')
_SHORTENED: Final = re.compile(rb"\.\.\. \([0-9]+ more (arguments|bytes)\)$")
_OTHER_DATABASE: Final = "uses another database"


def watch(server: Server, seconds: float) -> tuple[int, Counter[tuple[str, str]]]:
    """MONITOR all ready nodes. Return the number of commands, and those to be refused, by name and reason."""
    nodes = [at(server, node.client) for node in describe(server).card.nodes if node.ready]
    with ThreadPoolExecutor(len(nodes)) as threads:
        seen = list(threads.map(lambda node: _monitored(node, seconds), nodes))
    return sum(map(len, seen)), Counter(each for lines in seen for each in refusals(lines))


def _monitored(server: Server, seconds: float) -> list[bytes]:
    lines: list[bytes] = []
    reader, end_s = hiredis.Reader(), time.monotonic() + seconds
    with Connection(server) as connection:
        connection.send_command("MONITOR")
        while (left_s := end_s - time.monotonic()) > 0 and len(lines) < COMMANDS_MAX:
            reader.feed(connection.receive(left_s))
            while (line := reader.gets()) is not False:
                if not isinstance(line, bytes):
                    raise ServerRefused(f"{server.address} refuses MONITOR: {line}")
                lines.append(line)
    return [line for line in lines[1:] if b" lua] " not in line[:40]]


def refusals(lines: Iterable[bytes]) -> Iterator[tuple[str, str]]:
    """Yield name and reason for each command of one node's MONITOR that a sharded cluster refuses."""
    watched: dict[bytes, set[int]] = {}  # By client, as is the next one.
    queued: dict[bytes, set[int]] = {}
    for found in filter(None, map(_LINE.fullmatch, lines)):
        client, args = found[2], [codecs.escape_decode(word)[0] for word in _WORD.findall(found[3])]
        name = args[0].upper().decode(errors="replace")
        keys = args[1:] if name == "WATCH" else _keys_of(args)
        slots = {slot_of(key) for key in keys if not _SHORTENED.search(key)}
        if name in ("SWAPDB", "MOVE") or (args[1:] != [b"0"] if name == "SELECT" else keys and int(found[1])):
            yield name, _OTHER_DATABASE
        elif len(slots) > 1:
            yield name, "has keys of several slots"
        elif name == "RAFT.ONCE" and not keys:
            yield name, "has no key"
        elif name == "MULTI":
            queued[client] = set()
        elif client in queued or name == "WATCH":
            (queued if client in queued else watched).setdefault(client, set()).update(slots)
        if name in ("EXEC", "DISCARD", "RESET") or (name == "UNWATCH" and client not in queued):
            slots = queued.pop(client, set()) | watched.pop(client, set())
            if len(slots) > 1 and name == "EXEC":
                yield name, "has keys of several slots"


def _keys_of(args: Args) -> list[bytes]:
    definition = KEYSPACE.check(args)
    return all_keys(definition, args, KEYSPACE.check) if isinstance(definition, Definition) else []
