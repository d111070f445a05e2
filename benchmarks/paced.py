"""A load generator for SET and GET at a fixed rate. Each SET has a value of its own, and each GET must hit.

Clients send on schedule, whether or not earlier requests were answered, and a latency counts from the time at
which its request was due. So a pause of the server delays all requests that fall into it, and not only one
for each client. Without `--rate`, each client waits for its reply: that finds the top rate.

`python -m benchmarks.paced --port 7001 --rate 5000 --requests 50000` prints one JSON line.
"""

import argparse
import asyncio
import random
import time
from collections import deque

import hiredis

from benchmarks.generator import Connection, generate, options_parser
from respraft.cli.inspection.bench import Run


class PacedConnection(Connection):
    """One client of a Redis server."""

    def __init__(self, run: Run, options: argparse.Namespace) -> None:
        super().__init__(run, options)
        self._reader = hiredis.Reader()
        self._unanswered: deque[float] = deque()  # When each request was due.
        self._period_s = options.clients / options.rate if options.rate else 0.0
        self._due_s = 0.0

    def begin(self) -> None:
        if self._period_s:
            self._due_s = time.perf_counter() + random.random() * self._period_s
            self._send_what_is_due()
        else:
            self._send(time.perf_counter())

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            if not isinstance(reply, bytes):
                self.run.fail(f"{self.options.command} was answered {reply!r}")
                return
            self.run.complete(1, time.perf_counter() - self._unanswered.popleft())
            if not self._period_s:
                self._send(time.perf_counter())

    def _send_what_is_due(self) -> None:
        now_s = time.perf_counter()
        while self._due_s <= now_s:
            self._send(self._due_s)
            self._due_s += self._period_s
        if self.run.remaining:
            # uvloop rounds a delay to milliseconds, and would spin on a shorter one.
            asyncio.get_running_loop().call_later(max(self._due_s - now_s, 0.001), self._send_what_is_due)

    def _send(self, due_s: float) -> None:
        if self.run.take(1):
            self.send(due_s)

    def send(self, due_s: float) -> None:
        options = self.options
        value = (random.randbytes(options.value_bytes),) if options.command == "SET" else ()
        self._unanswered.append(due_s)
        key = b"key:%012d" % random.randrange(options.keys)
        self.transport.write(hiredis.pack_command((options.command, key, *value)))


def main() -> None:
    """Send the load that the command line describes."""
    parser = options_parser(__doc__)
    parser.add_argument("--rate", type=float, default=0.0, help="requests a second, of all clients together")
    generate(parser.parse_args(), PacedConnection)


if __name__ == "__main__":
    main()
