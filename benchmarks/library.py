"""The library beside PySyncObj, and its pauses with a large state: `python -m benchmarks.library`.

Each cluster is three new processes, and the callers run in that of the leader. The clusters alternate in each
round. A figure is the median of the rounds, and a ratio is the median of the rounds' ratios.
PySyncObj has a journal, but does not sync it before it replies. It is left out if it is not installed.
"""

import argparse
import importlib.util
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Any, Final

from benchmarks import library_node
from benchmarks.machine import end_servers_on_sigterm, examine, family_cpu_seconds
from benchmarks.peers import installation
from benchmarks.table import markdown
from respraft import version
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

CALLERS: Final = 50
SLICES: Final = 4
"""Typed calls and bytes share a cluster, and take turns so often in a round."""

Results = dict[tuple[str, int], list[dict[str, float]]]
"""The rounds, by title and number of callers."""


class Program:
    """A process of `library_node.py`."""

    def __init__(self, words: list[str], code: Path | None) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-P", library_node.__file__, *words],
            env=os.environ | ({"PYTHONPATH": str(code)} if code else {}),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def ask(self, *request: object) -> Any:
        assert self.process.stdin is not None and self.process.stdout is not None
        print(json.dumps(request), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, f"a node has ended during {request}"
        return json.loads(line)

    def kill(self) -> None:
        with self.process:
            os.killpg(self.process.pid, signal.SIGKILL)  # PySyncObj forks for its snapshots.


@contextmanager
def _cluster(kind: str, code: Path | None = None) -> Iterator[list[Program]]:
    """Yield three nodes, with the leader first."""
    addresses = [f"{LOOPBACK}:{port}" for port in free_ports(3)]
    with tempfile.TemporaryDirectory(prefix="respraft-library-") as home, ExitStack() as running:
        nodes = []
        for node_id in (1, 2, 3):
            nodes.append(Program([kind, str(node_id), f"{home}/{node_id}", *addresses], code))
            running.callback(nodes[-1].kill)
        leader, *_ = eventually(lambda: [each for each in nodes if each.ask("status")["leads"]])
        yield sorted(nodes, key=lambda each: each is not leader)


def _cpu_s(nodes: list[Program]) -> float:
    return family_cpu_seconds(each.process.pid for each in nodes)


def measure_calls(rounds: int, seconds: float, *, follower: bool = False) -> Results:
    """Measure one caller and 50 with each kind of cluster."""
    kinds = {kind: {form: f"{kind}, {form}" for form in ("typed", "bytes")} for kind in ("Node", "AsyncNode")}
    if importlib.util.find_spec("pysyncobj"):
        kinds |= {kind: {"": f"PySyncObj, {kind}"} for kind in library_node.SYNCOBJ_SETTINGS}
    results: Results = defaultdict(list)
    for _ in range(rounds):
        for kind, titles in kinds.items():
            with _cluster(kind) as nodes:
                calling, forms = nodes[follower], list(titles)
                calling.ask("load", forms[0], CALLERS, seconds / 4)  # Warms up.
                turns = [*forms, *reversed(forms)] * (SLICES // 2) if len(forms) > 1 else forms
                for callers in (1, CALLERS):
                    slices = defaultdict(list)
                    for form in turns:
                        before_s = _cpu_s(nodes)
                        load = calling.ask("load", form, callers, seconds / turns.count(form))
                        slices[form].append(
                            load | {"cpu_us": 1e6 * (_cpu_s(nodes) - before_s) / load["writes"]}
                        )
                    for form, loads in slices.items():
                        means = {name: sum(each[name] for each in loads) / len(loads) for name in loads[0]}
                        results[titles[form], callers].append(means)
                        print(titles[form], callers, f"{means['rate']:.0f}/s", file=sys.stderr)
    return results


def calls_report(results: Results) -> str:
    def cell(title: str, callers: int, name: str, form: str) -> str:
        return format(median(each[name] for each in results[title, callers]), form)

    columns = {
        "1 caller: median ms": (1, "p50_ms", ".2f"),
        "p99 ms": (1, "p99_ms", ".2f"),
        "CPU us": (1, "cpu_us", ",.0f"),
        f"{CALLERS} callers: writes/s": (CALLERS, "rate", ",.0f"),
        "CPU us ": (CALLERS, "cpu_us", ",.0f"),
    }
    titles = dict.fromkeys(title for title, _ in results)
    rows = [[title, *(cell(title, *column) for column in columns.values())] for title in titles]
    for kind in ("Node", "AsyncNode"):
        rows.append([f"{kind}, typed / bytes"])
        for callers, name, _ in columns.values():
            pairs = zip(results[f"{kind}, typed", callers], results[f"{kind}, bytes", callers], strict=True)
            rows[-1].append(f"{median(typed[name] / plain[name] for typed, plain in pairs):.2f}")
    return markdown([["library", *columns], *rows])


def measure_pauses(form: str, records: int, snapshots: int, code: Path | None = None) -> dict[str, str]:
    """Write until each node has made some snapshots, and then let one write raise KeyError."""

    def term() -> int:
        for each in nodes:
            each.ask("catch up")
        return max(each.ask("status")["term"] for each in nodes)

    with _cluster("records", code) as nodes:
        for _ in range(0, records, library_node.FILL_RECORDS):
            nodes[0].ask("write", form)
        first_term, longest_ms = term(), 0.0
        for node in nodes:
            node.ask("note pauses")
        # The first snapshot follows the filling, and does not count.
        while min(map(len, pauses := [each.ask("status")["pauses"][1:] for each in nodes])) < snapshots:
            longest_ms = max(longest_ms, nodes[0].ask("load", "bytes", CALLERS, 0.5)["max_ms"])
        second_term, before_s = term(), _cpu_s(nodes)
        nodes[0].ask("write", "fail")
        third_term, undo_s = term(), (_cpu_s(nodes) - before_s) / len(nodes)
    print(form, "snapshots at entries", *[[each["entry"] for each in own] for own in pauses], file=sys.stderr)
    every = [each for own in pauses for each in own]
    together = sum(
        any(a is not b and a["at"] < b["at"] + b["s"] and b["at"] < a["at"] + a["s"] for b in every)
        for a in every
    )
    return {
        "pause ms": f"{1000 * median(each['s'] for each in every):,.0f}",
        "its CPU ms": f"{1000 * median(each['cpu'] for each in every):,.0f}",
        "overlapping": f"{together} of {len(every)}",
        "longest write ms": f"{longest_ms:,.0f}",
        "elections": str(second_term - first_term),
        "undo CPU ms": f"{1000 * undo_s:,.0f}",
        "its elections": str(third_term - second_term),
    }


def main() -> None:
    """Measure the chosen parts, and print a table for each."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.library", description=__doc__)
    parser.add_argument("--only", choices=["calls", "pauses"])
    parser.add_argument("--rounds", type=int, default=5, help="also the snapshots of each node")
    parser.add_argument("--seconds", type=float, default=2.0, help="of each load in a round")
    parser.add_argument("--follower", action="store_true", help="the callers run on a follower")
    parser.add_argument("--records", type=int, default=500_000)
    parser.add_argument("--against", type=installation, help="also the pauses of this `pip install --target`")
    options = parser.parse_args()
    end_servers_on_sigterm()
    print(f"respraft {version.VERSION} ({version.kind()}), {examine(Path(tempfile.gettempdir()))}\n")
    if options.only != "pauses":
        print(
            calls_report(measure_calls(options.rounds, options.seconds, follower=options.follower)),
            end="\n\n",
        )
    if options.only != "calls":
        cases = {"dicts": ("dicts", None), "dataclasses": ("dataclasses", None)}
        if options.against:
            cases["dicts, other version"] = "dicts", options.against
        rows = {
            title: measure_pauses(form, options.records, options.rounds, code)
            for title, (form, code) in cases.items()
        }
        heading = [f"{options.records:,} records", *rows["dicts"]]
        print(markdown([heading, *[[title, *row.values()] for title, row in rows.items()]]))


if __name__ == "__main__":
    main()
