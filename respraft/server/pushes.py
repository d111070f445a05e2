"""Finds the keys that a group of commands adds elements to, before the commands run.

The result may be wrong, because a command may fail. `waiting.py` uses it only to try clients earlier.
"""

from typing import Final

from respraft.commands.definition import Args
from respraft.commands.transactions import NAME as TRANSACTION
from respraft.commands.transactions import decode_transaction
from respraft.commands.users import original
from respraft.keyspace.record import LIST, SORTED_SET, STREAM
from respraft.replica.command_group import CommandGroup
from respraft.server.waiter import Name

_PUSHES: Final = {
    b"LPUSH": (1, LIST),
    b"RPUSH": (1, LIST),
    b"BLMOVE": (2, LIST),
    b"BRPOPLPUSH": (2, LIST),
    b"ZADD": (1, SORTED_SET),
    b"XADD": (1, STREAM),
}
"""Commands that add an element, with the position and the type of the key that gets it."""


def pushes_of(group: CommandGroup) -> list[tuple[Name, int]]:
    """Return key and type of each push in a group, also inside transactions."""
    pushes: list[tuple[Name, int]] = []
    for args in group.writes:
        if args[0] == TRANSACTION:
            transaction = decode_transaction(args)
            for database, inner in zip(transaction.databases, transaction.commands, strict=True):
                add_push(pushes, database, inner)
        else:
            add_push(pushes, group.database, args)
    return pushes


def add_push(pushes: list[tuple[Name, int]], database: int, args: Args) -> None:
    """Append key and type of a command to `pushes` if it is a push."""
    words = original(args)
    push = _PUSHES.get(words[0].upper())
    if push is not None:
        position, kind = push
        pushes.append(((database, words[position]), kind))
