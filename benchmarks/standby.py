"""What a learner at another site costs three voters, and how far it lags: `python -m benchmarks.standby`.

Three clusters take turns under the same SETs: without a learner, with a near one, and with a distant one. All
share this host's cores, so only the difference between the last two is due to distance.

The lag is the time from a write's reply until the learner has applied it. That is the age of the oldest
acknowledged write that the learner lacks, at its peak. It has turns of its own, because the probe costs time.

A relay can only stand in front of the learner, so the whole round trip lies on the way there. The voters
cannot tell. The learner gets everything half a round trip late, which is subtracted from its lag.
"""

import argparse
import re
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any, Final

import redis

from benchmarks import results
from benchmarks.machine import end_servers_on_sigterm
from benchmarks.peers import RespraftCluster
from benchmarks.relay import Relays
from benchmarks.table import markdown
from benchmarks.zones import SILENCE_S, Row, measure
from respraft.cli.inspection.bench import LoadFailed
from tests.integration.ports import LOOPBACK

ROUND_TRIP_MS: Final = 80.0
RATES: Final = (300, 2000, 0)
"""SETs a second. 0: as many as the connections can send."""

SECONDS: Final = 2.0
ROUNDS: Final = 3
POLL_S: Final = 0.002

LEARNER: Final = 4
NONE, NEAR, DISTANT = "none", "near", "distant"


@contextmanager
def _running(home: Path, learner: str, round_trip_ms: float) -> Iterator[RespraftCluster]:
    with ExitStack() as stack:
        peer, relays = RespraftCluster(), Relays(2 * round_trip_ms if learner == DISTANT else 0)
        stack.callback(relays.close)
        stack.callback(peer.stop)
        peer.start(home / learner)
        if learner != NONE:
            _add_learner(peer, relays)
        measure(peer, Row("SET", follower=False), 0.3)
        yield peer


def _add_learner(peer: RespraftCluster, relays: Relays) -> None:
    cluster = peer.cluster
    node = cluster.newcomer(LEARNER)
    cluster.stop(LEARNER)  # Its port was not known before.
    node.advertised_port = relays.open(node.peer_port)
    cluster.configure(LEARNER)
    cluster.launch(LEARNER)
    cluster.wait_listening(LEARNER)
    with cluster.client(cluster.leader()) as client:
        client.execute_command("RAFT.NODE", "ADD", LEARNER, f"{LOOPBACK}:{node.client_port}", "LEARNER")
    cluster.wait_ready(LEARNER)


def _probe(leader_port: int, learner_port: int, seconds: float) -> list[float]:
    """Return the seconds that each of some writes takes from its reply to the learner."""
    lags_s, end_s = [], time.perf_counter() + seconds
    with redis.Redis(LOOPBACK, leader_port) as leader, redis.Redis(LOOPBACK, learner_port) as learner:
        learner.execute_command("READONLY")
        while not lags_s or time.perf_counter() < end_s:
            count, replied_s = leader.incr("probe"), time.perf_counter()
            while int(learner.get("probe") or 0) < count:
                if time.perf_counter() > replied_s + SILENCE_S:
                    raise LoadFailed(f"the learner lags by more than {SILENCE_S:g} s")
                time.sleep(POLL_S)
            lags_s.append(time.perf_counter() - replied_s)
            time.sleep(10 * POLL_S)
    return lags_s


def _lag(peer: RespraftCluster, row: Row, seconds: float, late_ms: float) -> dict[str, float]:
    """Return the lag under a load, and what the leader's metric says in the middle of it, if it has one."""
    cluster = peer.cluster
    leader = cluster.leader()
    ports = [cluster.nodes[each].client_port for each in (leader, LEARNER)]
    with ProcessPoolExecutor(2) as pool:
        probe = pool.submit(_probe, *ports, seconds)
        page = pool.submit(_metrics, cluster.nodes[leader].http_port, seconds / 2)
        measure(peer, row, seconds)
        lags_ms = [max(0.0, 1000 * each - late_ms) for each in probe.result()]
        metric = re.search(r"^respraft_learner_lag_seconds\S* (\S+)", page.result(), re.MULTILINE)
    seen = {"lag_ms": median(lags_ms), "lag_ms_max": max(lags_ms)}
    return seen | ({"metric_ms": 1000 * float(metric[1])} if metric else {})


def _metrics(port: int, after_s: float) -> str:
    time.sleep(after_s)
    with closing(HTTPConnection(LOOPBACK, port, timeout=SILENCE_S)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()


def run(
    rates: Sequence[int], seconds: float, rounds: int, round_trip_ms: float = ROUND_TRIP_MS
) -> list[dict[str, Any]]:
    """Return the section of a result file: one cell for each turn."""
    cells = []
    with tempfile.TemporaryDirectory(prefix="respraft-bench-") as home, ExitStack() as stack:
        peers = {
            each: stack.enter_context(_running(Path(home), each, round_trip_ms))
            for each in (NONE, NEAR, DISTANT)
        }
        for rate, _, (learner, peer) in product(rates, range(rounds), peers.items()):
            row = Row("SET", follower=False, rate=rate)
            cell = {"rate": rate, "learner": learner, **measure(peer, row, seconds).as_dict()}
            if learner != NONE:
                cell |= _lag(peer, row, seconds, round_trip_ms / 2 if learner == DISTANT else 0)
            print(cell, file=sys.stderr)
            cells.append(cell)
    return cells


def table(cells: Sequence[dict[str, Any]]) -> str:
    """Return the medians of the turns. In brackets: as a multiple of the cluster without a learner."""

    def of(rate: int, learner: str, key: str) -> list[float]:
        return [c[key] for c in cells if (c["rate"], c["learner"]) == (rate, learner) and key in c]

    lines = [["learner", "load", "rps", "p50 ms", "p99 ms", "lag ms", "longest lag ms", "metric ms"]]
    for rate, learner in dict.fromkeys((cell["rate"], cell["learner"]) for cell in cells):
        line = [learner, str(rate or "full")]
        for key, digits in (("rps", 0), ("p50_ms", 1), ("p99_ms", 1)):
            value = median(of(rate, learner, key))
            line.append(f"{value:.{digits}f} ({value / median(of(rate, NONE, key)):.2f})")
        for key, summary in (("lag_ms", median), ("lag_ms_max", max), ("metric_ms", median)):
            values = of(rate, learner, key)
            line.append(f"{summary(values):.0f}" if values else "-")
        lines.append(line)
    return markdown(lines)


def main() -> None:
    """Measure what the command line asks for, and print it."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.standby", description=__doc__)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of each turn")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="turns of each cluster at each load")
    parser.add_argument("--round-trip-ms", type=float, default=ROUND_TRIP_MS, help="to the distant learner")
    parser.add_argument("--json", type=Path, help="also write the figures to this file")
    options = parser.parse_args()
    end_servers_on_sigterm()
    cells = run(RATES, options.seconds, options.rounds, options.round_trip_ms)
    results.store(options.json, standby=cells)
    print(table(cells))


if __name__ == "__main__":
    main()
