"""Histograms for Prometheus that take many values at once.

A busy node measures thousands of durations a second. The library's histogram takes them one by one, which
needs many times as much processor time.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import TypeAlias

from prometheus_client import CollectorRegistry
from prometheus_client.metrics_core import HistogramMetricFamily

Buckets: TypeAlias = tuple[Sequence[tuple[str, float]], float]
"""For a histogram: the bounds, each with the number of values up to there, and the sum of the values."""


class Histogram:
    """Counts values between fixed bounds."""

    def __init__(
        self, name: str, documentation: str, *, buckets: Sequence[float], registry: CollectorRegistry
    ) -> None:
        """Begin without values. `buckets` are the bounds, the lowest one first."""
        self._name = name
        self._documentation = documentation
        self._bounds = buckets
        self._counts = [0] * (len(buckets) + 1)
        self._sum = 0.0
        registry.register(self)

    def add(self, values: Iterable[float]) -> None:
        """Count values."""
        bounds, ordered, start = self._bounds, sorted(values), 0
        self._sum += sum(ordered)
        while start < len(ordered):  # Once for each bucket that gets values.
            place = bisect_left(bounds, ordered[start])
            end = bisect_right(ordered, bounds[place], start + 1) if place < len(bounds) else len(ordered)
            self._counts[place] += end - start
            start = end

    def collect(self) -> Iterator[HistogramMetricFamily]:
        """Return what Prometheus gets. The registry calls this."""
        names = [*(repr(float(bound)) for bound in self._bounds), "+Inf"]
        buckets = list(zip(names, map(float, accumulate(self._counts)), strict=True))
        yield HistogramMetricFamily(self._name, self._documentation, buckets, self._sum)


class CountedHistogram:
    """A histogram with a label, whose values another object has counted."""

    def __init__(self, name: str, documentation: str, label: str, registry: CollectorRegistry) -> None:
        self._name = name
        self._documentation = documentation
        self._label = label
        self._counts: Mapping[str, Buckets] = {}
        registry.register(self)

    def set(self, counts: Mapping[str, Buckets]) -> None:
        """Show these numbers from now on, by the value of the label."""
        self._counts = counts

    def collect(self) -> Iterator[HistogramMetricFamily]:
        """Return what Prometheus gets. The registry calls this."""
        family = HistogramMetricFamily(self._name, self._documentation, labels=[self._label])
        for value, (bounds, total) in self._counts.items():
            family.add_metric([value], bounds, total)
        yield family
