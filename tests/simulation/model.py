"""The behaviour of one key as a client sees it. The linearizability check compares histories with this model.

A key with a TTL *fades*: it may disappear at any time, because clients do not know the log's time. But
once it has disappeared, it has no value until the next write.
"""

from collections.abc import Iterator
from typing import NamedTuple, TypeAlias

Reply: TypeAlias = bytes | int | None


class KeyState(NamedTuple):
    """The state of one key."""

    value: bytes | None
    fades: bool  # The key has a TTL.


MISSING = KeyState(None, False)


def outcomes(state: KeyState, command: tuple[bytes, ...]) -> Iterator[tuple[KeyState, Reply]]:
    """Yield each possible next state and reply. There are two for a key that fades."""
    yield _run(state, command)
    if state.fades:
        yield _run(MISSING, command)


def _run(state: KeyState, command: tuple[bytes, ...]) -> tuple[KeyState, Reply]:
    value = state.value
    match command:
        case (b"GET", _):
            return state, value
        case (b"SET", _, new):
            return KeyState(new, False), b"OK"
        case (b"SET", _, new, b"PX", _):
            return KeyState(new, True), b"OK"
        case (b"SET", _, new, b"NX"):
            return (KeyState(new, False), b"OK") if value is None else (state, None)
        case (b"SET", _, new, b"XX"):
            return (state, None) if value is None else (KeyState(new, False), b"OK")
        case (b"SETNX", _, new):
            return (KeyState(new, False), 1) if value is None else (state, 0)
        case (b"GETSET", _, new) | (b"SET", _, new, b"GET"):
            return KeyState(new, False), value
        case (b"APPEND", _, new):
            longer = (value or b"") + new
            return KeyState(longer, state.fades), len(longer)
        case (b"DEL", _, _):
            return MISSING, int(value is not None)
        case (b"FLUSHALL", _):
            return MISSING, None
        case (b"INCR", _):
            number = int(value or b"0") + 1
            return KeyState(b"%d" % number, state.fades), number
    raise AssertionError(f"the model does not know {command!r}")
