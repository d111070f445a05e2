"""One run with proxied applications. The cluster has its usual faults and checks (`simulation.py`)."""

import random
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from respraft.compat import FEATURE_LEVEL
from respraft.config import TICK_MS
from respraft.engine import ledger
from respraft.engine.effects import MESSAGE, USERS_CHANGED
from respraft.keyspace import connection_records
from respraft.node.driver import REST_TICKS_MAX
from respraft.proxy.connection import DEATHS_MAX
from respraft.proxy.host import Limits
from respraft.proxy.wire import Cause
from respraft.raft.message import Index
from respraft.replica.state_machine import LongWrite, Verdict
from tests.simulation import sizes
from tests.simulation.chaos import calm
from tests.simulation.faults import draw
from tests.simulation.machine import Batch
from tests.simulation.proxied.applications import Application, Connection
from tests.simulation.proxied.commands import KINDS, LARGE_BYTES, PASSWORD, USER, Step
from tests.simulation.proxied.history import LISTS, SORTED, History, elements_in, tokens_in
from tests.simulation.proxied.host import CLIENT_PORTS, SimulatedHost
from tests.simulation.proxied.server import ServingNode, without_a_host
from tests.simulation.proxied.streams import Route, at_once, pair
from tests.simulation.simulation import LOOK_MS, TICKS, Result, Simulation

PATIENCE_MS: Final = 60_000
"""Without faults, all that is awaited must happen within this time."""

LENGTHS: Final = (*[0.15] * 7, 0.5)
"""The faults last this share of the ticks. Many short runs try more settings than a few long ones."""

REPLAYED: Final = 0.2
"""Share of the runs whose log is also replayed, as by a restore."""

SHORT_TIMEOUT_S: Final = 0.5
"""Of the proxy, in some seeds. No fault lasts as long as the default."""

ONE_FAILURE_EVERY: Final = 4
"""One in so many seeds has the product's limits. Links break, but only one node of three fails. No connection
may be closed then."""

WITHOUT_OTHER_CLIENTS: Final[Mapping[str, Any]] = {
    **dict.fromkeys(("clients", "workers", "all_types", "accounts", "churn"), 0),
    **dict.fromkeys(("foreigners", "unknown_peers"), 0),
    "looks": 0.1,
    "levels": (FEATURE_LEVEL, FEATURE_LEVEL),
}

DIRECT_KINDS: Final = ("pipeline", "series", "push", "pop", "publish")


FAULTS_KEPT: Final = {
    "loss delay_tail slow_writes storage_crashes failed_syncs newer_batches": 0.25,
    "changes rejoins wipes copies stalls restarts": 0.25,
    "cuts slows holds partitions resets fences transfers wrong_states": 0.5,
}
"""The share of the seeds that keep a fault of the cluster. With all of them, few commands get through."""


def _milder(seed: int, rng: random.Random) -> dict[str, Any]:
    """Return fields of `Faults` with which the time of a run goes to applications, and not to heartbeats."""
    raft = draw(random.Random(seed)).raft
    return {
        **{name: 0.0 for line, kept in FAULTS_KEPT.items() for name in line.split() if rng.random() > kept},
        "nodes": rng.choice((1, *[3] * 10, 5)),
        "raft": replace(raft, heartbeat_ms=50, election_timeout_ms=250),
        "down_ms": rng.choice((20, 300, 1000)),
        "transfer_us": rng.choice((5_000, 200_000)),
        "rest_ticks_max": REST_TICKS_MAX,
        "think_ms": rng.choice((100, 300)),
    }


