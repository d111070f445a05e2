"""The result: medians over the runs, one row per workload, peers side by side, as Markdown."""

import statistics
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from benchmarks.workload import IDLE, Measurement

OURS: Final = "respraft"
MEASURE: Final = "redis"
"""The peer whose figure stands for the machine."""
EARLIER: Final = "earlier"
"""Name of another version of respraft in the same run."""

_NOTHING: Final = "-"


@dataclass(frozen=True, slots=True)
class Cell:
    """Medians of one workload on one peer."""

    rps: float
    p50_ms: float
    p99_ms: float
    cpu_us: float
    worst_second: float = 0.0
    rps_range: Sequence[float] = field(default=(), compare=False)
    """The slowest and the fastest run, if there are several."""


Medians = dict[tuple[str, str], Cell]
"""By workload and peer."""


def medians(measurements: Iterable[Measurement]) -> Medians:
    """Take the median of each figure by itself."""
    groups: dict[tuple[str, str], list[Measurement]] = {}
    for measurement in measurements:
        groups.setdefault((measurement.workload, measurement.peer), []).append(measurement)
    return {
        key: Cell(
            rps=statistics.median(one.figures.rps for one in group),
            p50_ms=statistics.median(one.figures.p50_ms for one in group),
            p99_ms=statistics.median(one.figures.p99_ms for one in group),
            cpu_us=statistics.median(one.cpu_us for one in group),
            worst_second=statistics.median(one.worst_second for one in group),
            rps_range=(min(rates), max(rates))
            if len(rates := [one.figures.rps for one in group]) > 1
            else (),
        )
        for key, group in groups.items()
    }


def _spread(cell: Cell) -> str:
    """Return how far the slowest and the fastest run are from the median."""
    if not cell.rps_range or not cell.rps:
        return _NOTHING
    slowest, fastest = (100 * abs(rps / cell.rps - 1) for rps in cell.rps_range)
    return f"-{slowest:.0f} +{fastest:.0f} %"


COLUMNS: Final[dict[str, Callable[[Cell], str]]] = {
    "rps": lambda cell: f"{cell.rps:,.0f}",
    "spread": _spread,
    "worst s": lambda cell: f"{cell.worst_second:.2f}" if cell.worst_second else _NOTHING,
    "p50 ms": lambda cell: f"{cell.p50_ms:.2f}",
    "p99 ms": lambda cell: f"{cell.p99_ms:.2f}",
    "CPU us": lambda cell: f"{cell.cpu_us:.1f}",
}
"""What a peer may have a column for, and how its figure is written."""
BRIEF: Final = ("rps", "spread", "CPU us")


def render(cells: Medians, columns: Sequence[str] = tuple(COLUMNS)) -> str:
    """Return the table; peers and workloads in the order in which they first appear."""
    workloads = list(dict.fromkeys(workload for workload, _peer in cells))
    peers = list(dict.fromkeys(peer for _workload, peer in cells))
    rivals = [peer for peer in peers if peer != OURS] if OURS in peers else []
    ratios = [(f"rps / {rival}", OURS, rival) for rival in rivals]
    if EARLIER in peers and MEASURE in peers:
        ratios.append((f"{EARLIER} / {MEASURE}", EARLIER, MEASURE))
    header = ["test"]
    for peer in peers:
        header += [f"{peer} {columns[0]}", *columns[1:]]
    header += [title for title, _peer, _rival in ratios]
    rows = []
    for workload in workloads:
        row = [workload]
        for peer in peers:
            cell = cells.get((workload, peer))
            row += [_figure(workload, cell, column) for column in columns]
        row += [_ratio(cells.get((workload, one)), cells.get((workload, rival))) for _, one, rival in ratios]
        rows.append(row)
    return markdown([header, *rows])


def _figure(workload: str, cell: Cell | None, column: str) -> str:
    if cell is None:
        return _NOTHING
    if workload == IDLE:  # Microseconds in a second, as a share of one core.
        return f"{cell.cpu_us / 1e4:.1f} %" if column == "CPU us" else _NOTHING
    return COLUMNS[column](cell)


def _ratio(ours: Cell | None, rival: Cell | None) -> str:
    return f"{ours.rps / rival.rps:.2f}" if ours and rival and rival.rps else _NOTHING


def with_range(figures: Sequence[float], form: str) -> str:
    """Return the median in a format, and the range if there are several figures."""
    median = format(statistics.median(figures), form)
    return f"{median} ({min(figures):{form}} to {max(figures):{form}})" if len(figures) > 1 else median


def markdown(rows: Sequence[Sequence[str]]) -> str:
    """Return a table with its columns aligned; the first row is the header."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    # Names to the left, figures to the right, in the source as well as when rendered.
    rule = ["-" * widths[0], *("-" * (width - 1) + ":" for width in widths[1:])]
    lines = [[row[0].ljust(widths[0]), *map(str.rjust, row[1:], widths[1:], strict=False)] for row in rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in (lines[0], rule, *lines[1:]))
