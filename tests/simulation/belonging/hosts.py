"""Hosts, their disks and their processes. Host n has the addresses 127.0.0.n:6379 and 127.0.0.n:6479."""

import asyncio
import math
import random
import selectors
from collections import deque
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from msgspec.structs import replace

from respraft.backup.new_cluster import GAP_MIN
from respraft.bootstrap import arrival
from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.own import founded_alone
from respraft.compat import FEATURE_LEVEL
from respraft.config import ClientConfig, ClusterConfig, Config, HttpConfig, NodeConfig, PeerConfig
from respraft.node.node import ConsensusNode, _identity_of
from respraft.peer.callers import Callers
from respraft.peer.failure import cause_of_refusal
from respraft.peer.handshake import FOR_INQUIRY, FOR_MESSAGES, NONCE_BYTES, REMOVED, Accepting, Dialing
from respraft.peer.interface import Introduction, Objection
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import KIND_NORMAL, Entry, SnapshotPoint
from respraft.replica.membership.bootstrap import check_peer
from respraft.replica.membership.conf_change import AddMember, next_id, wanted_members
from respraft.replica.payload import PACKED_BYTES_MAX, Body
from respraft.resp.errors import ReplyError
from respraft.storage.interface import StartRefused
from respraft.storage.rejoin import REJOIN_NOTE, YIELDED_NOTE, Rejoin
from tests.unit.bootstrap.fakes import flat

SECRET, PASSWORD = "the secret of the simulated nodes", "the password"

DIAL_S: Final = 1.0
"""The longest pause between two dials."""

A_WRITE: Final = Body([[b"SET", b"k", b"v"]], [0], PACKED_BYTES_MAX).payload(1, 1)


class VirtualLoop(asyncio.SelectorEventLoop):
    """Its clock jumps to the next timer."""

    def __init__(self) -> None:
        loop = self

        class Jump(selectors.SelectSelector):
            def select(self, timeout: float | None = None) -> list[Any]:
                loop.now_s += timeout or 0
                return []

        self.now_s = 0.0
        super().__init__(Jump())

    def time(self) -> float:
        return self.now_s


def client_of(number: int) -> str:
    return f"127.0.0.{number}:6379"


def peer_of(number: int) -> str:
    return f"127.0.0.{number}:6479"


@dataclass
class Disk:
    path: Path
    incarnation: int
    node_id: int = 0
    cluster_id: str = ""
    configuration: Configuration | None = None
    changes: int = 0
    writes: int = 0
    compacted: int = 0
    is_restored: bool = False
    """Or loaded: its log begins with a gap."""
    is_lone_founder: bool = False
    """What the checks know. The node must find that out."""
    is_accident: bool = False
    """It is empty by accident, so nobody tells its node to found a cluster."""
    has_listened: bool = False
    """One process has listened for `DIAL_S` with it."""

    @property
    def origin(self) -> int:
        return self.configuration.origin if self.configuration else 0

    @property
    def progress(self) -> tuple[int, int]:
        return self.changes, self.writes


@dataclass
class Host:
    number: int
    disk: Disk
    join: tuple[str, ...] = ()
    process: Process | None = None
    is_cut: bool = False
    peer: str = field(init=False)
    client: str = field(init=False)

    def __post_init__(self) -> None:
        self.peer, self.client = peer_of(self.number), client_of(self.number)


def shake(dialing: Dialing, accepting: Accepting) -> None:
    data, sides = dialing.start(), [accepting, dialing]
    while data and sides[0].peer is None:
        data = sides[0].feed(data)
        sides.reverse()


def _link_status(peer: int, cause: str = "", refusal: str = "", port_closed: bool = False) -> SimpleNamespace:
    return SimpleNamespace(
        peer=peer, cause=cause, refusal=refusal, connected=False, port_closed=port_closed, bytes_received=0
    )


