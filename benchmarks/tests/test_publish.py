"""The figures of the docs come from one result file, whose sections are written apart."""

from dataclasses import asdict
from pathlib import Path

import pytest

from benchmarks import applications, backlog, queues, results, zones
from benchmarks.backlog import Timing
from benchmarks.machine import Machine
from benchmarks.publish import BLOCKS, HEADLINES, PAGES, filled
from benchmarks.workload import Measurement
from respraft.cli.inspection.bench import Figures

RATES = {"respraft": 12_345.0, "redis": 50_000.0, "etcd": 2000.0, "earlier": 7777.0}
RUNS = [
    Measurement(row.title, peer, run, 1, Figures(rps + run, 1, 2), 30 if row.expiring else 20, 0, 0, 0.75)
    for row in applications.workloads()
    for peer, rps in RATES.items()
    for run in range(3)
]
TIMINGS = [
    Timing("COPY zset", 10, "redis", 0.5),
    *[Timing("COPY zset", 10, "respraft", seconds, 0.004) for seconds in (1.0, 3.0, 2.0)],
    Timing("COPY zset", 10, "earlier", 30.2, error="too long"),
]
RESULT = {
    "date": "2026-01-01",
    "machine": asdict(Machine(2, 24.0, "6.1", "3.11.2", "ext4", 200.0, 0.0)),
    "versions": {"respraft": "0.4.0 (compiled)", "redis": "8.8.0", "etcd": "3.4.16", "earlier": "0.3.0"},
    "measurements": [asdict(one) for one in RUNS],
    "long": [asdict(one) for one in TIMINGS],
    "failover": {"kill -9": [30.0, 50.0, 40.0]},
    "proxy": {"CPU us: SET": {"HAProxy": [10.0, 20.0], "proxy": [15.0, 22.0]}},
    "groups": {"1": [[10.0, 20.0], [4.0, 4.0]], "2": [[15.0, 40.0], [4.0, 4.0]]},
    "written": {"respraft": 6.5, "earlier": 14.0},
    "queues": [
        {"row": row.title, "peer": peer, "figure": figure if row in queues.RATES else 1.25}
        for row in (*queues.RATES, *queues.LATENCIES)
        for peer, figure in (("redis", 4321.0), ("respraft", 876.0), ("earlier", 1.0), ("proxy", 765.0))
        if not row.worker or peer == "respraft"
    ],
    "zones": [
        {"row": asdict(row), "peer": peer, "rps": 250.0, "p50_ms": time_ms, "p99_ms": 2 * time_ms}
        for row in zones.ROWS
        for peer, time_ms in (("respraft", 12.0), ("earlier", 35.0), ("etcd", 24.0))
    ],
}


def empty(name: str) -> str:
    return f"<!-- {name} -->\nold\n<!-- /{name} -->"


def words(table: str) -> str:
    return " ".join(table.replace("|", " ").split())


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("benchmark", "respraft 0.4 Redis 8.8 etcd 3.4"),
        ("benchmark", "Lua rate limiter 12,000 50,000 2,000"),
        ("results", "GET 50 clients P=1 2,001 -0 +0 % 2.00 20.0 6.17"),
        ("background", "locks a second expire 1.50 (1.50 to 1.50)"),
        ("background", "ZADD in its worst second 0.75"),
        ("long", "COPY zset 10 0.500 2.000 (1.000 to 3.000) 4.0 4"),
        ("failover", "kill -9 3 40 (30 to 50)"),
        ("proxy", "**CPU us** SET - 15 18.5 1.30 (1.10 to 1.50)"),
        ("groups", "2 28 1.75 (1.50 to 2.00)"),
        ("jobs", "BullMQ 880 4,300 880 4,300"),
        ("queues", "Celery, 10 ms apart 4,321 876 765"),
        ("queues", "BLPOP on the leader - 1.25 -"),
        ("written", "respraft 6.5"),
        ("distance", "SET on a follower 12.0 24.0"),
        ("zones", "GET on the leader, pool 5 10 300 12.0 (24) 24.0 (48)"),
    ],
)
def test_a_block_has_its_figures_and_none_of_an_earlier_version(name: str, expected: str) -> None:
    block = filled(empty(name), RESULT)
    assert expected in words(block)
    assert "earlier" not in block
    assert filled(block, RESULT) == block


def test_a_block_without_figures_stays() -> None:
    page = "\n".join(map(empty, [*BLOCKS, "settings"]))
    assert filled(page, {}) == page


def test_the_pages_have_each_block_once() -> None:
    pages = "".join(page.read_text() for page in PAGES)
    assert {pages.count(f"<!-- {name} -->") for name in BLOCKS} == {1}


def test_the_published_rows_exist() -> None:
    assert HEADLINES.keys() <= {row.title for row in applications.workloads() if not row.extra}
    assert backlog.PUBLISHED.keys() <= {row.name for row in backlog.ROWS}


def test_a_failure_of_a_long_command_is_a_result() -> None:
    assert words(backlog.table(TIMINGS)).endswith("failed after 30 - -")


def test_a_section_is_replaced_and_the_others_stay(tmp_path: Path) -> None:
    path = tmp_path / "result.json"
    results.store(path, measurements=RESULT["measurements"], failover={"SIGTERM": [1]})
    results.store(path, failover={"SIGSTOP": [2]})
    assert results.measurements(results.load(path)) == RUNS
    assert results.load(path)["failover"] == {"SIGSTOP": [2]}
