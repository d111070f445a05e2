"""Rewrite the figures of the README and the manual: `python -m benchmarks.publish result.json`.

The file is that of `--json` of the other programs. A block whose section it lacks stays as it is, and the
exit code is 1. The figures of an `--against` version are not published. `--print` shows them.
"""

import argparse
import re
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Final

from benchmarks import applications, backlog, failover, groups, proxy, queues, results, zones
from benchmarks.machine import Machine
from benchmarks.picture import as_svg, figure_of
from benchmarks.results import Document
from benchmarks.table import (
    COLUMNS,
    EARLIER,
    MEASURE,
    OURS,
    Cell,
    Medians,
    markdown,
    medians,
    render,
    with_range,
)
from benchmarks.workload import Measurement
from tests.integration.cluster import REPOSITORY

PAGES: Final = [REPOSITORY / name for name in ("README.md", "docs/performance.md", "benchmarks/results.md")]

HEADLINES: Final = {
    "GET 50 clients P=1": "GET",
    "SET 50 clients P=1": "SET",
    "SET 50 clients P=16": "SET, pipelines of 16",
    "Lua rate limiter 50 clients P=1 (3 calls)": "Lua rate limiter",
    "SET 1 client P=1": "SET, one client",
}
"""The rows of the README, by their titles. They are chosen before a run, and include the weak ones."""

_NAMES: Final = {OURS: "respraft", MEASURE: "Redis", "etcd": "etcd"}
_COLUMNS: Final = ("rps", "spread", "p99 ms", "CPU us")
_BLOCK: Final = re.compile(r"^<!-- (\S+) -->\n.*?^<!-- /\1 -->$", re.MULTILINE | re.DOTALL)
_WIDTH: Final = 125


def _cells(document: Document) -> Medians:
    return medians(results.measurements(document))


def _headlines(document: Document) -> str:
    cells, versions = _cells(document), document["versions"]
    peers = [peer for peer in _NAMES if peer in versions]
    rows = [["", *(f"{_NAMES[peer]} {'.'.join(versions[peer].split('.')[:2])}" for peer in peers)]]
    for title, name in HEADLINES.items():
        if (title, OURS) in cells:
            rows.append([name, *(_rounded(cells.get((title, peer))) for peer in peers)])
    return markdown(rows)


def _rounded(cell: Cell | None) -> str:
    return f"{float(f'{cell.rps:.2g}'):,.0f}" if cell else "-"


def _host(document: Document) -> str:
    machine, versions = Machine(**document["machine"]), document["versions"]
    servers = ", ".join(f"{name} {versions[peer]}" for peer, name in _NAMES.items() if peer in versions)
    text = (
        f"Measured on {document['date']}: {servers}, Python {machine.python}. The servers and the load "
        f"generator share a host with {machine.cores} cores, {machine.memory_gib:.0f} GiB and "
        f"{machine.file_system}. An fdatasync takes {machine.fdatasync_us / 1000:.1f} ms."
    )
    return textwrap.fill(text, _WIDTH)


def _results(document: Document) -> str:
    """Return respraft beside Redis, and then beside etcd in the rows that it has."""
    cells = {key: cell for key, cell in _cells(document).items() if not _about_expiry(key[0])}
    parts = [
        _host(document),
        render({key: cell for key, cell in cells.items() if key[1] != "etcd"}, _COLUMNS),
    ]
    rows = [["test", *(f"etcd {column}" if column == "rps" else column for column in _COLUMNS), "rps / etcd"]]
    for (title, peer), cell in cells.items():
        if peer == "etcd" and (title, OURS) in cells:
            figures = [COLUMNS[column](cell) for column in _COLUMNS]
            rows.append([title, *figures, f"{cells[title, OURS].rps / cell.rps:.2f}"])
    return "\n\n".join([*parts, markdown(rows)] if rows[1:] else parts)


def _about_expiry(title: str) -> bool:
    return title.endswith((applications.WITH_EXPIRY, applications.WITHOUT_EXPIRY))


