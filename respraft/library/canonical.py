"""Digests of values that are equal whenever two nodes have computed the same.

So they do not depend on the order of dicts and sets, on which objects are shared, or on the fields of a
record that have their default: a later version of the program may add some. Floats are compared exactly,
because a small difference grows. Objects that a snapshot cannot store count as equal.
"""

from array import array
from collections import ChainMap, UserDict, UserList, deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from functools import cached_property
from hashlib import blake2b
from types import SimpleNamespace
from typing import Any, Final

from respraft.library import scalars
from respraft.library.plain import SCALARS
from respraft.library.records import (
    Constant,
    attributes_of,
    defaults_of,
    fields_of,
    is_own,
    is_record,
    tag_of,
)

LINKS_FOLLOWED: Final = 3
"""In a value with a cycle, each costs another walk. Three lead from a record through two containers."""

_CYCLE: Final = b"cycle"


def digest_of(value: object, machine: type, *, is_strict: bool = False, has_defaults: bool = False) -> bytes:
    """Return the digest of a value of a state machine of this class.

    `is_strict`: the order of a dict counts, and so do the attributes that a record does not declare.
    With `has_defaults`, all of its fields do.
    """
    try:
        return _Walk(machine, is_strict, has_defaults).digest(value)
    except RecursionError:
        return _FlatWalk(machine, is_strict, has_defaults).digest_of_all(value)


def digests_of_state(state: Mapping[str, Any], machine: type, *, is_strict: bool = False) -> dict[str, bytes]:
    """Return a digest for each attribute that differs from the value in the class."""
    digests = {
        name: digest_of(value, machine, is_strict=is_strict) for name, value in _own(state, machine).items()
    }
    return {
        name: digest
        for name, digest in sorted(digests.items())
        if not hasattr(machine, name)
        or digest != digest_of(getattr(machine, name), machine, is_strict=is_strict)
    }


def _own(attributes: Mapping[str, Any], kind: type) -> dict[str, Any]:
    """Leave out what a read on one node may have cached."""
    return {
        name: each
        for name, each in attributes.items()
        if not isinstance(getattr(kind, name, None), cached_property)
    }


def _hashed(parts: Iterable[bytes]) -> bytes:
    return b"#" + blake2b(b",".join(parts), digest_size=16).digest()


class _Walk:
    def __init__(self, machine: type, is_strict: bool, has_defaults: bool) -> None:
        self._machine = machine
        self._is_strict = is_strict
        self._has_defaults = has_defaults
        self._done: dict[int, tuple[object, bytes]] = {}  # The object keeps its id in use.
        self._defaults: dict[type, dict[str, bytes | None]] = {}

    def digest(self, value: Any) -> bytes:
        kind = type(value)
        if kind in SCALARS:
            return (hex(value) if kind is int else ascii(value)).encode()
        if id(value) not in self._done:
            self._done[id(value)] = value, _CYCLE
            self._done[id(value)] = value, _hashed(self._parts(value, kind))
        elif self._done[id(value)][1] is _CYCLE:
            raise RecursionError
        return self._done[id(value)][1]

    def _parts(self, value: Any, kind: type) -> Iterable[bytes]:
        if kind in scalars.POSITIONS:
            with suppress(TypeError):
                return [ascii(scalars.taken_apart(value)).encode()]
        if isinstance(value, Enum):
            return [self.digest(value.value)]
        if isinstance(value, dict | UserDict | ChainMap):
            pairs = [self.digest(key) + b":" + self.digest(each) for key, each in value.items()]
            return [b"{", *(pairs if self._is_strict else sorted(pairs))]
        if isinstance(value, set | frozenset):
            return [b"(", *sorted(map(self.digest, value))]
        if isinstance(value, bytearray):
            return [bytes(value)]
        if is_record(kind):  # Other code may have left attributes that this class does not declare.
            others = _own(attributes_of(value), kind) if self._is_strict else {}
            return self._fields(kind, others | {name: getattr(value, name, None) for name in fields_of(kind)})
        if isinstance(value, list | tuple | deque | array | UserList):
            return [b"[", *map(self.digest, value)]
        if kind is SimpleNamespace or (is_own(kind, self._machine) and not callable(value)):
            return self._fields(kind, _own(attributes_of(value), kind))
        return []

    def _fields(self, kind: type, fields: Mapping[str, Any]) -> list[bytes]:
        if kind not in self._defaults:
            self._defaults[kind] = {name: self._of_default(each) for name, each in defaults_of(kind).items()}
        defaults = {} if self._has_defaults else self._defaults[kind]
        digests = {name: self.digest(each) for name, each in fields.items()}
        return [tag_of(kind).encode()] + [
            name.encode() + b"=" + each
            for name, each in sorted(digests.items())
            if each != defaults.get(name)
        ]

    def _of_default(self, factory: Any) -> bytes | None:
        """Return the digest of a default. No factory of the program runs: it may read a clock."""
        if isinstance(factory, Constant) or factory in (list, dict, set, frozenset, tuple, bytearray, deque):
            return digest_of(factory(), self._machine)
        return (
            _hashed([tag_of(factory).encode()]) if isinstance(factory, type) and is_record(factory) else None
        )


class _FlatWalk(_Walk):
    """For a value with a cycle. It sees each object, and what `LINKS_FOLLOWED` links lead to from there."""

    def digest_of_all(self, value: Any) -> bytes:
        self._objects = {id(value): value}
        self._found: dict[int, bytes] = {}  # In the last round.
        for _ in range(1 + LINKS_FOLLOWED):
            self._waiting, found = list(self._objects.values()), {}
            while self._waiting:
                each = self._waiting.pop()
                found[id(each)] = _hashed(self._parts(each, type(each)))
            self._found = found
        return _hashed([_CYCLE, *sorted(set(self._found.values()))])

    def digest(self, value: Any) -> bytes:
        if type(value) in SCALARS or type(value) in scalars.POSITIONS or isinstance(value, Enum):
            return super().digest(value)
        if id(value) not in self._objects:
            self._objects[id(value)] = value
            self._waiting.append(value)
        return self._found.get(id(value), _CYCLE)
