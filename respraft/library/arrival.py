"""Checks that a value which msgspec has encoded arrives as an equal one.

Decoding runs `__post_init__` again, keeps only the fields of the annotated class, and makes plain values of
all that is under `Any`.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Any, Final

import msgspec
from msgspec.inspect import AnyType, Field, Metadata, Type, UnionType
from msgspec.structs import astuple

from respraft.library.canonical import digest_of
from respraft.library.plain import SCALARS
from respraft.library.records import attributes_of, fields_of, is_record

_COLLECTIONS: Final = (list, tuple, set, frozenset)
_UNTYPED: Final = SCALARS | {list, dict}


def _types_in(part: object, field: str = "") -> Iterator[Type]:
    """Yield the outermost types in a part of msgspec's description. With `field`, skip the other fields."""
    if isinstance(part, tuple | UnionType | Metadata):
        for each in part if isinstance(part, tuple) else astuple(part):
            yield from _types_in(each, field)
    elif isinstance(part, Field) and field in ("", part.name):
        yield from _types_in(part.type)
    elif isinstance(part, Type):
        yield part


class Arrival:
    def __init__(self, machine: type, types: tuple[Type, ...]) -> None:
        """`types`: what the annotation may say about one place in a value."""
        self._machine = machine
        self._types = tuple(_types_in(types))
        self._asks_for_lists = bool(self._types) and AnyType not in map(type, self._types)
        self._inner: dict[str, Arrival] = {}
        self._known: dict[frozenset[int], Arrival] = {}  # By the ids of their types, which may be recursive.

    def check(self, sent: Any, got: Any, where: str = "") -> None:
        """Raise TypeError if decoding has done more to a value than to give it the annotated class."""
        kind, other = type(sent), type(got)
        if is_record(kind) and is_record(other):
            self._check_record(sent, got)
        elif isinstance(sent, dict) and other is dict:
            if len(sent) > len(got) and (lost := [key for key in sent if key not in got]):
                raise TypeError(f"a dict would arrive without its key {lost[0]!r}{where}")
            keys = list(sent if sent.keys() == got.keys() else got)
            self.check(list(sent), keys, f", in the keys of a dict{where}")
            self.check(list(sent.values()), [got[key] for key in keys], where)
        elif (
            isinstance(sent, _COLLECTIONS)
            and isinstance(got, list | tuple)
            and (isinstance(sent, list) or other is not list or self._asks_for_lists)
        ):
            if not (SCALARS.issuperset(map(type, sent)) and sent == got):
                if len(sent) != len(got) and not is_record(other):
                    raise TypeError(f"a {kind.__name__} would arrive with another length{where}")
                items = self._of_part()
                for pair in zip(sent, got, strict=False):
                    items.check(*pair, where)
        elif not self._is_same(sent, got):
            what = "another value" if kind is other else f"a {other.__name__}"
            raise TypeError(
                f"a {kind.__name__} would arrive as {what}{where}. Annotate its class instead of Any, and "
                "let __post_init__ change nothing when it runs again"
            )

    def _check_record(self, sent: Any, got: Any) -> None:
        kind, fields = type(sent), fields_of(type(sent))
        others = [name for name in attributes_of(sent) if name[0] != "_" and not hasattr(kind, name)]
        for name in dict.fromkeys([*fields, *others]):
            before, after = (getattr(each, name, msgspec.UNSET) for each in (sent, got))
            if before is msgspec.UNSET:
                continue
            if after is msgspec.UNSET or (name in fields and name not in fields_of(type(got))):
                raise TypeError(
                    f"a {kind.__name__} would arrive as {type(got).__name__}, without its field {name}. "
                    "Declare it there. For several classes, annotate a union of tagged Structs"
                )
            if name in fields or self._digest(before) != self._digest(after):  # It may have a cycle.
                self._of_part(name).check(before, after, f", in {kind.__name__}.{name}")

    def _of_part(self, field: str = "") -> Arrival:
        """Return the check for one field, or for all items, keys and fields."""
        if field not in self._inner:
            parts = tuple([each if type(each) is AnyType else astuple(each) for each in self._types])
            types = {id(each): each for each in _types_in(parts, field)}
            inner = Arrival(self._machine, tuple(types.values()))
            inner._known = self._known
            self._inner[field] = self._known.setdefault(frozenset(types), inner)
        return self._inner[field]

    def _is_same(self, sent: Any, got: Any) -> bool:
        kind, other = type(sent), type(got)
        if kind in SCALARS and other in SCALARS:
            return sent == got or repr(sent) == repr(got)
        if isinstance(sent, _COLLECTIONS) and other in (set, frozenset):
            with suppress(TypeError):  # An item of a list may have no hash.
                if set(sent) == got:
                    return True
            return set(map(self._digest, sent)) == set(map(self._digest, got))
        if kind is msgspec.Raw or (kind in _UNTYPED and other not in _UNTYPED):
            return True
        if isinstance(sent, datetime) and other is datetime and sent.tzinfo and got.tzinfo:
            return not sent - got  # `==` is false for the hour that a time zone repeats.
        return (kind is other and self._digest(sent) == self._digest(got)) or bool(sent == got)

    def _digest(self, value: object) -> bytes:
        return digest_of(value, self._machine)
