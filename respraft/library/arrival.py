"""Checks that a value which msgspec has encoded arrives as an equal one.

Decoding runs `__post_init__` again, keeps only the fields of the annotated class, and makes plain values of
all that is under `Any`.
"""

from contextlib import suppress
from datetime import datetime
from typing import Any, Final

import msgspec

from respraft.library.canonical import digest_of
from respraft.library.plain import SCALARS
from respraft.library.records import attributes_of, fields_of, is_record

_COLLECTIONS: Final = (list, tuple, set, frozenset)
_UNTYPED: Final = SCALARS | {list, dict}


class Arrival:
    def __init__(self, machine: type, *, is_open: bool) -> None:
        """`is_open`: the annotation contains `Any`, so it may not have asked for a list."""
        self._machine = machine
        self._is_open = is_open

    def check(self, sent: Any, got: Any, where: str = "") -> None:
        """Raise TypeError if decoding has done more to a value than to give it the annotated class."""
        kind, other = type(sent), type(got)
        if is_record(kind) and is_record(other):
            self._check_record(sent, got)
        elif isinstance(sent, dict) and other is dict:
            keys = list(sent if sent.keys() == got.keys() else got)
            self.check(list(sent), keys, f", in the keys of a dict{where}")
            self.check(list(sent.values()), [got[key] for key in keys], where)
        elif (
            isinstance(sent, _COLLECTIONS)
            and isinstance(got, list | tuple)
            and (isinstance(sent, list) or other is not list or not self._is_open)
        ):
            if not (SCALARS.issuperset(map(type, sent)) and sent == got):
                if len(sent) != len(got) and not is_record(other):
                    raise TypeError(f"a {kind.__name__} would arrive with another length{where}")
                for pair in zip(sent, got, strict=False):
                    self.check(*pair, where)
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
                self.check(before, after, f", in {kind.__name__}.{name}")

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
