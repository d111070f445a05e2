"""The report of a run: one HTML page without outside resources."""

import inspect
import shutil
import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from html import escape
from importlib.metadata import version
from typing import Final, NamedTuple

from benchmarks.machine import Machine
from benchmarks.picture import as_svg
from respraft import version as build
from tests.chaos.curves import figure_of
from tests.chaos.faults import FAULTS
from tests.chaos.groups import groups_apart
from tests.chaos.results import RATE_MIN, Latencies, Round, rate
from tests.integration.cluster import REPOSITORY

TEXTS_MAX: Final = 40
TEXT_CHARACTERS_MAX: Final = 2_000
"""Maximum number and length of the texts in each list of errors. The program prints all texts."""
LIBRARIES: Final = ("rocksdict", "uvloop", "msgspec", "hiredis", "lupa")

_STYLE: Final = """
body { font: 15px/1.5 system-ui, sans-serif; max-width: 1040px; margin: 2em auto; padding: 0 1em; color: #222;
  background: #fff }
h1 { font-size: 1.6em } h2 { font-size: 1.2em; margin-top: 2em }
.verdict { padding: .8em 1em; border-left: 6px solid #2e8b57; background: #eef7f1; font-size: 1.1em }
.verdict.bad { border-color: #c0392b; background: #fbeeec }
table { border-collapse: collapse; width: 100% }
th, td { text-align: left; padding: .25em .8em .25em 0; border-bottom: 1px solid #ddd; vertical-align: top;
  overflow-wrap: anywhere }
td.n, th.n { text-align: right; font-variant-numeric: tabular-nums }
pre { white-space: pre-wrap; overflow-wrap: anywhere; background: #f5f5f5; padding: .6em; font-size: .85em }
svg { width: 100%; height: auto }
"""


class About(NamedTuple):
    """Where a run takes place."""

    arguments: Sequence[str]
    machine: Machine
    began_at: float
    """By `time.time`."""
    began_s: float
    """By `time.monotonic`."""
    slot_s: float
    """Length of the intervals for which latencies were summed up."""

    @classmethod
    def now(cls, arguments: Sequence[str], machine: Machine, slot_s: float) -> About:
        """Describe a run that begins."""
        return cls(arguments, machine, time.time(), time.monotonic(), slot_s)


def verdict(rounds: list[Round]) -> str:
    """Return what the run has shown, in two or three sentences."""
    anomalies = sum(len(each.anomalies) for each in rounds)
    late = sum(len(each.late) for each in rounds)
    words = ["No anomaly: all replies and all data are consistent."]
    if anomalies:
        words = [f"Anomalies: {anomalies}. Replies or data are wrong, or a node failed."]
    if rate(rounds) < RATE_MIN:
        words.append(f"Only {rate(rounds):.0f} operations a second, not {RATE_MIN}: the run says little.")
    if late:
        busiest = max(each.load for each in rounds if each.late)
        words.append(f"Late replies and steps: {late}, at a load average of up to {busiest:.1f}.")
    return " ".join(words)


def page(rounds: list[Round], about: About) -> str:
    """Return the report about these rounds."""
    bad = any(each.anomalies for each in rounds) or rate(rounds) < RATE_MIN
    sections = [
        f'<p class="verdict{" bad" * bad}">{escape(verdict(rounds))}</p>',
        f"<p>{escape(_summary(rounds, about))}</p>",
        "<h2>Latency, throughput and faults over time</h2>",
        as_svg(figure_of(rounds, about.began_s, about.slot_s)),
        "<h2>Checks</h2>",
        _checks(rounds),
        "<h2>Faults</h2>",
        "<p>A fault that found no suitable node did nothing, but it is counted.</p>",
        _faults(rounds),
        "<h2>Rounds</h2>",
        _rounds(rounds, about),
        *_texts("Anomalies", [(each, text) for each in rounds for text in each.anomalies]),
        *_texts("What took longer than it should", [(each, text) for each in rounds for text in each.late]),
        "<h2>Where, and how to repeat it</h2>",
        _about(about),
    ]
    return (
        '<!doctype html>\n<html lang="en">\n<meta charset="utf-8">\n'
        '<meta name="viewport" content="width=device-width">\n'
        f"<title>respraft under faults</title>\n<style>{_STYLE}</style>\n<h1>respraft under faults</h1>\n"
        + "\n".join(sections)
        + "\n</html>\n"
    )


