"""The procedures of `respraft shard`, among disasters: `python -m tests.simulation --procedures`.

An operator forms a cluster, and then draws *episodes*: groups come and go, slots move, addresses change, and
groups are lost, emptied or set back. Meanwhile groups restart, messages are lost or late, and the tool is
killed. A procedure is repeated until it succeeds, at last without faults.
`procedure_hosts.py` has the groups and the tool.

Checked:

* at most one group serves a slot, outside the cases of `docs/recovery-reference.md` (`Site.excused_s`);
* a key has all writes, unless a group that held it was lost. Then it has at least those of that group's copy,
  if its slot has not moved since;
* a restarted group serves without a group that is down only after `shard resume`;
* no working group is taken for set back;
* after each episode: no client is blocked on a group that does not serve its key;
* an old group stops when it has a link, also after a restart, and the others take no commands from it;
* at the end all slots are served, and no group has the keys of another.
"""

import random
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import count, pairwise
from typing import Any, Final, NamedTuple

from msgspec import msgpack

from respraft.backup.new_cluster import GAP_MIN
from respraft.commands.registry import lookup
from respraft.exit_codes import Failed
from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, Phase, Plan, ShardMap, SlotRange
from respraft.keyspace.slots import slot_of
from respraft.net.client import ServerFailed
from respraft.resp.errors import ReplyError
from respraft.sharding import membership, plans, resume
from respraft.sharding.owners import own_ranges
from respraft.sharding.repair import repair
from respraft.sharding.standing import Standing
from respraft.sharding.tool import Group, Tool, seed_of
from tests.simulation import sizes
from tests.simulation.chaos import SECOND_US
from tests.simulation.clock import Schedule
from tests.simulation.move_checks import is_in
from tests.simulation.procedure_hosts import Disk, Killed, SimulatedTool, Site, port_of
from tests.simulation.simulation import TICKS, Result, failure_of
from tests.simulation.tasks import Until, sleep, spawn
from tests.simulation.trace import LINES_KEPT, Trace
from tests.simulation.workers import _Connection

KEYS: Final = tuple(b"{%c}" % letter for letter in b"abcdefgh")

EPISODES: Final = 6
GROUPS_MAX: Final = 4

TRIES_WITH_FAULTS: Final = 4
TRIES_MAX: Final = 12

CUT_S: Final = 8.0
"""The longest time in which an outdated group has no link."""

NEWS_S: Final = 3.0
"""Without faults, groups that have a link compare their maps within this time."""

END_S: Final = 2000


class Copy(NamedTuple):
    """A backup, a snapshot of the disks, or the state of a node that is behind."""

    disk: Disk
    map: ShardMap | None
    values: dict[bytes, bytes]
    """Of the keys that the group served."""
    losses: int
    """How many there had been."""


class _Blocked:
    user: Final = _Connection.user


