"""The accidents of a seed, and the promises of the nodes."""

import asyncio
import contextlib
import os
import random
import shutil
import tempfile
from collections import Counter
from collections.abc import Coroutine, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

import msgspec

from respraft.bootstrap import arrival, client_port, facts, inquiry, joining, running_cluster, succession
from respraft.bootstrap.client_port import CannotConnect, LoginRefused
from respraft.bootstrap.decision import Act
from respraft.bootstrap.facts import is_at_home
from respraft.config import Config
from respraft.peer.handshake import NONCE_BYTES, Dialing
from respraft.peer.interface import Introduction
from respraft.proxy import wire
from respraft.raft.configuration import Configuration, Member, Recovery
from respraft.status.node_view import NodeView
from respraft.storage.rejoin import REJOIN_NOTE, YIELDED_NOTE
from tests.simulation.belonging import hosts
from tests.simulation.belonging.hosts import Disk, Host, Process, VirtualLoop, client_of
from tests.simulation.belonging.old_sites import OldSites
from tests.simulation.belonging.proxies import SimulatedProxy
from tests.simulation.simulation import TICKS, Result
from tests.simulation.trace import LINES_KEPT, Trace

HOSTS: Final = 5
ACCIDENTS: Final = 14
TICK_S: Final = 0.1

PATIENCE_S: Final = 12.0
"""How long a wrong state may last. A look takes up to 3 s, and so does the pause before the next one."""

IMPOSTOR: Final = 9
"""The host of a local user who has neither the password nor the secret."""


