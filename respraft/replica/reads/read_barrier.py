"""Read barriers: they decide when reads can be answered from the local state, without a log entry.

After a read has arrived, a node asks the leader for the commit index. The leader must prove that it still
leads, for example with a round of heartbeats (`raft/read_index.py`). When the node has applied the log up to
that index, its state contains every write that was acknowledged before the read arrived. So the read is
linearizable.

    gathering ──(a request is sent)──> asked ──(index confirmed)──> waiting until it is applied ──> run

* A read needs a request that is sent after the read has arrived. All reads that wait share the next request,
  which leaves when `replica/window.py` allows it. The answer to a request also serves all earlier ones.
* Each request has a number. The token of a request is this number and the start counter of the process. So
  answers to repeated requests, or to requests of an earlier process, are ignored.
* If there is a new leader, or if no answer comes, the reads wait for a request with a new number.
* A leader may name an entry that the next leader lacks (`raft/vouching.py`). So in a new term, reads are
  asked for again unless their entry is known to be committed.
* Reads that wait behind other commands of their client *reserve* a request when they arrive
  (`reservations.py`). Their bundle later joins that request, or runs at once if it has passed.

A *stale* read (READONLY) needs no barrier if the state is recent enough: if the request of the last passed
barrier was sent at most `max_stale_ms` ago. Then the state contains every write that was acknowledged before
that request. Otherwise the read waits for a barrier like other reads. While stale reads arrive, a barrier is
requested whenever half of `max_stale_ms` has passed."""

import math
from collections import deque
from collections.abc import Iterator
from typing import Final

from respraft.config import ClientConfig, RaftConfig
from respraft.raft.message import NOBODY, Index, NodeId, Term
from respraft.replica.answer import Answer, Refusal, refuse
from respraft.replica.bundle import Bundle
from respraft.replica.window import Window

LATE_ANSWERS_MAX: Final = 6
SLOW_PATIENCE: Final = 4
"""After so many answers to requests that were given up, a request may take so many election timeouts. With
five nodes it needs two round trips, so on a slow network no read would ever pass."""


class _Request:
    __slots__ = ("asked_ms", "bundles", "index", "is_urgent", "number")

    def __init__(self, number: int, asked_ms: float, bundles: list[Bundle]) -> None:
        self.number = number
        self.asked_ms = asked_ms
        self.bundles = bundles  # In the order of their `arrived_ms`.
        self.index: Index = 0  # 0: not confirmed.
        self.is_urgent = False


