"""How long commands over large backlogs take, next to Redis: `python -m benchmarks.backlog`.

Runs each row for each size, on three nodes and on one redis-server in turn, and compares the replies. The
time is what the client waits. Meanwhile a second process sends GET every 10 ms, and notes its longest wait.

An error, or no reply within `--cap` seconds, is the result of that row. The server is then replaced.
"""

import argparse
import multiprocessing
import random
import shutil
import socket
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, replace
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path
from typing import Any, Final

import hiredis
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from benchmarks import results
from benchmarks.load import FAILURES, write_commands
from benchmarks.machine import end_servers_on_sigterm, stopped
from benchmarks.peers import LOOPBACK, Peer, RedisServer, RespraftCluster, installation
from benchmarks.table import EARLIER, MEASURE, OURS, markdown, with_range
from respraft.cli.inspection.bench import LoadFailed
from tests.integration.eventually import eventually

SIZES: Final = (100_000, 1_000_000)
AT_ONCE: Final = 2000
"""Elements that one command adds to the data."""
TIMEOUT_S: Final = 600
BLOOM_BITS: Final = 9_585_058
"""Of a Bloom filter for a million elements, with 1 % false positives."""

Line = list[Any]


def _scored(key: str, numbers: range) -> Line:
    return ["ZADD", key, *[word for number in numbers for word in (number, f"job:{number}")]]


def _jobs(numbers: range) -> list[str]:
    return [f"job:{number}" for number in numbers]


def _shifted(numbers: range, by: int) -> range:
    return range(numbers.start + by, numbers.stop + by)


def _delayed(number: int) -> bytes:
    """Return a job as Redisson's delayed queue stores it: a random id and the value, each with its length."""
    value = b"job:%d" % number
    return struct.pack("<B8sQ", 8, random.Random(number).randbytes(8), len(value)) + value


_CANCEL: Final = """
for at = 0, redis.call('LLEN', KEYS[1]) - 1 do
    local job = redis.call('LINDEX', KEYS[1], at)
    local _, value = struct.unpack('Bc0Lc0', job)
    if value == ARGV[1] then return redis.call('LREM', KEYS[1], 1, job) end
end"""

_XADD: Final = "for i = ARGV[1], ARGV[2] do redis.call('XADD', 'stream', i + 1, 'job', i) end"

