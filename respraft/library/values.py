"""Encodes the value of a state machine's attribute for the default snapshot.

A *plain* value is MessagePack as it is. Any other value is an extension type that holds a tree:

    None, bool, int, float, str, bytes      as they are
    [_OBJECT, class, items, attributes]     a container, or an object of one of the program's own classes
    [_AGAIN, n]                             the n-th mutable object of this tree once more
    [_KNOWN, n]                             the n-th *foreign* object in the attribute's default
    [_CLASS, module, name], [_MEMBER, enum, name], [_INTEGER, digits], [_TEXT, bytes]

Foreign objects are all others: functions, locks, loggers, objects of installed packages. They are never
copied. A value can refer to those that its default in the class has, because every node has these.
Objects whose identity matters count as foreign, too: those that a default has as keys, and all in a default
whose name is upper-case.

This is not pickle, because snapshots come over the network: decoding calls no function that the data names.
"""

import importlib
import sys
from abc import ABC
from array import array
from collections import ChainMap, Counter, OrderedDict, UserDict, UserList, defaultdict, deque
from enum import Enum
from types import MemberDescriptorType, SimpleNamespace
from typing import Any, Final, Generic

import msgspec

_PLAIN: Final = (type(None), bool, int, float, str, bytes)

_KINDS: Final[tuple[type, ...]] = (
    *(list, dict, set, tuple, frozenset, bytearray),
    *(deque, defaultdict, OrderedDict, Counter, SimpleNamespace, object),
    *(array, ChainMap, UserDict, UserList),
)
"""The classes of the standard library that can be stored. Snapshots name them by their position."""

_TREE: Final = 1
"""Code of the extension type."""

_OBJECT, _AGAIN, _KNOWN, _CLASS, _MEMBER, _INTEGER, _TEXT = range(7)

_encode: Final = msgspec.msgpack.encode


class Form:
    """Encodes and decodes the values of one attribute."""

    def __init__(self, machine: type, name: str, default: object = None) -> None:
        """Prepare for an attribute of a class of state machines, which has this default."""
        self._machine = machine
        self._name = name
        self._known: list[object] = []
        self._positions: dict[int, int] = {}  # In `_known`, by id.
        self._numbers: dict[int, int] = {}  # Of the mutable objects in a tree, by their id.
        self._made: list[object] = []  # The same, while a tree is decoded.
        self.is_mutable = False
        """Whether the default has a part that can be stored and changed."""
        self._learns = True
        self.default = self.encode(default)
        """The encoded default."""
        self._learns = False

    def encode(self, value: object) -> bytes:
        """Return a value as MessagePack. Raises TypeError if it has a foreign object that is not known."""
        try:
            check_plain(value, self._name)
            encoded = _encode(value)
        except (TypeError, OverflowError, UnicodeError, RecursionError):
            self._numbers = {}
            return _encode(msgspec.msgpack.Ext(_TREE, _encode(self._tree(value))))
        self.is_mutable |= self._learns and type(value) not in _PLAIN
        return encoded

    def decode(self, encoded: bytes | msgspec.Raw) -> Any:
        """Return a new value from what `encode` has returned."""
        value = msgspec.msgpack.decode(encoded)
        if not isinstance(value, msgspec.msgpack.Ext):
            return value
        self._made = []
        return self._value(msgspec.msgpack.decode(value.data))

    def is_foreign(self, value: object) -> bool:
        """Tell whether a value is neither stored nor copied."""
        kind = type(value)
        return kind not in _PLAIN and not isinstance(value, Enum) and self._base_of(kind) is None

    def _base_of(self, kind: type) -> Any:
        """Return the one of `_KINDS` that has the content of a class's objects; None if it is foreign."""
        if kind in _KINDS:
            return None if kind is object else kind
        if hasattr(kind, "own_commands") or hasattr(kind, "__del__"):
            return None  # A state machine, or the owner of a resource.
        if all(each in _KINDS or _is_abstract(each) or is_own(each, self._machine) for each in kind.__mro__):
            return next(each for each in kind.__mro__ if each in _KINDS)
        return None

    def _tree(self, value: Any) -> Any:
        kind = type(value)
        if kind is int and value.bit_length() >= 64:
            return [_INTEGER, hex(value)]
        if kind is str and not value.isascii():
            return [_TEXT, value.encode("utf-8", "surrogatepass")]
        if kind in _PLAIN:
            return value
        if id(value) in self._numbers:
            return [_AGAIN, self._numbers[id(value)]]
        base = self._base_of(kind)
        is_constant = self._learns and base is object and self._name.isupper()
        if base is None or is_constant or id(value) in self._positions:
            return self._reference(value)
        if self._learns and isinstance(value, dict | set | frozenset):
            for key in [key for key in value if key is not None and _hashes_by_identity(type(key))]:
                self._reference(key)
        if base not in (tuple, frozenset):
            self._numbers[id(value)] = len(self._numbers)
            frozen = getattr(getattr(kind, "__dataclass_params__", None), "frozen", False)
            self.is_mutable |= self._learns and not frozen
        return [
            _OBJECT,
            _KINDS.index(kind) if kind in _KINDS else self._reference(kind),
            [self._tree(item) for item in _items_of(value, base)],
            {name: self._tree(each) for name, each in attributes_of(value).items()},
        ]

    def _reference(self, value: Any) -> list[Any]:
        if isinstance(value, type) and _find(value.__module__, value.__qualname__, imports=False) is value:
            return [_CLASS, value.__module__, value.__qualname__]
        if isinstance(value, Enum) and value.name in type(value).__members__:
            return [_MEMBER, self._reference(type(value)), value.name]
        if id(value) in self._positions:
            return [_KNOWN, self._positions[id(value)]]
        if not self._learns:
            what = f"local class {value.__name__}" if isinstance(value, type) else type(value).__name__
            raise TypeError(
                f"attribute {self._name} contains a {what}, which the default snapshot() cannot store. Use "
                "numbers, str, bytes, containers and objects of your module's classes, or override "
                "snapshot() and restore()"
            )
        self._positions[id(value)] = len(self._known)
        self._known.append(value)
        return [_KNOWN, len(self._known) - 1]

    def _value(self, tree: Any) -> Any:
        if type(tree) is not list:
            return tree
        tag, first, *rest = tree
        if tag == _OBJECT:
            return self._object(_KINDS[first] if type(first) is int else self._value(first), *rest)
        if tag in (_AGAIN, _KNOWN):
            return (self._made if tag == _AGAIN else self._known)[first]
        if tag == _MEMBER:
            return self._value(first).__members__[rest[0]]
        if tag == _CLASS:
            found = _find(first, rest[0], imports=True)
            if not isinstance(found, type):
                raise TypeError(f"attribute {self._name} needs the class {first}.{rest[0]}, which is missing")
            return found
        return int(first, 16) if tag == _INTEGER else first.decode("utf-8", "surrogatepass")

    def _object(self, kind: type, items: list[Any], attributes: dict[str, Any]) -> Any:
        base = self._base_of(kind)
        if base is None:
            raise TypeError(f"attribute {self._name} contains a {kind.__name__}, which cannot be restored")
        if base in (tuple, frozenset):
            value = base.__new__(kind, [self._value(item) for item in items])
        elif base is array:
            typecode, *numbers = [self._value(item) for item in items]
            value = base.__new__(kind, typecode, numbers)
            self._made.append(value)
        else:
            value = base.__new__(kind)
            self._made.append(value)
            _fill(value, base, [self._value(item) for item in items])
        slots = slots_of(kind)
        for name, tree in attributes.items():
            if name in slots:
                slots[name].__set__(value, self._value(tree))
            else:
                vars(value)[name] = self._value(tree)
        return value