class Process:
    """Stands in for `ConsensusNode`, and for its replica, log and network."""

    needs_names, _note_caller = ConsensusNode.needs_names, ConsensusNode._note_caller
    certificates = None

    def __init__(self, world: Any, host: Host) -> None:
        self.world, self.host, self.disk = world, host, host.disk
        self.config = world.config_of(host)
        self.secret = self.config.cluster.secret.encode() or None
        self.callers = Callers(world.loop.time)
        self.replica = self.membership = self.snapshots = self
        self.identity = SimpleNamespace(nonce=world.rng.getrandbits(63))
        self.log_store = SimpleNamespace(
            identity=lambda: SimpleNamespace(
                incarnation=self.disk.incarnation, replaces=0, node_id=self.node_id
            ),
            base=self._base,
            first_index=lambda: self._base().index + 1,
            last_index=lambda: self.applied_index,
            state_number=lambda: 1 + self.disk.is_restored,
            entries=self._entries,
        )
        self.network = SimpleNamespace(status=self._link_states)
        self._closed_ports: dict[int, SimpleNamespace] = {}
        self.driver = SimpleNamespace(wake=lambda: None)
        self.links: dict[int, Process] = {}
        self.refusals: dict[int, SimpleNamespace] = {}
        self.leading: Process | None = None
        self.refused = ""
        self.when_refused = lambda _peer: None
        self.when_claimed = lambda: None
        self.removed = self.can_form = self.listens = self.is_superseded = False
        self.listens_s = math.inf  # Since when.
        self._dialled_s: dict[int, float] = {}
        self._sent: deque[tuple[Process, bytes]] = deque()
        self.starts_alone = self.newest is not None and len(self.newest.members) == 1
        self.guard = ClusterGuard(self)
        self._tasks = [world.spawn(self._run())]

    # -- As in `assembly.py` ---------------------------------------------------------------------------

    async def _run(self) -> None:
        try:
            await self.guard.before_start()
            self.listens, self.listens_s = True, self.world.loop.time()
            self.guard.found_if_new()
            self._tasks.append(self.world.spawn(self.guard.succession.watch()))
            if (note := REJOIN_NOTE.read(self.disk.path)) is not None:
                self._tasks.append(self.world.spawn(arrival.rejoin(self, note, self.config)))
            elif self.host.join:
                self._tasks.append(self.world.spawn(arrival.AutoJoin(self, self._start_again).run()))
            await self.guard.watch(self._start_again)
        except StartRefused:
            self.world.note("twins", f"h{self.host.number} exits beside its twin")
            self.kill()

    def _start_again(self) -> None:
        self.kill()
        self.world.loop.call_later(0.5, self.world.start, self.host)

    def kill(self) -> None:
        self.host.process, self.listens = None, False
        for task in self._tasks:
            task.cancel()
        self.guard.succession._search.cancel()
        self.world.old_sites.process_ended(self)

    # -- What production's code uses -------------------------------------------------------------------

    node_id = property(lambda self: self.disk.node_id)
    cluster_id = property(lambda self: self.disk.cluster_id)
    newest = property(lambda self: self.disk.configuration)
    waiting = property(lambda self: self.newest is None)
    leader = property(lambda self: self.leading.node_id if self.leading else 0)
    linked = property(lambda self: dict.fromkeys(self.links, SimpleNamespace(level=FEATURE_LEVEL)))
    has_session = property(lambda self: self.leading is not None)
    applied_index = property(lambda self: sum(self.disk.progress) + GAP_MIN * self.disk.is_restored)

    def status(self) -> SimpleNamespace:
        index, configuration = self.applied_index, self.newest
        raft = SimpleNamespace(
            configuration=configuration, last_index=index, stable_index=index, term=min(index, 1)
        )
        return SimpleNamespace(
            raft=raft, applied_configuration=configuration, removed=self.removed, refused=""
        )

    def needs_login(self) -> bool:
        return bool(self.config.client.requirepass)

    def _link_states(self) -> dict[int, SimpleNamespace]:
        linked = {peer: _link_status(peer) for peer in self.links}
        for each in linked.values():
            each.bytes_received = self.world.loop.time()
        return linked | self._closed_ports | self.refusals

    def _base(self) -> SnapshotPoint:
        return SnapshotPoint(self.disk.compacted + GAP_MIN * self.disk.is_restored, 1, self.disk.incarnation)

    def _entries(self, first: int, end: int, _bytes_max: int) -> list[Entry]:
        return [
            Entry(index, 1, self.disk.incarnation, KIND_NORMAL, A_WRITE * (index > self.disk.changes))
            for index in range(first, end)
        ]

    def adopt(self, node_id: int, cluster_id: str, *, replaces: int) -> None:
        self.disk.node_id, self.disk.cluster_id = node_id, cluster_id

    def found(self, peer: str, client: str) -> None:
        disk = self.disk
        assert not self.config.awaits_init, f"h{self.host.number} founds a cluster, but nobody has told it to"
        disk.configuration = Configuration(
            (Member(1, peer, client, disk.incarnation, True),), origin=disk.incarnation
        )
        disk.changes, disk.is_lone_founder = 1, True
        self.world.note("founded", f"h{self.host.number} founds cluster {disk.origin}")

    def contact(self, _members: object) -> None:
        """The model's leader needs no answer."""

    def notify(self, to: int, data: bytes) -> None:
        if (other := self.links.get(to)) is not None:
            self._sent.append((other, data))
            self.world.loop.call_later(0.02, self._deliver)

    def _deliver(self) -> None:
        """A link keeps the order of its messages. Timers of the same instant have none."""
        other, data = self._sent.popleft()
        if self.world.reach(self.host, other.host.peer) is other:
            other.guard.succession.on_bus_message(self.node_id, data[1:])

    def stop_serving(self, text: str) -> None:
        if not self.refused:
            self.world.yielded(self)
        self.refused = text

    # -- The model of Raft -----------------------------------------------------------------------------

    @property
    def serves(self) -> bool:
        return self.works and not self.guard.doubt

    @property
    def works(self) -> bool:
        return self.listens and self.leading is not None and not (self.refused or self.removed)

    def introduction(self) -> Introduction:
        disk, own = self.disk, self.newest and self.newest.member(self.node_id)
        address = own.peer if own else ""
        return Introduction(
            disk.cluster_id,
            disk.node_id,
            disk.incarnation,
            1,
            not self.newest,
            disk.origin,
            address,
            client=self.host.client,
        )

    def check(self, peer: Introduction) -> Objection | None:
        if self.refused and not self.is_superseded:
            return Objection(self.refused)
        history = SimpleNamespace(
            known=lambda: [self.newest] if self.newest else [], member=self.newest and self.newest.member
        )
        found = check_peer(history, (), (), {}, _identity_of(peer), 0, self.needs_names())
        return found and Objection(found.text, removed=found.removed)

    def accept(self, dialing: Dialing) -> bool:
        accepting = Accepting(
            introduce=self.introduction, check=self.check, nonce=bytes(NONCE_BYTES), secret=self.secret
        )
        shake(dialing, accepting)
        if accepting.caller is not None:
            self._note_caller(accepting.caller)
        return accepting.peer is not None and dialing.peer is not None

    def dialing(self, to: int, purpose: int = FOR_MESSAGES) -> Dialing:
        own, nonce = self.introduction(), bytes(NONCE_BYTES)
        return Dialing(own=own, to=to, check=self.check, nonce=nonce, secret=self.secret, purpose=purpose)

    def dial(self, rng: random.Random) -> None:
        members = [each for each in self.newest.members if each.id != self.node_id] if self.newest else []
        links, self.links, self._closed_ports = self.links, {}, {}
        self.refusals = {each.id: self.refusals[each.id] for each in members if each.id in self.refusals}
        for member in members if not self.removed else ():
            other = self.world.reach(self.host, member.peer)
            if other is None:
                self.refusals.pop(member.id, None)
                self._dialled_s[member.id] = self.world.loop.time()
                is_closed = not (self.host.is_cut or self.world.host_at(member.peer).is_cut)
                self._closed_ports[member.id] = _link_status(member.id, port_closed=is_closed)
            elif links.get(member.id) is other and other.node_id == member.id:
                self.links[member.id] = other
            elif rng.random() < 0.4 or self.world.loop.time() - self._dialled_s.get(member.id, 0) >= DIAL_S:
                self._dialled_s[member.id] = self.world.loop.time()
                self._connect(member.id, other)
        for peer in [each for each in links if links[each] is not self.links.get(each)]:
            self.guard.succession.link_down(peer)
        for peer in [each for each in self.links if self.links[each] is not links.get(each)]:
            self.guard.succession.link_up(peer)

    def _connect(self, node_id: int, other: Process) -> None:
        if other.accept(dialing := self.dialing(node_id)):
            self.links[node_id] = other
            self.refusals.pop(node_id, None)
            self.callers.forget(node_id, other.disk.origin)
            if self.disk.changes > other.disk.changes and other.leading is not other:
                other.copy(self)
        elif refusal := dialing.refusal:
            self.removed |= refusal.code == REMOVED and refusal.by_peer
            cause = cause_of_refusal(refusal)
            self.refusals[node_id] = _link_status(node_id, cause, refusal.text)
            self.when_refused(node_id)

    def followers(self) -> list[Process]:
        return [each for each in self.links.values() if each.listens and each.links.get(self.node_id) is self]

    def may_lead(self) -> bool:
        others = self.followers()
        has_majority = (
            bool(self.newest) and 2 * (1 + len(others)) > len(self.newest.members) and not self.removed
        )
        return has_majority and all(
            (self.disk.progress, -self.node_id) > (each.disk.progress, -each.node_id) for each in others
        )

    def copy(self, leader: Process) -> None:
        disk, source = self.disk, leader.disk
        disk.configuration, disk.changes, disk.writes = source.configuration, source.changes, source.writes
        disk.is_restored, disk.is_lone_founder = source.is_restored, False

    def seeks_former_peers(self) -> bool:
        """Tell whether it comes back after a repair, and knows several nodes that may have the data."""
        note = REJOIN_NOTE.read(self.disk.path)
        return note is not None and len({*note.contacts, *self.host.join}) > 1

    def commit(self) -> None:
        for each in self.followers():
            each.copy(self)

    def compact(self) -> None:
        if self.disk.compacted < self.applied_index:
            self.before_compaction(self._base(), self.applied_index)
            self.disk.compacted = self.applied_index

    def write(self) -> None:
        self.leading.disk.writes += 1
        self.leading.commit()

    # -- Commands of other nodes -----------------------------------------------------------------------

    def answer(self, words: list[str]) -> Any:
        match words:
            case ["RAFT.STATUS"]:
                return self._status_reply()
            case ["RAFT.CLUSTER", "CLAIM", client, listed_as]:
                return self.guard.claim(client, int(listed_as))
            case ["RAFT.NODE", "ADD", node_id, peer, client, "INCARNATION", incarnation, *replaces]:
                if not (self.works and self.leading.works):
                    raise ReplyError("CLUSTERDOWN", "no leader")
                self.guard.check_takes_members()
                member = Member(int(node_id), peer, client, int(incarnation, 16), voter=True)
                return self.leading.add(AddMember(member, int(replaces[1]) if replaces else 0))
        raise AssertionError(f"unexpected request: {words}")

    def add(self, action: AddMember) -> None:
        before, member = self.newest, action.member
        newcomer = self.world.reach(self.host, member.peer)
        if member.id in {*before.ids(), *before.removed_ids}:
            raise ReplyError("IDUSED", "the id has been used")
        if newcomer is None or newcomer.disk.incarnation != member.incarnation:
            raise ReplyError("UNREACHABLE", "the leader cannot reach it")
        assert not (self.disk.is_lone_founder and newcomer.seeks_former_peers()), (
            f"h{newcomer.host.number} joins h{self.host.number}, which can then not yield"
        )
        members = wanted_members(before, action)
        gone = before.ids() - {each.id for each in members}
        if gone & {self.node_id, *self.links} or len({each.peer for each in members}) < len(members):
            raise ReplyError("ERR", "the node at that address still runs")
        self.disk.configuration = replace(
            before, members=members, removed_ids=(*before.removed_ids, *sorted(gone))
        )
        self.disk.changes += 1
        self.disk.is_lone_founder = False
        self.commit()
        newcomer.copy(self)
        self.world.note(
            "joined", f"h{newcomer.host.number} joins cluster {before.origin} as node {member.id}"
        )

    def _status_reply(self) -> list[Any]:
        state = b"up" if self.newest else b"uninitialized"
        members = [
            flat(
                {
                    b"id": each.id,
                    b"peer": each.peer.encode(),
                    b"client": each.client.encode(),
                    b"voter": 1,
                    b"connected": each.id in (self.node_id, *self.links),
                }
            )
            for each in (self.newest.members if self.newest else ())
        ]
        fields = {
            b"node_id": self.node_id,
            b"cluster_id": self.cluster_id.encode(),
            b"state": b"refused" if self.refused or self.removed else state,
            b"leader_id": self.leader,
            b"members": members,
            b"next_node_id": next_id(self.newest) if self.newest else 1,
            b"origin": b"%x" % self.disk.origin,
            b"life": b"%x" % self.identity.nonce,
            b"lone_founder": founded_alone(self),
            b"members_committed": True,
        }
        if self.guard.seeks is not None and founded_alone(self):
            fields[b"seeks"] = [b"%x" % origin for origin in self.guard.seeks]
        fields[b"recoveries"] = [
            [b"%x" % each[0], *each[1:]] for each in self.guard.succession.own_recoveries()
        ]
        return flat(fields)

    def accepts_inquiry(self, secret: bytes | None) -> bool:
        own, nonce = Introduction("", 0, 0, 0, empty=False), bytes(NONCE_BYTES)
        return self.accept(
            Dialing(own=own, to=0, check=lambda _: None, nonce=nonce, secret=secret, purpose=FOR_INQUIRY)
        )


def config_of(host: Host, *, secret: str, password: str) -> Config:
    awaits_init = (
        host.disk.is_accident and not host.join and bool(secret or host.number % 2)
    )  # Or an open port.
    return Config(
        node=NodeConfig(id=0, data_dir=host.disk.path),
        client=ClientConfig(listen=host.client, requirepass=password),
        peer=PeerConfig(listen=host.peer),
        http=HttpConfig(listen=f"127.0.0.{host.number}:6579"),
        cluster=ClusterConfig(init=not (host.join or awaits_init), join=host.join, secret=secret),
        awaits_init=awaits_init,
    )


def repair(host: Host, fresh: Disk) -> None:
    """Do what `respraft repair --rejoin` does to a node that has yielded."""
    yielded = YIELDED_NOTE.read(host.disk.path)
    host.disk = fresh
    REJOIN_NOTE.write(fresh.path, Rejoin(0, yielded.place_of(host.peer), host.client, yielded.contacts, ""))
