"""The gate in front of a long entry: a log entry with one write that is too much work for the event loop.

    log:   ... | long entry | other entries | verdict | ...
                 ^ every node stops here, and runs the write in a worker, on a copy of its state

The leader appends the *verdict*: KEEP when its own worker is done, or a reason to drop the write. The first
verdict in the log counts. A new leader that finds none decides by its own worker. No node applies the long
entry, or a later one, before the verdict is committed. Then a node installs the changes of its own worker, or
ends the worker. So its state never has a part of the write.

Batches between a long entry and its verdict use up their sequences, but their commands do not run. Their
proposers take them back as soon as they are committed. So no write of unknown outcome waits behind the gate.

A worker may take its node along, if the OOM killer ends a whole container. A node that has died so too often
starts no worker (`bad_entries/deaths.py`), and drops the write if it leads. No result can have been shown by
then.

Reads go on. If a read's barrier lies before the verdict, then no node had applied the long entry when the
read arrived. So the state in front of the gate is a linearizable answer (`readable_index`).

Reads behind the verdict wait for their node's worker. To keep that short, followers report that their workers
are running, and the leader waits a while for those of voters before it says KEEP.
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from respraft.config import ClientConfig
from respraft.raft.message import NOBODY, Entry, Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.replica.answer import Answer, Refusal
from respraft.replica.applier import Applier
from respraft.replica.bad_entries.deaths import Deaths
from respraft.replica.bundle import Client
from respraft.replica.message import WorkerReport
from respraft.replica.payload import (
    KIND_VERDICT,
    UnknownPayload,
    has_commands,
    kind_of,
    read_header,
    verdict_payload,
)
from respraft.replica.proposer import Proposer
from respraft.replica.session import SessionTable
from respraft.replica.state_machine import FAILURES, Effect, LongRun, LongWrite, Verdict
from respraft.replica.status import LongWriteStatus, ReplicaMessage
from respraft.replica.supervisor import ATTEMPTS_MAX, Supervisor
from respraft.worker.interface import TaskState

REPORT_MS: Final = 100.0
"""How often a follower reports to the leader until there is a verdict."""

REPORT_VALID_MS: Final = 5 * REPORT_MS
"""The leader does not wait for a follower whose last report is older."""

FOLLOWERS_MS_MIN: Final = 1000.0
"""The leader waits for the workers of followers as long as its own worker has taken, and at least this."""

OVERDUE_MS_MIN: Final = 60_000.0
"""A node asks for a snapshot if the write is kept, and its worker has run for twice the timeout and at
least this. The worker may hang, or loop because this node's state differs. It goes on meanwhile."""

_SCAN_BYTES: Final = 1 << 20


_log: Final = logging.getLogger("respraft.replica")


class _Wait:
    """What a node knows about the long entry in front of which it waits."""

    def __init__(
        self,
        entry: Entry,
        write: LongWrite,
        sessions: SessionTable,
        workers: Supervisor[LongRun],
        now_ms: float,
    ) -> None:
        self.entry = entry
        self.write = write
        self.since_ms = now_ms
        self.scanned: Index = entry.index  # No committed entry up to here is its verdict.
        self.sessions = sessions  # With the batches up to there.
        self.verdict: Verdict | None = None
        self.workers = workers
        self.is_fatal = False  # Its worker would end this node.
        self.done_ms: float | None = None
        self.killers: list[tuple[Client, float]] = []  # Clients of this node that wait for the verdict.
        self.is_killed = False  # A client of any node has asked for it.
        self.reported: tuple[float, WorkerReport] | None = None
        self.running_peers: dict[NodeId, float] = {}  # With the time of the last report.
        self.decided_term: Term = 0  # In this term, this node has appended a verdict.


