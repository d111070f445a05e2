"""How long commands over large backlogs take, next to Redis: `python -m benchmarks.backlog`.

Runs each row once for each size, on three nodes and on one redis-server, and compares the replies. The time
is what the client waits. Meanwhile a second process sends GET every 10 ms, and notes its longest wait.
"""

import argparse
import multiprocessing
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from benchmarks.machine import end_servers_on_sigterm
from benchmarks.peers import LOOPBACK, Peer, RedisServer, RespraftCluster
from benchmarks.table import markdown

SIZES: Final = (100_000, 1_000_000)
AT_ONCE: Final = 2000
"""Elements that one command adds to the data."""
TIMEOUT_S: Final = 600

Line = list[Any]


def _scored(key: str, numbers: range) -> Line:
    return ["ZADD", key, *[word for number in numbers for word in (number, f"job:{number}")]]


def _jobs(numbers: range) -> list[str]:
    return [f"job:{number}" for number in numbers]


def _shifted(numbers: range, by: int) -> range:
    return range(numbers.start + by, numbers.stop + by)


_XADD: Final = "for i = ARGV[1], ARGV[2] do redis.call('XADD', 'stream', i + 1, 'job', i) end"

DATA: Final[dict[str, Callable[[range, int], Line]]] = {
    "list": lambda part, _n: ["RPUSH", "list", *part],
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
)


def filling(name: str, size: int) -> Iterator[Line]:
    """Yield the commands that make some data anew."""
    yield ["UNLINK", name]
    for start in range(0, size, AT_ONCE):
        yield DATA[name](range(start, min(size, start + AT_ONCE)), size)


class Server:
    """A server under test, with the data that it has."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._client = _connect(port)
        self._ready: set[tuple[str, int]] = set()

    def measure(self, row: Row, size: int) -> tuple[float, float, object]:
        """Return the seconds of a row, those of the longest GET, and what is compared of its reply."""
        client, command = self._client, row.command(size)
        for name in row.needs.split():
            if (name, size) not in self._ready:
                for line in filling(name, size):
                    client.execute_command(*line)
                self._ready.add((name, size))
        if command[-1] == "DUMPED":
            command[-1] = client.dump(row.needs)
        with _bystander(self.port) as longest_get:
            seconds, reply = (
                _delete_pattern(client, command[1])
                if command[0] == "DELETE_PATTERN"
                else _time(client, command)
            )
        client.unlink("new")
        if row.spoils:
            self._ready -= {(name, size) for name in row.needs.split()}
        return seconds, longest_get.value, None if command[0] == "DUMP" else _summary(reply)

    def clear(self) -> None:
        """Delete all data."""
        self._client.flushall()
        self._ready.clear()


def _connect(port: int) -> redis.Redis:
    return redis.Redis(LOOPBACK, port, protocol=2, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0))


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


def _summary(reply: object) -> object:
    """Return the length of a list, whose order may differ between the servers."""
    return len(reply) if isinstance(reply, list) else reply


@contextmanager
def _bystander(port: int) -> Iterator["Synchronized[float]"]:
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
    finally:
        ends.set()
        process.join()
    assert process.exitcode == 0, "a GET of the other client has failed"


def _cells(row: Row, size: int, ours: Server, theirs: Server) -> list[str]:
    """Measure a row on both servers."""
    redis_s, _, expected = theirs.measure(row, size)
    seconds, get_s, reply = ours.measure(row, size)
    assert reply == expected, f"{row.name} replies {reply!r}, and {expected!r} in Redis"
    return [f"{seconds:.3f}", f"{redis_s:.3f}", f"{seconds / redis_s:.1f}", f"{get_s * 1000:.0f}"]


def main() -> int:
    """Measure what the command line asks for, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.backlog", description=__doc__)
    parser.add_argument("--sizes", type=int, nargs="+", default=SIZES, help="elements of each collection")
    parser.add_argument("--only", nargs="+", default=[""], help="rows whose names contain one of these")
    parser.add_argument("--skip", nargs="+", default=[], help="no rows whose names contain one of these")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--dir", type=Path, help="disk for the servers' files (default: the temporary one)")
    options = parser.parse_args()
    rows = [
        row
        for row in ROWS
        if any(part in row.name for part in options.only)
        and not any(part in row.name for part in options.skip)
    ]
    end_servers_on_sigterm()
    table = [["command", "elements", "respraft s", "Redis s", "ratio", "longest GET ms"]]
    failed = False
    with (
        tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-backlog-") as home,
        ExitStack() as stack,
    ):
        peers: list[Peer] = [RespraftCluster(options.nodes), RedisServer()]
        for peer in peers:
            stack.callback(peer.stop)
            peer.start(Path(home) / peer.name)
        ours, theirs = [Server(peer.endpoint().port) for peer in peers]
        _connect(ours.port).config_set("long-command-timeout", TIMEOUT_S * 1000)
        _connect(theirs.port).config_set("busy-reply-threshold", TIMEOUT_S * 1000)
        for size in options.sizes:
            for row in rows:
                try:
                    cells = _cells(row, size, ours, theirs)
                except redis.ResponseError as error:
                    print(f"{row.name}: {str(error)[-200:]}", file=sys.stderr)
                    cells, failed = ["failed", "-", "-", "-"], True
                    ours.clear()
                    theirs.clear()
                table.append([row.name, f"{size:,}", *cells])
                print(*table[-1], sep="  ", file=sys.stderr)
            ours.clear()
            theirs.clear()
    order = [row.name for row in rows]
    print(markdown([table[0], *sorted(table[1:], key=lambda cells: order.index(cells[0]))]))
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
