"""Answer the reads of this node's clients from the local state.

Reads wait for a barrier first (`read_barrier.py`). Then all reads that can run are given to the state machine
in one call per turn. The state machine stops when they are too much work for one turn, and the rest runs in
the next turn.

The time of a read is the log's time, which this node advances with its own clock (`raft/clock.py`). So TTL
says the same on all nodes. If a key has expired by that time, but no applied entry is as late, then reads of
this key need a log entry (`Proposer`). Otherwise one node could say that the key is gone while another still
returns it."""

import math
from collections.abc import Callable
from typing import cast

from respraft.raft.message import Index, NodeId, ReadIndexRequest, ReadIndexResponse
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role
from respraft.replica.answer import Answer, Refusal, answer_of, refuse
from respraft.replica.applier import Applier
from respraft.replica.bundle import Bundle, Client
from respraft.replica.lag import Lag
from respraft.replica.lookahead import ColdReads
from respraft.replica.reads.catch_up import CatchUp
from respraft.replica.reads.long_reads import LongReads
from respraft.replica.reads.read_barrier import ReadBarrier
from respraft.replica.state_machine import ContinueLater, InWorker, Machine, Reply
from respraft.replica.status import ReplicaMessage
from respraft.replica.turn import ReplicaCounters, Samples


class Reads:
    def __init__(
        self,
        *,
        start_counter: int,
        barrier: ReadBarrier,
        lag: Lag,
        core: RaftNode,
        machine: Machine,
        applier: Applier,
        long_reads: LongReads,
        at_entry: Callable[[Bundle], Refusal | None],
        send: Callable[[NodeId, ReplicaMessage], None],
        counters: ReplicaCounters,
        samples: Samples,
    ) -> None:
        """Begin without reads.

        Args:
            start_counter: The start counter of this process. Answers to an earlier process are ignored.
            barrier: Has the reads until they can run.
            lag: Gets the answers to its own questions.
            core: Knows the leader, and confirms barriers if this node leads.
            machine: Has the state.
            applier: Knows the last applied entry.
            long_reads: Holds back the answers that wait for a worker.
            at_entry: Accepts a bundle that needs a log entry, or refuses it.
            send: Sends a message to another node.
            counters: Increased here.
            samples: Gets the duration of barriers.
        """
        self.again = False  # There are reads for the next turn.
        self._start_counter = start_counter
        self._barrier = barrier
        self._lag = lag
        self._core = core
        self._machine = machine
        self._applier = applier
        self._long_reads = long_reads
        self._at_entry = at_entry
        self._now_ms = 0.0  # Of the present turn, monotonic.
        self._send = send
        self._counters = counters
        self._samples = samples
        self._stale: list[Bundle] = []  # Run at the end of this turn.
        self._left: list[Bundle] = []  # Were too much work for the last turn.
        self._cold, self._cold_stale = ColdReads(machine), ColdReads(machine)
        self._catch_up = CatchUp()
        self._oldest_first = True  # In the next turn.
        self._leads = False  # In the last turn.
        self._led_ms = -math.inf  # The last turn in which this node led, or stopped leading.

    @property
    def is_fetching(self) -> bool:
        """Whether reads wait for their rows."""
        return bool(self._cold.waiting) or bool(self._cold_stale.waiting)

    @property
    def is_waiting(self) -> bool:
        """Whether reads wait for their rows, or stale ones for a commit."""
        return self.is_fetching or bool(self._catch_up.waiting)

    def follows_since(self, since_ms: float) -> bool:
        """Tell whether this node has not led since a monotonic time.

        A node that was paused while it led learns late that it has lost leadership, and accepts connections
        late. So the answer is False until the node has passed a barrier of its successor.
        """
        return not self._leads and min(since_ms, self._barrier.fresh_ms) > self._led_ms

    def ask(self, leader: NodeId, now_ms: float) -> None:
        """Request a barrier of `leader` if reads need one. Call this once per turn, before `answer`."""
        core = self._core
        leads = core.role is Role.LEADER
        if leads or self._leads:
            self._leads, self._led_ms = leads, now_ms
        self._stale = self._barrier.take_stale(now_ms)
        number = self._barrier.ask(leader, core.term, core.commit_index, now_ms)
        if number is None:
            return
        self._counters.barriers_asked += 1
        if leads:
            core.read_index(number)
        else:
            token = (self._start_counter, number)
            self._send(core.leader, ReadIndexRequest(core.node_id, core.term, token))

    def on_response(self, response: ReadIndexResponse, now_ms: float) -> None:
        """Handle the leader's answer to a request."""
        start_counter, number = response.token
        if start_counter == self._start_counter:
            self.confirmed(number, response.index, now_ms)
        else:
            self._lag.on_answer(response.token, response.index)

    def confirmed(self, number: object, index: Index, now_ms: float) -> None:
        """Let the reads of barrier `number` run when `index` is applied. Index 0: the barrier was refused."""
        if isinstance(number, tuple):
            self._lag.on_answer(number, index)
        elif (waited_ms := self._barrier.confirmed(cast(int, number), index, now_ms)) is not None:
            self._samples.barrier_ms.append(waited_ms)

    def forget(self, client: Client) -> None:
        """Drop the reads of a client that has disconnected, if they wait for the next turn."""
        self._left = [bundle for bundle in self._left if bundle.client is not client]
        self._cold.forget(client)
        self._cold_stale.forget(client)

    def refuse_left(self, reason: Refusal) -> list[Answer]:
        """Refuse the reads that wait for the next turn."""
        left, self._left, self.again = self._left, [], False
        left += self._catch_up.take_all()
        return refuse(left + self._cold.take_all() + self._cold_stale.take_all(), reason)

    def answer(self, index: Index, now_ms: float) -> list[Answer]:
        """Run the reads whose barrier is at or before `index`, as many as fit into one turn."""
        self._now_ms = now_ms
        answers = self._answer_due(self._cold.exchange(self._barrier.due(index, now_ms), now_ms))
        if self._stale or self._catch_up.waiting:
            heard = max(self._core.commit_index, self._core.leaders_index)
            due = self._catch_up.exchange(self._stale, heard, index, self._barrier.passed, now_ms)
            self._stale = self._barrier.if_fresh(due, now_ms)
        if self._stale or self._cold_stale.waiting:
            stale, self._stale = self._cold_stale.exchange(self._stale, now_ms), []
            if stale:
                answers += self._answer_stale(stale)
        return answers

    def _answer_due(self, due: list[Bundle]) -> list[Answer]:
        """Run the reads that were left over, and the new ones."""
        self.again = False
        bundles = _in_turn(self._left, due, oldest_first=self._oldest_first) if self._left else due
        self._oldest_first = not self._oldest_first
        self._left = []
        if not bundles:
            return []
        log_time_ms = self._applier.log_time_ms
        now_ms = max(log_time_ms, self._core.clock.now_ms())
        replies = self._read(bundles, log_time_ms, now_ms)
        if replies is None:
            return self._answer_one_by_one(bundles, log_time_ms, now_ms)
        return self._share(bundles, replies)

    def _answer_stale(self, bundles: list[Bundle]) -> list[Answer]:
        """Run stale reads. If a key has expired since the last applied entry, they use the time of that."""
        self._counters.reads_stale += sum([bundle.count for bundle in bundles])
        log_time_ms = self._applier.log_time_ms
        replies = self._read(bundles, log_time_ms, max(log_time_ms, self._core.clock.now_ms()))
        if replies is None:
            replies = self._read(bundles, log_time_ms, log_time_ms)
        assert replies is not None, "at the log's time, reads need no log entry"
        return self._share(bundles, replies)

    def _read(self, bundles: list[Bundle], log_time_ms: int, now_ms: int) -> list[Reply] | None:
        """Return the replies of the first reads. A read that needs more turns is replaced in its bundle."""
        index = self._applier.index
        for bundle in bundles:
            bundle.read_index = bundle.read_index or index
        commands = [(bundle.database, command) for bundle in bundles for _, command in bundle.reads]
        replies = self._machine.read(commands, log_time_ms, now_ms)
        if replies and isinstance(replies[-1], ContinueLater):
            later, place = replies.pop(), len(replies)
            for bundle in bundles:
                if place < bundle.count:
                    bundle.reads[place] = 0, later.command
                    break
                place -= bundle.count
        return replies

    def _share(self, bundles: list[Bundle], replies: list[Reply]) -> list[Answer]:
        """Divide replies among the bundles. Bundles without replies run in the next turn.

        If the replies end within a bundle, its client gets those that there are, and submits the other reads
        again."""
        self._counters.reads_answered += len(replies)
        answers: list[Answer] = []
        start = 0
        has_long = bool(replies) and isinstance(replies[-1], InWorker)
        for place, bundle in enumerate(bundles):
            count = bundle.count
            part = replies[start : start + count]
            if has_long:
                self._long_reads.note(bundle, part[-1:], self._now_ms)
            if count and not part:
                self._leave(bundles[place:])
                break
            answers.append(answer_of(bundle, part))
            start += count
        return answers

    def _answer_one_by_one(self, bundles: list[Bundle], log_time_ms: int, now_ms: int) -> list[Answer]:
        """Run each bundle by itself, because some of them need a log entry. Stale ones never do."""
        answers: list[Answer] = []
        for place, bundle in enumerate(bundles):
            replies = self._read([bundle], log_time_ms, log_time_ms if bundle.stale else now_ms)
            if replies is None:
                answers += self._read_at_entry(bundle)
                continue
            answers += self._share([bundle], replies)
            if len(replies) < bundle.count:
                self._leave(bundles[place + 1 :])
                break
        return answers

    def _read_at_entry(self, bundle: Bundle) -> list[Answer]:
        refusal = self._at_entry(bundle)
        return [] if refusal is None else refuse([bundle], refusal)

    def _leave(self, bundles: list[Bundle]) -> None:
        self._left += bundles
        self.again = True


def _in_turn(left: list[Bundle], due: list[Bundle], *, oldest_first: bool) -> list[Bundle]:
    """Return bundles in the order in which they run when there are too many for one turn.

    Small bundles come first, so that they do not wait for large ones. The oldest bundle comes before them in
    every other turn, so that it does not starve. It must not come first in each turn: a sliced read ends the
    turn each time, and needs many of them.
    """
    others = sorted([*left[1:], *due], key=_count)
    return [left[0], *others] if oldest_first else [*others, left[0]]


def _count(bundle: Bundle) -> int:
    return bundle.count
