"""The faults of a cluster. Each function causes a fault, waits, and repairs it. Faults can overlap.

The docstrings of the faults stand in the report.
"""

import contextlib
import itertools
import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from respraft.storage.log_payloads import PAYLOAD_BYTES_MIN
from tests.chaos import firewall
from tests.chaos.clients import PATIENCE_S
from tests.chaos.ledger import RUNAWAY
from tests.chaos.proxy import FREE, Rule
from tests.chaos.world import END_S, World
from tests.integration.clocks import set_clock
from tests.integration.injection import hanging, injected
from tests.support.processes import fork_servers_of, workers_of

Fault = Callable[[World], None]

JOIN_S: Final = 60.0
ROOM_S: Final = 10.0
"""When a disk has room again, nodes take writes within this time."""
RETRANSMIT_S: Final = 3.0
"""After so long, TCP has sent lost packets again, or the node has replaced the connection."""
ALL_OF_A_DISK: Final = 1 << 40


def kill(world: World) -> None:
    """One node, the leader or all nodes are killed with SIGKILL, and started again."""
    draw = world.rng.random()
    with (
        world.claim(leader=draw < 0.4, count=world.size if draw > 0.8 else 1) as chosen,
        world.hurting(*chosen),
    ):
        world.cluster.kill(*chosen)
        world.pause(0, 2)
        world.relaunch(*chosen)


def terminate(world: World) -> None:
    """A node is stopped with SIGTERM, and started again."""
    with world.claim(leader=world.rng.random() < 0.5) as chosen, world.hurting(*chosen):
        for number in chosen:
            world.stop(number)
            world.pause(0, 1)
            world.relaunch(number)
            world.pause(0.5, 1)


def stop_and_go(world: World) -> None:
    """One or two nodes are paused (SIGSTOP) for up to 3 s, once or several times."""
    with (
        world.claim(leader=world.rng.random() < 0.5, count=world.rng.choice((1, 1, 2))) as chosen,
        world.hurting(*chosen),
    ):
        longest = world.rng.choice((0.05, 0.6, 3.0))
        for _ in range(world.rng.choice((1, 1, 8))):
            for number in chosen:
                world.cluster.pause(number)
            world.pause(longest / 4, longest)
            for number in chosen:
                world.cluster.resume(number)
            world.pause(0, 0.2)


