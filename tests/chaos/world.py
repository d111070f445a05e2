"""One cluster under faults: its processes and the fault that holds each, its members and its network."""

import contextlib
import itertools
import random
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import hiredis
import redis

from tests.chaos.clients import ELECTION_S, PATIENCE_S, Connection, Record
from tests.chaos.firewall import Firewall
from tests.chaos.proxy import Proxy
from tests.chaos.results import Fault
from tests.integration.clocks import clock_from, set_clock
from tests.integration.cluster import REPOSITORY, Cluster, NodeProcess, Settings
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.support.processes import descendants_of, has_ended, workers_of

CUT_SOON: Final = {"compact_entries": 200, "keep_entries": 20}
BALLAST_KEY: Final = b"ballast:%d"
BALLAST_BYTES: Final = 5_000
SMALL_STORE: Final = {"state_write_buffer_bytes": 1 << 20, "block_cache_bytes": 1 << 20}
ROW_CACHE_BYTES: Final = (64 << 10, 128 << 10, 512 << 10)
"""Each node has one of these sizes, so that nodes evict different rows."""
COMPARE_S: Final = 20
ASK_S: Final = 20.0
WORKER_S: Final = 2.0
REPAIR_S: Final = 10.0
START_S: Final = 30.0
END_S: Final = 20.0
"""A node that is asked to stop transfers leadership, finishes, flushes and is gone by then."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What an operator wants of all rounds."""

    only: frozenset[str]
    """Names of the faults."""
    clients: int | None = None
    think_s: float | None = None
    """Without these two, each seed draws its own."""
    election_s: float = ELECTION_S
    """The election timeout. On a busy machine, a longer one lets a leader lead."""
    older: Path | None = None
    """The directory of another version of respraft, with which nodes begin."""
    earlier_jobs: int = 0
    """So many times a list grows past 4 KiB and is emptied before the clients begin."""
    slot_s: float = 1.0
    """Latencies are summed up for intervals of this length."""
    firewall: Firewall | None = None
    """None: this host cannot drop packets."""
    delay_s: float = 0.0
    """Of each link between nodes, in each direction."""
    is_group: bool = False
    """The cluster is a group of a sharded one. It has three nodes, and a proxy between them."""


