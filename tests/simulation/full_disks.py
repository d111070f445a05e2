"""Runs in which the disks of some or all nodes are nearly full, on top of the usual faults.

Each node runs the real `DiskWatch`. Clients add, take and finish jobs with transactions and scripts. A job is
in a ledger, and either waiting or active, so an operation that runs only in part changes a sum.
Half of the runs add a learner. In half of those it reports, as after a demotion that it has not heard of.
That must not enter the log.

A report counts until it ends or expires. It expires early if a majority restarts while the clocks are set
forward. The promise is then that a voter whose disk is still full repeats its report at the next look.
"""

import random
from collections import Counter
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Final

from respraft.config import StorageConfig
from respraft.engine import disk_full
from respraft.engine.multi import encode_transaction
from respraft.replica.membership.conf_change import AddMember
from respraft.resp.replies import OK
from respraft.services.disk import GONE_S, DiskWatch, is_gone
from tests.simulation.client import ACCOUNTS_DATABASE, Client, Command
from tests.simulation.operator import _member
from tests.simulation.simulation import TICKS, Simulation

RESERVE: Final = 1000
ROOMY: Final = 10 * RESERVE
FREE: Final = (0, RESERVE // 2, RESERVE - 1, RESERVE - 1, RESERVE, ROOMY, ROOMY)
LOOK_US: Final = 100_000
CHANGES: Final = 0.4
"""Share of the looks before which the free space changes."""

_ONLY_JOBS: Final = {"all_types": 0.0, "accounts": 0.0, "churn": 0.0, "workers": 0, "holds": 0.0}

_TAKE: Final = b"""local job = redis.call('LPOP', 'waiting')
return job and redis.%b('ZADD', 'active', 1, job) == 1 and 'taken'"""
_FINISH: Final = b"return redis.call('ZPOPMIN', 'active')[1] and redis.call('LPOP', 'ledger')"
_ADD: Final = b"""local jobs = {}
for i = 1, 10 do jobs[i] = ARGV[1] .. '.' .. i end
redis.call('RPUSH', 'waiting', unpack(jobs)) redis.call('RPUSH', 'ledger', unpack(jobs))"""


class Effect(Enum):
    DELETES = auto()
    MOVES = auto()  # A script that may add data until the shortage is critical.
    ADDS = auto()


def _transaction(*commands: Command) -> Command:
    return tuple(encode_transaction(list(map(list, commands)), [ACCOUNTS_DATABASE] * len(commands)))


def _draw(rng: random.Random, job: bytes) -> tuple[Effect, Command]:
    """Return an operation, and what it does to the data."""
    take = _TAKE % rng.choice((b"call", b"pcall"))
    effect, command = rng.choice(
        (
            (Effect.ADDS, (b"EVAL", _ADD, b"0", job)),
            (Effect.ADDS, (b"EVAL", b"#!lua\n" + take, b"0")),
            (Effect.MOVES, (b"EVAL", take, b"0")),
            (Effect.MOVES, (b"EVAL", b"#!lua flags=allow-oom\n" + take, b"0")),
            (Effect.DELETES, (b"EVAL", _FINISH, b"0")),
        )
    )
    command = (*rng.choice(((), (), (b"RAFT.IF", b"absent", b"0"), (b"RAFT.ONCE", job, b"1"))), *command)
    if rng.random() < 0.5:
        return effect, command
    if rng.random() < 0.5:
        return effect, _transaction((b"DEL", b"absent"), command)
    replace = rng.choice(
        (
            (b"MSET", b"left", job, b"right", job),
            (b"EVAL", b"redis.call('MSET', 'left', ARGV[1], 'right', ARGV[1])", b"0", job),
        )
    )
    return Effect.ADDS, _transaction((b"DEL", b"left"), command, replace)


class Watch(DiskWatch):
    answered = DiskWatch.answer
    told = 0

    def _tell(self, subcommand, node_id):
        self.told += 1
        super()._tell(subcommand, node_id)


class JobClient(Client):
    def _next(self) -> None:
        world, node = self._world, self._nodes[self._choose()]
        if self._stopped or self.bundle is not None:
            return
        if not node.up:
            self._think()
            return
        count = self._rng.randint(1, world.faults.bundle_max)
        drawn = [_draw(self._rng, b"j%d" % next(world.jobs)) for _ in range(count)]
        world.effects |= {command: effect for effect, command in drawn}
        self.ask(node, ACCOUNTS_DATABASE, [command for _, command in drawn])


class FullDiskSimulation(Simulation):
    def __init__(self, seed, *, ticks=TICKS, overrides=None, **options):
        overrides = {**(overrides or {}), **_ONLY_JOBS}
        super().__init__(seed, ticks=ticks // 2, overrides=overrides, **options)
        self._disk_rng = random.Random(f"full disks {seed}")
        self.clients = [
            JobClient(each.number, self, self.nodes, self, self._disk_rng.getrandbits(64))
            for each in self.clients
        ]
        self.effects: dict[Command, Effect] = {}
        self.counts: Counter[str] = Counter()
        self._free: dict[int, int] = {}
        self._fills = False
        self._adds_learner, self._learners_report = seed % 4 >= 2, seed % 4 == 3
        self._have_voted: set[int] = set()  # All that have had a vote.
        self._watches: dict[tuple[int, int], Watch] = {}  # By node and life.
        self._reports: dict[bytes, bytes] = {}  # The subcommand of each node's report in the log.
        self._ends_ms: dict[bytes, int] = {}  # When each of them expires.
        self._time_ms = 0  # Of the entry that is being applied.

    def run(self):
        result = super().run()
        result.options, result.full_disks = " --full-disks", self.counts
        return result

    def start_faults(self):
        super().start_faults()
        self._fills = True
        self._look()

    def stop_faults(self):
        self._fills, self._free = False, {}
        return super().stop_faults()

    def _ask_all(self, most_ms):
        self.wait(most_ms + int(2000 * GONE_S), self._has_room)
        super()._ask_all(most_ms)

    def _has_room(self):
        assert not self._reports, f"all disks have room, but these reports stay: {self._reports}"
        self.liveness.agreed(self.members())

    def _look(self):
        self.schedule.after(LOOK_US, self._look)
        rng = self._disk_rng
        leaders = [node for node in self.nodes.values() if node.up and node.core.takes_proposals]
        if (
            self._adds_learner
            and self._fills
            and leaders
            and self.configuration
            and not self.operator.waiting
        ):
            self._adds_learner = False
            self.operator._ask(leaders[0], AddMember(_member(self.add_node(), voter=False)))
        has_jobs = self.reference.read(ACCOUNTS_DATABASE, (b"EXISTS", b"waiting"))
        if not has_jobs:  # Otherwise no script would add.
            self._free = {}
        elif self._fills and rng.random() < CHANGES:
            chosen = list(self.nodes) if rng.random() < 0.7 else [rng.choice(list(self.nodes))]
            self._free |= dict.fromkeys(chosen, rng.choice(FREE))
            self.say(f"free bytes: {self._free}")
        for node in self.nodes.values():
            node.give(partial(self._check_disk, node))

    def _check_disk(self, node):
        if (node.id, node.lives) not in self._watches:
            self._watches[node.id, node.lives] = Watch(
                Path("unused"),
                StorageConfig(free_bytes_min=RESERVE, free_bytes_warn=RESERVE),
                node_id=lambda: node.id,
                reported=node.machine.reported_disks,
                has_live_report=lambda: node.machine.has_live_report(node.id, node.replica.log_time_ms),
                is_gone=partial(is_gone, node.replica),
                is_learner=partial(self._is_learner, node),
                submit=node.room.submit,
                write_ms=lambda: 0.0,
                free_bytes=lambda _path: self._free.get(node.id, ROOMY),
            )
        watch, name = self._watches[node.id, node.lives], b"%d" % node.id
        must_repeat = (
            name in self._reports
            and self._ends_ms[name] <= node.replica.log_time_ms
            and self._free.get(node.id, ROOMY) < RESERVE
            and node.id not in node.replica.membership.learners()
            and not watch.awaits_answer
        )
        told = watch.told
        watch.check(self.schedule.now_us / 1e6)
        if must_repeat:
            assert watch.told > told, f"n{node.id} has a full disk, but leaves its report expired"
            self.counts["expired reports repeated"] += 1

    def _is_learner(self, node):
        if node.id not in node.replica.membership.learners():
            return False
        self.counts["full learners"] += self._free.get(node.id, ROOMY) < RESERVE
        return not (self._learners_report and self._fills)

    def applied(self, node, index, time_ms, batch):
        self._time_ms = time_ms
        super().applied(node, index, time_ms, batch)

    def applied_long(self, node, write, verdict):
        self._time_ms = write.time_ms
        return super().applied_long(node, write, verdict)

    def _executed(self, index, batch):
        super()._executed(index, batch)
        self._have_voted.update(self.configuration.voters() if self.configuration else self.nodes)
        if batch is None:
            return
        # Those of an entry count from the next one on.
        reports = {kind for name, kind in self._reports.items() if self._ends_ms[name] > self._time_ms}
        for command, reply, text in zip(batch.commands, batch.values, batch.replies, strict=False):
            if command[0] == b"SHORTAGE":
                assert reply == OK, f"entry {index}: not every release can apply {command}: {reply}"
                may_report = command[1] == b"END" or int(command[2]) in self._have_voted
                assert may_report, f"entry {index} has the report of a learner: {command}"
                self._reports[command[2]] = command[1]
                self._ends_ms[command[2]] = self._time_ms + disk_full.LASTS_MS
                if command[1] == b"END":
                    del self._reports[command[2]]
            elif tuple(command) in self.effects:
                self._check_reply(index, self.effects[tuple(command)], text, reports)
        read = partial(self.reference.read, ACCOUNTS_DATABASE)
        jobs = read((b"LLEN", b"waiting")), read((b"ZCARD", b"active")), read((b"LLEN", b"ledger"))
        assert jobs[0] + jobs[1] == jobs[2], f"entry {index} has torn an operation on jobs: {jobs}"
        left, right = read((b"MGET", b"left", b"right"))
        assert left == right, f"entry {index} has torn a transaction: {left} and {right}"

    def _check_reply(self, index, effect, reply, reports):
        is_refused, is_taken = b"OOM" in reply, b"taken" in reply
        is_critical = b"CRITICAL" in reports
        may_refuse = {Effect.DELETES: False, Effect.MOVES: is_critical, Effect.ADDS: bool(reports)}[effect]
        assert may_refuse or not is_refused, f"entry {index} refuses {effect} with the reports {reports}"
        assert not (may_refuse and is_taken), f"entry {index} adds data with the reports {reports}"
        if reports and (is_refused or is_taken):
            self.counts[f"{effect.name.lower()} {'refused' if is_refused else 'run'}"] += 1