DATA: Final[dict[str, Callable[[range, int], Line]]] = {
    "list": lambda part, _n: ["RPUSH", "list", *part],
    "delayed": lambda part, _n: ["RPUSH", "delayed", *map(_delayed, part)],
    "set": lambda part, _n: ["SADD", "set", *_jobs(part)],
    "set2": lambda part, n: ["SADD", "set2", *_jobs(_shifted(part, n // 2))],
    "zset": lambda part, _n: _scored("zset", part),
    "zset2": lambda part, n: _scored("zset2", _shifted(part, n // 2)),
    "hash": lambda part, _n: ["HSET", "hash", *[word for job in _jobs(part) for word in (job, "waiting")]],
    "stream": lambda part, _n: ["EVAL", _XADD, 0, part.start, part.stop - 1],
    "keys": lambda part, _n: ["MSET", *[word for number in part for word in (f"job:{number}", -number)]],
}
"""By name: the command that adds a part of `n` elements."""


@dataclass(frozen=True, slots=True)
class Row:
    """One measurement. Whatever it stores is called `new`."""

    name: str
    needs: str
    """Names of `DATA`."""
    line: str | Callable[[int], Line]
    """The command, with `{half}` for half of the size. DUMPED stands for the DUMP of its data."""
    spoils: bool = False
    """Whether its data must be made again afterwards."""

    def command(self, size: int) -> Line:
        """Return the command for a size."""
        return self.line.format(half=size // 2).split() if isinstance(self.line, str) else self.line(size)


def _loop(calls: str) -> Callable[[int], Line]:
    """Return a script that makes half as many calls as the size says."""
    times = calls.count("redis.call")
    return lambda n: ["EVAL", f"for i = 1, ARGV[1] do {calls} end", 0, n // 2 // times]


def _moves(kind: str) -> list[Row]:
    return [
        Row(f"COPY {kind}", kind, f"COPY {kind} new"),
        Row(f"DUMP {kind}", kind, f"DUMP {kind}"),
        Row(f"RESTORE {kind}", kind, "RESTORE new 0 DUMPED"),
    ]


ROWS: Final = (
    *_moves("zset"),
    Row("ZUNIONSTORE", "zset zset2", "ZUNIONSTORE new 2 zset zset2"),
    Row("ZINTERSTORE", "zset zset2", "ZINTERSTORE new 2 zset zset2"),
    Row("ZDIFFSTORE", "zset zset2", "ZDIFFSTORE new 2 zset zset2"),
    Row("ZRANGESTORE half", "zset", "ZRANGESTORE new zset 0 {half}"),
    Row("ZADD half", "", lambda n: _scored("new", range(n // 2))),
    Row("ZREMRANGEBYSCORE half", "zset", "ZREMRANGEBYSCORE zset -inf {half}", spoils=True),
    Row("ZPOPMIN half", "zset2", "ZPOPMIN zset2 {half}", spoils=True),
    Row("script ZPOPMIN", "zset", _loop("redis.call('ZPOPMIN', 'zset')"), spoils=True),
    Row(
        "script ZRANGE ZREM",
        "zset",
        _loop("redis.call('ZREM', 'zset', redis.call('ZRANGE', 'zset', 0, 0)[1])"),
        spoils=True,
    ),
    *_moves("set"),
    Row("SUNIONSTORE", "set set2", "SUNIONSTORE new set set2"),
    Row("SINTER", "set set2", "SINTER set set2"),
    Row("SPOP half", "set", "SPOP set {half}", spoils=True),
    *_moves("hash"),
    Row("HDEL half", "hash", lambda n: ["HDEL", "hash", *_jobs(range(n // 2))], spoils=True),
    *_moves("stream"),
    Row("XTRIM half", "stream", "XTRIM stream MAXLEN {half}", spoils=True),
    *_moves("list"),
    Row("LPOS", "list", "LPOS list {half}"),
    Row("LINSERT", "list", "LINSERT list BEFORE {half} 0"),
    Row("LREM", "list", "LREM list -1 0"),
    Row("script LINDEX", "list", _loop("redis.call('LINDEX', 'list', -i)")),
    Row("script cancels a job", "delayed", lambda n: ["EVAL", _CANCEL, 1, "delayed", f"job:{n - 10}"], True),
    Row("SORT STORE", "list", "SORT list DESC STORE new"),
    Row("SORT BY GET", "list keys", "SORT list BY job:* GET job:* STORE new"),
    Row("KEYS few", "keys", "KEYS job:*9999"),
    Row("KEYS all", "keys", "KEYS job:*"),
    Row("LTRIM half", "list", "LTRIM list {half} -1", spoils=True),
    Row("LPOP half", "list", "LPOP list {half}", spoils=True),
    Row("script RPOPLPUSH", "list", _loop("redis.call('RPOPLPUSH', 'list', 'new')"), spoils=True),
    Row(
        "script LPOP DEL", "list keys", _loop("redis.call('DEL', 'job:' .. redis.call('LPOP', 'list'))"), True
    ),
    Row("DEL half", "keys", lambda n: ["DEL", *_jobs(range(n // 2))], spoils=True),
    Row("delete_pattern few", "keys", "DELETE_PATTERN job:*9999"),
    Row("delete_pattern all", "keys", "DELETE_PATTERN job:*", spoils=True),
    Row("transaction of DELs", "keys", lambda n: ["MULTI_DEL", n], spoils=True),
    Row("pipeline of SETBIT", "", lambda n: ["BLOOM_ADD", n * 7 // 10]),
    Row("pipeline of GETBIT", "", lambda n: ["BLOOM_CONTAINS", n * 7 // 10]),
    Row("keys expire together", "keys", lambda n: ["EXPIRE_TOGETHER", n], spoils=True),
)

PUBLISHED: Final = {
    "COPY zset": (100_000, 3),
    "ZREMRANGEBYSCORE half": (100_000, 3),
    "script LPOP DEL": (100_000, 3),
    "keys expire together": (200_000, 1),
    "transaction of DELs": (500_000, 1),
    "ZUNIONSTORE": (1_000_000, 1),
}
"""The rows of results.md, each with its size and its runs."""


@dataclass(frozen=True, slots=True)
class Timing:
    """One run of one row on one server."""

    row: str
    size: int
    peer: str
    seconds: float
    """Until the reply, or the failure."""
    get_s: float = 0.0
    """The longest GET of the other client."""
    error: str = ""


def filling(name: str, size: int) -> Iterator[Line]:
    """Yield the commands that make some data anew."""
    yield ["UNLINK", name]
    for start in range(0, size, AT_ONCE):
        yield DATA[name](range(start, min(size, start + AT_ONCE)), size)


class Server:
    """A server under test, with the data that it has."""

    def __init__(self, peer: Peer, directory: Path, cap_s: float, *, defaults: bool) -> None:
        """Unless it keeps its `defaults`, it lets a command run for TIMEOUT_S."""
        self.peer = peer
        self._directory, self._cap_s, self._defaults = directory, cap_s, defaults
        self._ready: set[tuple[str, int]] = set()

    def restart(self) -> None:
        """Begin with new processes and no data."""
        self.peer.stop()
        shutil.rmtree(self._directory, ignore_errors=True)
        self.peer.start(self._directory)
        self._ready.clear()
        with _connect(self.peer.endpoint().port) as client:
            if self.peer.name == MEASURE:
                client.config_set("busy-reply-threshold", TIMEOUT_S * 1000)
            elif not self._defaults:
                client.config_set("long-command-timeout", TIMEOUT_S * 1000)

    def measure(self, row: Row, size: int) -> tuple[Timing, object]:
        """Return the timing of a row, and what is compared of its reply."""
        began_s = time.perf_counter()
        try:
            command = self._prepare(row, size)
            port = self.peer.endpoint().port
            with _connect(port, self._cap_s) as client, _bystander(port) as longest_get:
                began_s = time.perf_counter()
                several = _SEVERAL_COMMANDS.get(command[0])
                seconds, reply = several(client, command[1]) if several else _time(client, command)
            with _connect(port) as client:
                client.unlink("new")
            self.peer.settle()
        except FAILURES as error:
            seconds = time.perf_counter() - began_s
            self.restart()  # It may still be at work.
            return Timing(
                row.name, size, self.peer.name, seconds, error=f"{type(error).__name__}: {error}"[:300]
            ), None
        if row.spoils:
            self._ready -= {(name, size) for name in row.needs.split()}
        timing = Timing(row.name, size, self.peer.name, seconds, longest_get.value)
        return timing, None if command[0] == "DUMP" else _summary(reply)

    def _prepare(self, row: Row, size: int) -> Line:
        """Make the data of a row, and return its command."""
        command = row.command(size)
        self.peer.settle()
        with _connect(self.peer.endpoint().port) as client:
            for name in row.needs.split():
                if (name, size) not in self._ready:
                    for line in filling(name, size):
                        client.execute_command(*line)
                    self._ready.add((name, size))
            if command[-1] == "DUMPED":
                command[-1] = client.dump(row.needs)
        self.peer.settle()
        return command


def _connect(port: int, timeout_s: float = TIMEOUT_S) -> redis.Redis:
    return redis.Redis(LOOPBACK, port, protocol=2, socket_timeout=timeout_s, retry=Retry(NoBackoff(), 0))


def _time(client: redis.Redis, command: Line) -> tuple[float, object]:
    """Run a command. The time to encode it does not count."""
    connection = client.connection_pool.get_connection()
    try:
        packed = connection.pack_command(*command)
        began_s = time.perf_counter()
        connection.send_packed_command(packed)
        reply = connection.read_response()
        return time.perf_counter() - began_s, reply
    finally:
        client.connection_pool.release(connection)


def _delete_pattern(client: redis.Redis, pattern: str) -> tuple[float, object]:
    """Send what `delete_pattern` of django-redis sends: SCAN with COUNT 10, then a transaction of DEL."""
    began_s = time.perf_counter()
    transaction = client.pipeline()
    for key in client.scan_iter(match=pattern, count=10):
        transaction.delete(key)
    deleted = sum(transaction.execute())
    return time.perf_counter() - began_s, deleted


def _delete_in_transaction(client: redis.Redis, keys: int) -> tuple[float, object]:
    """Send MULTI, a DEL for each key and EXEC at once, and then read all replies, as redis-py does."""
    commands = [("MULTI",), *(("DEL", key) for key in _jobs(range(keys))), ("EXEC",)]
    seconds, replies = _pipeline(client, commands)
    return seconds, sum(replies[-1])


def _bloom_offsets(bits: int) -> list[int]:
    return random.Random(bits).choices(range(BLOOM_BITS), k=bits)


def _add_to_bloom_filter(client: redis.Redis, bits: int) -> tuple[float, object]:
    """Set random bits of one string, as Redisson's Bloom filter does."""
    seconds, replies = _pipeline(client, [("SETBIT", "new", offset, 1) for offset in _bloom_offsets(bits)])
    return seconds, sum(replies)


def _ask_bloom_filter(client: redis.Redis, bits: int) -> tuple[float, object]:
    _add_to_bloom_filter(client, bits)
    seconds, replies = _pipeline(client, [("GETBIT", "new", offset) for offset in _bloom_offsets(bits)])
    return seconds, sum(replies)


def _pipeline(client: redis.Redis, commands: Sequence[tuple[Any, ...]]) -> tuple[float, list[Any]]:
    """Send all commands, and then read their replies. The time to encode them does not count."""
    replies = []
    packed, reader = b"".join(map(hiredis.pack_command, commands)), hiredis.Reader()
    options = client.get_connection_kwargs()
    with socket.create_connection((LOOPBACK, options["port"]), options["socket_timeout"]) as connection:
        began_s = time.perf_counter()
        connection.sendall(packed)
        for _ in commands:
            while (reply := reader.gets()) is False:
                if not (data := connection.recv(1 << 16)):
                    raise LoadFailed("the server closed the connection")
                reader.feed(data)
            if isinstance(reply, hiredis.ReplyError):
                raise LoadFailed(str(reply))
            replies.append(reply)
        return time.perf_counter() - began_s, replies


def _expire_together(client: redis.Redis, keys: int) -> tuple[float, object]:
    """Give the keys one deadline. The time counts from then until the server has deleted them all."""

    def expire_at(deadline_s: float, count: int) -> None:
        commands = (("PEXPIREAT", key, round(deadline_s * 1000)) for key in _jobs(range(count)))
        write_commands(client.get_connection_kwargs()["port"], commands)

    def expired() -> int:
        return int(client.info("stats")["expired_keys"])

    before, began_s = expired(), time.time()
    expire_at(began_s + 3600, keys // 10)  # Shows how long it takes to set the deadline.
    deadline_s = time.time() + 25 * (time.time() - began_s) + 1
    expire_at(deadline_s, keys)
    if (early_s := deadline_s - time.time()) < 0:
        raise LoadFailed("the deadline passed before all keys had it. Repeat the row on a quieter host")
    time.sleep(early_s)
    eventually(
        lambda: expired() - before >= keys, client.get_connection_kwargs()["socket_timeout"], what="expiry"
    )
    return time.time() - deadline_s, expired() - before


_SEVERAL_COMMANDS: Final[dict[str, Callable[[redis.Redis, Any], tuple[float, object]]]] = {
    "DELETE_PATTERN": _delete_pattern,
    "MULTI_DEL": _delete_in_transaction,
    "BLOOM_ADD": _add_to_bloom_filter,
    "BLOOM_CONTAINS": _ask_bloom_filter,
    "EXPIRE_TOGETHER": _expire_together,
}


def _summary(reply: object) -> object:
    """Return the length of a list, whose order may differ between the servers."""
    return len(reply) if isinstance(reply, list) else reply


@contextmanager
def _bystander(port: int) -> Iterator[Synchronized[float]]:
    """Let another process send GET. Yield the seconds of the longest one."""
    longest = multiprocessing.Value("d", 0.0)
    began, ends = multiprocessing.Event(), multiprocessing.Event()

    def get() -> None:
        client = _connect(port)
        client.ping()
        began.set()
        while True:
            began_s = time.perf_counter()
            client.get("bystander")
            longest.value = max(longest.value, time.perf_counter() - began_s)
            if ends.wait(0.01):
                return

    process = multiprocessing.get_context("fork").Process(target=get, daemon=True)
    process.start()
    try:
        began.wait(TIMEOUT_S)
        yield longest
        ends.set()
        process.join()
    finally:
        process.kill()  # After a failure, its GET may wait for long.
        process.join()
    assert process.exitcode == 0, "a GET of the other client has failed"


def _take_turns(servers: Sequence[Server], row: Row, size: int, resting: str) -> list[Timing]:
    """Measure a row once on each server, while the others are stopped. The first reply is the right one."""
    timings, replies = [], []
    for server in [server for server in servers if server.peer.name != resting]:
        with stopped(pid for other in servers if other is not server for pid in other.peer.pids()):
            timing, reply = server.measure(row, size)
        if not timing.error:
            replies.append(reply)
            if reply != replies[0]:
                timing = replace(timing, error=f"it replies {reply!r}, and Redis {replies[0]!r}")
        print(f"{row.name} {size:,} {timing.peer}: {timing.seconds:.3f} s {timing.error}", file=sys.stderr)
        timings.append(timing)
    return timings


def table(timings: Sequence[Timing]) -> str:
    """Return the medians and ranges as Markdown."""
    runs: dict[tuple[str, int], dict[str, list[Timing]]] = {}
    order = [row.name for row in ROWS]
    for one in sorted(timings, key=lambda one: (order.index(one.row), one.size)):
        runs.setdefault((one.row, one.size), {}).setdefault(one.peer, []).append(one)
    earlier = any(one.peer == EARLIER for one in timings)
    rows = [["command", "elements", "Redis s", "respraft s", "ratio", "longest GET ms"]]
    rows[0] += [f"{EARLIER} s", "ratio", "longest GET ms"] if earlier else []
    for (name, size), by_peer in runs.items():
        theirs = by_peer.get(MEASURE, [])
        rows.append([name, f"{size:,}", _cells(theirs, theirs)[0], *_cells(by_peer.get(OURS, []), theirs)])
        rows[-1] += _cells(by_peer.get(EARLIER, []), theirs) if earlier else []
    return markdown(rows)


def _cells(runs: Sequence[Timing], theirs: Sequence[Timing]) -> list[str]:
    """Return the time of a server, its ratio to that of Redis, and its longest GET."""
    if failed := [one for one in runs if one.error]:
        return [f"failed after {failed[0].seconds:.0f}", "-", "-"]
    if not runs:
        return ["-"] * 3
    seconds, redis_s = [one.seconds for one in runs], [one.seconds for one in theirs if not one.error]
    ratio = f"{statistics.median(seconds) / statistics.median(redis_s):.1f}" if redis_s else "-"
    return [with_range(seconds, ".3f"), ratio, f"{max(one.get_s for one in runs) * 1000:.0f}"]


def _plan(options: argparse.Namespace) -> dict[int, list[Row]]:
    """Return the runs for each size."""
    plan: dict[int, list[Row]] = {}
    for row in ROWS:
        chosen = any(part in row.name for part in options.only) and not any(
            part in row.name for part in options.skip
        )
        if chosen and (row.name in PUBLISHED or not options.published):
            sizes, runs = (
                ([PUBLISHED[row.name][0]], PUBLISHED[row.name][1]) if options.published else (SIZES, 1)
            )
            for size in options.sizes or sizes:
                plan.setdefault(size, []).extend([row] * (options.runs or runs))
    return dict(sorted(plan.items()))


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.backlog", description=__doc__)
    parser.add_argument(
        "--published", action="store_true", help="the rows of the docs, with the default timeout"
    )
    parser.add_argument("--sizes", type=int, nargs="+", help="elements of each collection")
    parser.add_argument("--runs", type=int, help="of each row")
    parser.add_argument("--only", nargs="+", default=[""], help="rows whose names contain one of these")
    parser.add_argument("--skip", nargs="+", default=[], help="no rows whose names contain one of these")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--cap", type=float, default=TIMEOUT_S, help="seconds after which a row has failed")
    parser.add_argument(
        "--against", type=installation, help="also measure the respraft that is installed there"
    )
    parser.add_argument("--against-once", action="store_true", help="it has only the first run of a row")
    parser.add_argument("--json", type=Path, help="replace these rows in this file")
    parser.add_argument("--dir", type=Path, help="disk for the servers' files (default: the temporary one)")
    return parser.parse_args()


def main() -> int:
    """Measure what the command line asks for, and print a table. Return 1 if a row has failed on respraft."""
    options = _parse()
    end_servers_on_sigterm()
    peers: list[Peer] = [RedisServer(), RespraftCluster(options.nodes)]
    peers += [RespraftCluster(options.nodes, options.against)] if options.against else []
    kept = [Timing(**one) for one in results.load(options.json).get("long", [])] if options.json else []
    timings: list[Timing] = []
    with (
        tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-backlog-") as home,
        ExitStack() as stack,
    ):
        servers = [
            Server(peer, Path(home, peer.name), options.cap, defaults=options.published) for peer in peers
        ]
        for peer in peers:
            stack.callback(peer.stop)
        for size, rows in _plan(options).items():
            for server in servers:
                server.restart()
            for place, row in enumerate(rows):
                resting = EARLIER if options.against_once and row in rows[:place] else ""
                timings += _take_turns(servers, row, size, resting)
                measured = {(one.row, one.size, one.peer) for one in timings}
                kept = [one for one in kept if (one.row, one.size, one.peer) not in measured]
                results.store(options.json, long=[asdict(one) for one in (*kept, *timings)])
    print(table(timings))
    return int(any(one.error and one.peer != EARLIER for one in timings))


if __name__ == "__main__":
    sys.exit(main())
