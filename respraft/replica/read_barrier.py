"""Read barriers: they decide when reads can be answered from the local state, without a log entry.

After a read has arrived, a node asks the leader for the commit index. The leader must prove that it still
leads, for example with a round of heartbeats (`raft/read_index.py`). When the node has applied the log up to
that index, its state contains every write that was acknowledged before the read arrived. So the read is
linearizable.

    gathering ──(a request is sent)──> asked ──(index confirmed)──> waiting until it is applied ──> run

* A read needs a request that is sent after the read has arrived. Reads that arrive during a request wait for
  the next one. So there is one request at a time, and all reads that wait share it.
* Each request has a number. The token of a request is this number and the start counter of the process. So
  answers to repeated requests, or to requests of an earlier process, are ignored.
* If there is a new leader, or if no answer comes, the reads wait for a request with a new number.

A *stale* read (READONLY) runs at once if the state is recent enough: if the request of the last passed
barrier was sent at most `max_stale_ms` ago. Then the state contains every write that was acknowledged before
that request. Otherwise the read waits for a barrier like other reads. While stale reads arrive, a barrier is
requested whenever half of `max_stale_ms` has passed."""

import math
from collections import deque
from collections.abc import Iterator

from respraft.config import ClientConfig, RaftConfig
from respraft.raft.message import NOBODY, Index, NodeId, Term
from respraft.replica.answer import Answer, Refusal, refuse
from respraft.replica.command_group import CommandGroup
from respraft.replica.group_commit import GroupCommit


class ReadBarrier:
    def __init__(self, *, client: ClientConfig, raft: RaftConfig) -> None:
        """Begin without reads.

        Args:
            client: How long reads may wait, with and without a leader.
            raft: A request is repeated if there is no answer within the election timeout.
        """
        self._client = client
        self._raft = raft
        self._gathering: list[CommandGroup] = []
        self._asked: list[CommandGroup] = []
        self._stale: list[CommandGroup] = []  # Those of this turn.
        self._under_way = False  # A request was sent and is not answered.
        self.fresh_ms = -math.inf  # The state contains every write that was acknowledged before this time.
        self._refresh = False  # Stale reads need a new barrier soon.
        self._is_wanted = False  # `refresh` has asked for one.
        self._number = 0  # The number of the last request.
        self._target: tuple[NodeId, Term] = (NOBODY, 0)
        self._asked_ms = 0.0
        self._pace = GroupCommit()
        self.holding = False  # A request could be sent, and waits for more reads (`group_commit.py`).
        # Confirmed index, when the request was sent, and its reads.
        self._confirmed: deque[tuple[Index, float, list[CommandGroup]]] = deque()

    @property
    def is_waiting(self) -> bool:
        """Whether a request or reads wait for something."""
        return self._under_way or bool(self._gathering or self._confirmed)

    @property
    def awaited_index(self) -> Index:
        """The highest confirmed index that is not applied; 0: there is none."""
        return self._confirmed[-1][0] if self._confirmed else 0

    def refresh(self) -> None:
        """Request a barrier without reads, unless one is on its way. It advances `fresh_ms`."""
        self._is_wanted |= not self.is_waiting

    def submit(self, group: CommandGroup) -> None:
        """Let a client's reads wait for the next request."""
        self._gathering.append(group)

    def submit_stale(self, group: CommandGroup) -> None:
        """Let a client's reads run in this turn if the state is recent enough; see `take_stale`."""
        self._stale.append(group)

    def take_stale(self, now_ms: float) -> list[CommandGroup]:
        """Return the stale reads if they can run now. Otherwise they wait for the next request."""
        groups, self._stale = self._stale, []
        if not groups:
            return []
        age_ms = now_ms - self.fresh_ms
        self._refresh = age_ms > self._client.max_stale_ms / 2
        if age_ms <= self._client.max_stale_ms:
            return groups
        self._gathering += groups
        return []

    def ask(self, leader: NodeId, term: Term, now_ms: float) -> int | None:
        """Return the number of the request to send now, or None. Call this once per turn."""
        if (leader, term) != self._target:
            self._target = (leader, term)
            self._ask_again()
        elif self._under_way and now_ms - self._asked_ms >= self._patience_ms():
            self._ask_again()
        self.holding = False
        if leader == NOBODY or self._under_way or not (self._gathering or self._refresh or self._is_wanted):
            return None
        if self._gathering and self._pace.holds(len(self._gathering), now_ms):
            self.holding = True
            return None
        self._asked, self._gathering = self._gathering, []
        self._under_way, self._refresh, self._is_wanted = True, False, False
        self._number += 1
        self._asked_ms = now_ms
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
            How long the request took, in ms; None if it was refused or is not the last one.
        """
        if number != self._number or not self._under_way or not index:
            return None
        self._confirmed.append((index, self._asked_ms, self._asked))
        self._asked, self._under_way = [], False
        return now_ms - self._asked_ms

    def due(self, applied_index: Index, now_ms: float) -> list[CommandGroup]:
        """Return the groups whose index has been applied. The caller answers them."""
        groups: list[CommandGroup] = []
        # Later requests never have a lower index.
        while self._confirmed and self._confirmed[0][0] <= applied_index:
            _, self.fresh_ms, passed = self._confirmed.popleft()
            groups += passed
        if groups:
            self._pace.answered(len(groups), len(self._gathering), now_ms)
        return groups

    def tick(self, now_ms: float) -> list[Answer]:
        """Refuse groups that have waited too long."""
        if not self.is_waiting:
            return []
        leaderless = self._target[0] == NOBODY
        client = self._client
        patience = client.park_ms if leaderless else client.request_timeout_ms
        reason = Refusal.NO_LEADER if leaderless else Refusal.READ_UNCONFIRMED
        limit = now_ms - patience
        late = [*self._split(self._gathering, limit), *self._split(self._asked, limit)]
        for *_, groups in self._confirmed:
            late += self._split(groups, now_ms - client.request_timeout_ms)
        return refuse(late, reason)

    def refuse_all(self, reason: Refusal) -> list[Answer]:
        """Refuse all groups whose request is not confirmed."""
        groups = [*self._asked, *self._gathering, *self._stale]
        self._asked, self._gathering, self._stale, self._under_way = [], [], [], False
        return refuse(groups, reason)

    def refuse_confirmed(self, reason: Refusal) -> list[Answer]:
        """Refuse all groups that wait until their index is applied."""
        groups = [group for *_, waiting in self._confirmed for group in waiting]
        self._confirmed.clear()
        return refuse(groups, reason)

    def _patience_ms(self) -> int:
        """Return when a request counts as lost. One without reads must not hold those that arrive."""
        holds_others = self._gathering and not self._asked
        return self._raft.heartbeat_ms if holds_others else self._raft.election_timeout_ms

    def _ask_again(self) -> None:
        self._gathering = [*self._asked, *self._gathering]
        self._asked, self._under_way = [], False

    @staticmethod
    def _split(groups: list[CommandGroup], limit: float) -> Iterator[CommandGroup]:
        """Remove the groups that arrived at or before `limit` from `groups`, and return them."""
        count = 0
        while count < len(groups) and groups[count].arrived_ms <= limit:
            count += 1
        late = groups[:count]
        del groups[:count]
        return iter(late)
