"""Gets a cluster past a log entry in which a node has hung or crashed: a *suspect*.

    log:   ... | suspect | other entries | ruling | ...
                 ^ a node that has ended here stops here after its restart, and runs the entry in a worker

The node syncs a *mark* at its start. Its worker runs the whole entry with the ordinary budget, so the result
is that of any other node. If the worker finishes, the node installs the result, and no peer is concerned.

Unlike a long write (`replica/gate.py`), an ordinary entry is shown by the first node that finishes it, and
that node may be unreachable now. So neither a timeout nor a majority may drop it. These rules make a drop
safe, and `tests/conformance/test_suspects.py` shows that each one is needed:

* A node knows up to which index it may have shown results (`Activity.shown`). After a new boot of its host,
  that is the whole log, or all in front of a mark which says that its entry was not shown.
* A node whose workers fail syncs a *promise*: it shows no result before a ruling, even if a worker finishes.
* The leader rules KEEP if any node has finished the entry. It rules DROP if all have promised, and none may
  have shown it. "All" is every member of any configuration since the entry. The first ruling counts.
* A node looks for rulings in all entries that its log gets, so that no replay runs a dropped entry. A new
  node applies nothing before it is a member (`Membership.lets_apply`). So it is asked, or has the ruling.

A majority would do only if each reply waited until a quorum had executed its entry: one more round trip.

If a member is silent or may have shown the entry, only an operator can drop it: SKIP. A node that turns out
to have executed such an entry gives up its state. So does one whose workers cannot execute a kept entry.

A dropped entry runs no command and no upkeep. The later entries run as usual. The ruling has a `Blame`, by
which the state machine keeps the same work off the event loop (`Machine.avoid`).

This module has the wait of one node. `judge.py` makes the rulings, and `ruling_log.py` finds them in the log.

    TRYING --> FAILED --> PROMISED --> KEPT            any stage --> DROPPING --> DROPPED
       |         |                      |                               |
       +---------+------> FINISHED <----+                               +-------> CLEARED
"""

import enum
import logging
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from respraft.compat import at_level
from respraft.config import ClientConfig, Config, RaftConfig
from respraft.raft.log import ITERATE_BYTES
from respraft.raft.message import NOBODY, Entry, Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.replica.answer import Answer, Refusal
from respraft.replica.applier import Applier
from respraft.replica.bad_entries.deaths import Deaths
from respraft.replica.bad_entries.judge import Judge
from respraft.replica.bad_entries.ruling import Blame, Mark, MarkStore, Ruling, Trace
from respraft.replica.bad_entries.ruling_log import RulingLog
from respraft.replica.bundle import Client
from respraft.replica.gate import REPORT_MS
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.message import SuspectReport
from respraft.replica.payload import parse_ruling
from respraft.replica.proposer import Proposer
from respraft.replica.state_machine import Effect, EntryRun, Machine
from respraft.replica.status import ReplicaMessage, SuspectStatus
from respraft.replica.supervisor import ATTEMPTS_MAX, Supervisor
from respraft.replica.turn import ReplicaCounters, Samples
from respraft.watchdog.activity import RunningStep
from respraft.watchdog.process import SLOW_STEP_FACTOR
from respraft.worker.interface import TaskState

WATCHDOG_SHARE: Final = 0.75
"""If a watchdog has ended a node in the entry, a worker has failed after this share of `node.watchdog_s`. So
an entry that is too slow for the event loop gets a ruling, and its quarantine. Otherwise a worker has as much
time as the event loop. It goes on in both cases."""

UNWATCHED_MS: Final = 20_000.0
"""In place of `node.watchdog_s` if the watchdog has no limit. A sound entry takes 2 s at most."""

SHOWN_MS: Final = 600_000.0
"""For how long the status has an entry after its ruling."""

_log: Final = logging.getLogger("respraft.replica")


class Stage(enum.Enum):
    """How far a node is with the suspect in front of which it waits. It follows from the log, the mark and
    the workers, so a restart or a new leader cannot leave a wrong one."""

    TRYING = enum.auto()
    """Workers run the entry."""
    FAILED = enum.auto()
    """They have died or hang. The node stays here only if the feature level has no rulings."""
    PROMISED = enum.auto()
    """The node shows no result before a ruling."""
    KEPT = enum.auto()
    """The entry counts. The node needs the result of a worker, or a snapshot."""
    FINISHED = enum.auto()
    """A worker has the result, and the node may show it."""
    DROPPING = enum.auto()
    """The log has a drop that is not committed. No worker starts."""
    DROPPED = enum.auto()
    CLEARED = enum.auto()
    """Only a drop has stopped this node, and another leader has replaced that."""


