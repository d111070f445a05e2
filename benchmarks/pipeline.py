"""A load generator for the Redis protocol that waits for whole pipelines.

Each client sends P commands in one write, waits for all P replies, and sends the next P. A latency is the
time from that write to the last reply. redis-benchmark's is the time to the first reply of a pipeline, which
hides the wait for the rest.

`python -m benchmarks.pipeline --port 7001 --clients 50 --pipeline 16` prints one JSON line.
"""

import argparse
import random
import time
from typing import Final

import hiredis
import redis

from benchmarks.generator import Connection, generate, options_parser
from respraft.cli.inspection.bench import Run

RELEASE: Final = (
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end"
)
"""The script with which clients give a lock back."""


class PipelineConnection(Connection):
    """One client of a Redis server."""

    def __init__(self, run: Run, options: argparse.Namespace) -> None:
        super().__init__(run, options)
        self._reader = hiredis.Reader()
        self._random = random.Random()
        self._expected = 0
        self._left = 0  # Replies.
        self._sent_at = 0.0
        key, value = b"key:%012d", b"x" * options.value_bytes
        multi, execute = _packed(b"MULTI"), _packed(b"EXEC")
        self._before = self._after = b""
        self._request = {
            "SET": _packed(b"SET", key, value),
            "GET": _packed(b"GET", key),
            "GET or SET": _packed(b"GET", key),
            "INCR": _packed(b"INCR", b"sum:%012d"),
            "EVALSHA": _packed(b"EVALSHA", options.script, b"1", key, value),
            "EXEC INCR": multi + _packed(b"INCR", b"sum:%012d") + execute,
            "EXEC SET": _packed(b"SET", key, value),
        }[options.command]
        self._other = _packed(b"SET", key, value) if options.command == "GET or SET" else b""
        self._replies = 3 if options.command == "EXEC INCR" else 1
        if options.command == "EXEC SET":  # The whole pipeline is one transaction, as redis-py sends it.
            self._before, self._after = multi, execute

    def begin(self) -> None:
        self._expected = self.run.take(self.options.pipeline)
        if not self._expected:
            return
        draw, keys, request = self._random.random, self.options.keys, self._request
        count = self._expected
        requests = self._random.choices((request, self._other), k=count) if self._other else [request] * count
        pipeline = b"".join([each % int(draw() * keys) for each in requests])
        self._left = self._expected * self._replies + 2 * bool(self._before)
        self._sent_at = time.perf_counter()
        self.transport.write(self._before + pipeline + self._after)

    def data_received(self, data: bytes) -> None:
        reader = self._reader
        reader.feed(data)
        while (reply := reader.gets()) is not False:
            # A SET answers OK, and every key was written before a GET.
            if reply is None or isinstance(reply, hiredis.ReplyError):
                self.run.fail(f"{self.options.command} was answered {reply!r}")
                return
            self._left -= 1
        if not self._left:
            self.run.complete(self._expected, time.perf_counter() - self._sent_at)
            self.begin()


def main() -> None:
    """Send the load that the command line describes."""
    options = options_parser(__doc__).parse_args()
    options.script = b""
    if options.command == "EVALSHA":
        with redis.Redis(options.host, options.port) as client:
            options.script = str(client.script_load(RELEASE)).encode()
    generate(options, PipelineConnection)


def _packed(*words: bytes) -> bytes:
    """Return a command. A word may have one number of 12 digits to come."""
    bulks = [b"$%d\r\n%b\r\n" % (len(word.replace(b"%012d", bytes(12))), word) for word in words]
    return b"*%d\r\n" % len(words) + b"".join(bulks)


if __name__ == "__main__":
    main()
