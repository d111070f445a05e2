"""One round: cause faults in a cluster while clients use it, then compare their replies with the data."""

import itertools
import os
import random
import threading
import time
from pathlib import Path
from typing import Final

from tests.chaos import check, faults, job_queue, ledger
from tests.chaos.clients import TOTAL, Record
from tests.chaos.crowd import Crowd
from tests.chaos.readiness import Watchers
from tests.chaos.results import Check, Latencies, Round
from tests.chaos.world import BALLAST_BYTES, BALLAST_KEY, Plan, World
from tests.integration.clocks import set_clock
from tests.integration.commands import address, respraft
from tests.simulation.all_types import DATABASES
from tests.simulation.linearizability import Operation

REST_S: Final = 3.0
"""Minimum pause between two faults, if there is one at a time. During the pause, clients must not wait."""
WELL_S: Final = 5.0
"""After the last fault, each node accepts a write within this time: one or two elections, and catching up."""
START_S: Final = 10.0
"""As above, for a node that had to be started."""
SAME_S: Final = 20.0
GREEN_S: Final = 30.0
"""For `respraft status`, which remembers refusals and slow writes for a while."""
FADED_S: Final = 5.0
"""After this time, every key with a TTL has expired, so that states can be read one after another. The
longest TTL is 2 s."""
COUNT_S: Final = 3.0
"""How often the evictions of the nodes are counted."""
RSS_BYTES_MAX: Final = 400 << 20


def run(seed: int, directory: Path, seconds: float, plan: Plan) -> Round:
    """Cause faults in one cluster for this time, and check everything."""
    world = World(seed, directory, plan)
    record = world.record
    print(f"seed {seed}: {world.drawn}", flush=True)
    result = Round(seed, world.drawn, time.monotonic(), anomalies=record.anomalies, late=record.late)
    try:
        world.cluster.start()
        load(world)
        crowd = Crowd(world, seed)
        result.began_s = time.monotonic()
        crowd.start()
        watchers = Watchers(world)
        hurt(world, seed, seconds, watchers)
        recover(world)
        name, failed, wrong = watchers.judge()
        result.checks.append(Check(name, failed, len(wrong)))
        record.anomalies += wrong
        crowd.finish()
        result.ended_s = time.monotonic()
        judge(world, crowd, result)
    except (AssertionError, OSError) as error:  # A node that never came back does not say what it has.
        world.anomaly(f"not all could be compared: {error}")
    finally:
        world.close()
        result.ended_s = result.ended_s or time.monotonic()
        result.load = os.getloadavg()[0]
        result.faults = world.faults
        result.waits_s = dict(record.waits_s)
        summarise(record, result)
    if record.anomalies:
        (directory / "history.txt").write_text(check.history(record), encoding="utf-8")
    return result


def summarise(record: Record, result: Round) -> None:
    """Put the numbers of operations and their latencies into the result."""
    result.operations = record.codes["ok"]
    if record.latencies_s:
        result.total = Latencies.of(list(itertools.chain.from_iterable(record.latencies_s.values())))
        result.by_slot = {slot: Latencies.of(taken) for slot, taken in record.latencies_s.items()}
        print(
            f"  {result.operations / result.seconds:.0f} operations a second, half of them within "
            f"{1000 * result.total.median_s:.0f} ms, 99 % within {1000 * result.total.p99_s:.0f} ms"
        )


def load(world: World) -> None:
    """Write data that makes the state large, before the first fault."""
    with world.cluster.client(1) as client, client.pipeline(transaction=False) as pipeline:
        for number in range(world.ballast):
            pipeline.set(BALLAST_KEY % number, world.rng.randbytes(BALLAST_BYTES))
        pipeline.execute()
    with check.asking(world.serving()[0]) as ask:
        job_queue.run_earlier_jobs(ask, world.plan.earlier_jobs)
        ask(b"CONFIG", b"SET", b"long-command-timeout", b"%d" % ledger.TIME_LIMIT_MS)


def hurt(world: World, seed: int, seconds: float, watchers: Watchers | None = None) -> None:
    """Cause faults until the round ends, one or several at a time."""
    chosen = [fault for fault in faults.possible(world) if fault.__name__ in world.plan.only]
    many = world.rng.choice((1, 1, 2))

    def nemesis(number: int) -> None:
        draw = random.Random(100 * seed + number)
        while not world.over.wait(draw.uniform(REST_S, 1.3 * REST_S) if many == 1 else draw.random() / 2):
            fault = draw.choice(chosen)
            if draw.random() < 0.4:
                world.await_long_command()
            try:
                with world.fault(fault.__name__):
                    fault(world)
            except Exception as error:
                world.anomaly(f"{fault.__name__}: {type(error).__name__}: {error}")

    threads = [threading.Thread(target=nemesis, args=(number,), daemon=True) for number in range(many)]
    for thread in threads:
        thread.start()
    ending_s = time.monotonic() + seconds
    counted_s = time.monotonic()
    while time.monotonic() < ending_s and not world.over.wait(0.2):
        world.look_for_dead()
        if watchers is not None:
            watchers.cover()
        if time.monotonic() - counted_s > COUNT_S:
            world.count_evictions()
            counted_s = time.monotonic()
    world.over.set()
    for thread in threads:
        world.eventually(lambda: not thread.is_alive(), faults.JOIN_S, "the last fault ends")  # noqa: B023


