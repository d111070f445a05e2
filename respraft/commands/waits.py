"""How commands like BLPOP and XREAD wait for their keys."""

from collections.abc import Callable
from dataclasses import dataclass
from math import isnan, nan
from typing import Final, TypeAlias

from respraft.commands.numbers import INT64_MAX, parse_double
from respraft.keyspace.record import STREAM
from respraft.resp.errors import ReplyError

PLAIN_DIGITS: Final = 9
"""A timeout of so many digits at most is a whole number of seconds, and needs no further check."""

ForOneKey: TypeAlias = Callable[[list[bytes], int, int], list[bytes]]
"""Takes a command, the position of a key among its keys, and the number of its keys. Returns a command."""


@dataclass(frozen=True, slots=True)
class Waits:
    """How a command waits for its keys.

    The function of the command never waits: it returns nil if it finds nothing. Then its client waits, and
    the function runs again (`server/waiting.py`).
    """

    timeout: Callable[[list[bytes]], float | None]
    """Returns the time in ms. 0: for ever. None: the command does not wait. May raise ReplyError."""
    type: int
    """The type of the keys. Keys of other types do not concern the client."""
    only: ForOneKey | None = None
    """Returns the command for one of its keys: a client gets what is in the key that has changed. None: the
    command waits only for its first key, as BLMOVE does."""
    queue: Callable[[list[bytes]], bytes] | None = None
    """Returns the name of the queue for each key. Clients of different queues do not take elements from each
    other. None: there is only one."""
    in_group: bool = False
    """The wait ends with an error when a key or its consumer group is deleted."""
    probe: ForOneKey | None = None
    """For a command that only reads: returns a cheaper command that finds something whenever `only` does."""

    def may_wait(self, args: list[bytes]) -> bool:
        """Tell whether a call may have to wait. Also true for an invalid timeout, which is refused later."""
        if self.type != STREAM:
            return True  # Only XREAD and XREADGROUP have an option for it.
        try:
            return self.timeout(args) is not None
        except ReplyError:
            return True


def parse_timeout(text: bytes) -> float:
    """Return how long a command waits, in milliseconds. The text has seconds."""
    if len(text) <= PLAIN_DIGITS and text.isdigit():
        return int(text) * 1000.0
    try:
        timeout_ms = parse_double(text) * 1000
    except ReplyError:
        timeout_ms = nan
    if isnan(timeout_ms):
        raise ReplyError("ERR", "timeout is not a float or out of range")
    if not 0 <= timeout_ms <= INT64_MAX:  # Redis says the same for a number that is too large.
        raise ReplyError("ERR", "timeout is negative")
    return timeout_ms


def waits_for(kind: int, position: int) -> Waits:
    """Describe a command that waits for elements of a type, with the timeout at a position."""
    only = {-1: _only_key, 1: _only_key_of_several}.get(position)
    return Waits(lambda args: parse_timeout(args[position]), kind, only)


def _only_key(args: list[bytes], place: int, _count: int) -> list[bytes]:
    """Return BLPOP key [key ...] timeout for one key. A try does not wait, so it needs no timeout."""
    return [args[0], args[1 + place], b"0"]


def _only_key_of_several(args: list[bytes], place: int, count: int) -> list[bytes]:
    """Return BLMPOP timeout numkeys key [key ...] LEFT for one key."""
    return [*args[:2], b"1", args[3 + place], *args[3 + count :]]
