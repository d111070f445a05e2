"""Transactions: the form in which the commands between MULTI and EXEC go through the log.

A transaction is one command of a batch, so it is applied in one piece, and all its writes have one revision.
`executor.py` runs it.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import msgspec

from respraft.engine.costs import ARGUMENTS_PER_ELEMENT
from respraft.engine.definition import Args

NAME: Final = b"EXEC"
"""The name of a transaction in a batch. What a client sends under this name never gets into a batch."""

COMMANDS_MAX: Final = 100_000
"""Commands of one transaction: they take 0.2 s on every node."""


class Watched(NamedTuple):
    """A key that must not have changed since WATCH."""

    database: int
    key: bytes
    revision: int
    """0: the key was absent. Negative, from level 3: it was absent, and must not have existed at the
    revision `-revision` or later."""


class Transaction(NamedTuple):
    """What EXEC runs."""

    commands: list[Args]
    databases: list[int]
    """The database of each command."""
    watched: list[Watched]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Transaction).decode


def encode_transaction(
    commands: Sequence[Args], databases: Sequence[int], watched: Iterable[Watched] = ()
) -> Args:
    """Return the command that runs a transaction."""
    return [NAME, _encode((commands, databases, list(watched)))]


def work_of(commands: Sequence[Args]) -> int:
    """Return how many elements the commands count for, besides those that they touch."""
    return max(len(commands), sum(map(len, commands)) // ARGUMENTS_PER_ELEMENT)


def decode_transaction(args: Args) -> Transaction:
    """Return what `encode_transaction` got.

    Raises:
        msgspec.DecodeError: Another node has sent something else.
    """
    return _decode(args[1])
