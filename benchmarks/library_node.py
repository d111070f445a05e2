"""One node of `benchmarks.library`. It answers each line of JSON on its input with one on its output.

It also runs with release 0.7.0, which has no typed methods.
"""

import asyncio
import itertools
import json
import logging
import statistics
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import uvloop

import respraft

VALUE: Final = b"v" * 100
KEYS: Final = [f"{number:08}" for number in range(1000)]
TIMEOUT_S: Final = 120.0
TICK_S: Final = 0.005
FILL_RECORDS: Final = 5000

SYNCOBJ_SETTINGS: Final[dict[str, dict[str, Any]]] = {
    "defaults": {},
    "timers of 1 ms": {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.001},
    "no batches": {"appendEntriesUseBatch": False},
}

_snapshots: list[None] = []  # An item for each one. This is no part of the state.


class Values(respraft.Machine):
    """Has the same write in both forms."""

    def __init__(self) -> None:
        self.values: dict[str, bytes] = {}

    @getattr(respraft, "write", lambda method: method)
    def put(self, context: respraft.Context, key: str, value: bytes) -> int:
        self.values[key] = value
        return len(self.values)

    def apply(self, command: bytes, context: respraft.Context) -> int:
        self.values[command[:8].decode()] = command[8:]
        return len(self.values)


@dataclass
class Account:
    name: str
    mail: str
    balance: int
    active: bool


class Records(Values):
    def __init__(self) -> None:
        super().__init__()
        self.records: dict[str, Any] = {}

    def apply(self, command: bytes, context: respraft.Context) -> int:
        if command == b"fail":
            raise KeyError(command)
        if command not in (b"dicts", b"dataclasses"):
            return super().apply(command, context)
        form = dict if command == b"dicts" else Account
        for n in range(len(self.records), len(self.records) + FILL_RECORDS):
            self.records[f"id{n}"] = form(name=f"user {n}", mail=f"{n}@example.org", balance=n, active=True)
        return len(self.records)

    def snapshot(self) -> Iterator[bytes]:
        _snapshots.append(None)
        yield from super().snapshot()


def _summary(latencies: list[float], began_s: float) -> dict[str, float]:
    latencies.sort()
    return {
        "writes": len(latencies),
        "rate": len(latencies) / (time.monotonic() - began_s),
        "p50_ms": 1000 * statistics.median(latencies),
        "p99_ms": 1000 * latencies[int(0.99 * len(latencies))],
        "max_ms": 1000 * latencies[-1],
    }


def _by_threads(write: Callable[[str], object], callers: int, seconds: float) -> dict[str, float]:
    def caller(_: int) -> None:
        for key in itertools.cycle(KEYS):
            if (sent_s := time.monotonic()) > began_s + seconds:
                break
            write(key)
            latencies.append(time.monotonic() - sent_s)

    latencies: list[float] = []
    began_s = time.monotonic()
    with ThreadPoolExecutor(callers) as pool:
        list(pool.map(caller, range(callers)))
    return _summary(latencies, began_s)


async def _by_tasks(
    write: Callable[[str], Awaitable[object]], callers: int, seconds: float
) -> dict[str, float]:
    async def caller() -> None:
        for key in itertools.cycle(KEYS):
            if (sent_s := time.monotonic()) > began_s + seconds:
                break
            await write(key)
            latencies.append(time.monotonic() - sent_s)

    latencies: list[float] = []
    began_s = time.monotonic()
    await asyncio.gather(*[caller() for _ in range(callers)])
    return _summary(latencies, began_s)


def _write_of(node: Any, form: str) -> Callable[[str], Any]:
    if form == "typed":
        return lambda key: node.call(Values.put, key, VALUE)
    return lambda key: node.write(key.encode() + VALUE)


def _answer(value: object) -> None:
    print(json.dumps(value), flush=True)


def _serve_threads(leads: Callable[[], bool], write_of: Callable[[str], Callable[[str], object]]) -> None:
    for line in sys.stdin:
        match json.loads(line):
            case ["status"]:
                _answer({"leads": leads()})
            case ["load", form, callers, seconds]:
                _answer(_by_threads(write_of(form), callers, seconds))


async def _serve_tasks(machine: Values, configuration: respraft.Configuration) -> None:
    async def note_pauses() -> None:
        """Note each turn of the event loop that has a snapshot."""
        while True:
            index, began_s, cpu_s = node.status().applied_index, time.monotonic(), time.thread_time()
            _snapshots.clear()
            await asyncio.sleep(TICK_S)
            if _snapshots:
                taken_s = time.monotonic() - began_s
                pauses.append(
                    {"entry": index, "at": began_s, "s": taken_s, "cpu": time.thread_time() - cpu_s}
                )

    pauses: list[dict[str, float]] = []
    async with respraft.AsyncNode(machine, configuration) as node:
        while line := await asyncio.to_thread(sys.stdin.readline):
            match json.loads(line):
                case ["status"]:
                    _answer(
                        {
                            "leads": node.leader() == configuration.id,
                            "term": node.status().term,
                            "pauses": pauses,
                        }
                    )
                case ["load", form, callers, seconds]:
                    _answer(await _by_tasks(_write_of(node, form), callers, seconds))
                case ["write", command]:
                    with suppress(respraft.CommandError):
                        await node.write(command.encode())
                    _answer(None)
                case ["catch up"]:
                    _answer(len(await node.read(b"values")))
                case ["note pauses"]:
                    _answer((noting := asyncio.create_task(note_pauses())) and not noting.done())


def _serve_syncobj(settings: str, own: str, addresses: list[str], directory: str) -> None:
    import pysyncobj

    class Peer(pysyncobj.SyncObj):
        def __init__(self, configuration: Any) -> None:
            super().__init__(own, [each for each in addresses if each != own], configuration)
            self.values: dict[str, bytes] = {}

        @pysyncobj.replicated_sync(timeout=TIMEOUT_S)
        def put(self, key: str, value: bytes) -> int:
            self.values[key] = value
            return len(self.values)

    files = {"journalFile": f"{directory}.journal", "fullDumpFile": f"{directory}.dump"}
    peer = Peer(pysyncobj.SyncObjConf(**files, connectionRetryTime=0.1, **SYNCOBJ_SETTINGS[settings]))

    def leads() -> bool:
        return peer._isLeader() and all(map(peer.isNodeConnected, peer.otherNodes))

    _serve_threads(leads, lambda _: lambda key: peer.put(key, VALUE))


def main(kind: str, node_id: int, directory: str, addresses: list[str]) -> None:
    logging.disable(logging.WARNING)
    if kind in SYNCOBJ_SETTINGS:
        _serve_syncobj(kind, addresses[node_id - 1], addresses, directory)
        return
    members = [respraft.Member(i, address) for i, address in enumerate(addresses, start=1)]
    configuration = respraft.Configuration(
        id=node_id, directory=directory, members=members, timeout_s=TIMEOUT_S
    )
    if kind == "Node":
        with respraft.Node(Values(), configuration) as node:
            _serve_threads(lambda: node.leader() == node_id, lambda form: _write_of(node, form))
    else:
        uvloop.run(_serve_tasks(Records() if kind == "records" else Values(), configuration))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4:])
