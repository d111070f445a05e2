"""How old the data of a node is: since when it may lack acknowledged writes. No wall clock is used.

While the cluster has learners, each node asks the leader for a read index (`raft/read_index.py`) several
times a second. The answer is a *mark*: all writes that were acknowledged before the question lie at or before
that index. So a node that has the index is complete as of the question, however late the answer has come.

A node compares its marks with its own log, and with what each learner says that it has (`HealthReport`). The
lag is the time since the newest mark that was reached. It is an upper bound, and grows without news.
"""

import math
from bisect import bisect_right
from collections.abc import Callable
from operator import itemgetter
from typing import Final

from respraft.raft.message import COUNT_MAX, NOBODY, Index, NodeId, ReadIndexRequest
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role

MARKS_MAX: Final = 2048
PRECISION: Final = 0.02
"""Beyond that number, marks are thinned out. That adds at most this share to a lag."""


class Lag:
    def __init__(
        self, core: RaftNode, start_counter: int, send: Callable[[NodeId, ReadIndexRequest], None]
    ) -> None:
        """Begin without marks. `start_counter` tells the answers for this process from older ones."""
        self._core = core
        self._process = COUNT_MAX - start_counter  # Unlike that in the token of any read barrier.
        self._send = send
        self._marks: list[tuple[Index, int]] = []  # Both the indexes and the times rise.
        self._complete_ms: dict[NodeId, float] = {}

    def ask(self) -> None:
        """Ask for a mark."""
        core = self._core
        token = self._process, int(core.clock.monotonic_ms)
        if core.role is Role.LEADER:
            core.read_index(token)
        elif core.leader != NOBODY:
            self._send(core.leader, ReadIndexRequest(core.node_id, core.term, token))

    def on_answer(self, token: tuple[int, int], index: Index) -> None:
        """Take a mark, unless the token is another one's. Index 0: the question was refused."""
        marks, asked_ms, now_ms = self._marks, token[1], self._core.clock.monotonic_ms
        if token[0] != self._process or not index or (marks and asked_ms <= marks[-1][1]):
            return
        self.complete_ms(self._core.node_id)
        while marks and marks[-1][0] >= index:
            marks.pop()
        marks.append((index, asked_ms))
        if len(marks) > MARKS_MAX:
            self._marks = kept = marks[:1]
            for mark, following in zip(marks[1:], [*marks[2:], (0, math.inf)], strict=True):
                if following[1] - kept[-1][1] > PRECISION * (now_ms - mark[1]):
                    kept.append(mark)

    def note(self, node_id: NodeId, index: Index) -> None:
        """Note that the log of a node is committed and durable up to `index`."""
        if place := bisect_right(self._marks, index, key=itemgetter(0)):
            known_ms = self._complete_ms.get(node_id, -math.inf)
            self._complete_ms[node_id] = max(known_ms, self._marks[place - 1][1])

    def complete_ms(self, node_id: NodeId) -> float:
        """Return a monotonic time. The node has all writes that were acknowledged before. -inf: unknown."""
        core = self._core
        if node_id == core.node_id:
            self.note(node_id, min(core.log.commit_index, core.log.stable_index))
        return self._complete_ms.get(node_id, -math.inf)
