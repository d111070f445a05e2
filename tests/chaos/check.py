"""The checks at the end of a round, of the replies to clients and of the data of the nodes."""

import re
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any, Final

import hiredis

from tests.chaos.clients import NOT_EXECUTED, PATIENCE_S, Connection, Record
from tests.integration.cluster import NodeProcess
from tests.simulation.linearizability import Operation, Verdict, check, shortest_violation

Run = Callable[..., Any]
"""Runs a command on a node, and returns the reply."""

PAGE: Final = b"1000"
AGAIN_S: Final = 0.1
BUDGET: Final = 500_000
"""Steps of the search for an order, for each key. They take some seconds."""
UGLY: Final = re.compile(
    r"Traceback \(most recent|AssertionError|assert |never retrieved|was never awaited|Fatal Python|panicked"
    r"|internal error in"
)
"""Texts that must not be in the log of a node."""
DIFFERS: Final = re.compile(
    r"fingerprint differs|differs from that of the majority|have different data after"
)
"""What a node logs when fingerprints or states differ. It then heals, so the data at the end may be equal.
The logs survive a kill, and the metrics of these events do not."""
VIOLATION_SHOWN: Final = 30


def linearizable(record: Record, last: list[Operation]) -> tuple[list[str], int]:
    """Judge every key; `last` are reads of all of them at the end.

    Returns:
        What is wrong, and how many are undecided.
    """
    by_key: dict[bytes, list[Operation]] = defaultdict(list)
    for operation in [*record.operations, *last]:
        by_key[operation.key].append(operation)
    wrong, undecided = [], 0
    for key, operations in sorted(by_key.items()):
        verdict = check(operations, BUDGET)
        undecided += verdict is Verdict.UNDECIDED
        if verdict is Verdict.VIOLATED:
            history = "\n    ".join(map(_line, shortest_violation(operations)[-VIOLATION_SHOWN:]))
            wrong.append(f"{key.decode()}: no order explains these replies\n    {history}")
    return wrong, undecided


def differences(states: dict[int, dict[bytes, object]]) -> list[str]:
    """Compare the keys of all nodes with those of the first one."""
    (one, first), *others = states.items()
    wrong = []
    for number, state in others:
        keys = [key for key in first.keys() | state.keys() if first.get(key) != state.get(key)]
        if keys:
            shown = [f"{key!r}: {first.get(key)!r:.100}, {state.get(key)!r:.100}" for key in keys[:3]]
            wrong.append(f"nodes {one} and {number} differ in {len(keys)} keys: {'; '.join(shown)}")
    return wrong


def history(record: Record) -> str:
    """Return all operations on single keys, for the search for a cause."""
    ordered = sorted(record.operations, key=lambda operation: (operation.key, operation.invoked))
    return "".join(f"{_line(operation)}\n" for operation in ordered)


def counted_once(record: Record, final: int) -> list[str]:
    """Check the counter: an acknowledged INCR counts once, and an unacknowledged one at most once."""
    wrong = []
    replies = [reply for each in record.total_replies.values() for reply in each]
    if not len(replies) <= final <= len(replies) + record.total_unknown:
        wrong.append(f"counter {final}: {len(replies)} acknowledged, {record.total_unknown} unknown")
    if len(set(replies)) != len(replies):
        wrong.append("two clients got the same count")
    if any(each != sorted(each) for each in record.total_replies.values()):
        wrong.append("a client saw the counter run backwards")
    return wrong


def pairs_agree(record: Record) -> list[str]:
    """MSET is seen as a whole or not at all."""
    return [f"MGET of a pair that only MSET writes: {pair}" for pair in record.pairs if pair[0] != pair[1]][
        :3
    ]


def contents(node: NodeProcess, database: int) -> dict[bytes, object]:
    """Return all keys of a database in a node's own state, with their values."""
    found: dict[bytes, object] = {}
    with asking(node) as run:
        run(b"READONLY")
        run(b"SELECT", b"%d" % database)
        cursor = b""
        while cursor != b"0":
            cursor, keys = run(b"SCAN", cursor or b"0", b"COUNT", PAGE)
            if keys:
                values = run(b"MGET", *keys)
                found.update(zip(keys, values, strict=True))
                found.update({key: run(b"DUMP", key) for key in keys if found[key] is None})
    return {key: value for key, value in found.items() if value is not None}


@contextmanager
def asking(node: NodeProcess) -> Iterator[Run]:
    """Give a function that runs commands on a node. An error reply raises AssertionError."""
    connection = Connection(node.client_port, PATIENCE_S)

    def run(*words: bytes) -> object:
        ending_s = time.monotonic() + PATIENCE_S
        while True:
            connection.send([words])
            reply = connection.receive()
            refused = isinstance(reply, hiredis.ReplyError) and str(reply).startswith(NOT_EXECUTED)
            if not refused or time.monotonic() > ending_s:  # A busy machine may have no leader for a moment.
                return _good(reply)
            time.sleep(AGAIN_S)

    try:
        yield run
    finally:
        connection.close()


def ugly_lines(text: str) -> list[str]:
    """Return the lines of a log that show an internal error, with the lines around them."""
    lines = text.splitlines()
    places = [place for place, line in enumerate(lines) if UGLY.search(line)]
    return ["\n".join(lines[max(0, place - 2) : place + 14]) for place in places[:2]]


def divergences(text: str, damaged_ids: Collection[int], damaged_lines: Collection[int]) -> list[str]:
    """Return the lines of a log which say that nodes differ, unless a fault has damaged the node.

    Args:
        text: The log of a node.
        damaged_ids: The nodes that have run with damaged files.
        damaged_lines: Numbers of the lines that this node logged while it was one of them.
    """
    return [
        line
        for number, line in enumerate(text.splitlines())
        if DIFFERS.search(line)
        and number not in damaged_lines
        and not any(int(node_id) in damaged_ids for node_id in re.findall(r"\bnode (\d+)", line))
    ]


def _good(reply: object) -> object:
    if isinstance(reply, hiredis.ReplyError):
        raise AssertionError(str(reply))
    return reply


def _line(operation: Operation) -> str:
    command = b" ".join(operation.command).decode()
    until = "..." if operation.returned is None else f"{operation.returned}"
    return f"{operation.invoked}-{until} {command} -> {operation.reply!r}"
