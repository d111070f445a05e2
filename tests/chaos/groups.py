"""One round in a sharded cluster: each of two groups has faults of its own, and clients follow MOVED."""

import itertools
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Final

import hiredis

from respraft.cli.output import Failed
from respraft.cli.shard.groups import create
from respraft.keyspace.slots import slot_of
from respraft.net.client import Server, ServerFailed
from respraft.raft.message import NOBODY
from tests.chaos import check
from tests.chaos.clients import Client, Command, Connection, Record
from tests.chaos.proxy import FREE, Rule
from tests.chaos.results import Round
from tests.chaos.round import (
    SAME_S,
    hurt,
    judge_logs,
    judge_replies,
    judge_status,
    recover,
    same_place,
    summarise,
)
from tests.chaos.world import END_S, Plan, World
from tests.integration.cluster import NodeProcess
from tests.integration.ports import LOOPBACK

GROUPS: Final = (1, 2)
FAULTS: Final = frozenset(["kill", "terminate", "stop_and_go", "part", "flicker", "hand_over", "flush"])
CLIENTS: Final = 12
THINK_S: Final = 0.02
TAGS: Final = 4
"""Slots in which each generation has its keys."""
FADED_S: Final = 1.0
"""After this time, every key with a TTL has expired."""
BETWEEN_GROUPS: Final = [(NOBODY, NOBODY)]
"""For the proxy: links between groups have no node ids."""

_KEY: Final = re.compile(rb"[a-z]\d:(\d+)")


class Groups:
    """The `Places` of a sharded cluster."""

    def __init__(self, seed: int, directory: Path, plan: Plan) -> None:
        """Draw the groups. Nothing runs before `start`."""
        self.record: Final = Record(stall_s=4 * plan.election_s, slot_s=plan.slot_s)
        plan = replace(plan, only=FAULTS, is_group=True, firewall=None)
        self.worlds: Final[dict[int, World]] = {}
        for group in GROUPS:
            home = directory / f"group-{group}"
            home.mkdir()
            self.worlds[group] = World(10 * seed + group, home, plan, self.record)
        self.by_port: Final = {
            node.client_port: (world, node) for world in self.worlds.values() for node in world.serving()
        }

    def start(self) -> None:
        """Start all nodes, and form the sharded cluster."""
        for world, node in self.by_port.values():
            world.cluster.launch(node.node_id)
        for world in self.worlds.values():
            world.cluster.wait_ready()
        create([Server(host=LOOPBACK, port=each.serving()[0].client_port) for each in self.worlds.values()])

    @property
    def last_fault(self) -> str:
        return min(self.worlds.values(), key=World.well_for_s).last_fault

    def serving(self) -> list[NodeProcess]:
        return [node for _, node in self.by_port.values()]

    def disturbances(self, node: NodeProcess) -> int:
        return self.by_port[node.client_port][0].disturbances(node)

    def well_for_s(self) -> float:
        return min(world.well_for_s() for world in self.worlds.values())

    def answers(self, *words: bytes) -> list[object]:
        """Return the reply of each node to a command."""
        replies = []
        for node in self.serving():
            with check.asking(node) as ask:
                replies.append(ask(*words))
        return replies


class RedirectedClient(Client):
    """Keeps the keys of a command in one slot. After MOVED, it goes on with that slot at the named node."""

    def __init__(self, number: int, groups: Groups, seed: int, think_s: float) -> None:
        super().__init__(number, groups, groups.record, seed, think_s)
        self._groups = groups
        self._tag = 0
        self._named: NodeProcess | None = None

    def _choose(self) -> NodeProcess:
        named, self._named = self._named, None
        return named or super()._choose()

    def _bundle(self, connection: Connection) -> None:
        super()._bundle(connection)
        if self._named is not None:
            self._close()
        elif self._rng.random() < 0.1:
            self._tag = self._rng.randrange(TAGS)

    def _command(self) -> Command:
        """Values get the hash tag too, because DEL has one as its second key."""
        command = super()._command()
        if not (key := _KEY.fullmatch(command[1])):
            return command
        tag = b"{%b.%d}" % (key[1], self._tag)
        return tuple(word + tag if _KEY.fullmatch(word) or word[:1] == b"<" else word for word in command)

    def _executed(self, command: Command, reply: object) -> bool | None:
        code, *rest = str(reply).split() if isinstance(reply, hiredis.ReplyError) else [""]
        if code not in ("MOVED", "TRYAGAIN"):
            return super()._executed(command, reply)
        self._record.codes[code] += 1
        if code == "MOVED":
            assert self._node is not None
            world, self._named = self._groups.by_port[int(rest[1].rpartition(":")[2])]
            if int(rest[0]) != slot_of(command[1]) or self._node in world.serving():
                self._record.anomalies.append(f"{command!r} at port {self._node.client_port}: {reply}")
        return False


