"""Read barriers that a client requests early, for pipelined reads that wait behind its earlier commands.

A client has one bundle in flight, so its commands run in order. But a read only needs a barrier that was
requested after it arrived. So it reserves one at once, and its bundle joins that barrier when its turn comes.

The client's commands are numbered from 1, in the order of their arrival.
"""

from collections import deque


class Reservations:
    def __init__(self) -> None:
        self._marks: deque[tuple[int, int]] = deque()  # The last command that had arrived, and the barrier.

    @property
    def last(self) -> int:
        """The last command that has a barrier. 0: there is none."""
        return self._marks[-1][0] if self._marks else 0

    def add(self, last: int, barrier: int) -> None:
        """Note that the commands up to `last` have arrived before `barrier` is requested."""
        self._marks.append((last, barrier))

    def clear(self) -> None:
        """Let all commands get their barrier when they are submitted."""
        self._marks.clear()

    def for_bundle(self, first: int, passed: int) -> tuple[int, int]:
        """Return the last command and the barrier of a bundle that begins with `first`; zeros if it has none.

        The bundle has all commands that need not wait longer than the first one. Barriers up to `passed` let
        nothing wait.
        """
        marks = self._marks
        while marks and marks[0][0] < first:
            marks.popleft()
        while len(marks) > 1 and marks[1][1] <= max(marks[0][1], passed):
            marks.popleft()
        return marks[0] if marks else (0, 0)