def recover(world: World) -> None:
    """After the last fault, wait until each node accepts writes."""
    if world.proxy is not None:
        world.proxy.heal(reset=False)
    started = [number for number in world.members if not world.cluster.nodes[number].alive]
    world.relaunch(*started)
    limit_s = START_S if started else WELL_S
    for number in sorted(world.members):
        world.eventually(lambda: world.writable(number), limit_s, f"node {number} takes writes")  # noqa: B023


def judge(world: World, crowd: Crowd, result: Round) -> None:
    """Check the data of all nodes and the replies, and stop the cluster as an operator does."""
    record, members = world.record, sorted(world.members)
    checked = result.checked
    world.eventually(lambda: same_place(world, members), SAME_S, "all nodes have applied the same")
    world.count_evictions()
    evicted_kib = sum(world.evicted_bytes.values()) >> 10
    result.checks.append(Check("KiB that row caches evicted while the clients worked", evicted_kib, 0))
    if world.evicts and not evicted_kib:
        world.late("no row cache has evicted anything, so the round says nothing about caches")
    with check.asking(world.serving()[0]) as ask:
        for name, count, wrong in crowd.judge(ask):
            checked(name, count, wrong)
    time.sleep(FADED_S)
    for database in (*DATABASES, 0):
        states = {number: check.contents(world.cluster.nodes[number], database) for number in members}
        first = states[members[0]]
        checked("All nodes have the same keys and values", len(first), check.differences(states))
    keys = judge_replies(record, first, result)
    most = max(world.cluster.rss_bytes(number) for number in members)
    if most > RSS_BYTES_MAX:
        world.anomaly(f"a node holds {most >> 20} MiB")
    judge_status(world, result)
    judge_logs(world, result)
    codes = ", ".join(f"{code} {count}" for code, count in record.codes.most_common())
    print(f"  {codes}; {keys}; {most >> 20} MiB")
    print(f"  {crowd.jobs_delivered} jobs of the queue; row caches evicted {evicted_kib} KiB")
    outcomes = ", ".join(f"{count} {outcome}" for outcome, count in sorted(crowd.ledger.outcomes.items()))
    print(f"  long commands: {outcomes}")
    for said, count in sorted(world.said.items()):
        if not said.endswith(": OK"):
            print(f"  said {count} times: {said}")


def judge_replies(record: Record, state: dict[bytes, object], result: Round) -> str:
    """Check the replies to plain commands against the data at the end. Return how many keys were judged."""
    checked = result.checked
    stamp = next(record.stamps)
    judged = {operation.key for operation in record.operations}
    last = [Operation((b"GET", key), stamp, None, stamp + 1, state.get(key)) for key in judged]  # type: ignore[arg-type]
    wrong, undecided = check.linearizable(record, last)
    checked("One order explains all replies about a key", len(record.operations), wrong)
    if undecided:
        result.checks.append(Check("Keys whose check took too long, so nobody knows", undecided, 0))
    total = state.get(TOTAL, b"0")
    assert isinstance(total, bytes)
    checked("Each acknowledged INCR counts once", int(total), check.counted_once(record, int(total)))
    checked("MSET is seen as a whole or not at all", len(record.pairs), check.pairs_agree(record))
    return f"{len(judged)} keys, {undecided} undecided"


def judge_status(world: World, result: Round, command: str = "status") -> None:
    """Set the clocks right, which ends the last fault, and check that a command finds no problem."""
    for file in world.clocks.values():
        set_clock(file, 0)
    said: list[str] = []

    def is_green() -> bool:
        ended = respraft(*command.split(), address(world.cluster, min(world.members)))
        said[:] = [ended.stdout + ended.stderr] if ended.returncode else []
        return not said

    world.eventually(is_green, GREEN_S, f"respraft {command} exits with 0")
    result.checked(f"respraft {command} finds no problem after the faults", 1, said)


def judge_logs(world: World, result: Round) -> None:
    """Stop the nodes as an operator does, and check what they have logged."""
    checked = result.checked
    for number in sorted(world.members):
        world.stop(number)
    logs = {number: check.ugly_lines(world.cluster.log_text(number)) for number in world.cluster.nodes}
    wrong = [f"node {number} logged:\n{lines}" for number, found in logs.items() for lines in found]
    checked("No log has an internal error", len(logs), wrong)
    wrong = [
        f"node {number} logged: {line}"
        for number in world.cluster.nodes
        for line in check.divergences(
            world.cluster.log_text(number), world.damaged_ids, world.damaged_lines[number]
        )[:2]
    ]
    checked("No node has differed from the others, unless a fault damaged its files", len(logs), wrong)


def same_place(world: World, members: list[int]) -> bool:
    """Whether all members have applied the same entries."""
    states = [world.status(number) for number in members]
    return len({state["applied_index"] if state else None for state in states}) == 1 and states[0] is not None