def part(world: World) -> None:
    """Some nodes cannot reach others, in one or both directions, or only slowly."""
    assert world.proxy is not None
    ids = world.shuffled({world.ids[number] for number in world.members})
    leader = world.leader()
    if leader is not None and world.rng.random() < 0.5:  # More often than not it is about the leader.
        ids.sort(key=lambda id_: id_ != world.ids[leader])
    some = ids[: world.rng.randint(1, len(ids) // 2)]
    rest = [id_ for id_ in ids if id_ not in some]
    out, back = list(itertools.product(some, rest)), list(itertools.product(rest, some))
    everybody = list(itertools.permutations(ids, 2))
    any_shape = [pair for pair in everybody if world.rng.random() < 0.4]  # For example a ring.
    pairs = world.rng.choice((out, back, out + back, out + back, everybody, any_shape, any_shape))
    slow = Rule(delay_s=world.rng.choice((0.01, 0.1, 0.3)), jitter_s=world.rng.choice((0, 0.2)))
    rule = world.rng.choice((Rule(held=True), Rule(held=True), Rule(refused=True), slow))
    # Who is cut off answers late, or not in time.
    world.note(f"{sorted(set(pairs))}: {rule}")
    with world.hurting(*world.members) if rule.held or rule.refused else contextlib.nullcontext():
        for _ in range(world.rng.choice((1, 1, 5))):
            world.proxy.set(pairs, rule, reset=world.rng.random() < 0.3)
            world.pause(0.1, 3)
            world.proxy.heal(reset=world.rng.random() < 0.5)
            world.pause(0, 0.3)


def flicker(world: World) -> None:
    """Single connections between nodes end, so that some messages are lost."""
    assert world.proxy is not None
    ids = [world.ids[number] for number in sorted(world.members)]
    least_s = world.rng.choice((0.005, 0.05, 0.3))
    for _ in range(world.rng.randint(1, 30)):
        world.proxy.set([tuple(world.rng.sample(ids, 2))], FREE, reset=True)  # type: ignore[list-item]
        world.pause(least_s, 3 * least_s)


def one_way(world: World) -> None:
    """For up to 10 s, all packets from or to a node are dropped, while those in the other direction pass."""
    _drop(world, firewall.ALL)


def lossy(world: World) -> None:
    """For up to 10 s, a node loses up to 60 % of its packets in one direction."""
    _drop(world, firewall.some(world.rng.choice((0.05, 0.3, 0.6))))


def small_packets(world: World) -> None:
    """For up to 10 s, only small packets pass from or to a node."""
    _drop(world, firewall.LARGE)


def _drop(world: World, match: str) -> None:
    """Drop packets between a node and one or all others, for long enough that it must turn unready."""
    assert world.plan.firewall is not None
    numbers, leader = world.shuffled(world.members), world.leader()
    if world.rng.random() < 0.5:
        numbers.sort(key=lambda number: number != leader)
    node, *others = [world.cluster.nodes[number] for number in numbers]
    if world.rng.random() < 0.3:
        others = [min(others, key=lambda other: other.node_id != leader)]
    is_outward = world.rng.random() < 0.5
    pairs = [(node, other) if is_outward else (other, node) for other in others]
    world.note(f"{[(source.node_id, target.node_id) for source, target in pairs]}: drop {match or 'all'}")
    with world.hurting(*numbers):
        with world.plan.firewall.dropping(pairs, match):
            world.pause(7, 10)
        world.rest(RETRANSMIT_S, RETRANSMIT_S)


def slow_disk(world: World) -> None:
    """Each fdatasync of a node takes up to 0.4 s longer."""
    with world.claim(leader=world.rng.random() < 0.5) as chosen, contextlib.ExitStack() as stack:
        delay_us = world.rng.choice((5_000, 50_000, 400_000))
        stack.enter_context(world.hurting(*chosen))
        for number in chosen:
            pid = world.cluster.pid(number)
            stack.enter_context(injected(pid, f"fdatasync:delay_enter={delay_us}"))
        world.pause(1, 4)


def hanging_disk(world: World) -> None:
    """No fdatasync of a node returns for up to 6 s."""
    with world.claim(leader=world.rng.random() < 0.5) as chosen, world.hurting(*chosen):
        for number in chosen:
            with hanging(world.cluster.pid(number)):
                world.pause(1, 6)
            world.pause(2, 2)  # It refuses clients until it trusts its disk again.


def broken_disk(world: World) -> None:
    """An fdatasync fails. The node must end, and is started again."""
    with world.claim() as chosen, world.hurting(*chosen):
        for number in chosen:
            _end_by(world, number, "fdatasync:error=EIO:when=1")


def full_disk(world: World) -> None:
    """The disk has no room for a write to the log. The node must end, and is started again."""
    with world.claim() as chosen, world.hurting(*chosen):
        for number in chosen:
            logs = (world.cluster.nodes[number].data / "raft").glob("*.log")
            newest = max(logs, key=lambda path: path.stat().st_mtime_ns)
            _end_by(world, number, "write:error=ENOSPC:when=1", newest)


def failed_payload(world: World) -> None:
    """A write to a payload file fails. The node must end, and is started again."""
    with world.claim() as chosen, world.hurting(*chosen):
        for number in chosen:
            key = world.rng.randbytes(PAYLOAD_BYTES_MIN).hex()
            write = partial(world.ask, number, "DEL", key, what="DEL of a long key")
            write()
            newest = max((world.cluster.nodes[number].data / "raft").glob("*.payloads"), default=None)
            if newest is not None:
                error = world.rng.choice(("ENOSPC", "EIO"))
                _end_by(world, number, f"writev:error={error}:when=1", newest, write)


def _end_by(
    world: World, number: int, what: str, path: Path | None = None, cause: Callable[[], object] = lambda: None
) -> None:
    """Make a system call fail, after which a node must end. `cause` leads to such a call."""
    with contextlib.suppress(AssertionError), injected(world.cluster.pid(number), what, path):
        cause()
        try:
            code = world.cluster.wait(number, END_S)
        except subprocess.TimeoutExpired:  # It has not written, perhaps because nobody leads.
            world.cluster.kill(number)
        else:
            if code != os.EX_IOERR:
                world.anomaly(f"node {number} ended with {code} after {what}")
    world.relaunch(number)


def little_room(world: World) -> None:
    """A disk is nearly full, so that all nodes refuse commands that add data for some seconds."""
    with world.claim() as chosen:
        for number in chosen:
            with world.hurting(number):
                for settings in ({"free_bytes_min": ALL_OF_A_DISK, "free_bytes_warn": ALL_OF_A_DISK}, {}):
                    world.stop(number)
                    world.configure(number, **settings)
                    world.relaunch(number)
                    world.pause(1, 4)
            world.eventually(lambda: world.writable(number), ROOM_S, f"node {number} has room")  # noqa: B023


def lost_disk(world: World) -> None:
    """A node loses all its data, and joins the cluster again."""
    with _one_to_replace(world) as chosen:
        for number in chosen:
            world.kill_for_good(number)
            world.cluster.wipe(number)


def flipped_bit(world: World) -> None:
    """A bit in a file of a node changes. The node serves clients if it can start, and is then replaced."""
    with _one_to_replace(world) as chosen:
        for number in chosen:
            world.kill_for_good(number)
            files = [path for path in world.cluster.nodes[number].data.rglob("*") if path.is_file()]
            path = world.rng.choice(sorted(path for path in files if path.stat().st_size))
            place = world.rng.randrange(path.stat().st_size)
            world.note(f"flips a bit of byte {place} in {path}")
            with path.open("r+b") as file:
                file.seek(place)
                [byte] = file.read(1)
                file.seek(place)
                file.write(bytes([byte ^ 1 << world.rng.randrange(8)]))
            with world.damaging(number):
                world.cluster.launch(number)
                world.pause(2, 6)
                if world.cluster.nodes[number].alive:
                    world.kill_for_good(number)
                    world.cluster.wipe(number)
                else:
                    world.note(f"node {number} refuses to start")


@contextlib.contextmanager
def _one_to_replace(world: World) -> Iterator[list[int]]:
    """Give a node whose data may be damaged. Afterwards it joins the cluster as a new member."""
    with world.membership, world.claim() as free:
        chosen = [each for each in free if each <= world.size and world.is_voter(each)]
        with world.hurting(*chosen):
            yield chosen
            for number in chosen:
                world.repair(number)
                world.relaunch(number)
                # It may need others that are hurt just now. Nobody else loses a disk before it is back.
                what = f"node {number} is a voter again"
                if not world.eventually(lambda: world.is_voter(number), JOIN_S, what):  # noqa: B023
                    world.over.set()  # With another lost disk, there could be no majority for ever.


def restart_all(world: World) -> None:
    """All nodes are restarted one after the other, and upgraded if they run another version."""
    for number in sorted(world.members):
        with world.claim(number) as chosen:
            for each in chosen:
                with world.hurting(each):
                    world.stop(each)
                    world.upgrade(each)
                    world.relaunch(each)
                world.eventually(lambda: world.writable(number), JOIN_S, f"node {number} takes writes")  # noqa: B023


def clock_jump(world: World) -> None:
    """The wall clock of one node, of two or of all jumps by up to an hour, and back."""
    seconds = world.rng.choice((-3600, -10, 10, 60, 3600))
    for number in world.rng.sample(sorted(world.clocks), world.rng.choice((1, 2, len(world.clocks)))):
        set_clock(world.clocks[number], seconds)
    world.pause(2, 8)
    for file in world.clocks.values():
        set_clock(file, world.rng.choice((0, 2, 4)))


def grow_and_shrink(world: World) -> None:
    """A new node joins the cluster. Sometimes another one is removed."""
    with world.membership:
        number = world.newcomer()
        with world.hurting(number):
            if not world.joins(number, JOIN_S):
                world.cluster.kill(number)
                return
        world.members.add(number)
        if len(world.members) > world.size + 1 or world.rng.random() < 0.6:
            with world.claim() as chosen:
                for victim in chosen:
                    remove(world, victim)


def remove(world: World, victim: int) -> None:
    """Take a node out of the cluster for good."""
    with world.hurting(victim):
        world.members.discard(victim)
        ending_s = time.monotonic() + JOIN_S
        while time.monotonic() < ending_s:
            via = world.shuffled(world.members)[0]
            said = world.ask(via, "RAFT.NODE", "REMOVE", world.ids[victim])
            if said == "OK" or "does not exist" in said:
                world.cluster.kill(victim)
                return
            world.rest(0.3, 0.5)
        world.late(f"node {victim} could not be removed within {JOIN_S:.0f} s: {said}")


def move(world: World) -> None:
    """A node is stopped, and starts again at other addresses."""
    with world.membership, world.claim() as chosen:
        for number in chosen:
            with world.hurting(number):
                world.stop(number)
                world.cluster.move(number)
                world.relaunch(number)
                node = world.cluster.nodes[number]
                peer = f"127.0.0.1:{node.advertised_port or node.peer_port}"
                client = f"127.0.0.1:{node.client_port}"
                ending_s = time.monotonic() + JOIN_S
                said = ""
                while said != "OK" and time.monotonic() < ending_s:
                    via = world.shuffled(world.members - {number})[0]
                    said = world.ask(via, "RAFT.NODE", "MOVE", world.ids[number], peer, client)
                    world.rest(0.1, 0.5)
                if said != "OK":
                    world.late(f"node {number} could not be moved within {JOIN_S:.0f} s: {said}")


def starve(world: World) -> None:
    """Up to 12 other processes use the processors for some seconds."""
    with world.starving(world.rng.choice((4, 12))):
        world.pause(1, 5)


def hand_over(world: World) -> None:
    """Leadership is transferred up to 15 times in a row."""
    for _ in range(world.rng.randint(1, 15)):
        number = world.shuffled(world.members)[0]
        to = [world.ids[world.shuffled(world.members)[0]]] if world.rng.random() < 0.5 else []
        world.ask(number, "RAFT.TRANSFER_LEADER", *to)
        world.pause(0, 0.3)


def flush(world: World) -> None:
    """All nodes write their state to disk, and delete the log before it."""
    for number in world.shuffled(world.members):
        world.ask(number, "RAFT.SNAPSHOT", "NOW")


def kill_workers(world: World) -> None:
    """Workers of one node, the leader or all nodes are killed with SIGKILL, or their fork servers are."""
    draw = world.rng.random()
    with world.claim(leader=draw < 0.4, count=world.size if draw > 0.7 else 1) as chosen:
        nodes = [world.cluster.pid(number) for number in chosen]
        for _ in range(world.rng.randint(1, 3)):
            find = world.rng.choice((workers_of, workers_of, fork_servers_of))
            world.await_long_command()
            for _ in range(world.rng.choice((1, 1, 50))):  # Also those that replace them.
                for pid in itertools.chain.from_iterable(map(find, nodes)):
                    world.note(f"kills process {pid}, found by {find.__name__}")
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                world.pause(0.01, 0.05)
            world.pause(0.5, 1)


def runaway(world: World) -> None:
    """A script writes, and then loops for up to 7 s. SCRIPT KILL on any node ends it."""

    def send() -> None:
        words = [word.decode() for word in RUNAWAY]
        if (
            world.ask(world.shuffled(world.members)[0], *words, timeout_s=PATIENCE_S, what="a runaway")
            == "OK"
        ):
            world.anomaly("a script that never ends has replied without an error")

    script = threading.Thread(target=send, daemon=True)
    script.start()
    script.join(world.rng.choice((0, 0.3, 1, 7)))
    while script.is_alive():
        world.ask(world.shuffled(world.members)[0], "SCRIPT", "KILL")
        script.join(0.3)


OF_PACKETS: Final[tuple[Fault, ...]] = (one_way, lossy, small_packets)

FAULTS: Final[tuple[Fault, ...]] = (
    *(kill, kill, terminate, stop_and_go, stop_and_go),
    *(hand_over, flush, lost_disk, flipped_bit, grow_and_shrink, move, starve, little_room, restart_all),
    *(part, part, flicker, clock_jump),
    *OF_PACKETS,
    *(slow_disk, slow_disk, hanging_disk, broken_disk, full_disk, failed_payload),
    *(kill_workers, kill_workers, runaway),
)
"""Frequent faults are there several times."""


def possible(world: World) -> list[Fault]:
    """Return what can be done to a cluster, and on this machine."""
    impossible: set[Fault] = set()
    if world.proxy is None:
        impossible |= {part, flicker}
    if world.plan.firewall is None:
        impossible.update(OF_PACKETS)
    if not world.clocks:
        impossible.add(clock_jump)
    if shutil.which("strace") is None:
        impossible |= {slow_disk, hanging_disk, broken_disk, full_disk, failed_payload}
    return [fault for fault in FAULTS if fault not in impossible]