class ProcedureSimulation:
    """The run of one seed. `ticks` and `overrides` have no effect."""

    cuts_s: tuple[float, ...] = (0, 2, CUT_S)
    """Choices for the time in which an outdated group has no link."""

    def __init__(
        self,
        seed: int,
        *,
        ticks: int = TICKS,
        keep_trace: int | None = LINES_KEPT,
        overrides: Mapping[str, Any] | None = None,
    ) -> None:
        self.rng = rng = random.Random(f"procedures {seed}")
        self.schedule = Schedule()
        self.trace = Trace(keep=keep_trace)
        self.result = Result(seed, " --procedures")
        self.loss = rng.choice((0.0, 0.03, 0.15))
        self.has_faults = True
        self.has_late_verdicts = False
        """TAKE and DROP are on their way for longer than a restart takes."""
        self.sites: dict[int, Site] = {}
        """The last life at each port."""
        self._delay_s = rng.choice((0.002, 0.03))
        self._restarts = rng.choice((0.0, 0.01, 0.04))  # Share of the changes of a map that one follows.
        self._ports: dict[int, int] = {}  # Of the groups that the operator counts as the cluster.
        self._numbers = count(7001)  # For ports and origins.
        self._copies: dict[int, list[Copy]] = {}
        self._old: list[Copy] = []  # Of groups that were replaced or removed.
        self._values = dict.fromkeys(KEYS, b"")
        self._forfeited: set[bytes] = set()  # Keys whose next value only has to begin with that of `_values`.
        self._outdated: set[int] = set()  # Origins of the groups that may be taken for set back.
        self._losses = 0
        self._has_ended = False
        self._apart: set[int] = set()  # The origins of a separate cluster.

    def settings(self) -> str:
        return f"loss {self.loss}, delay {self._delay_s}, restarts {self._restarts}"

    def run(self) -> Result:
        def run() -> None:
            spawn(self._operate(), lambda step: self.schedule.after(0, step))
            self._use()
            while not self._has_ended:
                assert self.now_s() < END_S, "a procedure does not end"
                self.schedule.run_until(self.schedule.now_us + SECOND_US)

        result = self.result
        result.failure = failure_of(run, sizes.Sizes({"keyspace.pieces.PIECE_ROWS": (1, 1000)}, self.rng))
        result.trace_digest, result.last_events = self.trace.digest(), list(self.trace.lines)
        return result

    def now_s(self) -> float:
        return self.schedule.now_us / SECOND_US

    def delay_s(self) -> float:
        return self._delay_s * self.rng.random() ** 2

    def sleep(self, seconds: float) -> Until:
        return sleep(self.schedule, seconds * SECOND_US)

    def say(self, text: str) -> None:
        self.trace.say(self.schedule.now_us, text)

    def changed(self, site: Site, command: list[bytes]) -> None:
        """A group has another map."""
        known = site.slots.map
        move = known.move and f"{known.move.phase.value} {known.move.first}-{known.move.last}"
        self.say(f"{site} {command[1].decode()}: {site.groups.standing().name} {move or ''}")
        self._check_owners()
        if command[1] == b"LEARN" and site.groups.standing() is Standing.SET_BACK:
            assert site.origin in self._outdated, f"{site} stops, although it was not set back"
        is_copied = self.rng.random() < 0.1 or (self.has_late_verdicts and command[1] == b"FREEZE")
        if is_copied and self._ports.get(known.group) == site.port:
            self._copies.setdefault(known.group, []).append(self._copy(site))
        if self.has_faults and self.rng.random() < self._restarts:
            victim = self.rng.choice([site, *self._members()])
            victim.call_later(self.delay_s(), lambda: self.has_faults and self._restart(victim))

    # -- Groups --------------------------------------------------------------------------------------

    def _site(self, number: int) -> Site:
        return self.sites[self._ports[number]]

    def _members(self) -> list[Site]:
        return [self.sites[port] for port in self._ports.values()]

    def _start(self, disk: Disk | None = None, port: int = 0, *, needs_map: bool = True) -> Site:
        port = port or next(self._numbers)
        if port in self.sites:
            self.sites[port].is_up = False
        site = self.sites[port] = Site(self, port, disk or Disk(next(self._numbers), {}), needs_map=needs_map)
        self.result.lives += 1
        self.say(f"{site} starts with origin {site.origin}")
        return site

    def _restart(self, site: Site) -> Site:
        return self._start(site.disk(), site.port, needs_map=site.needs_map or len(self._ports) > 1)

    def _copy(self, site: Site) -> Copy:
        values = {key: value for key in KEYS if isinstance(value := site.execute([b"GET", key]), bytes)}
        return Copy(
            site.disk(), site.slots and site.slots.map, values if site.is_serving() else {}, self._losses
        )

    def _forfeit(self, site: Site, copy: Copy | None) -> None:
        """Give up the writes that only this group has, and its copy lacks."""
        for key in KEYS:
            slot, known = slot_of(key), site.slots and site.slots.map
            is_giving = known and is_in(slot, known.move, Phase.GIVEN)
            is_safe = any(other is not site and self._serves(other, key) for other in self._members())
            if not is_safe and (key in self._forfeited or is_giving or (known and known.owns(slot, slot))):
                is_kept = known and copy and copy.map and copy.losses == self._losses
                is_kept = is_kept and copy.map.overlapping(slot, slot) == known.overlapping(slot, slot)
                self._values[key] = copy.values.get(key, b"") if is_kept else b""
                self._forfeited.add(key)
        self._losses += 1

    # -- Clients and checks --------------------------------------------------------------------------

    def _serves(self, site: Site, key: bytes) -> bool:
        return self._counts(site) and (site.slots is None or site.slots.serves(key))

    def _counts(self, site: Site) -> bool:
        return (
            site.origin not in self._apart
            and site.is_serving()
            and not site.excused_s[0] <= self.now_s() < site.excused_s[1]
        )

    def _check_owners(self) -> None:
        claims = sorted(
            (each.first, each.last, site.port)
            for site in filter(self._counts, self.sites.values())
            for each in (own_ranges(site.slots.map) if site.slots else [SlotRange(0, SLOTS - 1, 0)])
        )
        for (_, last, one), (first, _, other) in pairwise(claims):
            assert last < first, f"slot {first} has two owners: {self.sites[one]} and {self.sites[other]}"

    def _use(self) -> None:
        """Let a client write to a key, block on its queue, or push a job."""
        rng, key = self.rng, self.rng.choice(KEYS)
        self._check_owners()
        for site in [site for site in self.sites.values() if self._serves(site, key)]:
            self._write(site, key)
            if key not in site.waiting.values():
                self._block(site, key)
            elif rng.random() < 0.2:
                site.execute([b"RPUSH", key + b"jobs", b"job"])
        self.schedule.after(rng.uniform(0, 0.4) * SECOND_US, self._use)

    def _write(self, site: Site, key: bytes) -> bool:
        value, expected = site.execute([b"GET", key]) or b"", self._values[key]
        if isinstance(value, ReplyError):
            return False
        is_right = value.startswith(expected) if key in self._forfeited else value == expected
        assert is_right, f"a write is lost: {site} has {value!r} in slot {slot_of(key)}, not {expected!r}"
        token = b"%d," % self.result.commands
        if isinstance(site.execute([b"APPEND", key, token]), ReplyError):
            return False
        self.result.commands += 1
        self._values[key] = value + token
        self._forfeited.discard(key)
        return True

    def _block(self, site: Site, key: bytes) -> None:
        client = _Blocked()
        site.waiting[client] = key
        site.effects.deliver_early()
        reply = site.blocked.wait(client, 0, lookup(b"BLPOP"), [b"BLPOP", key + b"jobs", b"0"])
        reply.when_resolved(lambda _: site.waiting.pop(client))

    async def _check_blocked(self) -> None:
        def stranded() -> list[tuple[Site, object]]:
            return [
                (site, client)
                for site in self.sites.values()
                for client, key in site.waiting.items()
                if site.is_up and not (site.is_serving() and (site.slots is None or site.slots.serves(key)))
            ]

        if before := stranded():
            await self.sleep(NEWS_S)
            left = [site for site, client in stranded() if (site, client) in before]
            assert not left, f"{left[0]} keeps a client waiting for a key that it does not serve"

    # -- The operator --------------------------------------------------------------------------------

    async def _operate(self) -> None:
        await self._form()
        episodes = (
            self._add,
            self._move,
            self._remove,
            self._readdress,
            self._lose,
            self._empty,
            self._set_back,
            self._bring_back,
            self._outlive,
        )
        for episode in self.rng.choices(episodes, (2, 3, 2, 1, 4, 1, 2, 2, 1), k=EPISODES):
            self.has_faults = True
            self.say(f"== {episode.__name__[1:]}")
            self._outdated.clear()
            await episode()
            await self._check_blocked()
            await self.sleep(self.rng.choice((0, 1)))
        self.has_faults = False
        await self._carry_out(lambda *_: {})
        await self.sleep(NEWS_S)
        for key in KEYS:
            owners = [site for site in self._members() if self._serves(site, key)]
            assert owners and self._write(owners[0], key), f"nobody serves slot {slot_of(key)}"
        served = sum(
            site.slots.map.count_slots(site.slots.group) for site in self._members() if site.is_serving()
        )
        assert served == SLOTS, f"only {served} slots are served"
        for site in self._members():
            own = [site.execute([b"EXISTS", key, key + b"jobs"]) for key in KEYS if site.slots.serves(key)]
            assert site.execute([b"DBSIZE"]) == sum(own), f"{site} keeps foreign keys"
        if self.rng.random() < 0.2:
            await self._drill()
        self._has_ended = True

    async def _drill(self) -> None:
        """Restore a separate copy of all groups. Then let one of them get the address of an original."""
        copies = [self._start(site.disk()._replace(origin=next(self._numbers))) for site in self._members()]
        self._apart, self.has_faults = {site.origin for site in copies}, True
        servers = [site.server for site in copies]
        await self._repeat("separate", lambda tool: repair(tool, servers, lambda _: None, is_separate=True))
        await self._calm()
        original, copy = self._members()[-1], self.sites[copies[-1].port]
        self._start(original.disk(), copy.port), self._start(copy.disk(), original.port)
        await self.sleep(2 * NEWS_S)
        for site in [*self._members(), *[self.sites[each.port] for each in copies]]:
            assert site.is_serving(), f"the copy and its original have stopped {site}"

    async def _try(self, name: str, procedure: Callable[[Tool], Awaitable[object]]) -> str:
        """Run the tool once. Return why it has failed, or ""."""
        self.say(f"shard {name}")
        try:
            await procedure(SimulatedTool(self))
        except (Failed, ServerFailed, Killed) as error:
            self.say(f"shard {name}: {error!r}")
            self.result.procedures["interrupted"] += 1
            return repr(error)
        self.result.procedures[name] += 1
        return ""

    async def _repeat(self, name: str, procedure: Callable[[Tool], Awaitable[object]]) -> None:
        for tries in count(1):
            if not (failure := await self._try(name, procedure)):
                return
            assert tries < TRIES_MAX, f"shard {name} keeps failing: {failure}"
            self.has_faults &= tries < TRIES_WITH_FAULTS
            await self.sleep(self.rng.choice((0, 0.3, 2)) if self.has_faults else NEWS_S)

    async def _seed(self, tool: Tool) -> Group:
        server = self.rng.choice(self._members()).server
        return await seed_of(tool, server, await tool.describe(server))

    async def _form(self) -> None:
        async def enable(tool: Tool) -> None:
            server = self._site(FIRST_GROUP).server
            await membership.enable(tool, server, await membership.planned_alone(tool, server))

        if self.rng.random() < 0.6:
            self._ports = {number: self._start().port for number in range(1, self.rng.choice((3, 4)))}
            await self._repeat(
                "create", lambda tool: membership.create(tool, [each.server for each in self._members()])
            )
        else:
            self._ports[FIRST_GROUP] = self._start(needs_map=False).port
            await self.sleep(1)
            self._copies[FIRST_GROUP] = [self._copy(self._site(FIRST_GROUP))]
            await self._repeat("enable", enable)
            await self._add()
            await self._move()

    async def _add(self) -> None:
        async def add(tool: Tool) -> None:
            first, planned = await membership.planned_with(tool, await self._seed(tool), server)
            await membership.add(tool, first, server, planned)
            self._ports[planned.group] = server.port

        if len(self._ports) < GROUPS_MAX:
            server = self._start().server
            if not await self._try("add", add):
                return
            if (slots := self.sites[server.port].slots) and self.rng.random() < 0.5:  # Undo it instead.
                await self._dismiss(slots.group, server.port)
                await self._bring_back()
            else:
                await self._repeat("add", add)

    async def _carry_out(self, planner: plans.Planner) -> None:
        async def move(tool: Tool) -> None:
            await plans.carry_out(tool, await self._seed(tool), planner, 0, lambda _: None)

        await self._repeat("move", move)

    async def _move(self) -> None:
        slots = [slot_of(key) for key in self.rng.sample(KEYS, 3)]
        some = plans.to_group(slots, self.rng.choice(list(self._ports)))
        await self._carry_out(plans.balanced if self.rng.random() < 0.2 else some)

    async def _begin_moves(self) -> None:
        """Let the next disaster strike at any step of a move, in most runs."""
        if len(self._ports) > 1 and self.rng.random() < 0.7:
            source, target = self.rng.sample(list(self._ports), 2)
            slots = [slot_of(key) for key in KEYS if self._serves(self._site(source), key)][:2]
            plan = Plan(tuple(SlotRange(slot, slot, target) for slot in sorted(slots)))
            self._site(source).execute([b"SHARD", b"PLAN", msgpack.encode(plan)])
            await self.sleep(self.rng.uniform(0, 20 * self._delay_s))

    async def _remove(self) -> None:
        if others := [number for number in self._ports if number != FIRST_GROUP]:
            number = self.rng.choice(others)
            await self._carry_out(plans.drained(number))
            await self._dismiss(number, self._ports.pop(number))

    async def _dismiss(self, number: int, port: int) -> None:
        async def remove(tool: Tool) -> None:
            if groups := await membership.removable(tool, await self._seed(tool), number):
                await membership.remove(tool, groups, number)

        self.sites[port].is_up = self.rng.random() < 0.5
        await self._repeat("remove", remove)
        self._retire(self.sites[port])

    def _retire(self, site: Site) -> None:
        if site.slots is not None:
            self._old.append(self._copy(site))
        site.is_up = False

    def _repair_once(self, tool: Tool) -> Awaitable[object]:
        return repair(tool, [self._site(number).server for number in sorted(self._ports)], lambda _: None)

    async def _repair(self) -> None:
        await self._repeat("repair", self._repair_once)

    async def _readdress(self) -> None:
        await self._begin_moves()
        for number in self._ports:
            site = self._site(number)
            site.is_up, self._ports[number] = False, self._start(site.disk()).port
        await self._repair()
        for site in self._members():
            known = {n: port_of(site.slots.map.cards[n].nodes[0].peer) for n in self._ports}
            assert known == self._ports, f"{site} has old addresses"

    async def _lose(self) -> None:
        """Replace some groups or all. Another one may be lost before the repair has ended."""
        rng = self.rng
        await self._begin_moves()
        numbers = rng.sample(list(self._ports), min(len(self._ports), rng.choice((1, 1, 2, GROUPS_MAX))))
        for number in numbers:
            self._replace(number)
            if rng.random() < 0.3:
                await self._try("repair", self._repair_once)
        await self._repair()

    def _replace(self, number: int) -> None:
        """Restore or recover a group, or start an empty one. One group must know which ones there are."""
        site, present = self._site(number), self._copy(self._site(number))
        copies: list[Copy | None] = [present, *self._copies.get(number, ()), None]
        if not any(other is not site and other.is_serving() for other in self._members()):
            copies = [
                each
                for each in copies
                if each
                and each.map
                and each.losses == self._losses
                and each.map.cards.keys() == present.map.cards.keys()
                and each.map.groups() == present.map.groups()
            ]
        copy = self.rng.choice(copies)
        self._forfeit(site, copy)
        self._retire(site)
        disk = copy and Disk(next(self._numbers), copy.disk.rows, present.disk.applied + GAP_MIN)
        self._ports[number] = self._start(disk, self.rng.choice((0, site.port))).port

    async def _calm(self) -> None:
        """End the faults, so that it is known which groups have a link."""
        self.has_faults = False
        await self.sleep(NEWS_S)

    async def _empty(self) -> None:
        """Start a group without its data, and without `node.sharded`."""
        if len(self._ports) > 1:
            await self._calm()
            await self._begin_moves()
            site = self.rng.choice(self._members())
            self._forfeit(site, None)
            self._retire(site)
            self._start(None, site.port, needs_map=False).excused_s = 0, self.now_s() + NEWS_S
            await self.sleep(NEWS_S + 1)
            again = self._start(self.sites[site.port].disk(), site.port, needs_map=False)
            assert not again.is_serving(), f"{again} forgets that it was emptied"
            self.has_faults = True
            await self._repair()

    async def _outlive(self) -> None:
        """Restart all groups but one, which stays down until the others have gone on without it."""

        async def go_on(tool: Tool) -> None:
            server = self.rng.choice(others).server
            seed = await seed_of(tool, server, await tool.describe(server))
            await resume.resume(tool, await resume.waiting(tool, seed, [number]), [number])

        if len(self._ports) > 1:
            await self._calm()
            await self._begin_moves()
            number = self.rng.choice(list(self._ports))
            dead = self._site(number)
            dead.is_up = False
            others = [self._restart(site) for site in self._members() if site is not dead]
            await self.sleep(CUT_S)
            assert all(number in site.groups.awaited() for site in others), "a group serves without an answer"
            await self._repeat("resume", go_on)
            await self.sleep(NEWS_S)
            assert all(site.is_serving() for site in others), "a group keeps waiting"
            self._restart(dead)

    async def _set_back(self) -> None:
        await self._calm()
        number = self.rng.choice(list(self._ports))
        site = self._site(number)
        self._copies.setdefault(number, []).append(self._copy(site))
        self.has_late_verdicts = self.rng.random() < 0.5
        await self._begin_moves()
        self.schedule.after(SECOND_US / 4, lambda: setattr(self, "has_late_verdicts", False))
        copies = [
            each for each in self._copies.get(number, ()) if each.map and each.disk.origin == site.origin
        ]
        if len(self._ports) > 1:
            copy = self.rng.choice(copies)
            self._forfeit(site, copy)
            self._copies[number] = self._copies[number][: self._copies[number].index(copy) + 1]
            self._outdated.add(site.origin)
            await self._run_outdated(self._start(copy.disk, site.port))
            self.result.procedures["set back"] += 1
            self.has_faults = True
            await self._repair()

    async def _bring_back(self) -> None:
        """Start a group that was replaced or removed, if it knows the address of a present one."""
        await self._calm()
        for copy in self.rng.sample(self._old, len(self._old)):
            known = copy.map
            witnesses = [
                n
                for n in known.groups()
                if n != known.group and port_of(known.cards[n].nodes[0].peer) == self._ports.get(n)
            ]
            if witnesses:
                site = self._start(copy.disk)
                if self.rng.random() < 0.25:  # It meets the others meanwhile, before any cut.
                    with suppress(ReplyError):
                        await site.groups.call(witnesses[0], [b"SHARD", b"PAUSE", b"0"])
                        raise AssertionError(f"the old {site} is trusted")
                await self._run_outdated(site)
                assert not self.sites[site.port].groups.standing().has_slots, f"the old {site} goes on"
                self.sites[site.port].is_up = False
                self.result.procedures["old group"] += 1
                return

    async def _run_outdated(self, site: Site) -> None:
        """Let a group that has just started meet the others, perhaps after a time without a link."""
        cut_s, now_s = self.rng.choice(self.cuts_s), self.now_s()
        if len(site.slots.map.groups()) == 1:
            site.excused_s = now_s, now_s + cut_s + NEWS_S
        self.say(f"{site} is cut off for {cut_s} s")
        site.is_cut_off = True
        await self.sleep(cut_s)
        if site.is_serving():
            for key in filter(site.slots.serves, KEYS):
                self._block(site, key)
        site.is_cut_off = False
        await self.sleep(NEWS_S + 1)
        await self._check_blocked()
        if not site.groups.standing().has_slots:
            assert not self._restart(site).groups.standing().has_slots, f"{site} forgets that it has stopped"
