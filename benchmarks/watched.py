"""A load generator for optimistic transactions: each client adds jobs unless they exist, as arq does.

A request is one job. It takes three round trips: WATCH, EXISTS, and MULTI with PSETEX and ZADD.
"""

import argparse
import os
import time
from typing import Final

import hiredis

from benchmarks.generator import Connection, generate, options_parser
from respraft.cli.inspection.bench import Run

QUEUE: Final = b"queue"
_TTL_MS: Final = 86_400_000


class WatchingConnection(Connection):
    """One client of a Redis server."""

    def __init__(self, run: Run, options: argparse.Namespace) -> None:
        super().__init__(run, options)
        self._reader = hiredis.Reader()
        self._data = b"x" * options.value_bytes
        self._steps: list[tuple[bytes, list[object]]] = []  # What is left to send, and the right replies.
        self._replies: list[object] = []
        self._began_s = 0.0

    def begin(self) -> None:
        if not self.run.take(1):
            return
        job, pack = os.urandom(16).hex().encode(), hiredis.pack_command
        key, now_ms = b"job:" + job, time.time_ns() // 1_000_000
        writes = pack((b"PSETEX", key, _TTL_MS, self._data)) + pack((b"ZADD", QUEUE, now_ms, job))
        self._steps = [
            (pack((b"WATCH", key)), [b"OK"]),
            (pack((b"EXISTS", key, b"result:" + job)), [0]),
            (pack((b"MULTI",)) + writes + pack((b"EXEC",)), [b"OK", b"QUEUED", b"QUEUED", [b"OK", 1]]),
        ]
        self._began_s = time.perf_counter()
        self.transport.write(self._steps[0][0])

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self._replies.append(reply)
        requests, right = self._steps[0]
        if len(self._replies) < len(right):
            return
        if self._replies != right:
            self.run.fail(f"{requests!r} was answered {self._replies!r}")
            return
        del self._steps[0], self._replies[:]
        if self._steps:
            self.transport.write(self._steps[0][0])
        else:
            self.run.complete(1, time.perf_counter() - self._began_s)
            self.begin()


if __name__ == "__main__":
    generate(options_parser(__doc__).parse_args(), WatchingConnection)
