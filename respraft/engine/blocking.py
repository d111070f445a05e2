"""How commands like BLPOP and XREAD wait for their keys."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from math import isnan, nan
from typing import Final, TypeAlias

from respraft.engine.context import Context
from respraft.engine.parsing.arguments import parse_pop_options
from respraft.engine.parsing.numbers import INT64_MAX, parse_double, parse_int64, parse_int64_within
from respraft.keyspace.rows.record import LIST, STREAM
from respraft.resp.errors import ReplyError, syntax_error

PLAIN_DIGITS: Final = 9
"""A timeout of so many digits at most is a whole number of seconds, and needs no further check."""

PLAIN_TIMEOUT_MS_MAX: Final = 1e15
"""`check_timeout` accepts each time from 0 to this one."""

ForKeys: TypeAlias = Callable[[list[bytes], Sequence[int], int], list[bytes]]
"""Takes a command, positions among its keys, and the number of its keys. Returns a command."""

_SIDES: Final = (b"LEFT", b"RIGHT")


@dataclass(frozen=True, slots=True)
class Waits:
    """How a command waits for its keys.

    The function of the command never waits: it returns nil if it finds nothing. Then its client waits, and
    the function runs again (`server/clients/blocking.py`).
    """

    timeout: Callable[[list[bytes]], int | float | None]
    """Returns the time in ms, for `check_timeout`. None: the command does not block. May raise ReplyError."""
    type: int
    """The type of the keys. Keys of other types do not concern the client."""
    takes: Callable[[list[bytes]], int]
    """Returns how many elements a call takes from a key at most. 0: it has a reply whatever its keys hold.
    Raises ReplyError for invalid arguments."""
    for_keys: ForKeys | None = None
    """Returns the command for these of its keys, in this order. None: the command waits only for its first
    key, as BLMOVE does."""
    group: Callable[[list[bytes]], tuple[bytes, bytes]] | None = None
    """Returns group and consumer. The wait ends with an error when a key or its group is deleted."""
    after: Callable[[list[bytes], int, int], bytes] | None = None
    """For a command that only reads a stream: takes the command, the position of a key and the number of
    keys. Returns the id after which it wants entries."""
    idle_ms: Callable[[list[bytes]], int | None] | None = None
    """For a command with a group: returns for how long a pending entry must be idle so that the command
    takes it. None: it takes no pending entries."""
    earlier_timeout: Callable[[list[bytes]], float | None] | None = None
    """`timeout` without `Compat.stream_options`. It decides which error a script gets."""

    def may_wait(self, args: list[bytes], *, is_earlier: bool = False) -> bool:
        """Tell whether a call may have to wait. Also true for an invalid timeout, which is refused later."""
        if self.type != STREAM:
            return True  # Only XREAD and XREADGROUP have an option for it.
        try:
            timeout = self.earlier_timeout if is_earlier else None
            return (timeout or self.timeout)(args) is not None
        except ReplyError:
            return True


def check_seconds(ctx: Context, text: bytes) -> None:
    """Raise ReplyError unless a text is a timeout in seconds."""
    check_timeout(ctx, _parse_seconds(text))


def check_timeout(ctx: Context, timeout_ms: int | float) -> None:
    """Raise ReplyError unless a client can wait for so long. What is accepted up to 0 means no timeout.

    With `float` alone, compiled code would round the integers that it compares, and accept other timeouts.
    """
    if 0 <= timeout_ms <= PLAIN_TIMEOUT_MS_MAX:
        return
    if ctx.compat.redis_7_4:
        check_timeout_at(ctx.unix_time.from_log(ctx.now_ms), timeout_ms)
    elif not 0 <= timeout_ms <= INT64_MAX:
        raise ReplyError("ERR", "timeout is negative")


def check_timeout_at(unix_ms: int, timeout_ms: int | float) -> None:
    """Check a timeout that begins at this time, as Redis 7.4 does."""
    if timeout_ms <= -1:  # Redis rounds up to whole milliseconds.
        raise ReplyError("ERR", "timeout is negative")
    if timeout_ms > INT64_MAX - unix_ms:
        raise ReplyError("ERR", "timeout is out of range")


def _parse_seconds(text: bytes) -> float:
    """Return a timeout in milliseconds."""
    if len(text) <= PLAIN_DIGITS and text.isdigit():
        return int(text) * 1000.0
    try:
        timeout_ms = parse_double(text) * 1000
    except ReplyError:
        timeout_ms = nan
    if isnan(timeout_ms):
        raise ReplyError("ERR", "timeout is not a float or out of range")
    return timeout_ms


def parse_timeout_ms(text: bytes) -> int:
    """Return the timeout of a command that takes milliseconds, such as WAIT."""
    try:
        timeout_ms = parse_int64(text)
    except ReplyError:
        raise ReplyError("ERR", "timeout is not an integer or out of range") from None
    if timeout_ms < 0:
        raise ReplyError("ERR", "timeout is negative")
    return timeout_ms


def parse_waitaof(args: list[bytes]) -> tuple[int, int]:
    """Return the number of replicas for which WAITAOF waits, and its timeout."""
    parse_int64_within(args[1], 0, 1)
    try:
        count = parse_int64_within(args[2], 0, INT64_MAX)
    except ReplyError:
        raise ReplyError("ERR", "value is out of range, must be positive") from None
    return count, parse_timeout_ms(args[3])


def waits_for(kind: int, position: int) -> Waits:
    """Describe a command that waits for elements of a type, with the timeout at a position."""

    def timeout(args: list[bytes]) -> float:
        return _parse_seconds(args[position])

    if position == -1:
        return Waits(timeout, kind, lambda _args: 1, _pop_for_keys)
    if position == 1:
        sides = _SIDES if kind == LIST else (b"MIN", b"MAX")
        return Waits(timeout, kind, partial(_count_of, sides), _counted_pop_for_keys)
    return Waits(timeout, kind, _moved)


def _count_of(sides: tuple[bytes, bytes], args: list[bytes]) -> int:
    """Return the COUNT of BLMPOP or BZMPOP."""
    return parse_pop_options(args[1:], sides)[2]


def _moved(args: list[bytes]) -> int:
    """Return how many elements BLMOVE or BRPOPLPUSH takes."""
    if any(arg.upper() not in _SIDES for arg in args[3:-1]):
        raise syntax_error()
    return 1


def _pop_for_keys(args: list[bytes], places: Sequence[int], _count: int) -> list[bytes]:
    """Return BLPOP key [key ...] timeout for some keys. A try does not wait, so it needs no timeout."""
    return [args[0], *[args[1 + place] for place in places], b"0"]


def _counted_pop_for_keys(args: list[bytes], places: Sequence[int], count: int) -> list[bytes]:
    """Return BLMPOP timeout numkeys key [key ...] LEFT for some keys."""
    return [*args[:2], b"%d" % len(places), *[args[3 + place] for place in places], *args[3 + count :]]
