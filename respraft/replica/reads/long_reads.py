"""Holds back a client's replies while its expensive reads run in worker processes.

A long read runs on a copy of this node's state as it was at the read's place: behind its barrier, or between
the writes of its pipeline. So it is linearizable, needs no log entry, and the node goes on applying. The
state machine starts the worker, and returns `InWorker` in place of the reply.

This module has no I/O. It looks at the workers once a turn.
"""

from collections.abc import Callable, Sequence

from respraft.replica.answer import Answer, Refusal, refuse
from respraft.replica.bundle import Bundle, Client
from respraft.replica.state_machine import FAILURES, Command, InWorker, ReadRun, Reply, RunLater, Verdict
from respraft.replica.status import LongReadStatus
from respraft.replica.supervisor import WorkerClock
from respraft.worker.interface import TaskState


class _Job:
    """One worker, which may have the reads of several clients."""

    def __init__(self, run: ReadRun, now_ms: float) -> None:
        self.run = run
        self.since_ms = now_ms
        self.clock = WorkerClock()
        self.has_ended = False
        self.replies: Sequence[Reply] | None = None  # After the end, None means that it needs a log entry.


class _Held:
    """The bundle of a client, of which some replies are placeholders."""

    def __init__(self, bundle: Bundle, now_ms: float) -> None:
        self.bundle = bundle
        self.jobs: dict[ReadRun, _Job] = {}
        self.later: list[Command] = []  # Its last reads, which have not run.
        self.answer: Answer | None = None  # None: some of its writes have not run yet.
        self.is_cancelled = False
        self.noted_ms = now_ms
        self.since_ms: float | None = None  # The first later turn.


class LongReads:
    def __init__(self, at_entry: Callable[[Bundle], Refusal | None]) -> None:
        """Begin without reads. `at_entry` accepts a bundle that needs a log entry, or refuses it."""
        self._at_entry = at_entry
        self._jobs: dict[ReadRun, _Job] = {}  # Those that have not ended.
        self._held: dict[int, _Held] = {}  # By the identity of the client.
        self._now_ms = 0.0

    @property
    def is_waiting(self) -> bool:
        """Whether answers wait for workers, so that each tick needs a turn."""
        return bool(self._held)

    def note(self, bundle: Bundle, replies: Sequence[Reply], now_ms: float) -> None:
        """Hold back the next answer to a bundle if there are placeholders among these replies of it."""
        for reply in replies:
            if isinstance(reply, (InWorker, RunLater)):
                held = self._held.get(id(bundle.client))
                if held is None:
                    held = self._held[id(bundle.client)] = _Held(bundle, now_ms)
                if isinstance(reply, RunLater):
                    held.later.append(reply.command)
                    continue
                if reply.run not in self._jobs:
                    self._jobs[reply.run] = _Job(reply.run, now_ms)
                held.jobs[reply.run] = self._jobs[reply.run]

    def exchange(self, answers: list[Answer], now_ms: float) -> list[Answer]:
        """Take the answers of a turn. Return those that are complete, also of earlier turns."""
        if not self._held:
            return answers
        self._now_ms = now_ms
        for job in list(self._jobs.values()):
            self._look_at(job, now_ms)
        complete: list[Answer] = []
        for answer in answers:
            waiting = self._held.get(id(answer.client))
            if waiting is None:
                complete.append(answer)
            else:
                waiting.answer = answer
        for key, held in list(self._held.items()):
            if held.since_ms is None and now_ms > held.noted_ms:
                held.since_ms = now_ms
            if held.answer is not None and all(job.has_ended for job in held.jobs.values()):
                del self._held[key]
                complete += self._completed(held, held.answer)
        return complete

    def running(self, now_ms: float) -> list[LongReadStatus]:
        """Return the first read of each worker, the oldest first."""
        return [
            LongReadStatus(run.commands[0], run.database, now_ms - job.since_ms)
            for run, job in self._jobs.items()
        ]

    def clients(self) -> list[Client]:
        """Return the clients whose reads have taken their place in the order, and have no answer yet."""
        return [held.bundle.client for held in self._held.values()]

    def waited_ms(self, client: Client) -> float:
        """Return how long a client has waited for a worker, without the turn in which that began."""
        held = self._held.get(id(client))
        return 0.0 if held is None or held.since_ms is None else self._now_ms - held.since_ms

    def kill(self, matches: Callable[[Command], bool]) -> int:
        """End the workers that have a matching read, and return how many. Their reads get an error."""
        jobs = [job for job in self._jobs.values() if any(map(matches, job.run.commands))]
        for job in jobs:
            self._drop(job, Verdict.KILLED)
        return len(jobs)

    def cancel(self, client: Client) -> None:
        """End the workers of a client that has gone, unless other clients wait for them."""
        held = self._held.get(id(client))
        if held is None:
            return
        held.is_cancelled = True
        for run, job in held.jobs.items():
            is_wanted = any(run in other.jobs and not other.is_cancelled for other in self._held.values())
            if not is_wanted and not job.has_ended:
                self._drop(job, Verdict.KILLED)

    def abandon(self) -> None:
        """End all workers, because the state is wrong or the node stops."""
        for job in list(self._jobs.values()):
            self._drop(job, Verdict.WORKER_DIED)

    def _look_at(self, job: _Job, now_ms: float) -> None:
        state = job.clock.look(job.run, now_ms)
        if state is TaskState.DONE:
            self._end(job, job.run.finish())
        elif state in FAILURES:
            self._drop(job, FAILURES[state])
        elif (reason := job.clock.verdict(job.run.timeout_ms)) is not None:
            self._drop(job, reason)

    def _drop(self, job: _Job, reason: Verdict) -> None:
        self._end(job, job.run.drop(reason))

    def _end(self, job: _Job, replies: Sequence[Reply] | None) -> None:
        job.has_ended, job.replies = True, replies
        job.run.close()
        del self._jobs[job.run]

    def _completed(self, held: _Held, answer: Answer) -> list[Answer]:
        """Return an answer with replies in place of its placeholders. Nothing: its bundle runs again."""
        replies: list[Reply] = []
        for reply in answer.replies[: len(answer.replies) - len(held.later)]:
            if isinstance(reply, InWorker):
                results = held.jobs[reply.run].replies
                if results is None:
                    return self._run_at_entry(held.bundle, replies)
                reply = results[reply.number]  # noqa: PLW2901
            replies.append(reply)
        return [answer.with_replies(answer.count - len(held.later), replies, held.later or answer.unrun)]

    def _run_at_entry(self, bundle: Bundle, earlier: list[Reply]) -> list[Answer]:
        """Submit a bundle of reads again from its long read on, which has met a key that is expiring."""
        kept = len(bundle.replies)
        bundle.replies = earlier[:kept]  # The same ones, without placeholders.
        bundle.keep(earlier[kept:])
        refusal = self._at_entry(bundle)
        return [] if refusal is None else refuse([bundle], refusal)
