"""What a command does with each of its keys: for ACL rules, and for COMMAND GETKEYSANDFLAGS.

Redis publishes this as key specifications (`catalog/documentation.py`): where the keys are, and flags such as
`RO`, `access` or `update`. For a few commands the flags depend on the options. These have a function here.

ACL rules must not miss a key. So a key that only the command's own definition finds counts as well, with
all flags.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from respraft.engine.catalog.definition import COUNT_DIGITS, Args, Definition, keys_of
from respraft.engine.catalog.documentation import key_specifications

VALUE_CONDITIONS: Final = (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE")
"""The options of SET and DELEX that look at the value of the key."""

_CHANGES: Final = frozenset(["insert", "delete", "update"])

_READ: Final = ("RO", "access")
_UPDATE: Final = ("OW", "update")
_READ_UPDATE: Final = ("RW", "access", "update")

_SORT_ARGUMENTS: Final = {b"LIMIT": 2, b"GET": 1, b"BY": 1}
"""How many arguments follow an option of SORT."""

_BITFIELD_ARGUMENTS: Final = {b"GET": 2, b"OVERFLOW": 1}
"""The same for those operations of BITFIELD that change nothing."""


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
    uses: list[KeyUse] = []
    for specification in key_specifications(definition):
        if "not_key" in specification["flags"]:  # A shard channel.
            continue
        start = _start(specification["begin_search"], args)
        if start:
            uses += [KeyUse(key, specification["flags"]) for key in _found(specification, args, start)]
    if definition.more_keys is not None:
        found = {use.key for use in uses}
        uses += [KeyUse(key, _READ_UPDATE) for key in keys_of(definition, args) if key not in found]
    return uses


def has_counted_keys(definition: Definition, args: Args) -> bool:
    """Tell whether a command has as many keys as its `numkeys` argument says. True if it has no such one."""
    for specification in key_specifications(definition):
        if specification["find_keys"]["type"] == "keynum":
            start = _start(specification["begin_search"], args)
            number = args[start + specification["find_keys"]["spec"]["keynumidx"]]
            found = _found(specification, args, start)
            return bool(found) and len(found) == int(number)
    return True


def _start(search: dict[str, Any], args: Args) -> int:
    """Return the position at which the keys of a specification begin. 0: the command has none of them."""
    where = search["spec"]
    if search["type"] == "index":
        return int(where["index"])
    assert search["type"] == "keyword", "other commands are in `_SPECIAL`"
    keyword = where["keyword"].encode()
    for position in range(where["startfrom"], len(args) - 1):
        if args[position].upper() == keyword:
            return position + 1
    return 0


def _found(specification: dict[str, Any], args: Args, start: int) -> list[bytes]:
    how = specification["find_keys"]["spec"]
    if specification["find_keys"]["type"] == "keynum":
        number = args[start + how["keynumidx"]] if start + how["keynumidx"] < len(args) else b""
        first, step = start + how["firstkey"], how["keystep"]
        count = int(number) if number.isdigit() and len(number) < COUNT_DIGITS else 0
        return args[first : first + count * step : step]
    last = how["lastkey"]
    if last >= 0:
        end = start + last + 1
    elif how["limit"] > 1:
        end = start + (len(args) - start) // how["limit"]
    else:
        end = len(args) + last + 1
    return args[start : end : how["keystep"]]


def _of_set(args: Args) -> list[KeyUse]:
    flags: Sequence[str] = _UPDATE
    for arg in args[3:]:
        option = arg.upper()
        if option == b"GET":
            return [KeyUse(args[1], _READ_UPDATE)]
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
            return [KeyUse(args[1], _READ_UPDATE)]
        position += count + 1
    return [KeyUse(args[1], _READ)]


def _of_sort(args: Args) -> list[KeyUse]:
    uses = [KeyUse(args[1], _READ)]
    position = 2
    while position < len(args) - 1:
        option = args[position].upper()
        if option == b"STORE":
            uses[1:] = [KeyUse(args[position + 1], _UPDATE)]  # The last one counts.
        position += _SORT_ARGUMENTS.get(option, 0) + 1
    return uses


_SPECIAL: Final[dict[bytes, Callable[[Args], list[KeyUse]]]] = {
    b"SET": _of_set,
    b"DELEX": _of_delex,
    b"BITFIELD": _of_bitfield,
    b"SORT": _of_sort,
    b"SORT_RO": lambda args: [KeyUse(args[1], _READ)],
}
