"""The callers, the deployments and the promises of a run.

    faults, and nodes restart with other code ... calm ... a rolling upgrade to the end ... one mistake

A state is *flawed* if a mistake has gone into it, or if it is that of a founder with another version than the
cluster's first one. Nodes detect mistakes and do not prevent them. So until then a node with a flawed state
may give wrong results, and even copies of its state. All other nodes must agree with the `Ledger`.
"""

import random
from collections import Counter
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any, Final

from respraft.compat import FEATURE_LEVEL
from respraft.library.adapter import NotDeterministic
from respraft.library.code import CannotExecute, Logged
from respraft.raft.message import Index, NodeId
from respraft.services.integrity.consistency_check import CHECK_S
from respraft.storage.interface import StartRefused
from tests.simulation.client import ACCOUNTS_DATABASE, Client, Command, SentBundle
from tests.simulation.library.ledger import UNLOGGED, Ledger, result_of
from tests.simulation.library.node import BusNetwork, LibraryNode, simulated_host
from tests.simulation.library.programs import (
    NAMES,
    Extended,
    Faulty,
    First,
    FirstPayment,
    Mistake,
    Payment,
    Second,
)
from tests.simulation.simulation import TICKS, Simulation
from tests.simulation.user_machines import ONLY_OWN_CALLS, NoReference

DATABASE: Final = ACCOUNTS_DATABASE
"""Calls have none. In this one, the checkers of strings leave them alone."""

_SETTINGS: Final = {
    **ONLY_OWN_CALLS,
    "levels": (FEATURE_LEVEL, FEATURE_LEVEL),
    "holds": 0.0,  # Their client needs TTLs.
    "slow_syncs": 0,
    "wrong_states": 0.0,  # Here only the product's checks give a state up.
}

HOURLY_S: Final = 3600.0
OFTEN_S: Final = 0.4
NOTICE_MS: Final = 6000
"""In a calm cluster, a mistake must be noticed within this time. That includes the patience for a tie."""


class Caller(Client):
    def ask(self, node, database, commands, on_accounts=(), *, stale=False):
        self.told = self._world.ledger.told
        return super().ask(node, database, commands, stale=stale)

    def _next(self) -> None:
        world, rng, node = self._world, self._rng, self._nodes[self._choose()]
        if self._stopped or self.bundle is not None:
            return
        if not node.up:
            self._think()
            return
        # A `respraft.Client` may have other code than its node.
        program = node.program if rng.random() < 0.8 else rng.choice(world.releases)
        only_reads = self._reads_only or rng.random() < 0.2
        commands = [self._call(program, only_reads) for _ in range(rng.randint(1, world.faults.bundle_max))]
        bundle = self.ask(node, DATABASE, commands, stale=rng.random() < world.faults.stale)
        if rng.random() < world.faults.impatient:
            world.schedule.after(rng.randint(0, 100_000), partial(self._hang_up, bundle))

    def _call(self, program: type[First], only_read: bool) -> Command:
        rng, is_first = self._rng, program is First
        command = partial(self._world.ledger.command, program, name=rng.choice(NAMES))
        if only_read or rng.random() < 0.2:
            return command("get" if is_first or rng.random() < 0.7 else "noted")
        token, amount = self._world.token(), rng.randint(-4, 9)
        payment = FirstPayment(amount) if is_first else Payment(amount, rng.choice(("", token)))
        calls = [
            *[("add", {"amount": amount})] * 4,
            *[("pay", {"payment": payment}), ("toggle", {})] * 2,
            *[("fail", {})] * self._world.fails,
            *([] if is_first else [("note", {}), ("add", {"amount": amount, "times": 2})]),
        ]
        method, arguments = rng.choice(calls)
        return command(method, token=token, **arguments)


