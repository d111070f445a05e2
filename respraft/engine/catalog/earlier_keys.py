"""What log entries without `Compat.parses_keys` take for the keys of SORT, GEORADIUS* and XREAD*.

These rules search for keywords, so they mistake values for options. The result of an entry depends on its
ACL check and its slot check, so they must never change.
"""

from dataclasses import replace
from itertools import pairwise
from typing import Final

from respraft.engine.catalog.definition import Args, Definition, keys_of
from respraft.engine.catalog.key_specs import READ, READ_UPDATE, UPDATE, KeyUse, key_uses, searched_uses

_SORT_ARGUMENTS: Final = {b"LIMIT": 2, b"GET": 1, b"BY": 1}
_GEORADIUS: Final = (b"GEORADIUS", b"GEORADIUSBYMEMBER")


def earlier_definition(definition: Definition) -> Definition:
    """Return a command as a log entry runs it."""
    return replace(definition, more_keys=_sort_destination) if definition.name == b"SORT" else definition


def earlier_key_uses(definition: Definition, args: Args) -> list[KeyUse]:
    """Return the keys that the ACL rules must allow.

    The client's node has no `earlier_definition`. So it also checks the real destination of SORT, before it
    proposes the command.
    """
    name = definition.name
    if name == b"SORT":
        destinations = dict.fromkeys([*_sort_destination(args), *keys_of(definition, args)[1:]])
        return [KeyUse(args[1], READ), *[KeyUse(key, UPDATE) for key in destinations]]
    if name not in (*_GEORADIUS, b"XREAD", b"XREADGROUP"):
        return key_uses(definition, args)
    keys, uses = keys_of(definition, args), searched_uses(definition, args)
    if name in _GEORADIUS:
        after = [key for word, key in pairwise(args) if word.upper() in (b"STORE", b"STOREDIST")]
        keys = list(dict.fromkeys([*keys, *after[-1:]]))
    found = {use.key for use in uses}
    return uses + [KeyUse(key, READ_UPDATE) for key in keys if key not in found]


def earlier_sort_options(args: Args) -> list[tuple[bytes, list[bytes]]]:
    """Return each argument of SORT as an option, with the next one as its value."""
    return [(option.upper(), [value]) for option, value in pairwise(args[2:])]


def _sort_destination(args: Args) -> list[bytes]:
    keys: list[bytes] = []
    position = 2
    while position < len(args) - 1:
        option = args[position].upper()
        if option == b"STORE":
            keys = [args[position + 1]]
        position += _SORT_ARGUMENTS.get(option, 0) + 1
    return keys
