"""Copies what a state machine returns, so that the caller and the state have no mutable object in common."""

import copy
from collections.abc import ItemsView, KeysView, ValuesView
from enum import Enum
from types import GeneratorType, MappingProxyType
from typing import Any

from respraft.library.plain import SCALARS
from respraft.library.records import attributes_of, is_own, slots_of


def copy_of(value: Any, machine: type) -> Any:
    """Return a deep copy of a reply of a state machine of this class.

    Unlike `copy.deepcopy` it takes any value. What cannot be copied is returned as it is, for example a lock
    or a file. So is an object without content, which callers can only compare by identity.
    """
    return value if type(value) in SCALARS else _Copier(machine).copy(value)


class _Copier:
    def __init__(self, machine: type) -> None:
        self._machine = machine
        self._copies: dict[int, tuple[Any, Any]] = {}  # Original and copy. The original keeps its id in use.

    def copy(self, value: Any) -> Any:
        kind = type(value)
        if kind in SCALARS:
            return value
        if id(value) in self._copies:
            return self._copies[id(value)][1]
        if kind is list:
            elements = self._keep(value, [])
            elements += [self.copy(element) for element in value]
            return elements
        if kind is dict:
            items = self._keep(value, {})
            items.update([(self.copy(key), self.copy(item)) for key, item in value.items()])
            return items
        if kind in (tuple, set, frozenset):
            return kind([self.copy(element) for element in value])
        return self._keep(value, self._other(value))

    def _other(self, value: Any) -> Any:
        if isinstance(value, type | Enum) or self._is_marker(value):
            return value
        if isinstance(value, MappingProxyType):
            return MappingProxyType(self.copy(dict(value)))
        if isinstance(value, KeysView):
            return dict.fromkeys(self.copy(list(value))).keys()
        if isinstance(value, ValuesView):
            return dict(enumerate(self.copy(list(value)))).values()
        if isinstance(value, ItemsView):
            return dict(self.copy(list(value))).items()
        if isinstance(value, memoryview):
            return memoryview(value.tobytes())
        try:
            return copy.deepcopy(value)
        except MemoryError:
            raise
        except Exception:
            return self._in_parts(value)

    def _in_parts(self, value: Any) -> Any:
        """Copy as much as possible of a value that `deepcopy` refuses."""
        if isinstance(value, GeneratorType | map | filter):
            return (copy_of(element, self._machine) for element in value)
        if not is_own(type(value), self._machine):
            return value
        try:
            other = self._keep(value, copy.copy(value))
        except Exception:
            return value
        slots = slots_of(type(value))
        for name, each in attributes_of(value).items():
            if name in slots:
                slots[name].__set__(other, self.copy(each))
            else:
                vars(other)[name] = self.copy(each)
        return other

    def _is_marker(self, value: object) -> bool:
        kind = type(value)
        bare = kind is object or (kind.__bases__ == (object,) and is_own(kind, self._machine))
        return bare and not attributes_of(value)

    def _keep(self, value: Any, other: Any) -> Any:
        self._copies[id(value)] = value, other
        return other