def groups_apart(world: World) -> None:
    """For up to 5 s, the other group of a sharded cluster cannot reach this one."""
    assert world.proxy is not None
    world.proxy.set(BETWEEN_GROUPS, world.rng.choice((Rule(held=True), Rule(refused=True))))
    world.pause(0.5, 5)
    world.proxy.set(BETWEEN_GROUPS, FREE, reset=world.rng.random() < 0.5)


def run(seed: int, directory: Path, seconds: float, plan: Plan) -> Round:
    """Cause faults in all groups for this time, and check everything."""
    groups = Groups(seed, directory, plan)
    record, worlds = groups.record, list(groups.worlds.values())
    count, think_s = plan.clients or CLIENTS, plan.think_s or THINK_S
    drawn = f"{len(worlds)} groups of 3 nodes, {count} clients that pause for up to {1000 * think_s:.0f} ms"
    print(f"seed {seed}: {drawn}", flush=True)
    result = Round(seed, drawn, time.monotonic(), anomalies=record.anomalies, late=record.late)
    clients = [RedirectedClient(number, groups, 1000 * seed + number, think_s) for number in range(count)]
    try:
        groups.start()
        result.began_s = time.monotonic()
        for client in clients:
            client.start()
        users = _hurt_all(worlds, seed, seconds)
        for client in clients:
            client.stop()
        worlds[0].eventually(lambda: not any(map(Client.is_alive, clients)), END_S, "clients get replies")
        result.ended_s = time.monotonic()
        _judge(groups, users, result)
    except (AssertionError, OSError, Failed, ServerFailed) as error:
        record.anomalies.append(f"not all could be compared: {error}")
    finally:
        for client in clients:
            client.stop()
        for world in worlds:
            world.over.set()
            world.close()
        result.ended_s = result.ended_s or time.monotonic()
        result.load = os.getloadavg()[0]
        result.faults = [fault for world in worlds for fault in world.faults]
        result.waits_s = dict(record.waits_s)
        summarise(record, result)
    if record.anomalies:
        (directory / "history.txt").write_text(check.history(record), encoding="utf-8")
    return result


def _hurt_all(worlds: list[World], seed: int, seconds: float) -> list[bytes]:
    """Cause faults in and between the groups, and repair them. Return the users whose creation succeeded."""
    users: list[bytes] = []
    numbers = itertools.count()

    def cut_off(world: World) -> None:
        while not world.over.wait(world.rng.uniform(3, 15)):
            with world.fault(groups_apart.__name__):
                groups_apart(world)

    def add_users(world: World) -> None:
        while not world.over.wait(0.5):
            name = f"user{next(numbers)}"
            if world.ask(world.shuffled(world.members)[0], "ACL", "SETUSER", name) == "OK":
                users.append(name.encode())

    with ThreadPoolExecutor(3 * len(worlds)) as threads:
        try:
            tasks = [threads.submit(hurt, each, 10 * seed + at, seconds) for at, each in enumerate(worlds)]
            tasks += [threads.submit(work, each) for each in worlds for work in (cut_off, add_users)]
            for task in tasks:
                task.result()
        finally:
            for world in worlds:
                world.over.set()
    for world in worlds:
        recover(world)
    return users


def _judge(groups: Groups, users: list[bytes], result: Round) -> None:
    """Check the map, the users and the data of all nodes, and the replies."""
    record, worlds = groups.record, list(groups.worlds.values())
    for words in ((b"CLUSTER", b"SLOTS"), (b"ACL", b"USERS")):
        what = f"all nodes give the same reply to {b' '.join(words).decode()}"
        worlds[0].eventually(lambda: len(set(map(repr, groups.answers(*words)))) == 1, SAME_S, what)  # noqa: B023
    lost = sorted(set(users).difference(groups.answers(b"ACL", b"USERS")[0]))  # type: ignore[arg-type]
    result.checked("All groups have each acknowledged user", len(users), [f"lost: {each!r}" for each in lost])
    time.sleep(FADED_S)
    data: dict[bytes, object] = {}
    for world in worlds:
        members = sorted(world.members)
        world.eventually(lambda: same_place(world, members), SAME_S, "all nodes have applied the same")  # noqa: B023
        states = {node.node_id: _strings(node) for node in world.serving()}
        own = states[members[0]]
        result.checked("All nodes have the same keys and values", len(own), check.differences(states))
        twice = [f"two groups have the key {key!r}" for key in own if key in data]
        result.checked("Each key is in one group", len(own), twice[:3])
        data |= own
    keys = judge_replies(record, data, result)
    for world in worlds:
        judge_status(world, result)
    judge_status(worlds[0], result, "shard status")
    for world in worlds:
        judge_logs(world, result)
    codes = ", ".join(f"{code} {count}" for code, count in record.codes.most_common())
    print(f"  {codes}; {keys}; {len(users)} users")


def _strings(node: NodeProcess) -> dict[bytes, object]:
    """Return the keys in a node's own state, with their values."""
    with check.asking(node) as ask:
        ask(b"READONLY")
        return {key: value for key in ask(b"KEYS", b"*") if (value := ask(b"GET", key)) is not None}
