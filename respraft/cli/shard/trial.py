"""`respraft shard enable --dry-run`: which of the commands that clients send now would be refused.

The server's own code decides: each command runs on an empty keyspace in memory, as that of group 1.
"""

import codecs
import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from msgspec import msgpack

from respraft.cli.shard.groups import describe
from respraft.cli.survey import at
from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.access import admit, misplaced_transaction
from respraft.engine.catalog.definition import CALLS, WRAPS, Args, Definition, Kind
from respraft.engine.slot_check import selected_database
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, Card, GroupNode, ShardMap, SlotRange
from respraft.keyspace.slots import Slots
from respraft.net.client import Connection, Replies, Server, ServerRefused
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.server.commands.table import COMMANDS
from respraft.storage.state_memory import MemoryStateStore

COMMANDS_MAX: Final = 200_000
"""So many commands of each node are looked at."""

_LINE: Final = re.compile(rb"\S+ \[([0-9]+) (.*?)\] (\".*)")
_WORD: Final = re.compile(rb'"((?:[^"\\]|\\.)*)"')
_SHORTENED: Final = re.compile(rb"\.\.\. \([0-9]+ more (arguments|bytes)\)$")


def watch(server: Server, seconds: float) -> tuple[int, Counter[tuple[str, str]]]:
    """MONITOR all ready nodes. Return the number of commands, and those to be refused, by name and reason."""
    nodes = [at(server, node.client) for node in describe(server).card.nodes if node.ready]
    with ThreadPoolExecutor(len(nodes)) as threads:
        seen = list(threads.map(lambda node: _monitored(node, seconds), nodes))
    return sum(map(len, seen)), Counter(each for lines in seen for each in refusals(lines))


def _monitored(server: Server, seconds: float) -> list[bytes]:
    lines: list[bytes] = []
    reader, end_s = Replies(), time.monotonic() + seconds
    with Connection(server) as connection:
        connection.send_command("MONITOR")
        while (left_s := end_s - time.monotonic()) > 0 and len(lines) < COMMANDS_MAX:
            reader.feed(connection.receive(left_s))
            while (line := reader.next()) is not False:
                if not isinstance(line, bytes):
                    raise ServerRefused(f"{server.address} refuses MONITOR: {line}")
                lines.append(line)
    return lines[1:]


def refusals(lines: Iterable[bytes]) -> Iterator[tuple[str, str]]:
    """Yield name and reason for each command of one node's MONITOR that a sharded cluster refuses."""
    trial = _Trial()
    queued: dict[bytes, list[Args]] = {}  # By client.
    for found in filter(None, map(_LINE.fullmatch, lines)):
        client, args = found[2], [codecs.escape_decode(word)[0] for word in _WORD.findall(found[3])]
        name = args[0].upper().decode(errors="replace")
        args = _with_whole_keys(args)
        error = trial.refusal(args, int(found[1]))
        if name == "MULTI":
            queued[client] = []
        elif name == "EXEC":
            error = misplaced_transaction(trial.slots, queued.pop(client, []), [], COMMANDS.check, True)
        elif name in ("DISCARD", "RESET"):
            queued.pop(client, None)
        elif client in queued and error is None:
            queued[client].append(args)
        if error is not None:
            yield name, error.text


def _with_whole_keys(args: Args) -> Args:
    """Replace what MONITOR has shortened or left out by the first argument. Its slot is unknown."""
    last = re.fullmatch(rb"\.\.\. \(([0-9]+) more arguments\)", args[-1])
    missing = [] if last is None else [args[1]] * ((int(last[1]) - 1) % 6)  # Pairs and triples stay whole.
    return [args[1] if _SHORTENED.search(arg) else arg for arg in args] + missing


class _Trial:
    """Two empty keyspaces, of which one is sharded."""

    def __init__(self) -> None:
        self._index = 0
        self._plain, self._sharded = (KeyspaceMachine(MemoryStateStore(), lookup=lookup) for _ in range(2))
        for machine in (self._plain, self._sharded):
            machine.use_level(FEATURE_LEVEL)
        card = Card(FIRST_GROUP, 1, 1, 1, (GroupNode(1, "trial:1", "trial:2", ready=True),))
        whole = ShardMap("trial", (SlotRange(0, SLOTS - 1, FIRST_GROUP),), {FIRST_GROUP: card}, FIRST_GROUP)
        self._run(self._sharded, [b"SHARD", b"CREATE", msgpack.encode(whole)])
        assert self._sharded.slots is not None, "an empty keyspace takes this map"
        self.slots: Slots = self._sharded.slots

    def refusal(self, args: Args, database: int) -> ReplyError | None:
        """Return the error that a command gets only in a sharded cluster."""
        definition = COMMANDS.check(args)
        if not isinstance(definition, Definition):
            return None
        is_replicated = definition.kind in (Kind.READ, Kind.WRITE)
        selected = database if is_replicated else 0
        if rejection := admit(None, definition, args, False, self.slots, COMMANDS.check, True, selected):
            return rejection.error
        if definition.name == b"SELECT":
            try:
                selected_database(args[1], self.slots)
            except ReplyError as error:
                return error
        is_script = definition.flags & CALLS and not definition.flags & WRAPS  # MONITOR shows its calls.
        if not is_replicated or is_script or definition.series is not None:
            return None
        reply = self._run(self._sharded, args)
        is_error = isinstance(reply, ReplyError) and reply.code == "ERR"
        return reply if is_error and reply != self._run(self._plain, args) else None

    def _run(self, machine: KeyspaceMachine, args: Args) -> Any:
        self._index += 1
        if args[0].upper() == b"RAFT.ONCE":  # Its earlier requests are unknown.
            args = [args[0], b"%d" % self._index, b"1", *args[3:]]
        reply = machine.apply(CommittedBatch(self._index, 1, [[b"FLUSHDB"], args]))[1]
        machine.commit({})
        return reply