class BelongingSimulation:
    def __init__(
        self,
        seed: int,
        *,
        ticks: int = TICKS,
        keep_trace: int | None = LINES_KEPT,
        overrides: Mapping[str, Any] | None = None,
    ) -> None:
        self.seed, self.rng, self.trace = seed, random.Random(seed), Trace(keep=keep_trace)
        self.secret = hosts.SECRET * (seed % 4 < 2)
        self.password = hosts.PASSWORD * (seed % 4 in (1, 2))
        self.is_default_off = False
        self.counts: Counter[str] = Counter()
        self.hosts: list[Host] = []
        self.grown: set[int] = set()
        """The clusters that have had several members."""
        self.old_sites = OldSites(self)
        self._parents: dict[int, int] = {}
        self._proxies: list[SimulatedProxy] = []
        self._backups: list[Disk] = []
        self._wrong_s: dict[str, float] = {}
        self._failure: BaseException | None = None
        self._disks = 0
        self._is_busy = True  # Whether the applications write.

    def settings(self) -> str:
        return f"secret {self.secret!r}, password {self.password!r}, default off: {self.is_default_off}"

    def run(self) -> Result:
        result = Result(self.seed, " --belonging", belonging=self.counts)
        with tempfile.TemporaryDirectory() as self._home, asyncio.Runner(loop_factory=VirtualLoop) as runner:
            self.loop = runner.get_loop()
            self.loop.set_exception_handler(lambda _loop, context: self._fail(context.get("exception")))
            with self._without_a_host():
                runner.run(self._main())
                for host in self.hosts:
                    self.stop(host)
        if self._failure is not None:
            result.failure = f"seed {self.seed}: {type(self._failure).__name__}: {self._failure}"
        result.trace_digest, result.last_events = self.trace.digest(), list(self.trace.lines)
        result.commands = self.counts["proxied writes"]
        return result

    # -- For hosts and proxies -------------------------------------------------------------------------

    def say(self, text: str) -> None:
        self.trace.say(round(self.loop.time() * 1e6), text)

    def note(self, kind: str, text: str) -> None:
        self.counts[kind] += 1
        self.say(text)

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = self.loop.create_task(work)
        task.add_done_callback(lambda _: task.cancelled() or self._fail(task.exception()))
        return task

    def wall_s(self) -> float:
        return 1e9 + self.loop.time()

    def config_of(self, host: Host) -> Config:
        return hosts.config_of(host, secret=self.secret, password=self.password)

    def host_at(self, address: str) -> Host:
        return self.hosts[int(address.split(":", maxsplit=1)[0].rpartition(".")[2]) - 1]

    def reach(self, source: Host | None, address: str) -> Process | None:
        host = self.host_at(address)
        is_cut = host is not source and (host.is_cut or (source is not None and source.is_cut))
        return host.process if host.process and host.process.listens and not is_cut else None

    def descends(self, origin: int, ancestor: int) -> bool:
        while origin in self._parents:
            if (origin := self._parents[origin]) == ancestor:
                return True
        return False

    def start(self, host: Host) -> None:
        if host.process is not None:
            return
        if (yielded := YIELDED_NOTE.read(host.disk.path)) is not None and yielded.rejoins:
            assert not host.disk.writes, f"h{host.number} gives up its writes"
            self.note("rejoined", f"h{host.number} sets its data aside")
            hosts.repair(host, self._new_disk())
        elif (host.disk.path / "removed").exists():
            assert not host.disk.writes, f"h{host.number} gives up its writes"
            assert host.disk.is_lone_founder, f"h{host.number} starts empty, although it is no lone founder"
            self.note("joined late", f"h{host.number} sets its empty cluster aside")
            host.disk = self._new_disk()
        self.say(f"h{host.number} starts with cluster {host.disk.origin}, and joins at {host.join}")
        host.process = Process(self, host)

    def stop(self, host: Host) -> None:
        if host.process is not None:
            self.say(f"h{host.number} stops")
            host.process.kill()

    def yielded(self, node: Process) -> None:
        if YIELDED_NOTE.read(node.disk.path) is not None:  # In an earlier life.
            return
        self.note("yielded", f"h{node.host.number} stops serving")
        others = [each.disk for each in self.hosts if each is not node.host]
        if any(each.origin == node.disk.origin and each.changes > node.disk.changes for each in others):
            return  # It is an old copy.
        may_yield = node.disk.is_lone_founder or node.guard.awaits_init
        assert may_yield, f"h{node.host.number} yields, although it is no lone founder"
        is_told = node.host.join and not node.disk.writes
        assert is_told or node.host.peer in self._listed, f"h{node.host.number} yields to an impostor"

    # -- The network -----------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _without_a_host(self) -> Iterator[None]:
        world, clock = self, SimpleNamespace(monotonic=self.loop.time, time=self.wall_s)
        clock.CLOCK_BOOTTIME, clock.clock_gettime = 0, lambda _clock: self.loop.time()

        async def ask_peer(asker: Any, _contact: Any, peer: str, request: Any, *_times: float) -> Any:
            config, _, secret = asker._credentials()
            node = None
            with contextlib.suppress(CannotConnect):
                node = await world._connect(world.host_at(config.peer.listen), peer)
            if not isinstance(node, Process) or not node.accepts_inquiry(secret):
                raise inquiry._NoRoute
            if request.meant_for not in (None, (node.node_id, node.disk.origin)):
                raise inquiry._NoRoute
            return node.answer([word.decode() for word in request.words])

        async def ask(address: str, *words: str, tls: Any, password: str, **_others: Any) -> Any:
            node = await world._connect(tls, address)
            if not isinstance(node, Process):
                assert not password, "a node gives its password to an impostor"
            elif world.is_default_off:
                raise LoginRefused("the user default is off")
            return node.answer(list(words))

        async def probe(address: str, source: Host, _timeout_s: float) -> wire.Status:
            node = await world._connect(source, address)
            told = (node.node_id, node.disk.origin) if isinstance(node, Process) else (0, 0)
            recoveries = node.guard.succession.own_recoveries() if isinstance(node, Process) else ()
            return wire.Status(*told, 0, 0, False, False, "", [], peer_port=6479, recoveries=recoveries)

        async def no_peer_port(*_arguments: object) -> bool:
            return False

        def in_place_of_tls(_mode: str, _certificates: None) -> Host:
            return world._asking

        real_ask = inquiry.Inquiry.ask

        async def ask_from(asker: inquiry.Inquiry, *arguments: Any, **options: Any) -> Any:
            world._asking = world.host_at(asker._credentials().config.peer.listen)
            return await real_ask(asker, *arguments, **options)

        with contextlib.ExitStack() as patches:
            for owner, name, value in (
                (inquiry.Inquiry, "ask", ask_from),
                (inquiry.Inquiry, "_ask_peer", ask_peer),
                (inquiry, "Outgoing", in_place_of_tls),
                (client_port, "ask", ask),
                (client_port, "probe", probe),
                (running_cluster._Survey, "_answers_peers", no_peer_port),
                (joining, "secrets", SimpleNamespace(token_hex=lambda _: f"name-{self.rng.getrandbits(32)}")),
                *[(module, "time", clock) for module in (arrival, joining, running_cluster, succession)],
                (os, "fsync", lambda _file: None),
            ):
                patches.enter_context(patch.object(owner, name, value))
            yield

    async def _connect(self, source: Host, address: str) -> Any:
        await asyncio.sleep(self.rng.uniform(0.001, 0.05))
        if address.startswith(f"127.0.0.{IMPOSTOR}:"):
            return self._impostor
        if (node := self.reach(source, address)) is not None:
            return node
        if source.is_cut or self.host_at(address).is_cut:
            await asyncio.sleep(client_port.CONNECT_S)
            raise CannotConnect(address) from TimeoutError()
        raise CannotConnect(address) from ConnectionRefusedError()

    # -- The run ---------------------------------------------------------------------------------------

    def _fail(self, error: BaseException | None) -> None:
        self._failure = self._failure or error

    def _new_disk(self) -> Disk:
        self._disks += 1
        (path := Path(self._home) / str(self._disks)).mkdir()
        return Disk(path, 100 + self._disks)

    async def _main(self) -> None:
        self.hosts = [Host(number, self._new_disk()) for number in range(1, HOSTS + 1)]
        self._listed: set[str] = set()  # The peer addresses that a cluster of several has had.
        accidents, ticks = self.spawn(self._accidents()), 0
        while not accidents.done() and self._failure is None:
            await asyncio.sleep(TICK_S)
            ticks += 1
            try:
                self._tick(ticks)
            except AssertionError as error:
                self._fail(error)
        accidents.cancel()

    def _running(self) -> list[Process]:
        return [host.process for host in self.hosts if host.process is not None and host.process.listens]

    def _tick(self, ticks: int) -> None:
        nodes = self._running()
        if ticks % 2:
            for node in nodes:
                node.dial(self.rng)
                node.leading = None
                if node.newest and len(node.newest.members) > 1:
                    self.grown.add(node.disk.origin)
                    self._listed |= {each.peer for each in node.newest.members}
            for leader in [node for node in nodes if node.may_lead()]:
                leader.commit()
                for node in (leader, *leader.followers()):
                    node.leading = leader
        for node in [node for node in nodes if node.disk.is_lone_founder]:
            self._check_founder(node)
            if self.seed % 3 == 0 and ticks % 20 == 0:
                node.compact()
        self.old_sites.check(nodes)
        for proxy in self._proxies:
            proxy.tick(writes=self._is_busy and ticks % 3 == 0)
        if ticks % 5 == 0:
            now_s = self.loop.time()
            self._wrong_s = {text: self._wrong_s.get(text, now_s) for text in self._wrong_states(nodes)}
            for text, since_s in self._wrong_s.items():
                assert now_s - since_s < PATIENCE_S, text

    def _check_founder(self, node: Process) -> None:
        """Another cluster may hold the locks that it would grant."""
        host, disk = node.host, node.disk
        disk.has_listened |= self.loop.time() - node.listens_s >= hosts.DIAL_S
        if node.serves:
            assert disk.has_listened, f"h{host.number} serves before former peers could dial it"
            is_sent_away = host.join and host.client not in host.join
            assert disk.writes or not is_sent_away, f"h{host.number} serves empty data in spite of --join"

    def _wrong_states(self, nodes: list[Process]) -> Iterator[str]:
        """Yield what must not last."""
        yield from self.old_sites.wrong_states(nodes)
        for node in nodes:
            name, disk = f"h{node.host.number} in life {node.identity.nonce % 1000}", node.disk
            near = [each for each in nodes if each is not node and self.reach(each.host, node.host.peer)]
            for other in [each for each in near if node.guard.awaits_init and self._claims(each, node)]:
                yield f"{name} waits, although the cluster of h{other.host.number} lists its address"
            for other in [each for each in near if self._claims(each, node) and node.serves]:
                if disk.is_lone_founder:
                    yield f"{name} serves, although the cluster of h{other.host.number} lists its address"
                elif len(node.newest.members) == 1 and not node.guard.in_view(NodeView(0, "")).rivals:
                    yield f"{name} does not report its rival h{other.host.number}"
            for other in near:
                if (
                    node.serves
                    and disk.is_lone_founder
                    and self._lists(other, node)
                    and other.disk.origin == disk.origin
                ):
                    yield f"{name} serves an old copy, although its cluster has grown"
                is_twin = (other.disk.origin, other.node_id) == (disk.origin, node.node_id)
                if (
                    is_twin
                    and other.host.client in node.host.join
                    and node.serves
                    and len(node.newest.members) == 1
                ):
                    yield f"{name} serves beside its twin h{other.host.number}"
            for other in [each for each in near if each.host.client in node.host.join and each.works]:
                if node.works and len(node.newest.members) == 1 and other.disk.origin != disk.origin:
                    is_mutual = node.host.client in other.host.join and bool(other.guard.doubt)
                    if disk.is_lone_founder and not disk.writes:
                        if other.serves or is_mutual:
                            yield f"{name} is empty, and does not join h{other.host.number}"
                    elif other.serves and not node.guard.in_view(NodeView(0, "")).unjoined:
                        yield f"{name} does not report that it has not joined h{other.host.number}"
            if node.refused and not node.is_superseded and not disk.writes and not disk.is_restored:
                yield f"{name} has no write, and does not rejoin"
            contacts = (
                (note.contacts if (note := REJOIN_NOTE.read(disk.path)) else node.host.join)
                if not node.newest
                else ()
            )
            found = [each for each in near if each.host.client in contacts and each.newest]
            if node.seeks_former_peers():  # `Process.add` checks that it joins no lone founder.
                found = found if not all(each.disk.is_lone_founder for each in found) else []
            if len({each.disk.origin for each in found}) == 1 and all(
                self._has_room(each, node) for each in found
            ):
                yield f"{name} stays out of cluster {found[0].disk.origin}"
        for proxy in self._proxies:
            if cluster := proxy.overlooked():
                yield f"{proxy.name} does not use {cluster}"

    def _claims(self, node: Process, other: Process) -> bool:
        """Tell whether a member at its own address has another member at the address of a foreign node."""
        return self._lists(node, other) and node.disk.origin != other.disk.origin

    def _lists(self, node: Process, other: Process) -> bool:
        addresses = {each.peer: each.id for each in node.newest.members} if node.newest else {}
        is_home = addresses.get(node.host.peer) == node.node_id and not (node.removed or node.refused)
        is_moved = bool(other.newest) and other.host.peer not in [each.peer for each in other.newest.members]
        is_told = not (
            is_moved and other.needs_names()
        )  # A claim goes only to a node that has the listed address.
        return is_home and is_told and other.host.peer in addresses

    def _has_room(self, member: Process, node: Process) -> bool:
        leader = member.leading
        if not (member.serves and leader.serves and self.reach(leader.host, node.host.peer)):
            return False
        # A repaired node replaces the member at its former address, which must have stopped.
        note = REJOIN_NOTE.read(node.disk.path)
        running = [each.peer for each in leader.newest.members if each.id in (leader.node_id, *leader.links)]
        if note is not None and note.peer != node.host.peer and note.peer in running:
            return False
        return leader.newest.member(leader.node_id).peer != node.host.peer

    # -- Accidents -------------------------------------------------------------------------------------

    async def _accidents(self) -> None:
        rng = self.rng
        first, *others = self.hosts
        if rng.random() < 0.2:
            self._refound(first, None)
        self.start(first)
        await asyncio.sleep(TICK_S)
        self._snapshot = replace(first.disk, has_listened=True, compacted=0)
        for host in others:
            host.join = (first.client,) if rng.random() < 0.7 else tuple(client_of(n) for n in (1, 2, 3))
        for host in others[: rng.choice((0, 1, 2, 2, 2, 2, 4))]:
            await asyncio.sleep(rng.random())
            self.start(host)
        await asyncio.sleep(2)
        self.is_default_off = bool(self.secret) and rng.random() < 0.5
        await self._start_proxy(first)
        accidents = [self._empty] * 3 + [self._restore, self._back_up, self._restart, self._start_proxy] * 2
        accidents += [
            self._stop,
            self._cut,
            self._copy,
            self._move,
            self._load,
            self._recover,
            self._power_cut,
        ]
        accidents += [
            self._wipe_all,
            self._pose,
            self._answer_for,
            self._write,
            self._replace_all,
            self._roll_back,
            self._join_late,
            self._join_late,
            self._recover,
            self._recover_in_error,
            self._restart_in_turn,
            self._restart_all,
        ]
        if self.seed % 5 >= 3:
            await asyncio.sleep(5)
            await (self._recover if self.seed % 5 == 3 else self._recover_in_error)(
                rng.choice(self.hosts[:3])
            )
            await asyncio.sleep(rng.choice((1, PATIENCE_S + 2)))
            await rng.choice((self._restart_all, self._restart_in_turn))(rng.choice(self.hosts))
            await asyncio.sleep(PATIENCE_S + 2)
        for _ in range(ACCIDENTS):
            await asyncio.sleep(rng.choice((0.1, 1, 3, 8, PATIENCE_S + 2)))
            self._is_busy = rng.random() < 0.7
            await rng.choice(accidents)(rng.choice([first, *self.hosts[:3], *self.hosts]))
        for host in self.hosts:
            host.is_cut = False
        await asyncio.sleep(PATIENCE_S + 2)

    async def _start_proxy(self, host: Host) -> None:
        given = self.rng.choice([[host.number], [1, 2], [1, 2, 3], [1, 2, 3]])
        self.note("proxies", f"p{self.counts['proxies']} starts with hosts {given}")
        if len(self._proxies) == 2:
            self._proxies.pop(self.rng.randrange(2)).is_running = False
        self._proxies.append(
            SimulatedProxy(self, f"p{self.counts['proxies'] - 1}", list(map(client_of, given)))
        )

    async def _stop(self, host: Host) -> None:
        self.stop(host)

    async def _restart(self, host: Host) -> None:
        self.stop(host)
        await asyncio.sleep(self.rng.choice((0, 2, 6)))
        self.start(host)

    async def _cut(self, host: Host) -> None:
        self.say(f"h{host.number} is cut off")
        host.is_cut = True
        self.loop.call_later(self.rng.choice((2, 10, 30)), partial(setattr, host, "is_cut", False))

    async def _empty(self, host: Host) -> None:
        """It is started as before. Or without --join, as a new node that is given another's address."""
        self.stop(host)
        self.note("emptied", f"h{host.number} loses its disk")
        host.disk = replace(self._new_disk(), is_accident=True)
        host.join = host.join if self.rng.random() < 0.8 else ()
        self.start(host)
        if self.rng.random() < 0.4:
            await asyncio.sleep(self.rng.choice((0.25, 2)))
            await self._write(host)

    async def _join_late(self, host: Host) -> None:
        """Nodes have started before their settings were in place. Two may name each other, or one itself."""
        other = self.rng.choice(self.hosts)
        pairs = [(host, other), (other, host)][: self.rng.choice((1, 1, 2))]
        for each, _ in pairs if self.rng.random() < 0.8 else ():
            self.stop(each)
            each.disk, each.join = self._new_disk(), ()
            self.start(each)
        await asyncio.sleep(self.rng.choice((0.3, 3)))
        if self.rng.random() < 0.4:
            await self._write(host)
        for each, named in pairs:
            self.stop(each)
            each.join = (named.client,)
            self.start(each)

    async def _write(self, host: Host) -> None:
        if host.process is not None and host.process.serves:
            self.say(f"a client writes to h{host.number}")
            host.process.write()

    async def _power_cut(self, host: Host) -> None:
        """The emptied node is back first, and a proxy before the others."""
        were_up = [each for each in self.hosts if each.process is not None]
        for each in were_up:
            self.stop(each)
        await self._empty(host)
        await self._start_proxy(host)
        for each in were_up:
            await asyncio.sleep(self.rng.choice((0, 1, 5)))
            self.start(each)

    async def _wipe_all(self, _host: Host) -> None:
        """As a developer does with a test cluster."""
        were_up = [each for each in self.hosts if each.process is not None]
        for each in self.hosts:
            self.stop(each)
            each.disk = self._new_disk()
        for each in were_up:
            each.join = () if each is were_up[0] else (were_up[0].client,)
            self.start(each)

    async def _copy(self, host: Host) -> None:
        source = self.rng.choice(self.hosts)
        if source is host or not source.disk.origin:
            return
        self.stop(host)
        self.note("copied", f"h{host.number} gets a copy of the disk of h{source.number}")
        host.disk, host.join = replace(source.disk, path=self._new_disk().path), (source.client,)
        shutil.copytree(source.disk.path, host.disk.path, dirs_exist_ok=True)
        self.start(host)

    async def _roll_back(self, _host: Host) -> None:
        """The first host goes back to a snapshot from before the cluster grew."""
        first = self.hosts[0]
        self.stop(first)
        self.note("rolled back", "h1 goes back to a snapshot")
        first.disk, first.join = replace(self._snapshot, path=self._new_disk().path), ()
        self.start(first)

    async def _move(self, host: Host) -> None:
        """Two machines come back with each other's address."""
        other = self.rng.choice(self.hosts)
        self.stop(host)
        self.stop(other)
        self.note("moved", f"h{host.number} and h{other.number} trade disks")
        host.disk, other.disk, host.join, other.join = other.disk, host.disk, other.join, host.join
        self.start(host)
        self.start(other)

    async def _back_up(self, _host: Host) -> None:
        self._backups += [replace(node.disk) for node in self._running() if node.serves][:1]

    async def _load(self, host: Host) -> None:
        self.stop(host)
        self.note("loaded", f"h{host.number} loads a file of Redis")
        host.join = ()
        self._refound(host, None)
        self.start(host)

    async def _replace_all(self, host: Host) -> None:
        """A restore by the manual. Leftovers may come back."""
        await self._back_up(host)
        were_up = [each for each in self.hosts if each.process is not None and each is not host]
        for each in were_up:
            self.stop(each)
        await self._restore(host)
        await asyncio.sleep(self.rng.choice((1, 8)))
        for each in were_up:
            if self.rng.random() < 0.6:
                each.disk, each.join = self._new_disk(), (host.client,)
            self.start(each)

    async def _restore(self, host: Host) -> None:
        if not self._backups:
            return
        backup, stored = self.rng.choice(self._backups), []
        self.stop(host)
        host.disk = self._new_disk()
        if self.rng.random() < 0.7:  # Otherwise with --even-if-running.
            store = SimpleNamespace(get=lambda _key: backup.configuration.encode())
            with patch.object(
                running_cluster, "refuse_if_running", lambda *arguments: stored.extend(arguments[2])
            ):
                running_cluster.refuse_beside_members(self.config_of(host), self.say, store)
            is_running = partial(self._runs_beside, host, backup.configuration)
            was_running = is_running()
            if not await self._may_found(host, stored, None):
                return
            assert not (was_running and is_running()), (
                f"h{host.number} is restored beside the members of its backup"
            )
        self.note("restored", f"h{host.number} is restored from cluster {backup.origin}")
        self._refound(host, backup)
        self.start(host)

    def _runs_beside(self, host: Host, stored: Configuration) -> bool:
        found = [self.reach(host, each.client) for each in stored.members if each.peer != host.peer]
        return host.peer in [each.peer for each in stored.members] and any(
            node and node.serves for node in found
        )

    async def _may_found(self, host: Host, stored: Any, survivor: facts.Disk | None) -> bool:
        decision = await running_cluster._Survey(self.config_of(host), stored).decision(survivor)
        if decision.act is not Act.FOUND:
            self.note("refused", f"h{host.number} may found no cluster")
        return decision.act is Act.FOUND and host.process is None

    async def _recover(self, host: Host) -> None:
        """The others are lost, or only out of reach."""
        for each in self.hosts if self.rng.random() < 0.7 else [host]:
            self.stop(each)
        if await self._recovers(host) and self.rng.random() < 0.5:
            await asyncio.sleep(8)
            for each in self.hosts[:3]:
                self.start(each)

    async def _recover_in_error(self, host: Host) -> None:
        """With --even-if-running."""
        self.stop(host)
        await asyncio.sleep(self.rng.choice((0.5, 4)))
        if await self._recovers(host, asks=False) and self.rng.random() < 0.7:
            await self._restart_in_turn(host)

    async def _restart_in_turn(self, _host: Host) -> None:
        self.note("rolling restarts", "the nodes restart in turn")
        for host in [node.host for node in self._running()]:
            self.stop(host)
            self.start(host)
            for _ in range(50):
                await asyncio.sleep(TICK_S)
                if host.process is not None and host.process.serves:
                    break

    async def _restart_all(self, spared: Host) -> None:
        were_up = [node.host for node in self._running() if node.host is not spared]
        for host in were_up:
            self.stop(host)
        for host in were_up:
            await asyncio.sleep(self.rng.choice((0, 0.5, 3)))
            self.start(host)

    async def _recovers(self, host: Host, *, asks: bool = True) -> bool:
        disk, before = host.disk, host.disk.configuration
        if before is None:
            return False
        survivor = facts.Disk(
            node_id=disk.node_id, configuration=before, yielded=YIELDED_NOTE.read(disk.path)
        )
        own = [each for each in before.members if each.id == disk.node_id]
        at_home = is_at_home((host.peer, host.client), own)
        if not (await self._may_found(host, before.members * at_home, survivor) if asks else own):
            return False
        if host.process is not None:
            return False
        origin, gone = (
            self._new_disk().incarnation,
            tuple(sorted({*before.ids(), *before.removed_ids} - {disk.node_id})),
        )
        self.note("recovered", f"h{host.number} recovers cluster {before.origin} as {origin}")
        self._parents[origin] = before.origin
        self.old_sites.recovered(origin, before.origin, disk.node_id)
        recoveries = (
            Recovery(before.origin, disk.node_id, at_home, int(self.wall_s() * 1000)),
            *before.recoveries,
        )
        disk.configuration = Configuration(
            tuple(own), removed_ids=gone, origin=origin, ancestors=before.lineage(), recoveries=recoveries
        )
        disk.changes, disk.is_lone_founder = disk.changes + 1, False
        YIELDED_NOTE.remove(disk.path)
        self.start(host)
        return True

    def _refound(self, host: Host, backup: Disk | None) -> None:
        host.disk = disk = self._new_disk()
        member = Member(1, host.peer, host.client, disk.incarnation, voter=True)
        ancestors = backup.configuration.lineage() if backup else ()
        disk.configuration = Configuration((member,), origin=disk.incarnation, ancestors=ancestors)
        disk.node_id, disk.cluster_id = 1, backup.cluster_id if backup else f"loaded-{disk.incarnation}"
        disk.changes, disk.is_restored = 1, True
        if backup:
            self._parents[disk.origin] = backup.origin

    async def _answer_for(self, _host: Host) -> None:
        """The operator does what the nodes say that have yielded."""
        for host in [each for each in self.hosts if YIELDED_NOTE.read(each.disk.path)]:
            self.stop(host)
            if self.rng.random() < 0.5:
                self.note("repaired", f"h{host.number} is repaired")
                hosts.repair(host, self._new_disk())
            else:
                await self._recovers(host)
            self.start(host)

    async def _pose(self, _host: Host) -> None:
        """A local user knows the name and the origin, and poses as a member, and as another cluster."""
        for node in [each for each in self._running() if (self.secret or self.password) and each.newest]:
            if len(node.newest.members) > 1:
                continue
            self.note("posed", f"an impostor dials h{node.host.number}")
            peer, client = hosts.peer_of(IMPOSTOR), client_of(IMPOSTOR)
            own = Introduction(node.cluster_id, 77, 77, 1, False, node.disk.origin, peer, client=client)
            for origin in (own.origin, 77):
                introduction = msgspec.structs.replace(own, origin=origin)
                dialing = Dialing(
                    own=introduction,
                    to=node.node_id,
                    check=lambda _: None,
                    nonce=bytes(NONCE_BYTES),
                    secret=None,
                )
                assert not node.accept(dialing), f"h{node.host.number} accepts an impostor as its peer"

    _impostor = SimpleNamespace(answer=lambda _words: [])
