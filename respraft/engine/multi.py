"""Transactions: the form in which the commands between MULTI and EXEC go through the log.

A transaction is one command of a batch, so it is applied in one piece, and all its writes have one revision.
`executor.py` runs it.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import msgspec

from respraft.costs import ARGUMENTS_PER_ELEMENT
from respraft.engine.budget import FIRST_TRY_COMMANDS_MAX, FIRST_TRY_TRANSACTION_WORK_MAX
from respraft.engine.catalog.definition import Args

NAME: Final = b"EXEC"
"""The name of a transaction in a batch. What a client sends under this name never gets into a batch."""

WITH_TIME: Final = b"TIME"
"""As a further argument, from level 8: the reply to TIME follows the replies to the commands."""

COMMANDS_MAX: Final = 100_000
ARGUMENTS_MAX: Final = 1_000_000
"""Commands of a transaction that may not be long, and their arguments. Each takes 0.2 s on every node."""


class Watched(NamedTuple):
    """A key that must not have changed since WATCH."""

    database: int
    key: bytes
    revision: int
    """0: the key was absent. Negative, from level 3: it was absent, and must not have existed at the
    revision `-revision` or later."""
    time_ms: int = 0
    """From level 8, for a negative revision: the log's time just before it. 0: the deletions since then may
    not be listed, and the log has no such field."""


class Transaction(NamedTuple):
    """What EXEC runs."""

    commands: list[Args]
    databases: list[int]
    """The database of each command."""
    watched: list[Watched]


_encode: Final = msgspec.msgpack.Encoder().encode
# Once compiled, `Transaction` lacks the types of the items.
_decode: Final = msgspec.msgpack.Decoder(tuple[list[Args], list[int], list[Watched]]).decode
_split: Final = msgspec.msgpack.Decoder(tuple[list[msgspec.Raw], msgspec.Raw, msgspec.Raw]).decode

_LENGTH_BYTES: Final = {0xDC: 2, 0xDD: 4, 0xC4: 1, 0xC5: 2, 0xC6: 4}
"""By the first byte of an array or of binary data in MessagePack. A short array has its length there."""


def encode_transaction(
    commands: Sequence[Args], databases: Sequence[int], watched: Iterable[Watched] = ()
) -> Args:
    """Return the command that runs a transaction."""
    return [NAME, _encode((commands, databases, [each if each.time_ms else each[:3] for each in watched]))]


def work_of(commands: Sequence[Args]) -> int:
    """Return how many elements the commands count for, besides those that they touch."""
    return max(len(commands), sum(map(len, commands)) // ARGUMENTS_PER_ELEMENT)


def decode_transaction(args: Args) -> Transaction:
    """Return what `encode_transaction` got.

    Raises:
        msgspec.DecodeError: Another node has sent something else.
    """
    commands, databases, watched = _decode(args[1])
    return Transaction(commands, databases, watched)


# A million commands take a second to decode. These functions look at an encoded transaction.


def first_arguments(args: Args) -> Args:
    """Return the beginning of the first command: its name, or AS, its user and its name."""
    encoded = args[1]
    commands, at = _header(encoded, 1)
    count, at = _header(encoded, at)
    found: Args = []
    for _ in range(min(count, 3) if commands else 0):
        length, at = _header(encoded, at)
        found.append(encoded[at : at + length])
        at += length
    return found


def is_larger(args: Args, commands_max: int, arguments_max: int) -> bool:
    """Tell whether a transaction has more commands, or more arguments in all."""
    if _header(args[1], 1)[0] > commands_max:
        return True
    if len(args[1]) <= 2 * arguments_max:  # An argument takes at least two bytes.
        return False
    return sum([_header(bytes(memoryview(each)[:5]), 0)[0] for each in _split(args[1])[0]]) > arguments_max


def is_slow_to_decode(args: Args) -> bool:
    """Tell whether a transaction is so large that it would be a long command in any case."""
    return is_larger(args, FIRST_TRY_COMMANDS_MAX, FIRST_TRY_TRANSACTION_WORK_MAX * ARGUMENTS_PER_ELEMENT)


def _header(encoded: bytes, at: int) -> tuple[int, int]:
    """Return the length of an array or of binary data, and where its contents begin. It never raises."""
    first = encoded[at] if at < len(encoded) else 0
    end = at + 1 + _LENGTH_BYTES.get(first, 0)
    length = first & 15 if end == at + 1 else 0
    for place in range(at + 1, min(end, len(encoded))):
        length = length << 8 | encoded[place]
    return length, end
