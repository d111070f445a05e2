"""What a command does with each of its keys: for ACL rules, and for COMMAND GETKEYSANDFLAGS.

`keys_of` finds the keys. Their flags, such as `RO`, `access` or `update`, are in the key specifications that
Redis publishes (`catalog/documentation.py`). A command whose flags depend on its options has a function here.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from respraft.engine.catalog.definition import Args, Definition, MoreKeys, counted, keys_of
from respraft.engine.catalog.documentation import key_specifications
from respraft.engine.parsing.sort_options import sort_destination

VALUE_CONDITIONS: Final = (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE")
"""The options of SET and DELEX that look at the value of the key."""

_CHANGES: Final = frozenset(["insert", "delete", "update"])

READ: Final = ("RO", "access")
UPDATE: Final = ("OW", "update")
READ_UPDATE: Final = ("RW", "access", "update")

_BITFIELD_ARGUMENTS: Final = {b"GET": 2, b"OVERFLOW": 1}
"""How many arguments follow those operations of BITFIELD that change nothing."""


class KeyUse(NamedTuple):
    """A key of a command."""

    key: bytes
    flags: Sequence[str]
    """As Redis names them."""

    @property
    def reads(self) -> bool:
        """Whether the command may tell what the key contains."""
        return "access" in self.flags

    @property
    def writes(self) -> bool:
        """Whether the command may change the key."""
        return not _CHANGES.isdisjoint(self.flags)


def key_uses(definition: Definition, args: Args) -> list[KeyUse]:
    """Return the keys of a command, whose number of arguments has been checked."""
    special = _SPECIAL.get(definition.name)
    if special is not None:
        return special(args)
    if definition.name == b"MIGRATE":  # It has no parser here, but `redis.acl_check_cmd` knows it.
        return searched_uses(definition, args)
    # Each specification is for one key, and the last one for all others.
    flags = [each["flags"] for each in key_specifications(definition)] or [READ_UPDATE]
    if "not_key" in flags[0]:  # Shard channels are no keys.
        return []
    keys = keys_of(definition, args)
    return [KeyUse(key, flags[min(place, len(flags) - 1)]) for place, key in enumerate(keys)]


def uniform_use(definition: Definition) -> KeyUse | None:
    """Return what each call of a command does with all of its `keys_of`. None: ask `key_uses`."""
    flags = [] if definition.name in _SPECIAL else _indexed_flags(key_specifications(definition))
    return KeyUse(b"", flags[0]) if len(flags) == 1 and "not_key" not in flags[0] else None


def _indexed_flags(specifications: list[dict[str, Any]]) -> list[Sequence[str]]:
    """Return the flags of each specification, or nothing if one searches for its keys."""
    is_indexed = all(each["begin_search"]["type"] == "index" for each in specifications)
    return [each["flags"] for each in specifications] if is_indexed else []


def searched_uses(definition: Definition, args: Args) -> list[KeyUse]:
    """Return the keys by the specifications alone. A search for a keyword may find a value instead."""
    specifications = key_specifications(definition)
    return [KeyUse(key, each["flags"]) for each in specifications for key in _searched(each, args)]


def _searched(specification: dict[str, Any], args: Args) -> list[bytes]:
    where, how = specification["begin_search"]["spec"], specification["find_keys"]["spec"]
    start = where.get("index")
    if start is None:
        places = range(where["startfrom"], len(args) - 1)
        start = next((place + 1 for place in places if args[place].upper() == where["keyword"].encode()), 0)
    rest = args[start:] if start else []
    return rest[: len(rest) // max(1, how["limit"]) if how["lastkey"] else 1]


def counted_keys(specifications: list[dict[str, Any]]) -> tuple[int, MoreKeys | None]:
    """Return the position of a command's `numkeys` argument, and the finder of these keys. Or 0 and None."""
    for each in specifications:
        if each["find_keys"]["type"] == "keynum":
            position = each["begin_search"]["spec"]["index"]
            return position, counted(position, each["find_keys"]["spec"]["keystep"])
    return 0, None


def _of_set(args: Args) -> list[KeyUse]:
    flags: Sequence[str] = UPDATE
    for arg in args[3:]:
        option = arg.upper()
        if option == b"GET":
            return [KeyUse(args[1], READ_UPDATE)]
        if option in VALUE_CONDITIONS:
            flags = ("RW", "update")
    return [KeyUse(args[1], flags)]


def _of_delex(args: Args) -> list[KeyUse]:
    compares = any(arg.upper() in VALUE_CONDITIONS for arg in args[2:])
    return [KeyUse(args[1], ("RW" if compares else "RM", "delete"))]


def _of_bitfield(args: Args) -> list[KeyUse]:
    position = 2
    while position < len(args):
        count = _BITFIELD_ARGUMENTS.get(args[position].upper())
        if count is None:
            return [KeyUse(args[1], READ_UPDATE)]
        position += count + 1
    return [KeyUse(args[1], READ)]


def _of_sort(args: Args) -> list[KeyUse]:
    return [KeyUse(args[1], READ), *[KeyUse(key, UPDATE) for key in sort_destination(args)]]


_SPECIAL: Final[dict[bytes, Callable[[Args], list[KeyUse]]]] = {
    b"SET": _of_set,
    b"DELEX": _of_delex,
    b"BITFIELD": _of_bitfield,
    b"SORT": _of_sort,
    b"SORT_RO": lambda args: [KeyUse(args[1], READ)],
}