class World:
    """What a seed has drawn, running."""

    def __init__(self, seed: int, directory: Path, plan: Plan, record: Record | None = None) -> None:
        """Draw nodes, limits, clocks and network. The groups of a sharded cluster share a `record`."""
        self.directory: Final = directory
        self.rng: Final = random.Random(seed)
        self.plan: Final = plan
        self.record: Final = record or Record(stall_s=4 * plan.election_s, slot_s=plan.slot_s)
        self.faults: Final[list[Fault]] = []
        self.said: Final[Counter[str]] = Counter()  # What administrators were told.
        self.over: Final = threading.Event()
        self.long_command_wanted: Final = threading.Event()
        """Makes a client send its next long command now."""
        draw = self.rng
        has_proxy = draw.random() < 0.7 or plan.is_group or plan.delay_s
        self.proxy: Final = Proxy(seed, plan.delay_s) if has_proxy else None
        raft: dict[str, int | str] = dict(CUT_SOON) if draw.random() < 0.6 else {}
        if draw.random() < 0.2:
            raft["read_mode"] = "lease"
        if plan.election_s != ELECTION_S:
            raft["election_timeout_ms"] = int(1000 * plan.election_s)
        self.size: Final = 3 if plan.is_group else draw.choice((3, 3, 5))
        clients, think_s = draw.choice((4, 8, 32)), draw.choice((0.002, 0.02, 0.05))
        self.clients: Final = plan.clients or clients
        self.think_s: Final = plan.think_s or think_s
        self.ballast: Final = draw.choice((400, 400, 3_000))
        """Keys of some KB. They do not fit into small caches. With many, a snapshot takes a while."""
        apart = draw.random() < 0.4
        self.clocks: Final = {
            number: directory / f"clock-{number}" for number in range(1, self.size + 1) if apart
        }
        """Files that say how far the clocks of nodes are ahead."""
        for file in self.clocks.values():
            set_clock(file, draw.choice((0, 2, 4)))
        small = seed % 5 < 4
        storage = dict(SMALL_STORE) if small else {}
        self.evicts: Final = small
        """Whether the row caches are small."""
        storage["compare_interval_s"] = COMPARE_S
        settings: Settings = {"raft": raft, "storage": storage}
        self.drawn: Final = (
            f"{self.size} nodes, {'a proxy between' if self.proxy else 'direct links'}, "
            f"{raft or 'default limits'}{', clocks apart' if apart else ''}, "
            f"{'small' if small else 'default'} caches, "
            f"{self.clients} clients that pause for up to {1000 * self.think_s:.0f} ms, "
            f"{self.ballast * BALLAST_BYTES >> 20} MiB of data"
        )
        self.cluster: Final = Cluster(
            directory,
            nodes=self.size,
            settings=settings,
            automatic_timers=True,
            environments={
                number: self._environment(number, plan.older) for number in range(1, self.size + 1)
            },
            between=(lambda node: self.proxy.open(node.peer_port)) if self.proxy else None,  # type: ignore[union-attr]
            group_of=plan.firewall.mark if plan.firewall else None,
        )
        self._row_caches: Final = {number: draw.choice(ROW_CACHE_BYTES) for number in self.cluster.nodes}
        for number in self.cluster.nodes:
            self.configure(number)
        self.evicted_bytes: Final[dict[int, int]] = {}
        """What row caches have evicted, by process."""
        self.damaged_ids: Final[set[int]] = set()
        self.damaged_lines: Final[dict[int, set[int]]] = defaultdict(set)
        """See `damaging`."""
        self.members: Final = set(self.cluster.nodes)  # By number; those that clients may go to.
        self.ids: Final = {number: number for number in self.cluster.nodes}  # What Raft calls them.
        self.membership: Final = threading.Lock()
        """Held by who changes the members, or has lost a member's disk."""
        self._busy: Final[set[int]] = set()  # Somebody is at them.
        self._hurt: Final[Counter[int]] = Counter()
        self._times_hurt: Final = itertools.count(1)
        self._last_hurt: Final[dict[int, int]] = {}
        self._lock: Final = threading.Lock()
        self._faults = 0  # Under way.
        self.last_fault = "start"
        self._well_since_s = time.monotonic()

    def _environment(self, number: int, older: Path | None = None) -> dict[str, str]:
        """Return the environment of a node: its clock, and the version of respraft if not this one."""
        environment = dict(clock_from(self.clocks[number])) if number in self.clocks else {}
        if older is not None:
            environment |= {"PYTHONPATH": str(older), "PYTHONSAFEPATH": "1"}
        return environment

    def configure(self, number: int, **storage: int) -> None:
        """Write the configuration of a node, with its row cache and these keys of [storage]."""
        if self.evicts:
            storage["row_cache_bytes"] = self._row_caches.get(number, min(ROW_CACHE_BYTES))
        self.cluster.configure(number, storage=storage)

    def count_evictions(self) -> None:
        """Note what the running nodes have evicted. A node forgets that when it ends."""
        for number in sorted(self.members - self._busy):
            with (
                contextlib.suppress(redis.RedisError, OSError),
                self.cluster.client(number, socket_timeout=2.0, socket_connect_timeout=2.0) as client,
            ):
                info = client.info()
                self.evicted_bytes[info["process_id"]] = info.get("row_cache_evicted_bytes", 0)

    # For clients.

    def serving(self) -> list[NodeProcess]:
        return [self.cluster.nodes[number] for number in sorted(self.members)]

    def disturbances(self, node: NodeProcess) -> int:
        if self._hurt[node.node_id]:
            return next(self._times_hurt)
        return self._last_hurt.get(node.node_id, 0)

    def well_for_s(self) -> float:
        """Return for how long nobody has been hurting anything."""
        return 0.0 if self._faults else time.monotonic() - self._well_since_s

    @contextmanager
    def holding_up(self) -> Iterator[None]:
        """Excuse that clients wait meanwhile."""
        with self._lock:
            self._faults += 1
        try:
            yield
        finally:
            with self._lock:
                self._well_since_s = time.monotonic()
                self._faults -= 1

    # For faults.

    @contextmanager
    def fault(self, name: str) -> Iterator[None]:
        """Something is not well meanwhile."""
        began_s = time.monotonic()
        self.note(f"{name} ...")
        try:
            with self.holding_up():
                self.last_fault = name
                yield
        finally:
            ended_s = time.monotonic()
            self.faults.append(Fault(name, began_s, ended_s))
            self.note(f"{name} is over after {ended_s - began_s:.1f} s")

    def await_long_command(self) -> None:
        """Ask for a long command, and wait until a worker has run for a moment. None may come."""
        self.long_command_wanted.set()
        ending_s = time.monotonic() + WORKER_S
        while not self._has_worker() and time.monotonic() < ending_s and not self.over.wait(0.005):
            pass
        self.pause(0, self.rng.choice((0.01, 0.1)))

    def _has_worker(self) -> bool:
        return any(node.process and node.alive and workers_of(node.process.pid) for node in self.serving())

    @contextmanager
    def claim(self, this: int | None = None, *, leader: bool = False, count: int = 1) -> Iterator[list[int]]:
        """Give some living members, or the leader, or this one, to one fault at a time; maybe none."""
        number = self.leader() if leader else this
        with self._lock:
            free = [each for each in sorted(self.members - self._busy) if self.cluster.nodes[each].alive]
            self.rng.shuffle(free)
            if number is not None and number in free:
                free = [number]
            wanted = free[:count] if this is None or number in free else []
            self._busy.update(wanted)
        try:
            yield wanted
        finally:
            with self._lock:
                self._busy.difference_update(wanted)

    @contextmanager
    def hurting(self, *numbers: int) -> Iterator[None]:
        """Excuse what clients of these nodes see meanwhile."""
        self.note(f"nodes {numbers}")
        for number in numbers:
            self._hurt[number] += 1
        try:
            yield
        finally:
            for number in numbers:
                self._last_hurt[number] = next(self._times_hurt)
                self._hurt[number] -= 1

    @contextmanager
    def damaging(self, number: int) -> Iterator[None]:
        """Excuse that a node differs from the others meanwhile. It gets another id afterwards."""
        self.damaged_ids.add(self.ids[number])
        first = self.cluster.log_text(number).count("\n")
        try:
            yield
        finally:
            self.damaged_lines[number].update(range(first, self.cluster.log_text(number).count("\n")))

    def stop(self, number: int) -> None:
        """SIGTERM, which ends within a time and well."""
        try:
            code = self.cluster.stop(number)
        except subprocess.TimeoutExpired:
            self.late(f"node {number} had not ended a minute after SIGTERM")
            self.cluster.kill(number)
            return
        if code:
            self.anomaly(f"node {number} ended on SIGTERM with {code}")

    def kill_for_good(self, number: int) -> None:
        """SIGKILL a node, and wait until its processes have ended, too. Then nothing changes its files."""
        children = descendants_of(self.cluster.pid(number))
        self.cluster.kill(number)
        self.eventually(lambda: all(map(has_ended, children)), END_S, f"the workers of node {number} end")

    def relaunch(self, *numbers: int) -> None:
        """Start nodes that were ended, and wait until they answer."""
        dead = [number for number in numbers if not self.cluster.nodes[number].alive]
        for number in dead:
            self.cluster.launch(number)
        for number in dead:
            node = self.cluster.nodes[number]
            # If it ends instead, `look_for_dead` says so.
            self.eventually(lambda: self.status(number) or not node.alive, START_S, f"node {number} answers")  # noqa: B023

    def upgrade(self, number: int) -> None:
        """Let a node start with this version of respraft from now on."""
        self.cluster.nodes[number].environment = self._environment(number)

    def writable(self, number: int) -> bool:
        """Whether a node takes a write."""
        name = "PUBLISH" if self.plan.is_group else "SET"  # A key may belong to another group.
        return self.ask(number, name, f"well:{number}", "yes") == "OK"

    def look_for_dead(self) -> None:
        """Nobody ends by himself. Who has is started again."""
        with self._lock:
            dead = [each for each in self.members - self._busy if not self.cluster.nodes[each].alive]
            self._busy.update(dead)
        for number in dead:
            process = self.cluster.nodes[number].process
            assert process is not None
            self.anomaly(f"node {number} ended by itself with {process.returncode}")
            with self.hurting(number):
                self.relaunch(number)
        with self._lock:
            self._busy.difference_update(dead)

    def leader(self) -> int | None:
        """Return the number of the leader as somebody sees it, if that is known."""
        for number in self.shuffled(self.members):
            status = self.status(number)
            if status and status["leader_id"] is not None:
                return next((each for each, id_ in self.ids.items() if id_ == status["leader_id"]), None)
        return None

    def status(self, number: int) -> dict[str, Any] | None:
        """RAFT.STATUS of a node, None if it does not answer soon."""
        node = self.cluster.nodes[number]
        if not node.alive or node.paused:
            return None
        try:
            with self.cluster.client(
                number, protocol=3, decode_responses=True, socket_timeout=2.0, socket_connect_timeout=2.0
            ) as client:
                status = client.execute_command("RAFT.STATUS")
        except redis.RedisError, OSError:
            return None
        assert isinstance(status, dict)
        self.ids[number] = status["node_id"]
        return status

    def ask(self, number: int, *words: object, timeout_s: float = ASK_S, what: str = "") -> str:
        """Give an administrator's command to a node; return what it said, an error's text included.

        `what` names the command in the summary, in place of its first words.
        """
        try:
            connection = Connection(self.cluster.nodes[number].client_port, timeout_s)
            try:
                connection.send([tuple(str(word).encode() for word in words)])
                reply = connection.receive()
            finally:
                connection.close()
        except OSError as error:
            return f"({type(error).__name__})"
        text = str(reply) if isinstance(reply, hiredis.ReplyError) else "OK"
        self.said[f"{what or ' '.join(map(str, words[:2]))}: {text}"] += 1
        return text

    def shuffled(self, numbers: set[int]) -> list[int]:
        chosen = sorted(numbers)
        self.rng.shuffle(chosen)
        return chosen

    def repair(self, number: int) -> None:
        """Run `respraft repair --rejoin` for a node that lost its disk, until some other node agrees."""
        others = [self.cluster.nodes[each] for each in self.members - {number}]
        contacts = [word for node in others for word in ("--contact", f"{LOOPBACK}:{node.client_port}")]
        config = self.cluster.nodes[number].directory / "respraft.toml"
        command = [sys.executable, "-m", "respraft", "repair", "--rejoin", "--config", str(config), *contacts]

        def repaired() -> bool:
            done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
            self.said[f"repair --rejoin: {done.stderr if done.returncode else 'OK'}"] += 1
            return not done.returncode

        self.eventually(repaired, REPAIR_S, f"`respraft repair` of node {number}")

    def is_voter(self, number: int) -> bool:
        """Whether a node is a member with a vote and no change is under way, by its own word."""
        status = self.status(number)
        return (
            status is not None
            and status["membership"] == "settled"
            and any(each["id"] == status["node_id"] and each["voter"] for each in status["members"])
        )

    @contextmanager
    def starving(self, count: int) -> Iterator[None]:
        """Have so many processes do nothing as fast as they can."""
        idlers = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(count)]
        try:
            yield
        finally:
            for idler in idlers:
                idler.kill()
                idler.wait()

    def joins(self, number: int, timeout_s: float) -> bool:
        """Have a newcomer join through whoever can be asked; False if it can't in this time."""
        ending_s = time.monotonic() + timeout_s
        said = ""
        while said != "OK" and time.monotonic() < ending_s:
            via = self.cluster.nodes[self.shuffled(self.members)[0]]
            said = self.ask(
                number, "RAFT.CLUSTER", "JOIN", f"{LOOPBACK}:{via.client_port}", timeout_s=timeout_s
            )
            if "Already cluster member" in said:  # It went on by itself.
                said = "OK" if self.eventually(lambda: self.is_voter(number), timeout_s, "a vote") else said
            self.rest(0.1, 0.5)
        if said != "OK":
            self.late(f"node {number} could not join within {timeout_s:.0f} s: {said}")
        return said == "OK" and self.status(number) is not None

    def newcomer(self) -> int:
        """Launch one more node, which belongs to nothing yet."""
        number = max(self.cluster.nodes) + 1
        self.cluster.newcomer(
            number, storage={"row_cache_bytes": min(ROW_CACHE_BYTES)} if self.evicts else {}
        )
        return number

    def anomaly(self, text: str) -> None:
        self.record.anomalies.append(text)

    def late(self, text: str) -> None:
        self.record.late.append(text)

    def note(self, text: str) -> None:
        """Write down what is done, beside the nodes' logs."""
        now_s = time.time()
        with (self.directory / "faults.txt").open("a") as file:
            file.write(f"{time.strftime('%T', time.localtime(now_s))}.{int(now_s % 1 * 1000):03} {text}\n")

    def pause(self, least_s: float, most_s: float) -> None:
        """Wait for a time between these, or until all is over."""
        self.over.wait(self.rng.uniform(least_s, most_s))

    def rest(self, least_s: float, most_s: float) -> None:
        """Wait for a time between these."""
        time.sleep(self.rng.uniform(least_s, most_s))

    def eventually(self, condition: Any, limit_s: float, what: str) -> bool:
        """Wait until this is true. It is late after `limit_s`. If it stays false, it is an anomaly."""
        began_s = time.monotonic()
        try:
            eventually(condition, limit_s + PATIENCE_S, what=what)
        except AssertionError as error:
            self.anomaly(str(error))
            return False
        if (waited_s := time.monotonic() - began_s) > limit_s:
            self.late(f"only after {waited_s:.1f} s, not {limit_s:.0f} s: {what}")
        return True

    def close(self) -> None:
        self.cluster.close()
        if self.proxy is not None:
            with contextlib.suppress(Exception):
                self.proxy.close()
