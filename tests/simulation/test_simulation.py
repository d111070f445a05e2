"""Runs a fixed set of seeds, and checks that a seed always gives the same trace in any process.

CI also runs more seeds with `make sim`.
"""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.simulation import habits, sizes
from tests.simulation.bad_entries import BadEntrySimulation
from tests.simulation.faults import WITHOUT_NEWER
from tests.simulation.mutations_states import RESUMES
from tests.simulation.simulation import Simulation, run_seed

SEEDS: Final = (
    range(3),
    pytest.param(range(3, 16), marks=pytest.mark.slow),
    pytest.param(range(16, 28), marks=pytest.mark.slow),
)

SEEDS_THAT_FAILED: Final = (
    88,  # After a restart of all voters the log's time begins anew. The checker must allow this.
    2149,  # A follower kept an earlier leader's time, so the log's time jumped when it became leader.
    2420,  # Many unknown outcomes made the search too long. The order of the log now guides it.
    # A new member got 1,400 entries, one or two at a time. The time limit was too short.
    pytest.param(106603, marks=pytest.mark.slow),
    300183,  # Three learners had the same problem, with one append of 200 bytes in flight and 8 ms of delay.
    300102,  # A removal was committed after the simulator had listed the members that must answer.
    76,  # The log was compacted while a snapshot was installed, and the leader waited for its receiver.
    192,  # The same, and the receiver's confirmation was lost.
    70927,  # A voter crashed and repeated its vote, but no longer knew the log's time.
    3761,  # The search tried a read that found a faded key last, after all writes.
    1032,  # A new leader had counted the log's time with a fast clock during a pause.
    1670,  # A resting node gave a blocked client the time of its last turn, unlike a real server.
)


@pytest.mark.parametrize("seeds", SEEDS, ids=str)
def test_simulated_clusters_pass_all_checks(seeds: range) -> None:
    commands = entries = lives = 0
    for seed in seeds:
        result = run_seed(seed)
        assert result.passed, (
            f"seed {seed}: {result.failure or result.undecided}\n{_last(result.last_events)}"
        )
        commands += result.commands
        entries += result.entries
        lives += result.lives
    # If too few commands succeed, the checkers cannot find errors.
    assert commands > 150 * len(seeds)
    assert entries > 40 * len(seeds)
    assert lives > 3 * len(seeds)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS_THAT_FAILED)
def test_a_seed_that_found_a_bug_passes(seed: int) -> None:
    result = run_seed(seed, overrides=WITHOUT_NEWER)
    assert result.passed, f"{result.failure or result.undecided}\n{_last(result.last_events)}"


@pytest.mark.slow
def test_snapshots_resume_with_other_sources_and_damaged_files() -> None:
    wanted = {"after a lost connection", "after a restart", "from another node", "with another snapshot"}
    wanted |= {"damaged files", "blocks vouched for", "blocks that differ", "given up"}
    for seed in range(60):
        result = run_seed(seed, overrides=RESUMES)
        assert result.passed, f"seed {seed}: {result.failure or result.undecided}"
        if not (wanted := wanted - set(result.resumes)):
            break
    assert not wanted


@pytest.mark.slow
def test_a_power_failure_inside_a_command_is_no_internal_error() -> None:
    """In this run, it strikes while a read waits for the disk and sends keepalives."""
    result = run_seed(133)
    assert result.passed, result.failure


@pytest.mark.slow
def test_a_cluster_that_retries_have_overloaded_serves_when_they_pause(caplog, monkeypatch) -> None:
    """This run also has a ruling on a bad entry, which no later announcement may contradict."""
    _without_draws_for_large_data(monkeypatch)
    result = run_seed(484, overrides={"holds": 0.0, "state_bytes": 0}, kind=BadEntrySimulation)
    assert result.passed, result.failure
    assert "entry 9 (expiry) has stopped all nodes, and was dropped" in caplog.text
    assert "entry 9 (expiry) has stopped some nodes" not in caplog.text


@pytest.mark.slow
def test_a_leader_continues_the_time_from_before_a_term_that_slow_heartbeats_have_set_back() -> None:
    result = run_seed(60, ticks=200)
    assert result.passed, result.failure


@pytest.mark.slow
def test_a_leader_learns_no_time_from_a_rival_that_refuses_its_vote() -> None:
    result = run_seed(700354, ticks=500, overrides={"holds": 0.0})
    assert result.passed, result.failure


@pytest.mark.slow
def test_the_same_seed_gives_the_same_trace() -> None:
    first = Simulation(8123, keep_trace=None).run()
    again = Simulation(8123, keep_trace=None).run()
    assert first.last_events == again.last_events
    assert Simulation(8124).run().trace_digest != first.trace_digest
    for hash_seed in ("1", "2"):
        assert _digest_in_another_process(8123, hash_seed) == first.trace_digest


def _without_draws_for_large_data(monkeypatch) -> None:
    """Give each life the habits that it has without the sizes of retention and of cold rows."""
    names = "MARGIN_ENTRIES|LAG_BYTES|STRIDE|READ_FETCHES|FETCH_ROWS|COLD_PAGES|LOOKUPS_PER|thread.KEYS_AT"
    table = {line: choices for line, choices in sizes.BY_NODE.items() if not re.search(names, line)}
    monkeypatch.setattr(sizes, "BY_NODE", table)
    monkeypatch.setattr(habits, "_draw_cold", lambda _: 0.0)


def _digest_in_another_process(seed: int, hash_seed: str) -> str:
    code = f"from tests.simulation.simulation import Simulation; print(Simulation({seed}).run().trace_digest)"
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    command = [sys.executable, "-c", code]
    root = Path(__file__).parents[2]
    run = subprocess.run(command, capture_output=True, text=True, check=True, cwd=root, env=environment)
    return run.stdout.strip()


def _last(events: list[str]) -> str:
    return "\n".join(events[-30:])
