"""Running redis-benchmark for a time, and reading its report.

It only sends a number of requests. So a timed run is a few processes in a row, each sized by the rate of the
one before, and their reports are joined.
"""

import re
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import Final

from respraft.cli.inspection.bench import Figures, LoadFailed

TICKS_PER_SECOND: Final = 4
"""So often it prints its rate."""
LAST_WORDS: Final = 1000
"""Characters of a failed generator's output that are worth showing."""

_GROWTH_MAX: Final = 20
"""A process sends at most so many times the requests of the one before: short ones tell the rate badly."""
_OVERDUE_S: Final = 120.0

_TICK: Final = re.compile(r"rps=(\S+) \(overall")
_LATENCY: Final = re.compile(r"<= ([\d.]+) milliseconds \(cumulative count (\d+)\)")
_THROUGHPUT: Final = re.compile(r"throughput summary: (\S+) requests per second")

_seeds: set[int] = set()


@dataclass(slots=True)
class Report:
    """What one process saw, or several in a row."""

    seconds: float = 0.0
    latencies_ms: Counter[float] = field(default_factory=Counter)
    """Requests by the upper bound of their latency. Above 2 ms, bounds are up to 1 ms apart."""
    ticks: list[float] = field(default_factory=list)
    """The rate in each quarter of a second."""

    @property
    def requests(self) -> int:
        return self.latencies_ms.total()

    @property
    def figures(self) -> Figures:
        rps = self.requests / max(self.seconds, 0.001)  # Its clock counts milliseconds.
        return Figures(rps, self._percentile(0.5), self._percentile(0.99))

    @property
    def rates(self) -> list[float]:
        """The rate in the second that begins at each tick."""
        windows = zip(*(self.ticks[at:] for at in range(TICKS_PER_SECOND)), strict=False)
        return [sum(window) / TICKS_PER_SECOND for window in windows]

    def add(self, later: Report) -> None:
        """Append the report of the next process."""
        self.seconds += later.seconds
        self.latencies_ms += later.latencies_ms
        self.ticks += later.ticks

    def _percentile(self, share: float) -> float:
        bounds, wanted = sorted(self.latencies_ms), share * self.requests
        counts = accumulate(self.latencies_ms[bound] for bound in bounds)
        return next(bound for bound, count in zip(bounds, counts, strict=True) if count >= wanted)


def parse(output: str) -> Report:
    """Read what redis-benchmark printed for one test. Raises LoadFailed if it has no summary."""
    throughput = _THROUGHPUT.search(output)
    points = sorted({(float(bound), int(count)) for bound, count in _LATENCY.findall(output)})
    if not throughput or not points:
        raise LoadFailed(f"redis-benchmark printed:\n{output[-LAST_WORDS:]}")
    latencies_ms: Counter[float] = Counter()
    for (_, below), (bound, count) in pairwise([(0.0, 0), *points]):
        latencies_ms[bound] += count - below
    ticks = [float(rate) for rate in _TICK.findall(output)[1:]]  # The first comes at the start.
    return Report(latencies_ms.total() / float(throughput[1]), latencies_ms, ticks)


def send(arguments: Sequence[str], requests: int, seconds: float = 0.0) -> Report:
    """Send so many requests, and then more until `seconds` have passed. Raises LoadFailed."""
    report, least = Report(), requests
    end_s = time.perf_counter() + seconds
    while True:
        began_s = time.perf_counter()
        report.add(parse(_output(["-n", str(requests), *arguments], seconds and seconds + _OVERDUE_S)))
        now_s = time.perf_counter()
        if now_s >= end_s:
            return report
        left_s = end_s - now_s
        next_s = max(left_s * 0.7, min(left_s + 0.1, 1.5))  # Not all at once: the rate may fall.
        requests = max(least, round(requests * min(_GROWTH_MAX, next_s / (now_s - began_s))))


def _output(arguments: Sequence[str], timeout_s: float) -> str:
    command = ["redis-benchmark", *arguments]
    while True:
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as child:
            try:
                # Its seed. With the same one, it would repeat the keys and scores of an earlier process.
                if (seed := int(time.time()) ^ child.pid) in _seeds:
                    continue
                _seeds.add(seed)
                return child.communicate(timeout=timeout_s or None)[0]
            except subprocess.TimeoutExpired:
                raise LoadFailed(f"redis-benchmark has not ended after {timeout_s:.0f} s") from None
            finally:
                child.kill()