def _summary(rounds: list[Round], about: About) -> str:
    minutes = (rounds[-1].ended_s - about.began_s) / 60
    operations = sum(each.operations for each in rounds)
    count = sum(len(each.faults) for each in rounds)
    return (
        f"This run took {minutes:.0f} minutes, in {len(rounds)} rounds. Each has a new cluster of "
        f"real nodes on one machine. There were {count} faults. Meanwhile clients sent {operations:,} "
        f"commands and transactions, {rate(rounds):.0f} a second. At the end of each round, all replies were "
        f"compared with the data of all nodes."
    )


def _checks(rounds: list[Round]) -> str:
    counts: Counter[str] = Counter()
    wrong: Counter[str] = Counter()
    for check in (check for each in rounds for check in each.checks):
        counts[check.name] += check.compared
        wrong[check.name] += check.wrong
    rows = [(name, f"{count:,}", wrong[name] or "none") for name, count in counts.items()]
    return _table(("What must hold", "Compared", "Wrong"), rows)


def _faults(rounds: list[Round]) -> str:
    """Each kind of fault: what it does, how often it came, and how long clients waited after it."""
    count = Counter(fault.name for each in rounds for fault in each.faults)
    waits_s: dict[str, float] = defaultdict(float)
    for each in rounds:
        for name, waited_s in each.waits_s.items():
            waits_s[name] = max(waits_s[name], waited_s)
    meaning = {fault.__name__: inspect.getdoc(fault) or "" for fault in (*FAULTS, groups_apart)}
    rows = [
        (name, meaning.get(name, ""), times, f"{waits_s[name]:.1f} s")
        for name, times in sorted(count.items())
    ]
    return _table(("Fault", "What happens", "Times", "Longest wait after its end"), rows)


def _rounds(rounds: list[Round], about: About) -> str:
    rows = []
    for each in rounds:
        total = each.total or Latencies(0, 0.0, 0.0, 0.0)
        rows.append(
            (
                f"{(each.began_s - about.began_s) / 60:.1f}",
                each.seed,
                each.drawn,
                len(each.faults),
                f"{each.operations / each.seconds:.0f}",
                *(f"{1000 * taken:.0f}" for taken in total[1:]),
                f"{each.load:.1f}",
                len(each.anomalies),
                len(each.late),
            )
        )
    names = ("Minute", "Seed", "Cluster and clients", "Faults", "Op/s", "p50 ms", "p99 ms", "Longest ms")
    return _table((*names, "Load", "Anomalies", "Late"), rows)


def _texts(title: str, texts: list[tuple[Round, str]]) -> list[str]:
    if not texts:
        return []
    shown = [
        f"<pre>{escape(f'seed {each.seed}: {text[:TEXT_CHARACTERS_MAX]}')}</pre>"
        for each, text in texts[:TEXTS_MAX]
    ]
    more = [f"<p>And {len(texts) - TEXTS_MAX} more.</p>"] if len(texts) > TEXTS_MAX else []
    return [f"<h2>{escape(title)}</h2>", *shown, *more]


def _about(about: About) -> str:
    libraries = ", ".join(f"{name} {version(name)}" for name in LIBRARIES)
    rows = [
        ("Began", time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(about.began_at))),
        ("respraft", f"{build.VERSION}, {build.kind()}, commit {_commit()}"),
        ("Libraries", libraries),
        ("Machine", str(about.machine)),
        ("Command", " ".join(["python -m tests.chaos", *about.arguments])),
        (
            "One round again",
            "python -m tests.chaos --minutes 2 --seed N. The cluster and the faults are the same then. "
            "But real processes behave differently each time.",
        ),
    ]
    return _table((), rows)


def _commit() -> str:
    """Return the last commit that changed the server."""
    if shutil.which("git") is None:
        return "unknown"
    command = ["git", "log", "-1", "--format=%h", "--", "respraft"]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"


def _table(names: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Return a table. Numbers stand on the right."""
    lines = ["<table>"]
    rows = list(rows)
    if names and rows:
        titles = zip(names, rows[0], strict=True)
        cells = "".join(f"<th{_aligned(str(cell))}>{escape(name)}</th>" for name, cell in titles)
        lines.append(f"<tr>{cells}</tr>")
    for row in rows:
        cells = "".join(
            f"<td{_aligned(str(cell))}>{escape(str(cell)).replace(chr(10), '<br>')}</td>" for cell in row
        )
        lines.append(f"<tr>{cells}</tr>")
    return "\n".join([*lines, "</table>"])


def _aligned(cell: str) -> str:
    return ' class="n"' if cell[:1].isdigit() and len(cell) < 12 else ""