class Gate:
    def __init__(
        self,
        *,
        deaths: Deaths,
        core: RaftNode,
        applier: Applier,
        proposer: Proposer,
        client: ClientConfig,
        send: Callable[[NodeId, ReplicaMessage], None],
    ) -> None:
        """Begin open.

        Args:
            deaths: Of this node.
            core: Has the log, and appends verdicts if this node leads.
            applier: Starts workers, and applies the long entry.
            proposer: Takes back its batches that lie behind the long entry.
            client: How long a client waits for the outcome of `kill`.
            send: Sends a message to another node.
        """
        self._deaths = deaths
        self._core = core
        self._applier = applier
        self._proposer = proposer
        self._client = client
        self._send = send
        self._wait: _Wait | None = None
        self._answers: list[Answer] = []

    @property
    def is_closed(self) -> bool:
        """Whether the next entry is a long one, which has no verdict or no result yet."""
        return self._wait is not None

    @property
    def awaits_verdict(self) -> bool:
        """Whether the gate is closed, and the committed log has no verdict yet."""
        return self._wait is not None and self._wait.verdict is None

    @property
    def readable_index(self) -> Index:
        """The state may answer reads whose barrier is at or before this index."""
        return self._applier.index if self._wait is None else self._wait.scanned

    def needs_snapshot(self) -> bool:
        """Return True, once, if the write is kept but the workers of this node have failed to execute it."""
        wait = self._wait
        if wait is None or wait.verdict is not Verdict.KEEP:
            return False
        has_failed = wait.workers.failures >= ATTEMPTS_MAX or wait.workers.is_overdue
        return has_failed and wait.workers.give_up(
            has_peers=self._is_follower or len(self._core.quorum.voters) > 1
        )

    def status(self, now_ms: float) -> LongWriteStatus | None:
        """Return the long write in front of which this node waits."""
        wait = self._wait
        if wait is None:
            return None
        write = wait.write
        return LongWriteStatus(write.index, write.command, write.database, now_ms - wait.since_ms)

    def close(self, entry: Entry, now_ms: float) -> None:
        """Wait in front of a long entry. It is committed, and all earlier entries are applied."""
        assert self._wait is None, "no entry is handed out while the gate is closed"
        sessions = self._applier.sessions.copy()
        sessions.advance(*read_header(entry.payload)[1:])
        write = self._applier.long_write(entry)
        machine = self._applier.machine
        workers = Supervisor(entry, partial(machine.begin_long, write), self._deaths)
        workers.hold_back(now_ms)
        if workers.failures:
            _log.error(
                "this node was killed %d times while a worker ran the long write in log entry %d, so it "
                "starts none now. Its host or container may have less memory than node.memory_bytes",
                workers.failures,
                entry.index,
            )
        self._wait = _Wait(entry, write, sessions, workers, now_ms)
        self._wait.is_fatal = workers.failures > 0 or machine.bars(write)

    def abandon(self) -> None:
        """End the worker and open the gate, because the state is replaced or the node stops."""
        wait, self._wait = self._wait, None
        if wait is not None:
            wait.workers.close()
            self._answers += [Answer(client, 1, (), Refusal.OUTCOME_UNKNOWN) for client, _ in wait.killers]

    def kill(self, client: Client, now_ms: float) -> bool:
        """Ask the leader to drop the long write. Return False if there is none, or it has its verdict.

        Otherwise `client` gets the verdict as its reply, or `Refusal.OUTCOME_UNKNOWN`.
        """
        wait = self._wait
        if wait is None or wait.verdict is not None:
            return False
        wait.killers.append((client, now_ms + self._client.request_timeout_ms))
        wait.is_killed = True
        return True

    def on_report(self, report: WorkerReport, now_ms: float) -> None:
        """Note the state of a follower's worker. A report about another entry is early or late."""
        wait = self._wait
        if wait is not None and wait.entry.index == report.index:
            wait.is_killed |= report.kill
            if report.running and report.sender in self._core.quorum.voters:
                wait.running_peers[report.sender] = now_ms
            else:
                wait.running_peers.pop(report.sender, None)

    def take_answers(self) -> list[Answer]:
        """Return the answers to `kill` since the last call."""
        answers, self._answers = self._answers, []
        return answers

    def advance(self, now_ms: float) -> None:
        """Look for the verdict, keep a worker running, and decide or report. Call this once per turn."""
        wait = self._wait
        if wait is None:
            return
        self._scan(wait)
        if wait.killers:
            self._answer_killers(wait, now_ms)
        if wait.verdict is not None and wait.verdict is not Verdict.KEEP:
            return  # So a node that replays the entry does not begin the write.
        self._supervise(wait, now_ms)
        if wait.verdict is None and self._core.takes_proposals:
            self._decide(wait, now_ms)
        elif wait.verdict is None and self._is_follower:
            self._report(wait, now_ms)

    def open(self, now_ms: float) -> tuple[Entry, list[Answer], list[Effect]] | None:
        """Apply the long entry if that is possible now. Return it, with its answers and effects."""
        wait = self._wait
        if wait is None or wait.verdict is None or not self._core.may_apply:
            return None
        run = wait.workers.finished
        if wait.verdict is Verdict.KEEP:
            if run is None:
                return None
            answers, effects = self._applier.keep_long(wait.entry, run, now_ms)
        else:
            answers, effects = self._applier.drop_long(wait.entry, wait.write, wait.verdict, now_ms), []
        self.abandon()
        return wait.entry, answers, effects

    def _scan(self, wait: _Wait) -> None:
        """Look for the verdict in the entries that were committed since the last call."""
        log = self._core.log
        end = min(log.commit_index, log.stable_index)
        while wait.verdict is None and wait.scanned < end:
            for entry in log.entries(wait.scanned + 1, end + 1, _SCAN_BYTES):
                wait.verdict = verdict_in(entry, wait.entry.index)
                if wait.verdict is not None:
                    break
                wait.scanned = entry.index
                self._take_back(wait, entry)

    def _take_back(self, wait: _Wait, entry: Entry) -> None:
        """Tell the proposer if an entry in front of the verdict uses up one of its sequences."""
        if has_commands(kind_of(entry)):
            _, session, sequence = read_header(entry.payload)
            if wait.sessions.advance(session, sequence) and session == self._proposer.session:
                self._proposer.take_back(sequence)

    def _answer_killers(self, wait: _Wait, now_ms: float) -> None:
        if wait.verdict is not None:
            self._answers += [Answer(client, 1, (wait.verdict,)) for client, _ in wait.killers]
            wait.killers = []
        while wait.killers and wait.killers[0][1] <= now_ms:
            self._answers.append(Answer(wait.killers.pop(0)[0], 1, (), Refusal.OUTCOME_UNKNOWN))

    @property
    def _is_follower(self) -> bool:
        return self._core.leader not in (NOBODY, self._core.node_id)

    def _supervise(self, wait: _Wait, now_ms: float) -> None:
        """Look at this node's worker. Start one if there is none, and an attempt makes sense."""
        workers = wait.workers
        workers.look(now_ms)
        if self._wants_worker(wait) and workers.start(now_ms):
            if workers.failures:
                _log.warning("the worker for log entry %d has failed. Another one starts", wait.entry.index)
            workers.look(now_ms)
        if wait.done_ms is None and workers.state is TaskState.DONE:
            wait.done_ms = now_ms
        if workers.run is not None:
            workers.is_overdue = workers.clock.elapsed_ms >= max(OVERDUE_MS_MIN, 2 * workers.run.timeout_ms)

    def _wants_worker(self, wait: _Wait) -> bool:
        workers = wait.workers
        if wait.verdict is Verdict.KEEP or not (workers.failures or wait.is_fatal):
            return True
        may_be_chance = workers.state is TaskState.DIED and workers.failures < ATTEMPTS_MAX
        return may_be_chance and self._core.leader != self._core.node_id

    def _decide(self, wait: _Wait, now_ms: float) -> None:
        """Append a verdict if one is due, once in a term."""
        core = self._core
        verdict = _due_verdict(wait, now_ms)
        if verdict is not None and wait.decided_term != core.term:
            wait.decided_term = core.term
            index = core.propose(verdict_payload(wait.entry.index, verdict))
            for peer in core.peers:
                core.expect_commit(peer, index)

    def _report(self, wait: _Wait, now_ms: float) -> None:
        core = self._core
        running = wait.workers.state in (TaskState.PREPARING, TaskState.RUNNING)
        report = WorkerReport(core.node_id, core.term, wait.entry.index, running, wait.is_killed)
        if wait.reported is None or wait.reported[1] != report or now_ms - wait.reported[0] >= REPORT_MS:
            wait.reported = now_ms, report
            self._send(core.leader, report)


def _due_verdict(wait: _Wait, now_ms: float) -> Verdict | None:
    workers = wait.workers
    if wait.is_killed:
        return Verdict.KILLED
    if workers.run is None:
        return Verdict.ENDED_NODE if wait.is_fatal else FAILURES[workers.state]
    if wait.done_ms is not None:
        waited_enough = now_ms - wait.done_ms >= max(FOLLOWERS_MS_MIN, workers.clock.elapsed_ms)
        has_reports = any(now_ms - at_ms < REPORT_VALID_MS for at_ms in wait.running_peers.values())
        return Verdict.KEEP if waited_enough or not has_reports else None
    return workers.clock.verdict(workers.run.timeout_ms)


def verdict_in(entry: Entry, index: Index) -> Verdict | None:
    """Return what an entry says about the long entry `index`."""
    if kind_of(entry) != KIND_VERDICT:
        return None
    _, about, code = read_header(entry.payload)
    try:
        return Verdict(code) if about == index else None
    except ValueError as error:
        raise UnknownPayload(f"verdict {code} is not known to this version of respraft") from error