def _background(document: Document) -> str:
    """Return what flushes and expiry cost."""
    runs: dict[tuple[str, str], list[Measurement]] = {}
    for one in results.measurements(document):
        runs.setdefault((one.workload, one.peer), []).append(one)
    figures: dict[str, dict[str, list[float]]] = {}
    for (title, peer), own in runs.items():
        if title.endswith(applications.WITH_EXPIRY):
            without = runs.get(
                (title.replace(applications.WITH_EXPIRY, applications.WITHOUT_EXPIRY), peer), []
            )
            ratios = [one.cpu_us / other.cpu_us for one in own for other in without if one.run == other.run]
            figures.setdefault(f"CPU time of HSET {applications.WITH_EXPIRY}", {})[peer] = ratios
        elif title.startswith(("HSET", "ZADD")) and not _about_expiry(title):
            shares = [one.worst_second for one in own if one.worst_second]
            figures.setdefault(f"rate of {title.split()[0]} in its worst second", {})[peer] = shares
    peers = [peer for peer in (OURS, EARLIER, MEASURE) if any(peer in each for each in figures.values())]
    rows = [
        [name, *(with_range(each[peer], ".2f") if each.get(peer) else "-" for peer in peers)]
        for name, each in sorted(figures.items())
    ]
    return markdown([["ratio to the usual", *peers], *rows])


def _written(document: Document) -> str:
    rows = [[peer, f"{each:.1f}"] for peer, each in document["written"].items()]
    return markdown([["server", "bytes written for each byte"], *rows])


BLOCKS: Final[dict[str, tuple[str, Callable[[Document], str]]]] = {
    "benchmark": ("measurements", _headlines),
    "results": ("measurements", _results),
    "background": ("measurements", _background),
    "long": ("long", lambda document: backlog.table([backlog.Timing(**one) for one in document["long"]])),
    "failover": ("failover", lambda document: failover.table(document["failover"])),
    "proxy": ("proxy", lambda document: proxy.table(document["proxy"])),
    "groups": ("groups", lambda document: groups.table(document["groups"])),
    "distance": ("zones", lambda document: zones.headline(document["zones"])),
    "zones": ("zones", lambda document: zones.table(document["zones"])),
    "jobs": ("queues", lambda document: queues.headline(document["queues"])),
    "queues": ("queues", lambda document: queues.table(document["queues"])),
    "written": ("written", _written),
}
"""By the name of its mark: the section that a block needs, and what makes its text."""


def filled(page: str, document: Document) -> str:
    """Return a page with the figures of a result."""
    public = _without_earlier(document)

    def block(mark: re.Match[str]) -> str:
        name = mark[1]
        if name not in BLOCKS or not public.get(BLOCKS[name][0]):
            return mark[0]
        return f"<!-- {name} -->\n\n{BLOCKS[name][1](public)}\n\n<!-- /{name} -->"

    return _BLOCK.sub(block, page)


def _without_earlier(document: Document) -> Document:
    lists = {
        section: [one for one in document.get(section, []) if one["peer"] != EARLIER]
        for section in ("measurements", "long", "zones", "queues")
    }
    written = {peer: each for peer, each in document.get("written", {}).items() if peer != EARLIER}
    return document | lists | {"written": written}


def main() -> int:
    """Rewrite the pages and the picture, or print their blocks."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.publish", description=__doc__)
    parser.add_argument("result", type=Path)
    parser.add_argument("--print", action="store_true", help="print all tables, and change no file")
    options = parser.parse_args()
    document = results.load(options.result)
    if options.print:
        print(*(make(document) for section, make in BLOCKS.values() if document.get(section)), sep="\n\n")
        return 0
    for page in PAGES:
        page.write_text(filled(page.read_text(encoding="utf-8"), document), encoding="utf-8")
    public = _without_earlier(document)
    if cells := {key: cell for key, cell in _cells(public).items() if not _about_expiry(key[0])}:
        (REPOSITORY / "docs/speed.svg").write_text(as_svg(figure_of(cells)), encoding="utf-8")
    if public["zones"]:
        (REPOSITORY / "docs/zones.svg").write_text(as_svg(zones.picture(public["zones"])), encoding="utf-8")
    missing = [name for name, (section, _) in BLOCKS.items() if not public.get(section)]
    if missing:
        print(
            f"{options.result} has no figures for these blocks, which stay: {', '.join(missing)}",
            file=sys.stderr,
        )
    return int(bool(missing))


if __name__ == "__main__":
    sys.exit(main())