class LibrarySimulation(Simulation):
    node_type, network_type, reference_type = LibraryNode, BusNetwork, NoReference

    def __init__(self, seed, *, ticks=TICKS, overrides=None, **options):
        super().__init__(seed, ticks=ticks // 2, overrides={**(overrides or {}), **_SETTINGS}, **options)
        rng = self._own_rng = random.Random(f"library {seed}")
        self.clients = [
            Caller(each.number, self, self.nodes, self, rng.getrandbits(64)) for each in self.clients
        ]
        self.counts: Counter[str] = Counter()
        self.ledger = Ledger(self.counts)
        self._tokens = count()
        self.releases = [First, Extended, Faulty if rng.random() < 0.25 else Second]
        self.fails = rng.choice((0, 1, 1))
        self.storage = SimpleNamespace(
            compare_interval_s=rng.choice((HOURLY_S, OFTEN_S)), free_bytes_min=0
        )  # The settings of all nodes.
        self._check_s = rng.choice((0.1, 0.1, 0.1, 0.3, CHECK_S))
        self._founders_differ = rng.random() < 0.3
        self._goes_back = rng.choice((0.0, 0.0, 0.3, 0.6))
        self._deployments = rng.choice((0.0, 3.0, 6.0, 6.0, 12.0))  # A second, for three nodes.
        self._errs_in_faults = rng.random() < 0.4

        self._target = rng.choice((0, 0, 0, 0, 1, 1, 2))  # The release that the operator deploys.
        self._last = rng.choice((1, 1, 2)) if self._goes_back else 2  # That it deploys during the faults.
        self._newest = 0  # That any node has had.
        self._is_calm = False
        self._release_of: dict[NodeId, int] = {}
        self._may_stop: set[NodeId] = set()  # Their code may be older than what the cluster has used.
        self._has_stopped: set[NodeId] = set()
        self._flaws = 0
        self._mended = 0  # Flaws up to this number excuse nothing any more.
        self._were_flawed: set[NodeId] = set()
        self._alarmed: set[NodeId] = set()
        self._upgrades_failed: set[Index] = set()
        self._first_version = 0
        self._holders: list[LibraryNode] = []  # The founders whose states have that version.

    def run(self):
        with simulated_host(self.schedule, self._check_s):
            result = super().run()
        result.options, result.library = " --library", self.counts
        return result

    def _run(self):
        try:
            super()._run()
        except AssertionError:
            if not self._has_lost_first_state():
                raise
            self.counts["clusters that lost their first state"] += 1

    def _has_lost_first_state(self) -> bool:
        """Founders of another version need a copy. Nobody has one if the others went before they sent it."""
        voters = self._voters() if self._is_calm and self._holders else []
        return bool(voters) and all(
            node not in self._holders and node.replica.snapshots.state_is_wrong for node in voters
        )

    def token(self) -> str:
        return f"t{next(self._tokens)}"

    # -- Deployments ---------------------------------------------------------------------------------

    def deploy(self, node: LibraryNode) -> None:
        """Choose the code with which a node starts."""
        if self._is_calm and node.id in self._release_of:
            return
        rng, before = self._own_rng, self._release_of.get(node.id)
        if before is None and not node.listed:
            release = rng.randint(self._target, 2)
            self._may_stop.add(node.id)  # The cluster may go on before it joins.
        elif before is None:
            release = rng.randint(self._target, 2) if self._founders_differ else self._target
        elif node.id in self._has_stopped and rng.random() < 0.7:
            release = self._newest
        elif before and rng.random() < self._goes_back * (1 if self.counts["calls of new code"] else 0.2):
            release = rng.randrange(before)
            self._may_stop.add(node.id)
        else:
            release = max(before, self._target) if rng.random() < 0.8 else before
        self._install(node, max(release, self._newest) if self._is_calm else release)
        node.version_max = int(rng.random() < 0.05)

    def _install(self, node: LibraryNode, release: int) -> None:
        self._release_of[node.id], node.program = release, self.releases[release]
        self._newest = max(self._newest, release)
        self._has_stopped.discard(node.id)

    def start_faults(self):
        super().start_faults()
        if self._deployments:
            self._deploy_later()
        if self._errs_in_faults:
            self.schedule.after(self._own_rng.randint(0, self._ticks * 8_000), self._err_somewhere)

    def _deploy_later(self) -> None:
        rate = self._deployments * self.faults.nodes / 3
        self.schedule.after(self._own_rng.expovariate(rate) * 1e6, self._deploy_next)

    def _deploy_next(self) -> None:
        """Restart a node that lacks the release. If there is none, go on to the next release."""
        if self._is_calm:
            return
        self._deploy_later()
        rng, live = self._own_rng, [node for node in self.nodes.values() if node.up]
        behind = [node for node in live if self._release_of[node.id] < self._target]
        if not behind and self._target < self._last and rng.random() < 0.7:
            self._target = min(self._last, self._target + rng.choice((1, 1, 2)))
        elif live and (behind or self._goes_back):
            node = rng.choice(behind or live)
            node.die("to get other code", killed=True)
            self.schedule.after(rng.randint(1, 50_000), partial(self.chaos.boot, node))

    def _err_somewhere(self) -> None:
        if not self._is_calm and (members := self.members()):
            self._own_rng.choice(members).mistake = self._own_rng.choice(list(Mistake))

    def stop_faults(self):
        """Nodes that may stop get the newest code. The others go on with mixed releases."""
        before, self._is_calm = super().stop_faults(), True
        for node in self.nodes.values():
            node.mistake = None
            if node.id in self._may_stop and self._release_of[node.id] < self._newest:
                if node.up:
                    node.die("to get the newest code", killed=True)
                self._install(node, self._newest)
        return before

    # -- The calm end --------------------------------------------------------------------------------

    def settle(self, before):
        self._most_ms = 30 * self.faults.raft.election_timeout_ms + int(8000 * self._check_s)
        if self.configuration is not None and self.operator.lost(self.configuration):
            self._pass_ms(before.down_ms)  # Its host may come back as a new member.
        super().settle(before)
        self._most_ms += 2 * self._catch_up_ms()
        self._roll_out()
        if not self._heal():
            self.counts["clusters without a right majority"] += 1
            return
        if self.operator.lost(self.configuration):
            return  # A dead member keeps new code from being used, and the refusals name it.
        if self.releases[2] is Faulty:
            self._correct_the_upgrade()
        self._wait(self._has_version_2)
        for node in self.members():
            self._wait(partial(self._new_code_works, node, []))
        if not self._errs_in_faults:
            self._err_once()
        self._wait(lambda: self.liveness.agreed(self.members()))

    def _hang_leader(self, most_ms):
        """Other runs check that."""

    def _wait(self, condition) -> None:
        self.wait(self._most_ms, condition)

    def _restart(self, node: LibraryNode, program: type[First]) -> None:
        node.die("in a rolling upgrade", killed=True)
        node.program, node.version_max = program, 0
        self._pass_ms(2)
        self._wait(self._is_in_order)

    def _is_in_order(self) -> None:
        members = self.members()
        self.liveness.up(members)
        self.liveness.leader(members)
        self.liveness.agreed(members)
        healing = [node.id for node in members if node.replica.snapshots.state_is_wrong]
        assert not healing, f"nodes {healing} have given up their states, and get no other"

    def _roll_out(self) -> None:
        for node in self.members():
            if node.program is not self.releases[2] or node.version_max:
                self._release_of[node.id] = 2
                self._restart(node, self.releases[2])

    def _correct_the_upgrade(self) -> None:
        """Deploy the corrected code, while nodes that still have the faulty one restart by accident.

        Nodes are killed, so they must have stored the failure by themselves. Corrected code that applied
        that entry again would compute another state.
        """
        if self.ledger.version == 2:
            return  # The cluster was founded with it.
        members = self.members()
        for place, node in enumerate(members):
            self._wait(partial(self._has_stored_failure, node))
            self._restart(node, Second)
            if place == len(members) - 2 and self._own_rng.random() < 0.5:
                self._restart(members[-1], Faulty)

    def _has_stored_failure(self, node: LibraryNode) -> None:
        self._is_in_order()
        for each in self.members():
            assert each.agreement.is_settled(len(self.members()) - 1), f"n{each.id} awaits an entry"
        assert self._upgrades_failed, "the upgrade is not tried"
        is_stored = node.state.durable_index() >= max(self._upgrades_failed)
        assert is_stored, f"n{node.id} would apply the failed upgrade again after a crash"

    def _has_version_2(self) -> None:
        versions = {node.id: node.machine.code.version for node in self.members()}
        assert set(versions.values()) == {2}, f"all members have version 2, but use {versions}"

    def _new_code_works(self, node: LibraryNode, sent: list[SentBundle]) -> None:
        if not sent:
            sent.append(self._ask(node, DATABASE))
        self._served(sent)
        calls = zip(sent[0].commands, sent.pop().operations, strict=True)
        results = [result_of(self.ledger.calls[command].method, each.reply) for command, each in calls]
        assert UNLOGGED not in results, f"all members have the new code, but n{node.id} refuses it: {results}"

    def _heal(self) -> bool:
        """Compare the states until all are right. Return False if no majority of the voters is right."""
        if not self._flaws:
            return True
        self.storage.compare_interval_s = OFTEN_S
        self._wait(self._is_healed)
        if self._wrong_members():
            return False
        self._compare_once()
        self._mended = self._flaws
        return True

    def _compare_once(self) -> None:
        """Begin a series of fingerprints on all nodes. Afterwards only those can show a mistake."""
        index = max(node.replica.applied_index for node in self.members())
        self.storage.compare_interval_s = OFTEN_S

        def has_compared() -> None:
            self._is_in_order()
            assert all(node.replica.fingerprints.since > index for node in self.members()), "no comparison"

        self._wait(has_compared)
        self.storage.compare_interval_s = HOURLY_S
        self._pass_ms(150)
        self._wait(self._is_in_order)

    def _wrong_members(self) -> list[NodeId]:
        return [node.id for node in self.members() if self._difference(node)]

    def _has_right_majority(self, wrong: list[NodeId]) -> bool:
        right = [node for node in self._voters() if node.id not in wrong]
        return 2 * len(right) > len(self.configuration.voters())

    def _is_healed(self) -> None:
        self._is_in_order()
        wrong = self._wrong_members()
        assert not (wrong and self._has_right_majority(wrong)), f"the mistake of nodes {wrong} is not healed"

    def _err_once(self) -> None:
        """A minority heals itself. Without a majority, all go on and report it."""
        rng = self._own_rng
        node, mistake = rng.choice(self.members()), rng.choice(list(Mistake))
        self._compare_once()
        self._alarmed.clear()
        node.mistake, series = mistake, node.replica.fingerprints.since
        self._wait(partial(self._served, [self._ask(node, DATABASE)]))
        if mistake is Mistake.STATE:
            self.storage.compare_interval_s = OFTEN_S

        def is_noticed() -> None:
            assert node.id in self._alarmed, f"the mistake of n{node.id} is not noticed: {mistake.name}"

        def is_reported() -> None:
            if mistake is Mistake.RESULT and node.replica.fingerprints.since != series:
                return  # A tie is reported while nodes differ. These have equal states and new fingerprints.
            for each in self._voters():
                differs = each.state_check.differs or each.fingerprint_check.undecided
                assert differs, f"the tie is not noticed by n{each.id}: {mistake.name}"

        if self._has_right_majority([node.id]):
            self.wait(NOTICE_MS, is_noticed)
            self._wait(self._is_healed)
            self._mended = self._flaws
        elif len(self._voters()) > 1:
            self.wait(NOTICE_MS, is_reported)
            assert not self._alarmed, f"nodes {self._alarmed} give up their states in a tie"
            self.counts["ties"] += 1
        self._wait(partial(self._served, [self._ask(each, DATABASE) for each in self.members()]))

    def _ask(self, node, database):
        caller = Caller(100 * node.id, self, self.nodes, self, 0)
        caller.stop()
        command = partial(self.ledger.command, node.program, name=NAMES[0])
        commands = [command("add", token=self.token(), amount=1), command("get")]
        if node.program is not First:
            commands.append(command("note", token=self.token()))
            commands.append(command("pay", token=self.token(), payment=Payment(1, "last")))
        return caller.ask(node, DATABASE, commands)

    def _check_state(self, node):
        self.compare(node)

    # -- What nodes and callers report -------------------------------------------------------------------

    def _is_flawed(self, node: LibraryNode) -> bool:
        return node.machine.flaw > self._mended

    def _difference(self, node: LibraryNode, index: Index = 0) -> str:
        machine = node.machine
        if not machine.code.number:
            return ""  # The node has what its `__init__` has made, and executes no write.
        index = index or node.replica.applied_index
        return self.ledger.difference(index, machine.code.version, machine.program)

    def _flaw(self, node: LibraryNode) -> None:
        self._flaws += 1
        self._were_flawed.add(node.id)
        node.machine.note_flaw(self._flaws)

    def erred(self, node: LibraryNode, mistake: Mistake) -> None:
        node.say(f"makes a mistake: {mistake.name}")
        self.counts["mistakes"] += 1
        self._flaw(node)

    def used_code(self, node: LibraryNode, index: Index, before: Logged, logged: Logged) -> None:
        """A node has applied an entry that changes the code."""
        if not before.number and before.version != logged.first_version and node.machine.run_is_full():
            self.counts["founders of another version"] += 1
            self._flaw(node)
        elif node.machine.code.version < logged.version and index not in self._upgrades_failed:
            assert node.program is Faulty, f"n{node.id} does not upgrade"
            self._upgrades_failed.add(index)
            self.counts["failed upgrades"] += 1
        if not self._first_version:
            self._first_version = first = logged.first_version
            others = [each for each in self.nodes.values() if each is not node and hasattr(each, "machine")]
            self._holders = [each for each in others if each.listed and each.machine.code.version == first]
            self._holders += [node] * (before.version == first)

    def wrote(self, node: LibraryNode, place: tuple[Index, int], time_ms: int, args: Command, reply: Any):
        wrong = self.ledger.wrote(place, time_ms, args, reply)
        assert not wrong or self._is_flawed(node), f"n{node.id} diverges at {place}: {wrong}"

    def applied(self, node, index, time_ms, batch):
        super().applied(node, index, time_ms, batch)
        code = node.machine.code
        if code.number and not node.replica.snapshots.state_is_wrong:
            self.ledger.applied(index, self._first_version, code.version)
        self.compare(node, index)

    def compare(self, node, index=0):
        if self._is_flawed(node):
            self._were_flawed.add(node.id)
        else:
            wrong = self._difference(node, index)
            assert not wrong, f"n{node.id} diverges: {wrong}"

    def turned(self, node, applied, effects):
        """Fingerprints are not compared here: `alarmed` checks what the nodes make of them."""
        self.state_never_goes_back.applied((node.id, node.incarnation), node.replica.applied_index)

    def stopped(self, node: LibraryNode, error: Exception) -> None:
        """Only old code stops. In a rolling upgrade that only goes forwards, nobody does."""
        node.say(f"stops: {error}")
        if isinstance(error, NotDeterministic):
            assert self._is_flawed(node), f"n{node.id} stops without a mistake: {error}"
            return
        assert self._release_of[node.id] < 2, f"n{node.id} stops with the newest code: {error}"
        if isinstance(error, StartRefused) and not node.machine.code.number:
            self._may_stop.add(node.id)  # It has the snapshot of a newer founder, from before they agreed.
        assert node.id in self._may_stop, f"n{node.id} stops, but has never gone back: {error}"
        self.counts["stops" if isinstance(error, CannotExecute) else "refused states"] += 1
        self._has_stopped.add(node.id)
        if self._is_calm:
            self._install(node, self._newest)

    def alarmed(self, node: LibraryNode) -> None:
        """A node gives up its state. A right one does so only if a flawed state was copied to a majority."""
        node.say("gives up its state")
        node.marked = node.incarnation
        self._alarmed.add(node.id)
        voters = node.core.configuration.voters()
        is_outvoted = 2 * len(self._were_flawed.intersection(voters)) > len(voters)
        is_founder = node.machine.run_is_full()  # `used_code` checks its version.
        assert is_founder or is_outvoted or self._is_flawed(node), f"false alarm: n{node.id} is right"

    def gave_up_state(self, node):
        """`StateCheck` asks for another one."""

    def installed(self, node):
        super().installed(node)
        if node.marked == node.incarnation and not self._is_flawed(node):
            self.counts["heals"] += 1

    def ended(self, bundle):
        self.ledger.ended(bundle, bundle.client.told, is_excused=self._is_flawed(self.nodes[bundle.node_id]))
        self._commands += sum(each.returned is not None for each in bundle.operations)
