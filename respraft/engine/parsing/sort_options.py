"""The options of SORT. The command, the ACL check and the slot check all read them here."""

from collections.abc import Iterator
from typing import Final

_VALUES: Final = {b"ASC": 0, b"DESC": 0, b"ALPHA": 0, b"LIMIT": 2, b"STORE": 1, b"BY": 1, b"GET": 1}
"""How many arguments follow each option."""


def sort_options(args: list[bytes]) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield each option in upper case, with its values. An unknown or incomplete one has an empty name."""
    at = 2
    while at < len(args):
        option = args[at].upper()
        count = _VALUES.get(option)
        if count is None or at + count >= len(args):
            option, count = b"", 0
        yield option, args[at + 1 : at + 1 + count]
        at += 1 + count


def sort_destination(args: list[bytes]) -> list[bytes]:
    """Return the key after the last STORE option, if there is one."""
    return [values[0] for option, values in sort_options(args) if option == b"STORE"][-1:]
