"""The order of writes across the connections of one proxy.

Applications append tokens to one key, so its value says which writes have run, and in which order. A driver's
second copy of a write has a token of its own: only the proxy's copies must not double.
"""

import math
from collections.abc import Iterable
from typing import Final

ORDERED: Final = b"ordered"

AT_ONCE_US: Final = 10_000
"""A client that leaves sooner after its last byte has not given up. It only wants no reply."""

GIVEN_UP_US: Final = 402_000
"""The proxy still delivers the writes of a client that has waited less. If such clients form a backlog, they
may pass each other (`proxy.client_ordering.BACKLOG_S`). This includes the lag of its timers."""


class Order:
    def __init__(self) -> None:
        self.ran: dict[bytes, int] = {}
        """The tokens, each with the length of the value after its write."""
        self._length = 0
        self._departures = 0
        self._arrived: dict[bytes, int] = {}  # After so many departures.
        self._abandoned: dict[bytes, int] = {}  # By the departure with this number.
        self._refused: set[bytes] = set()
        self._newest = 0, b""  # Of the writes that have run: the one that arrived last.
        self._newest_in_turn = 0, b""  # The same, without those of a backlog.
        self._backlog_us: dict[bytes, float] = {}  # When the write of a hasty client may be in a backlog.

    def arrived(self, tokens: Iterable[bytes]) -> None:
        """The proxy reads the first byte of these writes."""
        self._arrived.update(dict.fromkeys(tokens, self._departures))

    def abandoned(self, tokens: Iterable[bytes]) -> None:
        """The proxy learns that the client of these writes has given up, or it closes the connection."""
        self._departures += 1
        self._abandoned.update(dict.fromkeys(tokens, self._departures))

    def left_early(self, tokens: Iterable[bytes], backlog_us: float) -> None:
        """The client of these writes has left before `GIVEN_UP_US`."""
        self._backlog_us.update(dict.fromkeys(tokens, backlog_us))

    def refused(self, tokens: Iterable[bytes]) -> None:
        """The proxy has replied that these writes do not run."""
        self._refused.update(tokens)
        assert self._refused.isdisjoint(self.ran), "the proxy refuses a write that has run"

    def changed(self, tokens: list[bytes], now_us: int) -> None:
        """The key has these tokens now."""
        for token in tokens[len(self.ran) :]:
            assert token not in self.ran, f"the write of {token!r} has run twice"
            assert token not in self._refused, f"the refused write of {token!r} has run"
            departures, newer = self._newest_in_turn if token in self._backlog_us else self._newest
            assert departures < self._abandoned.get(token, departures + 1), (
                f"the abandoned write of {token!r} has run after the newer one of {newer!r}"
            )
            self._length += len(token)
            self.ran[token] = self._length
            arrival = self._arrived.get(token, 0), token
            self._newest = max(self._newest, arrival)
            if now_us < self._backlog_us.get(token, math.inf):
                self._newest_in_turn = max(self._newest_in_turn, arrival)