class ReadBarrier:
    def __init__(self, *, client: ClientConfig, raft: RaftConfig) -> None:
        """Begin without reads.

        Args:
            client: How long reads may wait, with and without a leader.
            raft: A request is repeated if there is no answer within the election timeout.
        """
        self._client = client
        self._raft = raft
        self._gathering: list[Bundle] = []
        self._asked: deque[_Request] = deque()
        self._confirmed: deque[_Request] = deque()
        self._cleared: list[Bundle] = []  # Those of this turn whose reserved request has passed.
        self._stale: list[Bundle] = []  # Those of this turn.
        self.passed = 0  # The number of the last request whose index is applied.
        self.fresh_ms = -math.inf  # The state contains every write that was acknowledged before this time.
        self._refresh = False  # Stale reads need a new barrier soon.
        self._is_wanted = False  # `refresh` or `reserve` has asked for one.
        self._is_urgent = False
        self._number = 0  # The number of the last request.
        self._late_answers = 0  # Since the last one that came within the election timeout.
        self._target: tuple[NodeId, Term] = (NOBODY, 0)
        self.window = Window()

    @property
    def is_waiting(self) -> bool:
        """Whether a request or reads wait for something."""
        return bool(self._asked or self._gathering or self._confirmed)

    @property
    def awaited_index(self) -> Index:
        """The highest confirmed index that is not applied; 0: there is none."""
        return self._confirmed[-1].index if self._confirmed else 0

    def refresh(self) -> None:
        """Request a barrier without reads, unless one is on its way. It advances `fresh_ms`."""
        self._is_wanted |= not self.is_waiting

    def reserve(self) -> int:
        """Request a barrier for reads that have arrived, and are submitted later. Return its number."""
        self._is_wanted = True
        return self._number + 1

    def hurry(self) -> None:
        """Let the next request leave in this turn, so that no write that arrives later gets ahead of it.

        Its bundles without reads get the index that the leader has named as their `read_index`.
        """
        self._is_urgent = True

    def submit(self, bundle: Bundle) -> None:
        """Let a client's reads wait for the request that they have reserved, or else for the next one."""
        if not bundle.barrier:
            self._gathering.append(bundle)
        elif bundle.barrier <= self.passed:
            self._cleared.append(bundle)
        else:
            sent = [each for each in (*self._confirmed, *self._asked) if each.number >= bundle.barrier]
            (sent[0].bundles if sent else self._gathering).append(bundle)

    def submit_stale(self, bundle: Bundle) -> None:
        """Let a client's reads run in this turn if the state is recent enough; see `take_stale`."""
        self._stale.append(bundle)

    def take_stale(self, now_ms: float) -> list[Bundle]:
        """Return the stale reads if they can run now. Otherwise they wait for the next request."""
        bundles, self._stale = self._stale, []
        if not bundles:
            return []
        self._refresh = now_ms - self.fresh_ms > self._client.max_stale_ms / 2
        return self.if_fresh(bundles, now_ms)

    def if_fresh(self, bundles: list[Bundle], now_ms: float) -> list[Bundle]:
        """Do the same for stale reads that were taken earlier."""
        if now_ms - self.fresh_ms <= self._client.max_stale_ms:
            return bundles
        for bundle in bundles:
            bundle.stale = False
        self._gathering += bundles
        return []

    def ask(self, leader: NodeId, term: Term, commit_index: Index, now_ms: float) -> int | None:
        """Return the number of the request to send now, or None. Call this once per turn."""
        if leader != self._target[0] or term != self._target[1]:
            while term != self._target[1] and self.awaited_index > commit_index:
                self._asked.appendleft(self._confirmed.pop())
            self._target = (leader, term)
            self._ask_again()
        elif self._asked and now_ms - self._asked[0].asked_ms >= self._patience_ms():
            self._ask_again()
        self.window.hold_ms = 0.0
        if leader == NOBODY or not (self._gathering or self._refresh or self._is_wanted):
            return None
        if not self.window.opens(len(self._asked), len(self._gathering), now_ms) and not self._is_urgent:
            return None
        self._number += 1
        self._asked.append(_Request(self._number, now_ms, self._gathering))
        if self._is_urgent:
            self._asked[-1].is_urgent, self._is_urgent = True, False
        self._gathering, self._refresh, self._is_wanted = [], False, False
        return self._number

    def link_restored(self, peer: NodeId) -> None:
        """Ask again at once if the link to the leader has come back. The request may be lost."""
        if peer == self._target[0]:
            self._ask_again()

    def confirmed(self, number: int, index: Index, now_ms: float) -> float | None:
        """Let the reads of a request run when `index` is applied.

        Args:
            number: The number of the request.
            index: The commit index; 0: the request was refused, and is sent again after the timeout, or to
                the next leader.
            now_ms: Monotonic.

        Returns:
            How long the request took, in ms; None if it was refused or is not in flight.
        """
        asked = self._asked
        if not index or not asked or not asked[0].number <= number <= asked[-1].number:
            self._late_answers += bool(index and asked)
            return None
        while asked and asked[0].number <= number:
            asked[0].index = index
            self._confirmed.append(asked.popleft())
        took_ms = now_ms - self._confirmed[-1].asked_ms
        if took_ms < self._raft.election_timeout_ms:
            self._late_answers = 0
        self.window.took(took_ms)
        return took_ms

    def due(self, applied_index: Index, now_ms: float) -> list[Bundle]:
        """Return the bundles whose index has been applied. The caller answers them."""
        bundles, self._cleared = self._cleared, []
        while self._confirmed and self._confirmed[0].index <= applied_index:
            request = self._confirmed.popleft()
            self.passed, self.fresh_ms = request.number, request.asked_ms
            bundles += request.bundles
            if request.is_urgent:
                for bundle in request.bundles:
                    bundle.read_index = bundle.read_index if bundle.reads else request.index
        if bundles:
            self.window.answered(len(bundles), len(self._gathering), now_ms)
        return bundles

    def tick(self, now_ms: float) -> list[Answer]:
        """Refuse bundles that have waited too long."""
        if not self.is_waiting:
            return []
        leaderless = self._target[0] == NOBODY
        client = self._client
        patience = client.park_ms if leaderless else client.request_timeout_ms
        reason = Refusal.NO_LEADER if leaderless else Refusal.READ_UNCONFIRMED
        limit = now_ms - patience
        late = list(self._split(self._gathering, limit))
        for request in self._asked:
            late += self._split(request.bundles, limit)
        for request in self._confirmed:
            late += self._split(request.bundles, now_ms - client.request_timeout_ms)
        return refuse(late, reason)

    def refuse_all(self, reason: Refusal) -> list[Answer]:
        """Refuse all bundles, except those that wait until their index is applied."""
        self._ask_again()
        bundles = [*self._gathering, *self._stale, *self._cleared]
        self._gathering, self._stale, self._cleared = [], [], []
        return refuse(bundles, reason)

    def refuse_confirmed(self, reason: Refusal) -> list[Answer]:
        """Refuse all bundles that wait until their index is applied."""
        bundles = [bundle for request in self._confirmed for bundle in request.bundles]
        self._confirmed.clear()
        return refuse(bundles, reason)

    def _patience_ms(self) -> int:
        """Return when a request counts as lost. One without reads must not hold those that arrive."""
        holds_others = self._gathering and not self._asked[0].bundles and not self.window.overlaps
        if self._late_answers >= LATE_ANSWERS_MAX and not holds_others:
            return SLOW_PATIENCE * self._raft.election_timeout_ms
        return self._raft.heartbeat_ms if holds_others else self._raft.election_timeout_ms

    def _ask_again(self) -> None:
        bundles = [bundle for request in self._asked for bundle in request.bundles]
        self._gathering = sorted([*bundles, *self._gathering], key=_arrived_ms)
        self._is_urgent |= any(request.is_urgent for request in self._asked)
        self._asked.clear()

    @staticmethod
    def _split(bundles: list[Bundle], limit: float) -> Iterator[Bundle]:
        """Remove the bundles that arrived at or before `limit` from `bundles`, and return them."""
        count = 0
        while count < len(bundles) and bundles[count].arrived_ms <= limit:
            count += 1
        late = bundles[:count]
        del bundles[:count]
        return iter(late)


def _arrived_ms(bundle: Bundle) -> float:
    return bundle.arrived_ms