def check_plain(value: Any, name: str) -> None:
    """Raise TypeError unless a value consists of None, bool, int, float, str, bytes, lists and dicts."""
    kind = type(value)
    if kind is list:
        for element in value:
            check_plain(element, name)
    elif kind is dict:
        for key, element in value.items():
            check_plain(key, name)
            check_plain(element, name)
    elif kind not in _PLAIN:
        raise TypeError(
            f"attribute {name} contains a {kind.__name__}, which the default snapshot() cannot store. Use "
            "None, bool, int, float, str, bytes, and lists and dicts of those, or override snapshot() and "
            "restore()"
        )


def is_own(kind: type, machine: type) -> bool:
    """Tell whether a class belongs to the user's program, and not to Python or an installed package."""
    package = kind.__module__.partition(".")[0]
    if package in sys.stdlib_module_names:
        return False
    file = getattr(sys.modules.get(kind.__module__), "__file__", None) or ""
    return package == machine.__module__.partition(".")[0] or "-packages" not in file


def slots_of(kind: type) -> dict[str, MemberDescriptorType]:
    """Return the slots of a class, by name."""
    return {
        name: value
        for each in reversed(kind.__mro__)
        for name, value in vars(each).items()
        if type(value) is MemberDescriptorType and not name.startswith("__")
    }


def attributes_of(value: object) -> dict[str, Any]:
    """Return the attributes of an object, also those in slots."""
    if type(value) in (list, dict, set, tuple):
        return {}
    slots = {name: getattr(value, name) for name in slots_of(type(value)) if hasattr(value, name)}
    return {**getattr(value, "__dict__", {}), **slots}


def _is_abstract(kind: type) -> bool:
    """Tell whether a base class adds no content to its objects."""
    return kind in (ABC, Generic) or (kind.__module__ == "collections.abc" and "__init__" not in vars(kind))


def _hashes_by_identity(kind: Any) -> bool:
    return kind.__hash__ is object.__hash__


def _items_of(value: Any, base: Any) -> list[Any]:
    if issubclass(base, dict):
        return [each for pair in base.items(value) for each in pair]
    if base in (set, frozenset):
        return sorted(value, key=repr)  # Equal sets get equal trees.
    if base is bytearray:
        return [bytes(value)]
    if base is array:
        return [value.typecode, *value]
    if base is deque:
        return [value.maxlen, *value]
    return list(base.__iter__(value)) if base in (list, tuple) else []


def _fill(value: Any, base: Any, items: list[Any]) -> None:
    """Give a new container what `_items_of` has returned."""
    if issubclass(base, dict):
        for key, item in zip(items[::2], items[1::2], strict=True):
            base.__setitem__(value, key, item)
    elif base is deque:
        deque.__init__(value, items[1:], items[0])
    elif items:
        base.__init__(value, items[0] if base is bytearray else items)


def _find(module: str, name: str, *, imports: bool) -> object:
    found: object = importlib.import_module(module) if imports else sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, part, None)
    return found