class _Wait:
    """What a node knows about the entry in front of which it waits."""

    def __init__(self, entry: Entry, workers: Supervisor[EntryRun], now_ms: float) -> None:
        self.entry = entry
        self.workers = workers
        self.since_ms = now_ms
        self.blame: Blame | None = None  # Where a worker was last seen in the entry.
        self.entered_ms = math.inf  # When the present worker began the entry, in its busy time.
        self.progress = -1, math.inf  # The last one of the trace, and since when.
        self.deaths = 0  # Of workers inside the entry.
        self.askers: list[tuple[Client, Ruling, float]] = []  # Each with its deadline.


class Suspects:
    def __init__(
        self,
        *,
        deaths: Deaths,
        core: RaftNode,
        applier: Applier,
        config: Config,
        linked: Mapping[NodeId, PeerIdentity],
        send: Callable[[NodeId, ReplicaMessage], None],
    ) -> None:
        """Begin without marks. A node that never calls `resume` gets none.

        Args:
            deaths: Of this node.
            core: Has the log, and appends rulings if this node leads.
            applier: Has the state machine, and applies the suspect.
            config: How long a worker may take, and how long a client waits for the outcome of `ask`.
            linked: The connected peers.
            send: Sends a message to another node.
        """
        self.is_active = False
        """Whether there is anything to do. Otherwise a turn calls only `note`."""
        self.rulings: Final = RulingLog(core, applier)
        self._judge = Judge(core, applier, self.rulings)
        self._deaths = deaths
        self._core = core
        self._applier = applier
        self._client = config.client
        self._worker_ms: float = 1000 * config.node.watchdog_s or UNWATCHED_MS
        self._linked = linked
        self._send = send
        self._store: MarkStore | None = None
        self._marks: dict[Index, Mark] = {}
        self._wait: _Wait | None = None
        self._failed: Index = 0  # The last entry in which the workers of this process have failed.
        self._reported_ms = -math.inf
        self._replayed: Index = 0  # An earlier process may have announced the rulings up to here.
        self._last: tuple[SuspectStatus, float] | None = None
        self._answers: list[Answer] = []

    def resume(
        self, store: MarkStore, step: RunningStep | None, shown: Index | None, *, has_hung: bool
    ) -> None:
        """Take over what the previous process has left, before the first turn. This sets `Activity.shown`.

        Args:
            store: Has its marks.
            step: Where it has ended.
            shown: Its `Activity.shown`. None: that is unknown, for example after a new boot of the host.
            has_hung: Its watchdog has ended it.
        """
        log, applied = self._core.log, self._applier.index
        self._store, stored = store, list(store.load())
        marks = [mark for mark in stored if mark.index > applied and not self._has_other(mark)]
        if shown is None:
            shown = min([log.last_index, *[mark.index - 1 for mark in marks if not mark.may_have_shown]])
        self._applier.machine.activity.show(shown)
        self._replayed = shown
        self._marks = {mark.index: mark for mark in marks}
        if step is not None and step.entry > applied and log.matches(step.entry, step.term):
            self._marks.setdefault(step.entry, Mark(step.entry, step.term, step.entry <= shown, has_hung))
        if list(self._marks.values()) != stored:
            self._save()
        self.is_active = True

    # -- Inputs --------------------------------------------------------------------------------------

    def note(self, entries: Iterable[Entry]) -> None:
        """Look for rulings in entries that the log has got."""
        if self.rulings.note(entries):
            self.is_active = True

    def link_up(self) -> None:
        """Report at once, so that the new peer hears of a hang before it gets the entry."""
        self._reported_ms = -math.inf

    def on_report(self, report: SuspectReport, now_ms: float) -> None:
        """Take the report of a peer. An entry in which it has hung would hang this node, too."""
        self.is_active = True
        self._judge.hear(report, now_ms)
        index, core = report.index, self._core
        if index <= self._applier.index:
            if not report.has_finished:
                self._send(report.sender, SuspectReport(core.node_id, index, report.term, has_finished=True))
            return
        is_new = index > max(self._applier.machine.activity.shown, self._failed) and not self._marks
        if (
            report.has_hung
            and is_new
            and self._store is not None
            and at_level(self._applier.level).long_commands
        ):
            self._marks[index] = Mark(index, report.term, may_have_shown=False)
            self._save()

    def ask(self, client: Client, ruling: Ruling, now_ms: float) -> bool:
        """Ask all nodes to promise at once (DROP), and the leader to do without proof (SKIP).

        Returns:
            False if this node does not wait for a ruling. Otherwise `client` gets the ruling as its reply, or
            `Refusal.OUTCOME_UNKNOWN`.
        """
        wait = self._wait
        if wait is None or not self._can_rule or self.rulings.decision(wait.entry.index) is not None:
            return False
        wait.askers.append((client, ruling, now_ms + self._client.request_timeout_ms))
        return True

    # -- Steps of a turn -----------------------------------------------------------------------------

    @property
    def entry(self) -> Entry | None:
        """The entry in front of which this node waits."""
        return None if self._wait is None else self._wait.entry

    def entries_from(self, index: Index) -> list[Entry]:
        """Return some entries from `entry` or a later one on; none at the end of the log."""
        log = self._core.log
        return log.entries(index, log.last_index + 1, ITERATE_BYTES) if index <= log.last_index else []

    def unsuspected(self, entries: Sequence[Entry]) -> int:
        """Return how many of the next entries may run on the event loop."""
        first, dropped = entries[0].index, self.rulings.dropped()
        return min([len(entries), *[index - first for index in (*self._marks, *dropped) if index >= first]])

    def stop_at(self, entry: Entry, now_ms: float) -> None:
        """Wait in front of a suspect. It is committed, and all earlier entries are applied."""
        assert self._wait is None, "no entry is handed out while this node waits"
        if not at_level(self._applier.level).long_commands:  # There are no workers.
            self._unmark(entry.index)
            return
        wait = self._wait = _Wait(entry, Supervisor(entry, partial(self._begin, entry), self._deaths), now_ms)
        mark = self._marks.get(entry.index)
        blame = None if mark is None else mark.promise or self._trace.read()
        if blame is not None:  # Without it, the node could not promise.
            wait.workers.hold_back(now_ms)
            if wait.workers.failures:
                wait.blame, wait.deaths = replace(blame, is_fatal=True), wait.workers.failures

    def abandon(self) -> None:
        """End the worker and the wait. The mark stays."""
        wait, self._wait = self._wait, None
        if wait is not None:
            wait.workers.close()
            self._answers += [Answer(each[0], 1, (), Refusal.OUTCOME_UNKNOWN) for each in wait.askers]

    def advance(self, now_ms: float) -> None:
        """Keep a worker running, promise, report and rule. Call this once per turn, before it applies."""
        self._unmark(self._applier.index)
        for entry in self.rulings.follow():
            if entry.index > self._replayed:
                self._announce(entry, now_ms)
        if self._wait is not None:
            self._try(self._wait, now_ms)
        if self._marks:
            self._report(self._marks[min(self._marks)], now_ms)
        wait = self._wait
        self._judge.advance(now_ms, wait.entry.index if wait else 0, wait.since_ms if wait else now_ms)
        has_work = self._judge.has_reports or self.rulings.has_unapplied
        self.is_active = bool(self._marks or self._answers) or has_work

    def open(self, now_ms: float, samples: Samples) -> tuple[bool, Sequence[Effect]] | None:
        """Apply the suspect if that is possible now. Return whether a worker has run it, and its effects."""
        wait = self._wait
        if wait is None or not self._core.may_apply:
            return None
        entry, stage = wait.entry, self._stage(wait)
        if stage not in (Stage.FINISHED, Stage.DROPPED):
            return None
        ruling = self.rulings.decision(entry.index) or Ruling.KEEP
        self._unmark(entry.index)
        if stage is Stage.DROPPED:
            ruled = self.rulings.first_for(entry.index)
            assert ruled is not None, "a ruling has dropped it"
            effects = self._applier.drop_suspect(entry, ruled, now_ms, samples)
        else:
            run = wait.workers.finished
            assert run is not None, "a worker has finished it"
            effects = self._applier.keep_suspect(entry, run)
            _log.info("a worker has executed log entry %d, and this node continues", entry.index)
        self._answers += [Answer(client, 1, (ruling,)) for client, _, _ in wait.askers]
        wait.askers = []
        self.abandon()
        return stage is Stage.FINISHED, effects

    def needs_snapshot(self) -> bool:
        """Return True, once, if the entry counts, but the workers of this node have failed to execute it."""
        wait = self._wait
        if wait is None or self._failed != wait.entry.index:
            return False
        counts = self._stage(wait) is Stage.KEPT if self._can_rule else self._judge.is_finished(self._failed)
        has_peers = self._core.leader in self._linked or len(self._core.quorum.voters) > 1
        return counts and wait.workers.give_up(has_peers=has_peers)

    def take_answers(self) -> list[Answer]:
        """Return the answers to `ask` since the last call."""
        answers, self._answers = self._answers, []
        return answers

    def status(self, now_ms: float) -> SuspectStatus | None:
        """Return the entry in front of which this node waits, or else one that has had a ruling lately."""
        wait, last = self._wait, self._last
        if wait is None:
            return last[0] if last is not None and now_ms - last[1] < SHOWN_MS else None
        index, blame = wait.entry.index, wait.blame or Blame()
        ruling = self.rulings.decision(index)
        silent: list[NodeId] = []
        unsure: list[NodeId] = []
        if self._stage(wait) is Stage.PROMISED:
            silent, unsure = self._judge.obstacles(index)
        return SuspectStatus(
            index,
            wait.entry.term,
            blame.work,
            blame.user,
            ruling="" if ruling is None else ruling.name,
            is_waiting=True,
            has_failed=self._failed == index or self._core.node_id in self._judge.promises_for(index),
            silent=tuple(silent),
            unsure=tuple(unsure),
        )

    # -- This node's worker --------------------------------------------------------------------------

    def _stage(self, wait: _Wait) -> Stage:
        index = wait.entry.index
        ruled, decision = self.rulings.first_for(index), self.rulings.decision(index)
        if ruled is not None and parse_ruling(ruled)[1] is not Ruling.KEEP:
            return Stage.DROPPING if decision is None else Stage.DROPPED
        if index not in self._marks:
            return Stage.CLEARED
        if decision is None and self._marks[index].promise is not None:
            return Stage.PROMISED
        if wait.workers.finished is not None:
            return Stage.FINISHED
        if decision is not None:
            return Stage.KEPT
        return Stage.FAILED if self._failed == index else Stage.TRYING

    def _try(self, wait: _Wait, now_ms: float) -> None:
        index, stage = wait.entry.index, self._stage(wait)
        while wait.askers and wait.askers[0][2] <= now_ms:
            self._answers.append(Answer(wait.askers.pop(0)[0], 1, (), Refusal.OUTCOME_UNKNOWN))
        if stage in (Stage.DROPPING, Stage.DROPPED):
            return  # So a node that replays the entry does not begin it.
        if stage is Stage.CLEARED:
            self.abandon()
            return
        self._supervise(wait, now_ms)
        if (wait.deaths >= ATTEMPTS_MAX or wait.workers.is_overdue) and self._failed != index:
            self._failed = index
            key = f", at the key {wait.blame.key!r}" if wait.blame and wait.blame.key else ""
            _log.error("%s fails in a worker, too%s", self.status(now_ms), key)
        mark = self._marks[index]
        if mark.promise is not None or wait.workers.finished is not None:
            return
        if wait.blame is not None and self._can_rule and (self._failed == index or self._judge.asked(index)):
            self._marks[index] = replace(mark, promise=wait.blame)
            self._save()
        elif wait.workers.run is None and wait.workers.failures - wait.deaths >= ATTEMPTS_MAX:
            _log.warning("this node cannot use a worker for log entry %d, and runs it itself", index)
            self._failed = index
            self._unmark(index)
            self.abandon()

    def _begin(self, entry: Entry) -> EntryRun:
        self._trace.write(None)
        return self._applier.machine.begin_entry(partial(apply_alone, entry), self._trace)

    def _supervise(self, wait: _Wait, now_ms: float) -> None:
        """Keep a worker running. Note whether it dies in the entry, or takes too long."""
        workers = wait.workers
        if workers.start(now_ms):
            wait.entered_ms, wait.progress = math.inf, (-1, math.inf)
        if workers.run is None:
            return
        has_died = workers.look(now_ms)  # First, so that the trace is the last one of a worker that has died.
        if (blame := self._trace.read()) is None:
            return
        wait.blame = blame
        if has_died:
            wait.deaths += 1
        elif workers.state is TaskState.RUNNING and self._is_stuck(wait):
            workers.is_overdue = True

    def _is_stuck(self, wait: _Wait) -> bool:
        """Judge a worker that is in the entry, by the rules of the watchdog."""
        busy_ms, progress = wait.workers.clock.busy_ms, self._trace.progress()
        wait.entered_ms = min(wait.entered_ms, busy_ms)
        if progress != wait.progress[0]:
            wait.progress = progress, busy_ms
        share = WATCHDOG_SHARE if self._judge.hung_in(wait.entry.index) else float(SLOW_STEP_FACTOR)
        return max(busy_ms - wait.progress[1], (busy_ms - wait.entered_ms) / share) >= self._worker_ms

    @property
    def _trace(self) -> Trace:
        assert self._store is not None, "only `resume` allows marks"
        return self._store.trace

    # -- Marks ---------------------------------------------------------------------------------------

    def _has_other(self, mark: Mark) -> bool:
        """Tell whether another entry is committed in its place: the data was restored."""
        return mark.index <= self._core.commit_index and not self._core.log.matches(mark.index, mark.term)

    def _unmark(self, last: Index) -> None:
        """Remove the marks up to an index."""
        if self._marks and min(self._marks) <= last:
            self._marks = {index: mark for index, mark in self._marks.items() if index > last}
            self._save()

    def _save(self) -> None:
        assert self._store is not None, "only `resume` allows marks"
        self._store.save(list(self._marks.values()))

    # -- Reports -------------------------------------------------------------------------------------

    def _report(self, mark: Mark, now_ms: float) -> None:
        """Tell all peers, because each one may lead next, or meet the entry."""
        node_id = self._core.node_id
        wait = self._wait if self._wait is not None and self._wait.entry.index == mark.index else None
        report = SuspectReport(
            node_id,
            mark.index,
            mark.term,
            has_finished=wait is not None and wait.workers.finished is not None,
            has_hung=mark.has_hung,
            may_have_shown=mark.may_have_shown,
            promise=mark.promise,
            asked=max([ruling for _, ruling, _ in wait.askers]) if wait is not None and wait.askers else None,
        )
        if report not in self._judge.reports_for(mark.index) or now_ms - self._reported_ms >= REPORT_MS:
            self._reported_ms = now_ms
            self._judge.hear(report, now_ms)
            for peer in self._linked:
                self._send(peer, report)

    @property
    def _can_rule(self) -> bool:
        return at_level(self._applier.level).drops_bad_entries

    def _announce(self, entry: Entry, now_ms: float) -> None:
        index, ruling, blame = parse_ruling(entry)
        is_announced = self._last is not None and self._last[0].index == index  # Its ruling may be compacted.
        if is_announced or self.rulings.first_for(index) is not entry:
            return
        blame = blame or next((each.promise for each in self._judge.promises_for(index).values()), None)
        term: Term = self._core.log.term(index) if index >= self._core.log.base.index else 0
        work, user = (blame.work, blame.user) if blame else ("", "")
        status = SuspectStatus(index, term, work, user, ruling=ruling.name, has_failed=True)
        self._last = status, now_ms
        _log.error("%s %s", status, status.outcome)


def _to_nobody(*_arguments: object) -> None:
    """Stand in for the network. mypyc cannot compile this as a lambda."""


def lone_applier(machine: Machine) -> Applier:
    """Return the applier of a node without clients."""
    proposer = Proposer(NOBODY, 1, client=ClientConfig(listen=""), raft=RaftConfig(), deliver=_to_nobody)
    return Applier(node_id=NOBODY, machine=machine, proposer=proposer, counters=ReplicaCounters())


def apply_alone(entry: Entry, machine: Machine) -> Sequence[Effect]:
    """Apply a suspect. This runs in the worker."""
    return lone_applier(machine).apply([entry], 0.0, Samples([], [], []))[1]