class ProxiedSimulation(Simulation):
    node_type = ServingNode

    def __init__(
        self, seed: int, *, ticks: int = TICKS, overrides: Mapping[str, Any] | None = None, **options: Any
    ) -> None:
        rng = random.Random(f"proxied {seed}")
        self.needs_password = rng.random() < 0.3
        self._has_one_failure = seed % ONE_FAILURE_EVERY == 0
        overrides = {**_milder(seed, rng), **(overrides or {}), **WITHOUT_OTHER_CLIENTS}
        records = sizes.OF_RECORDS
        if self._has_one_failure:
            overrides["nodes"] = 3
            records = {line: choices[:1] for line, choices in records.items()}
        super().__init__(seed, ticks=int(ticks * rng.choice(LENGTHS)), overrides=overrides, **options)
        self.sizes = sizes.Sizes({**sizes.BY_SEED, **sizes.OF_PROXIES, **records}, rng)
        self.history = History(has_drops=bool(self.faults.long_writes or self.faults.long_reads))
        self.counts: Counter[str] = Counter()
        self.connections: list[Connection] = []
        self.has_user = False
        self._local = Route(self.schedule, rng, 50, rng.choice((0.0, 0.3)), rng.choice((200, 1 << 16)))
        is_impatient = rng.random() < 0.15 and not self._has_one_failure
        self.host = SimulatedHost(self, Limits(timeout_s=SHORT_TIMEOUT_S) if is_impatient else Limits())
        self.proxy = self.host.proxy
        self._tails: list[object] = []

    def run(self) -> Result:
        with without_a_host():
            result = super().run()
        self.counts["resumes"] = self.proxy.counters.resumed
        self.counts.update({f"closed ({cause})": n for cause, n in self.proxy.counters.closed.items()})
        result.options, result.proxied = " --proxied", self.counts
        result.commands += self.counts["replies"] + self.counts["direct replies"]
        return result

    # -- The course of a run -------------------------------------------------------------------------

    def _run(self) -> None:
        faults, self.faults = self.faults, calm(self.faults)
        self.boot()
        self.reference.also_collect(MESSAGE | USERS_CHANGED)
        self.proxy.start()
        self._note_tails()
        early = Application(self, ("pipeline",))  # Before there is a cluster.
        self._add_user()
        self.wait(PATIENCE_MS, self._knows_all)
        early.kinds = KINDS
        applications = [early, *self._start_applications()]
        self.schedule.after(self.rng.uniform(0.2, 0.6) * self._ticks * TICK_MS * 1000, self.host.fail_node)
        self.host.start_faults(of_nodes=not self._has_one_failure)
        if self._has_one_failure:
            self.faults = replace(self.faults, down_ms=faults.down_ms)
        else:
            self.faults = faults
            self.start_faults()
        self._pass_ms(self._ticks * TICK_MS)
        for application in applications:
            application.kinds = ()
        self.host.stop_faults()
        self.stop_faults()
        self.wait(PATIENCE_MS, partial(self._answered, Application(self, ())))
        self.wait(PATIENCE_MS, self._delivered)
        for connection in self._open():
            connection.leave()
        self.wait(PATIENCE_MS, self._nothing_is_left)
        self.wait(PATIENCE_MS, self._is_idle)
        for node in self.members():
            with node.own_sizes():
                self._check_state(node)
        if self.rng.random() < REPLAYED:
            self.reference.compare_replays(self.state_machine_safety.entries)
        self._check_keys()

    def _start_applications(self) -> list[Application]:
        rng = self.rng
        kinds = [("pipeline", *rng.sample(KINDS, rng.randint(1, 5))) for _ in range(rng.randint(1, 2))]
        kinds += rng.choice(([], [("push",), ("pop",), ("pop",), ("pop", "tail")]))
        kinds += rng.choice(([], [("publish",), ("subscribe",)]))
        direct = [Application(self, DIRECT_KINDS, is_direct=True)] if rng.random() < 0.3 else []
        return [*direct, *(Application(self, each) for each in kinds)]

    def _add_user(self) -> None:
        """Return when all nodes know the user, because a login does not wait for the log."""
        command = (b"ACL", b"SETUSER", USER, b"on", b">" + PASSWORD, b"~*", b"&*", b"+@all", b"-flushall")
        operator = Application(self, (), is_direct=True)

        def is_known() -> None:
            if not all(node.server.accounts[USER] for node in self.nodes.values()):
                if not (connection := operator.connected()).waiting:
                    connection.unsent.append(Step(command, lambda _: None))
                    connection.send()
                raise AssertionError("the user is not added")

        self.wait(PATIENCE_MS, is_known)
        self.has_user = True

    def _knows_all(self) -> None:
        assert sum(node.is_usable for node in self.proxy.nodes) == len(self.nodes), (
            self.proxy.nodes.problems()
        )

    def _open(self) -> list[Connection]:
        return [each for each in self.connections if not each.is_closed]

    def _answered(self, feeder: Application) -> None:
        """Each command must get its reply. Clients that are blocked on empty keys get elements."""
        for each in self._open():
            if each.is_direct:  # Its node may have vanished.
                each.leave()
        busy = [each for each in self._open() if each.waiting or each.unsent]
        firsts = [step.command for each in busy for step in each.waiting if not step.is_silent][:1]
        if firsts and firsts[0][0].startswith((b"B", b"XREAD")) and feeder.connection not in busy:
            keys = [key for key in (*LISTS, SORTED) if key in firsts[0]]
            if not elements_in(self.reference.read, keys):
                connection = feeder.connected()
                connection.unsent += connection.commands.draw("feed")
                connection.send()
        assert not busy, f"c{busy[0].number} has no reply to {firsts}"

    def _delivered(self) -> None:
        for connection in self._open():
            for each in connection.commands.subscriptions.values():
                lacking = self.history.messages[each.name][self.history.next_for(each) :]
                assert not lacking, f"a gap in a subscription: c{connection.number} never gets {lacking}"

    def _nothing_is_left(self) -> None:
        assert not (self.proxy.connections or self.proxy.buffered_bytes), "the proxy keeps a connection"
        self.liveness.up(self.members())
        for node in self.members():
            server = node.server
            kept = server.proxies.links, server.blocked.proxied, server.subscriptions.journals
            assert not any(kept), f"n{node.id} keeps {kept}"
        if 2 * connection_records.GENERATION_MS < PATIENCE_MS:
            rows = self.reference.rows(self.reference.index)
            has_rows = any(key.startswith(connection_records.ROWS_PREFIX) for key in rows)
            assert not (has_rows or len(self.reference.connections)), "records do not expire"

    def _is_idle(self) -> None:
        self.liveness.up(self.members())
        super()._is_idle()
        for node in self.members():
            assert node.replica.applied_index == self.reference.index, f"n{node.id} is behind"
            assert not node.replica.snapshots.state_is_wrong, f"n{node.id} has no state"

    def _check_keys(self) -> None:
        for connection in self.connections:
            unanswered = connection.unanswered()
            self.history.unanswered += unanswered
            connection.commands.finish(self.reference.read, unanswered, may_skip=connection.is_direct)
        self.history.finish(self.reference.read)

    # -- For the applications ------------------------------------------------------------------------

    def connect(self, connection: Connection) -> None:
        self.connections.append(connection)
        node = self.rng.choice(list(self.nodes.values())) if connection.is_direct else None
        near, far = pair(self._local, at_once, at_once if node is None else node.process(), CLIENT_PORTS)
        near.open(connection)
        if node is None:
            far.open(self.proxy.accept())
        elif node.up:
            node.accept(far)
        else:
            far.kill()

    def closed(self, connection: Connection) -> None:
        """A connection has ended, although its application wanted to go on."""
        if not connection.is_direct:
            cause = connection.in_proxy.cause
            self.say(f"c{connection.number} is closed: {cause}")
            assert not self._has_one_failure and self._justifies(cause, connection), (
                f"c{connection.number} is closed without reason: {cause}"
            )

    def _justifies(self, cause: Cause, connection: Connection) -> bool:
        if cause is Cause.TIMEOUT:
            waited_s = (self.schedule.now_us - connection.served_us) / 1e6
            return self.proxy.limits.timeout_s == SHORT_TIMEOUT_S <= waited_s + 0.001
        if cause is Cause.EXPIRED:
            return self.reference.connections.horizon > connection.in_proxy._checkpoint.seen
        if cause is Cause.REPLY:
            return ledger.REPLY_BYTES_MAX < LARGE_BYTES and any(
                command[0] in (b"GET", b"SET", b"GETDEL") for command in connection.unanswered()
            )
        if cause is Cause.FATAL:
            return sum(node.failures for node in self.proxy.nodes) > DEATHS_MAX
        if cause is Cause.MESSAGES:
            members, cursor = self.members(), connection.in_proxy._checkpoint.cursor
            recents = [node.server.subscriptions._recent for node in members if node.up]
            return 2 * sum(each.after(cursor) is not None for each in recents) <= len(members)
        return False

    def _note_tails(self) -> None:
        """The `$` of a blocked XREAD is fixed once the proxy has read all that its node has sent since."""
        self.schedule.after(LOOK_MS * 1000, self._note_tails)
        before, self._tails = self._tails, []
        for node in self.nodes.values():
            for blocked in node.server.blocked._by_client.values() if node.up and not node.paused else ():
                args, end = blocked.args, blocked.client._transport
                if args[0] == b"XREAD" and args[-1] != b"$" and not blocked.client._closing:
                    self._tails.append(blocked)
                    if blocked in before and not (end.peer.unread_bytes or end.peer.is_broken):
                        first = 0 if args[-1] == b"0-0" else int(args[-1].removeprefix(b"1-")) + 1
                        self.history.tails.setdefault(args[2], first)

    # -- For the nodes -------------------------------------------------------------------------------

    def applied_long(self, node: ServingNode, write: LongWrite, verdict: Verdict) -> bytes:
        reply = super().applied_long(node, write, verdict)
        if reply.startswith(b"-DROPPED"):  # Not if it is fenced.
            self.history.dropped.update(tokens_in(write.command))
        return reply

    def _executed(self, index: Index, batch: Batch | None) -> None:
        super()._executed(index, batch)
        for effect in self.reference.effects(index):
            if effect.kind == MESSAGE:
                self.history.published(effect.channel, effect.text)

    def _make_node(self, *arguments: Any) -> ServingNode:
        node = super()._make_node(*arguments)
        if self.needs_password:
            node.require_password(PASSWORD.decode())
        return node
