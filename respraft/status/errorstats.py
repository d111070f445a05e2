"""Counts the error replies to the clients of this node, for INFO errorstats.

Most replies are no errors. So the bytes are searched for the beginning of an error first, which is quick.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply

CODES_MAX: Final = 128
"""Scripts may make up codes. Further codes count in the total only."""

CODE_CHARACTERS_MAX: Final = 128
"""So do longer codes."""

LASTING: Final = ("MOVED", "TRYAGAIN")
"""The metrics count these too, and CONFIG RESETSTAT must not lower a metric."""


class ErrorCounts:
    def __init__(self) -> None:
        self.total = 0
        self._codes: dict[str, int] = {}
        self._forgotten = dict.fromkeys(LASTING, 0)

    def count(self, replies: Sequence[Reply], data: bytes) -> None:
        """Count the errors among replies.

        Args:
            replies: To one client.
            data: The bytes that were made of them.
        """
        if len(replies) == 1 and not isinstance(replies[0], (ReplyError, list)):
            return
        # `in` takes ten times as long as `find`, because it first tries whether the text is a number.
        if data.startswith(b"-") or data.find(b"\n-") >= 0:
            self._search(replies)

    def by_code(self) -> Mapping[str, int]:
        """Return how often there was each code, in alphabetical order."""
        return dict(sorted(self._codes.items()))

    def since_start(self, code: str) -> int:
        """Return how often there was a code of `LASTING`, whatever was reset."""
        return self._forgotten[code] + self._codes.get(code, 0)

    def reset(self) -> None:
        """Forget all errors."""
        self._forgotten = {code: self.since_start(code) for code in LASTING}
        self.total = 0
        self._codes = {}

    def _search(self, replies: Sequence[Reply]) -> None:
        for reply in replies:
            if isinstance(reply, ReplyError):
                self.total += 1
                has_room = len(self._codes) < CODES_MAX and len(reply.code) <= CODE_CHARACTERS_MAX
                if has_room or reply.code in self._codes:
                    self._codes[reply.code] = self._codes.get(reply.code, 0) + 1
            elif isinstance(reply, list):  # Of a transaction.
                self._search(reply)
