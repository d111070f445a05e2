"""Gets a cluster past a log entry in which a node has hung or crashed: a *suspect*.

    log:   ... | suspect | other entries | ruling | ...
                 ^ a node that has ended here stops here after its restart, and runs the entry in a worker

The node syncs a *mark* at its start. Its worker runs the whole entry with the ordinary budget, so the result
is that of any other node. If the worker finishes, the node installs the result, and no peer is concerned.

Unlike a long write (`gate.py`), an ordinary entry is shown by the first node that finishes it, and that node
may be unreachable now. So neither a timeout nor a majority may drop it. These rules make a drop safe, and
`tests/conformance/test_suspects.py` shows that each one is needed:

* A node knows up to which index it may have shown results (`Activity.shown`). After a new boot of its host,
  that is the whole log, or all in front of a mark which says that its entry was not shown.
* A node whose workers fail syncs a *promise*: it shows no result before a ruling, even if a worker finishes.
* The leader rules KEEP if any node has finished the entry. It rules DROP if all have promised, and none may
  have shown it. "All" is every member of any configuration since the entry. The first ruling counts.
* A node looks for rulings in all entries that its log gets, so that no replay runs a dropped entry. A new
  node applies nothing before it is a member (`Membership.lets_apply`). So it is asked, or has the ruling.

If a member is silent or may have shown the entry, only an operator can drop it: SKIP. A node that turns out
to have executed such an entry gives up its state. So does one whose workers cannot execute a kept entry.

A dropped entry runs no command and no upkeep. The later entries run as usual. The ruling has a `Blame`, by
which the state machine keeps the same work off the event loop (`Machine.avoid`).
"""

import logging
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from respraft.compat import at_level
from respraft.config import ClientConfig, Config, RaftConfig
from respraft.raft.log import ITERATE_BYTES
from respraft.raft.message import KIND_NORMAL, NOBODY, Entry, Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.replica.answer import Answer, Refusal
from respraft.replica.applier import Applier
from respraft.replica.bootstrap import PeerIdentity
from respraft.replica.bundle import Client
from respraft.replica.gate import ATTEMPTS_MAX, REPORT_MS, RETRY_MS_MAX, retry_pause_ms
from respraft.replica.message import SuspectReport
from respraft.replica.payload import KIND_RULING, parse_ruling, ruling_payload
from respraft.replica.proposer import Proposer
from respraft.replica.ruling import Blame, Mark, MarkStore, Ruling
from respraft.replica.state_machine import FAILURES, Effect, EntryRun, Machine
from respraft.replica.status import ReplicaCounters, ReplicaMessage, Samples, SuspectStatus
from respraft.watchdog.activity import RunningStep
from respraft.worker.interface import TaskState

WATCHDOG_SHARE: Final = 0.75
"""A worker has failed after this share of `node.watchdog_s`. So an entry that is too slow for the event loop
gets a ruling, and its quarantine. The worker goes on."""

UNWATCHED_MS: Final = 15_000.0
"""The same if the watchdog has no limit. A sound entry takes 2 s at most."""

SILENT_MS: Final = 2000.0
"""A member is silent if its last report is older."""

SHOWN_MS: Final = 600_000.0
"""For how long the status has an entry after its ruling."""

RULINGS_KEPT: Final = 16
"""Rulings that a node remembers after it has applied them, so that a late report gets no second one."""

_log: Final = logging.getLogger("respraft.replica")


class _Wait:
    """What a node knows about the entry in front of which it waits."""

    def __init__(self, entry: Entry, now_ms: float) -> None:
        self.entry = entry
        self.since_ms = now_ms
        self.run: EntryRun | None = None
        self.blame: Blame | None = None  # Where a worker was last seen in the entry.
        self.running_ms = math.inf  # When the present worker began the entry.
        self.retry_ms = now_ms
        self.attempts = 0
        self.deaths = 0  # Of workers inside the entry.
        self.has_tried = False  # Whether this process has seen a worker fail.
        self.has_given_up = False
        self.askers: list[tuple[Client, Ruling, float]] = []  # Each with its deadline.

    @property
    def is_done(self) -> bool:
        return self.run is not None and self.run.state is TaskState.DONE


