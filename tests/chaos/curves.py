"""Latency, throughput and faults over time, as one picture."""

import math
from collections.abc import Callable, Sequence

from matplotlib.figure import Figure

from tests.chaos.results import Latencies, Round


def figure_of(rounds: Sequence[Round], began_s: float, slot_s: float) -> Figure:
    """Time begins at `began_s`. Latencies were summed up for intervals of `slot_s`."""
    names = sorted({fault.name for each in rounds for fault in each.faults})
    heights = [2, 2, 0.5 + 0.18 * len(names)]
    figure = Figure(figsize=(10, sum(heights)), layout="constrained")
    latency, throughput, faults = figure.subplots(3, sharex=True, height_ratios=heights)
    by_slot = {slot: found for each in rounds for slot, found in each.by_slot.items()}
    slots = range(min(by_slot, default=0), max(by_slot, default=-1) + 1)
    minutes = [((slot + 0.5) * slot_s - began_s) / 60 for slot in slots]

    def curve(value: Callable[[Latencies], float]) -> list[float]:
        """A curve has a gap where no reply came."""
        return [value(by_slot[slot]) if slot in by_slot else math.nan for slot in slots]

    latency.plot(minutes, curve(lambda found: 1000 * found.max_s), label="longest")
    latency.plot(minutes, curve(lambda found: 1000 * found.p99_s), label="99 % are shorter")
    latency.plot(minutes, curve(lambda found: 1000 * found.median_s), label="median")
    latency.set(yscale="log" if by_slot else "linear", ylabel="ms until a reply")
    latency.legend(ncols=3)
    throughput.plot(minutes, curve(lambda found: found.replies / slot_s))
    throughput.set(ylabel="replies a second", ylim=0)
    for each in rounds:  # Between rounds, clusters start and data is compared.
        faults.axvspan((each.began_s - began_s) / 60, (each.ended_s - began_s) / 60, color="0.95")
        for fault in each.faults:
            span = (fault.began_s - began_s) / 60, (fault.ended_s - fault.began_s) / 60
            faults.broken_barh([span], (names.index(fault.name) - 0.4, 0.8), color="C4")
    faults.set_yticks(range(len(names)), names)
    faults.set(xlabel="minutes")
    return figure
