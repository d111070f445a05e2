"""What one round has shown. `report.py` makes a page of all rounds."""

import statistics
from dataclasses import dataclass, field
from typing import Final, NamedTuple

SECONDS_MIN: Final = 1
RATE_MIN: Final = 100
"""Minimum number of operations a second. With fewer, a run finds little."""


class Fault(NamedTuple):
    """One fault. Times are those of `time.monotonic`."""

    name: str
    began_s: float
    ended_s: float


class Check(NamedTuple):
    """One comparison at the end of a round."""

    name: str
    compared: int
    """How many things were compared."""
    wrong: int


class Latencies(NamedTuple):
    """How long replies took."""

    replies: int
    median_s: float
    p99_s: float
    max_s: float

    @classmethod
    def of(cls, taken_s: list[float]) -> Latencies:
        """Summarise at least one latency."""
        ordered = sorted(taken_s)
        p99 = ordered[min(len(ordered) - 1, len(ordered) * 99 // 100)]
        return cls(len(ordered), statistics.median(ordered), p99, ordered[-1])


@dataclass(slots=True)
class Round:
    """One cluster under faults."""

    seed: int
    drawn: str
    """The cluster and its clients in words."""
    began_s: float
    """When the clients began, by `time.monotonic`."""
    ended_s: float = 0.0
    """When the last fault had been repaired and all nodes took writes."""
    faults: list[Fault] = field(default_factory=list)
    checks: list[Check] = field(default_factory=list)
    anomalies: list[str] = field(default_factory=list)
    """What is wrong even if the machine is busy."""
    late: list[str] = field(default_factory=list)
    """What took longer than it should."""
    waits_s: dict[str, float] = field(default_factory=dict)
    """The longest time that a client waited after the end of a fault, by the name of the fault."""
    operations: int = 0
    """Commands and transactions that were executed."""
    total: Latencies | None = None
    by_slot: dict[int, Latencies] = field(default_factory=dict)
    """Latencies over time. Slot n began `n * slot_s` after the zero of `time.monotonic`."""
    load: float = 0.0
    """Load average of the machine over the last minute."""

    def checked(self, name: str, compared: int, wrong: list[str]) -> None:
        """Note a comparison, and what it has found."""
        self.checks.append(Check(name, compared, len(wrong)))
        self.anomalies += wrong

    @property
    def seconds(self) -> float:
        """How long the clients worked."""
        return max(self.ended_s - self.began_s, SECONDS_MIN)


def rate(rounds: list[Round]) -> float:
    """Return the operations a second over all rounds."""
    return sum(each.operations for each in rounds) / sum(each.seconds for each in rounds)