class Suspects:
    def __init__(
        self,
        *,
        core: RaftNode,
        applier: Applier,
        config: Config,
        linked: Mapping[NodeId, PeerIdentity],
        send: Callable[[NodeId, ReplicaMessage], None],
    ) -> None:
        """Begin without marks. A node that never calls `resume` gets none.

        Args:
            core: Has the log, and appends rulings if this node leads.
            applier: Has the state machine, and applies the suspect.
            config: How long a worker may take, and how long a client waits for the outcome of `ask`.
            linked: The connected peers.
            send: Sends a message to another node.
        """
        self.is_active = False
        """Whether there is anything to do. Otherwise a turn calls only `note`."""
        self._core = core
        self._applier = applier
        self._client = config.client
        self._worker_ms: float = WATCHDOG_SHARE * 1000 * config.node.watchdog_s or UNWATCHED_MS
        self._linked = linked
        self._send = send
        self._store: MarkStore | None = None
        self._marks: dict[Index, Mark] = {}
        self._rulings: list[Entry] = []  # As in the log. They may not be committed.
        self._wait: _Wait | None = None
        self._failed: Index = 0  # The last entry in which the workers of this process have failed.
        self._reports: dict[NodeId, tuple[SuspectReport, float]] = {}  # The last one of each node, and when.
        self._promises: dict[NodeId, SuspectReport] = {}  # The last report with one. It holds for ever.
        self._hung: dict[NodeId, Index] = {}  # A node that gets a snapshot afterwards never promises.
        self._reported_ms = -math.inf
        self._disobeyed: Index = 0  # The last ruling for which this node has given up its state.
        self._logged: Index = applier.index  # The rulings up to here are in the node's log.
        self._replayed: Index = 0  # An earlier process may have logged those up to here.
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
        if marks and store.trace.read() is not None:  # The OOM killer may end a whole container.
            first = self._marks[min(self._marks)]
            self._marks[first.index] = replace(first, deaths=first.deaths + 1)
        if step is not None and step.entry > applied and log.matches(step.entry, step.term):
            self._marks.setdefault(step.entry, Mark(step.entry, step.term, step.entry <= shown, has_hung))
        if list(self._marks.values()) != stored:
            self._save()
        self.is_active = True

    # -- Inputs --------------------------------------------------------------------------------------

    def note(self, entries: Iterable[Entry]) -> None:
        """Look for rulings in entries that the log has got."""
        for entry in entries:
            if entry.payload and entry.payload[0] == KIND_RULING and entry.kind == KIND_NORMAL:
                self._rulings = [each for each in self._rulings if each.index < entry.index] + [entry]
                self.is_active = True

    def link_up(self) -> None:
        """Report at once, so that the new peer hears of a hang before it gets the entry."""
        self._reported_ms = -math.inf

    def on_report(self, report: SuspectReport, now_ms: float) -> None:
        """Take the report of a peer. An entry in which it has hung would hang this node, too."""
        self._hear(report, now_ms)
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
        if wait is None or not self._can_rule or self._ruling_of(wait.entry.index) is not None:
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

    def rulings(self) -> list[Entry]:
        """Return the last rulings that are committed, applied or not."""
        return [
            each for each in self._rulings if each.index <= self._committed_index and self._is_in_log(each)
        ]

    def unsuspected(self, entries: Sequence[Entry]) -> int:
        """Return how many of the next entries may run on the event loop."""
        first = entries[0].index
        dropped = [about for about, ruling, _ in map(parse_ruling, self._rulings) if ruling != Ruling.KEEP]
        return min([len(entries), *[index - first for index in (*self._marks, *dropped) if index >= first]])

    def stop_at(self, entry: Entry, now_ms: float) -> None:
        """Wait in front of a suspect. It is committed, and all earlier entries are applied."""
        assert self._wait is None, "no entry is handed out while this node waits"
        if not at_level(self._applier.level).long_commands:  # There are no workers.
            self._unmark(entry.index)
            return
        wait = self._wait = _Wait(entry, now_ms)
        mark = self._marks.get(entry.index)
        if self._store is not None and mark is not None and mark.deaths >= ATTEMPTS_MAX:
            wait.blame = mark.promise or self._store.trace.read()
            wait.attempts = wait.deaths = mark.deaths
            wait.retry_ms += RETRY_MS_MAX if wait.blame else 0  # The next worker may end this node, too.

    def abandon(self) -> None:
        """End the worker and the wait. The mark stays."""
        wait, self._wait = self._wait, None
        if wait is not None:
            if wait.run is not None:
                wait.run.close()
            self._answers += [Answer(each[0], 1, (), Refusal.OUTCOME_UNKNOWN) for each in wait.askers]

    def advance(self, now_ms: float) -> None:
        """Keep a worker running, promise, report and rule. Call this once per turn, before it applies."""
        self._follow_log(now_ms)
        if self._wait is not None:
            self._try(self._wait, now_ms)
        if self._marks:
            self._report(self._marks[min(self._marks)], now_ms)
        self._reports = {node: each for node, each in self._reports.items() if now_ms - each[1] < SILENT_MS}
        core = self._core
        # All entries in front of the first one of its term have gone through `note`.
        if (
            core.takes_proposals
            and not core.log.restoring
            and core.log.term(core.log.stable_index) == core.term
        ):
            for index in sorted(
                {each.index for each, _ in self._reports.values() if each.promise is not None}
            ):
                self._rule(index, now_ms)
        has_ruling = bool(self._rulings) and self._rulings[-1].index > self._logged
        self.is_active = bool(self._marks or self._reports or self._answers) or has_ruling

    def open(self, now_ms: float, samples: Samples) -> tuple[bool, Sequence[Effect]] | None:
        """Apply the suspect if that is possible now. Return whether a worker has run it, and its effects."""
        wait = self._wait
        if wait is None or not self._core.may_apply:
            return None
        entry, run = wait.entry, wait.run
        found, mark = self._ruling_of(entry.index), self._marks.get(entry.index)
        ruling = None if found is None else parse_ruling(found)[1]
        is_dropped = ruling not in (None, Ruling.KEEP)
        is_free = ruling is Ruling.KEEP or (mark is not None and mark.promise is None)
        if not is_dropped and not (is_free and wait.is_done):
            return None
        self._unmark(entry.index)
        if found is not None and is_dropped:
            effects = self._applier.drop_suspect(entry, found, now_ms, samples)
        else:
            assert run is not None, "it is done"
            effects = self._applier.keep_suspect(entry, run)
            _log.info("a worker has executed log entry %d, and this node continues", entry.index)
        self._answer(wait, ruling or Ruling.KEEP)
        self.abandon()
        return not is_dropped, effects

    def needs_snapshot(self) -> bool:
        """Return True, once, if the entry counts, but the workers of this node have failed to execute it."""
        wait = self._wait
        if wait is None or wait.has_given_up or self._failed != wait.entry.index or wait.is_done:
            return False
        found, leader = self._ruling_of(self._failed), self._linked.get(self._core.leader)
        if leader is None and not wait.has_tried:
            return False  # The only voter would stop at each start, even if the fault is mended.
        if found is None:
            # An earlier release would have stopped in the entry.
            is_past = leader is not None and not at_level(leader.level).drops_bad_entries
            wait.has_given_up = not self._can_rule and (is_past or self._is_finished(self._failed))
        else:
            wait.has_given_up = parse_ruling(found)[1] is Ruling.KEEP
        return wait.has_given_up

    def disobeyed(self) -> Index:
        """Return, once for each state, an entry that this state has executed although it is dropped; or 0."""
        applier = self._applier
        for entry in self._rulings:
            about, ruling, _ = parse_ruling(entry)
            is_new = max(applier.index, self._disobeyed) < entry.index <= self._committed_index
            if is_new and ruling != Ruling.KEEP and about <= applier.index and about not in applier.dropped:
                self._disobeyed = entry.index
                return about
        return 0

    def state_switched(self) -> None:
        """Note that a snapshot has replaced the state."""
        self._disobeyed = 0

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
        found, promises = self._ruling_of(index), self._promises_for(index)
        awaits_others = found is None and self._core.node_id in promises and not self._is_finished(index)
        members = self._members() if awaits_others else []
        return SuspectStatus(
            index,
            wait.entry.term,
            blame.work,
            blame.user,
            ruling="" if found is None else parse_ruling(found)[1].name,
            is_waiting=True,
            has_failed=self._failed == index or self._core.node_id in promises,
            silent=tuple([node for node in members if node not in promises and node not in self._reports]),
            unsure=tuple([node for node in members if node in promises and promises[node].may_have_shown]),
        )

    # -- This node's worker --------------------------------------------------------------------------

    def _try(self, wait: _Wait, now_ms: float) -> None:
        index = wait.entry.index
        found, mark = self._ruling_of(index, committed=False), self._marks.get(index)
        while wait.askers and wait.askers[0][2] <= now_ms:
            self._answers.append(Answer(wait.askers.pop(0)[0], 1, (), Refusal.OUTCOME_UNKNOWN))
        if found is not None and parse_ruling(found)[1] is not Ruling.KEEP:
            return  # So a node that replays the entry does not begin it.
        if mark is None:  # The ruling that has stopped this node was never committed.
            self.abandon()
            return
        if self._has_failed(wait, now_ms) and self._failed != index:
            self._failed = index
            key = f", at the key {wait.blame.key!r}" if wait.blame and wait.blame.key else ""
            _log.error("%s fails in a worker, too%s", self.status(now_ms), key)
        if mark.promise is not None or wait.is_done:
            return
        if wait.blame is not None and self._can_rule and (self._failed == index or self._asked(index)):
            self._marks[index] = replace(mark, promise=wait.blame)
            self._save()
        elif wait.run is None and wait.attempts - wait.deaths >= ATTEMPTS_MAX:
            _log.warning("this node cannot use a worker for log entry %d, and runs it itself", index)
            self._failed = index
            self._unmark(index)
            self.abandon()

    def _has_failed(self, wait: _Wait, now_ms: float) -> bool:
        """Keep a worker running. Tell whether too many have died in the entry, or one takes too long."""
        assert self._store is not None, "there is a mark"
        trace = self._store.trace
        if wait.run is None and now_ms >= wait.retry_ms:
            trace.write(None)
            wait.run = self._applier.machine.begin_entry(partial(apply_alone, wait.entry), trace)
            wait.attempts, wait.running_ms = wait.attempts + 1, math.inf
        if (run := wait.run) is not None:
            state = run.state  # First, so that the trace is the last one of a worker that has died.
            if (blame := trace.read()) is not None:
                wait.blame, wait.running_ms = blame, min(wait.running_ms, now_ms)
            if state in FAILURES:
                run.close()
                wait.run, wait.retry_ms = None, now_ms + retry_pause_ms(wait.attempts)
                wait.deaths, wait.has_tried = wait.deaths + (blame is not None), True
            if state is TaskState.RUNNING and now_ms - wait.running_ms >= self._worker_ms:
                wait.has_tried = True
                return True
        return wait.deaths >= ATTEMPTS_MAX

    def _answer(self, wait: _Wait, ruling: Ruling) -> None:
        self._answers += [Answer(client, 1, (ruling,)) for client, _, _ in wait.askers]
        wait.askers = []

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
            has_finished=wait is not None and wait.is_done,
            has_hung=mark.has_hung,
            may_have_shown=mark.may_have_shown,
            promise=mark.promise,
            asked=max([ruling for _, ruling, _ in wait.askers]) if wait is not None and wait.askers else None,
        )
        before = self._reports.get(node_id)
        if before is None or before[0] != report or now_ms - self._reported_ms >= REPORT_MS:
            self._reported_ms = now_ms
            self._hear(report, now_ms)
            for peer in self._linked.values():
                if at_level(peer.level).drops_bad_entries:
                    self._send(peer.node_id, report)

    def _hear(self, report: SuspectReport, now_ms: float) -> None:
        self.is_active = True
        self._reports[report.sender] = report, now_ms
        if report.has_hung:
            self._hung[report.sender] = report.index
        if report.promise is not None:
            self._promises[report.sender] = report

    def _reports_for(self, index: Index) -> list[SuspectReport]:
        return [report for report, _ in self._reports.values() if report.index == index]

    def _promises_for(self, index: Index) -> dict[NodeId, SuspectReport]:
        return {node: report for node, report in self._promises.items() if report.index == index}

    def _asked(self, index: Index) -> list[Ruling]:
        return [report.asked for report in self._reports_for(index) if report.asked is not None]

    def _is_finished(self, index: Index) -> bool:
        return index <= self._applier.index or any(each.has_finished for each in self._reports_for(index))

    # -- Rulings -------------------------------------------------------------------------------------

    @property
    def _can_rule(self) -> bool:
        return at_level(self._applier.level).drops_bad_entries

    @property
    def _committed_index(self) -> Index:
        return min(self._core.log.commit_index, self._core.log.stable_index)

    def _members(self) -> list[NodeId]:
        """Return the members of all configurations since the applied state."""
        before, now = self._applier.configuration, self._core.configuration
        assert before is not None and now is not None, "the first entry of a log is a configuration"
        return sorted(before.ids() | now.ids() | (set(now.removed_ids) - set(before.removed_ids)))

    def _is_unanimous(self, promises: Mapping[NodeId, SuspectReport]) -> bool:
        return all(node in promises and not promises[node].may_have_shown for node in self._members())

    def _rule(self, index: Index, now_ms: float) -> None:
        """Append a ruling if one is due. This node leads, and some node has promised."""
        core, wait, promises = self._core, self._wait, self._promises_for(index)
        earlier = [blame for about, _, blame in map(parse_ruling, self._rulings) if about == index]
        blame = promises[core.node_id if core.node_id in promises else min(promises)].promise
        if self._is_finished(index):
            # A fault of a minority stops no cluster, so all clients must not pay for it.
            stopped = {*promises, *[node for node, hung in self._hung.items() if hung == index]}
            if core.quorum.has_quorum([node for node in core.quorum.voters if node not in stopped]):
                blame = None
            if not earlier or (blame is not None and not any(earlier)):
                self._append(index, Ruling.KEEP, blame)
        elif not earlier and wait is not None and wait.entry.index == index and core.node_id in promises:
            has_heard_all = now_ms - wait.since_ms >= SILENT_MS  # Each peer that runs has had time to report.
            is_tried = any(report.promise is None for report in self._reports_for(index))
            if self._is_unanimous(promises):
                self._append(index, Ruling.DROP, blame)
            elif Ruling.SKIP in self._asked(index) and has_heard_all and not is_tried:
                self._append(index, Ruling.SKIP, blame)

    def _append(self, index: Index, ruling: Ruling, blame: Blame | None) -> None:
        core = self._core
        at = core.propose(ruling_payload(index, ruling, blame))
        self.note(core.log.entries(at, at + 1, 0))
        for peer in core.peers:
            core.expect_commit(peer, at)

    def _ruling_of(self, index: Index, *, committed: bool = True) -> Entry | None:
        """Return the entry with the first ruling."""
        for entry in self._rulings:
            if parse_ruling(entry)[0] == index and self._is_in_log(entry):
                return entry if not committed or entry.index <= self._committed_index else None
        return None

    def _is_in_log(self, entry: Entry) -> bool:
        log = self._core.log
        return entry.index >= log.base.index and log.matches(entry.index, entry.term)

    def _follow_log(self, now_ms: float) -> None:
        """Forget what the state has passed and what another leader has replaced. Log applied rulings."""
        applied = self._applier.index
        self._unmark(applied)
        self._rulings = [entry for entry in self._rulings if self._is_in_log(entry)]
        while len(self._rulings) > RULINGS_KEPT and self._rulings[0].index <= self._logged:
            del self._rulings[0]
        for entry in self._rulings:
            if max(self._logged, self._replayed) < entry.index <= applied:
                self._announce(entry, now_ms)
        self._logged = applied

    def _announce(self, entry: Entry, now_ms: float) -> None:
        index, ruling, blame = parse_ruling(entry)
        is_announced = self._last is not None and self._last[0].index == index  # Its ruling may be compacted.
        if is_announced or self._ruling_of(index) is not entry:
            return
        blame = blame or next((each.promise for each in self._promises_for(index).values()), None)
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
