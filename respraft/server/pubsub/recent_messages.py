"""The published messages of the last seconds, for subscribers that a proxy brings from another node.

All nodes get the same messages with the same revisions, so a `Cursor` names a place among them on each node.
"""

from collections import deque
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from respraft.engine.effect_types import Message
from respraft.proxy.wire import NUMBER_MAX, Cursor

KEPT_S: Final = 60
BYTES_MAX: Final = 32 << 20

MESSAGE_BYTES: Final = 300
"""Memory for a message, besides its channel and its text."""


class RecentMessages:
    def __init__(self, revision: int) -> None:
        """Begin after a revision."""
        self.cursor: Cursor = revision, NUMBER_MAX
        """All messages up to here have passed."""
        self._lost = self.cursor  # It has all later ones.
        self._messages: deque[tuple[Cursor, Message]] = deque()
        self._bytes = 0
        self._by_second: deque[Cursor] = deque()

    def add(self, messages: Sequence[Message]) -> None:
        for message in messages:
            revision, count = self.cursor
            if message.revision > revision or (message.revision == revision and count != NUMBER_MAX):
                self.cursor = message.revision, count + 1 if message.revision == revision else 1
                self._messages.append((self.cursor, message))
                self._bytes += _bytes_of(message)
        while self._bytes > BYTES_MAX:
            self._drop_first()

    def advance(self, revision: int) -> None:
        """Note that all messages up to a revision have passed."""
        self.cursor = max(self.cursor, (revision, NUMBER_MAX))

    def tick(self, revision: int) -> None:
        """Advance, and drop old messages. Call this once a second."""
        self.advance(revision)
        self._by_second.append(self.cursor)
        if len(self._by_second) > KEPT_S:
            old = self._by_second.popleft()
            while self._messages and self._messages[0][0] <= old:
                self._drop_first()

    def after(self, cursor: Cursor) -> list[Message] | None:
        """Return the messages after a cursor. None: some may be missing."""
        if cursor < self._lost:
            return None
        later = takewhile(lambda each: each[0] > cursor, reversed(self._messages))
        return [message for _, message in later][::-1]

    def _drop_first(self) -> None:
        self._lost, message = self._messages.popleft()
        self._bytes -= _bytes_of(message)


def _bytes_of(message: Message) -> int:
    return MESSAGE_BYTES + len(message.channel) + len(message.text)
