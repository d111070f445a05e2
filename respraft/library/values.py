"""Encodes the value of a state machine's attribute for the default snapshot.

A *plain* value (`plain.py`) is MessagePack as it is. Any other value is an extension type that holds a tree:

    None, bool, int, float, str, bytes      as they are
    [_OBJECT, class, items, attributes]     a container, or an object of one of the program's own classes
    [_AGAIN, n]                             the n-th mutable object of this tree once more
    [_KNOWN, n]                             the n-th *foreign* object in the attribute's default
    [_CLASS, module, name], [_MEMBER, enum, name], [_INTEGER, digits], [_TEXT, bytes]

The *newer forms* need feature level 8. In them, the trees of all attributes count their objects together, so
that two attributes can share one. They also have Structs, the records of installed packages, and:

    [_SCALAR, position, ...], [_FLAGS, enum, value]      see `scalars.py`; several members of a Flag

and, in place of a list of many items, a *column*, which needs no Python loop:

    {_AS_THEY_ARE: items}                                items without a tree
    {_PAIRS: [keys, values]}                             those of a dict
    {_RECORDS: [class, count, {attribute: values}]}      objects of one class
    {_NESTED: [class, lengths, all their items]}         lists, tuples or dicts

Foreign objects are all others: functions, locks, loggers, objects of installed packages. They are never
copied. A value can refer to those that its default in the class has, because every node has these.
Objects whose identity matters count as foreign, too: those that a default has as keys, and all in a default
whose name is upper-case.

This is not pickle, because snapshots come over the network: decoding calls no function that the data names.
"""

import contextlib
import importlib
import logging
import os
import socket
import sys
import time
from abc import ABC
from array import array
from collections import ChainMap, Counter, OrderedDict, UserDict, UserList, defaultdict, deque
from collections.abc import Callable, Collection, Container, Hashable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from datetime import date
from enum import Enum, Flag
from itertools import chain, combinations, count, islice, repeat, starmap
from operator import attrgetter, eq
from types import FrameType, SimpleNamespace, UnionType
from typing import Any, Final, Generic, Protocol

import msgspec

from respraft.library import scalars
from respraft.library.canonical import digest_of
from respraft.library.declarations import is_declared
from respraft.library.plain import KEEP_ALIVE, SCALARS, STEP, plain_parts
from respraft.library.records import (
    ALIAS,
    CACHED_HASH,
    Constant,
    attributes_of,
    blank,
    defaults_of,
    fields_of,
    is_own,
    is_record,
    slots_of,
    usual_name,
)
from respraft.storage.interface import StartRefused

MANY: Final = 8
"""Fewer items are not worth a column."""

UPGRADE_AHEAD: Final = ContextVar("upgrade_ahead", default=False)
"""Whether the state that is decoded has a lower version than the code."""

_KINDS: Final[tuple[type, ...]] = (
    *(list, dict, set, tuple, frozenset, bytearray),
    *(deque, defaultdict, OrderedDict, Counter, SimpleNamespace, object),
    *(array, ChainMap, UserDict, UserList),
)
"""The classes of the standard library that can be stored. Snapshots name them by their position."""

_OF_THE_HOST: Final = (
    *(time.time, time.time_ns, time.gmtime, time.localtime),
    *(os.getpid, os.getcwd, os.getuid, socket.gethostname, os.uname, os.cpu_count),
)
"""Built-in functions whose results differ between nodes, although two calls in a row may not show it."""

_READS_ENVIRONMENT: Final = type(os.environ).__getitem__.__code__

_TREE: Final = 1
_NEWER_TREE: Final = 3
"""Codes of the extension types. The second holds its place in the order of encoding, as 4 bytes, and a
tree."""

_OBJECT, _AGAIN, _KNOWN, _CLASS, _MEMBER, _INTEGER, _TEXT, _SCALAR, _FLAGS = range(9)
_AS_THEY_ARE, _PAIRS, _RECORDS, _NESTED = range(4)

_encode: Final = msgspec.msgpack.encode
_log: Final = logging.getLogger("respraft.machine")


class MissingClass(StartRefused, TypeError):
    """Other code has written the snapshot."""


class Scope:
    """The trees that count their objects together."""

    def __init__(self, *, newer: bool = True, imports: bool = True) -> None:
        """`imports`: decoding may import the module of a class."""
        self.newer: Final = newer
        self.imports: Final = imports
        self.trees = count()
        self.numbers: dict[int, int] = {}
        """Of the mutable objects that were encoded, by their id."""
        self.made: list[object] = []
        """The same, while trees are decoded."""
        self.references: dict[Any, Any] = {}
        """Trees of classes and enum members by id, or classes by name."""
        self.unfilled: list[tuple[Any, Any, Any]] = []
        """Arguments of `_fill` that wait for the end of a tree: a key may have no hash before."""
        self.bases: dict[type, Any] = {}
        self.checked: set[type] = set()
        self.dropped: set[tuple[type, str]] = set()


def place_of(value: object) -> int:
    """Return the key by which what MessagePack has decoded must be sorted for `Form.finish`."""
    is_newer = isinstance(value, msgspec.msgpack.Ext) and value.code == _NEWER_TREE
    return int.from_bytes(value.data[:4], "big") if is_newer else -1  # type: ignore[attr-defined]


class Form:
    """Encodes and decodes the values of one attribute."""

    def __init__(self, machine: type, name: str, default: object = None) -> None:
        """Prepare for an attribute of a class of state machines, which has this default."""
        self._machine = machine
        self._name = name
        self._known: list[object] = []
        self._positions: dict[int, int] = {}  # In `_known`, by id.
        self._scope = Scope(newer=False)
        self.is_mutable = False
        """Whether the default has a part that can be stored and changed."""
        self._learns = True
        self.default = self.encode(default)
        """The encoded default."""
        self._learns = False

    def encode(self, value: object) -> bytes:
        """Return a value as MessagePack, without newer forms. Raises TypeError if that is not possible."""
        if plain_parts(value) is not None:
            with contextlib.suppress(OverflowError, UnicodeError, RecursionError):
                encoded = _encode(value)
                self.is_mutable |= self._learns and type(value) not in SCALARS
                return encoded
        self._scope = Scope(newer=False)
        return _encode(msgspec.msgpack.Ext(_TREE, _encode(self._tree(value))))

    def encode_in(self, scope: Scope, value: object) -> bytes:
        """Return a value as a tree of the newer forms. Raises TypeError if it has a foreign object."""
        self._scope = scope
        place = next(scope.trees).to_bytes(4, "big")
        return _encode(msgspec.msgpack.Ext(_NEWER_TREE, place + _encode(self._tree(value))))

    def decode(self, encoded: bytes | msgspec.Raw) -> Any:
        """Return a new value from what `encode` has returned."""
        return self.finish(Scope(), msgspec.msgpack.decode(encoded))

    def finish(self, scope: Scope, value: Any) -> Any:
        """Return a new value from what MessagePack has decoded."""
        if not isinstance(value, msgspec.msgpack.Ext):
            return value
        self._scope = scope if value.code == _NEWER_TREE else Scope(newer=False)
        value = self._value(msgspec.msgpack.decode(memoryview(value.data)[4 * self._scope.newer :]))
        for each in self._scope.unfilled:
            _fill(*each)
        self._scope.unfilled.clear()
        return value

    def is_foreign(self, value: object, *, newer: bool) -> bool:
        """Tell whether a value is neither stored nor copied."""
        kind, self._scope = type(value), Scope(newer=newer)
        is_scalar = kind in SCALARS or isinstance(value, Enum) or (newer and kind in scalars.POSITIONS)
        return not is_scalar and self._base_of(kind) is None

    def repeats_a_union(self) -> bool:
        """Before Python 3.14, equal `Union[...]` were one object. Later foreign ones had other positions."""
        unions = [each for each in self._known if isinstance(each, UnionType)]
        return any(starmap(eq, combinations(unions, 2)))

    def _base_of(self, kind: type) -> Any:
        """Return the one of `_KINDS` that has the content of a class's objects; None if it is foreign."""
        if kind not in self._scope.bases:
            self._scope.bases[kind] = self._find_base(kind)
        return self._scope.bases[kind]

    def _find_base(self, kind: type) -> Any:
        if kind in _KINDS:
            return None if kind is object else kind
        if hasattr(kind, "own_commands") or hasattr(kind, "__del__"):
            return None  # A state machine, or the owner of a resource.
        is_open = all(
            each in _KINDS or _is_abstract(each) or is_own(each, self._machine) for each in kind.__mro__
        )
        if is_open or (self._scope.newer and is_record(kind) and not issubclass(kind, BaseException)):
            return next(each for each in kind.__mro__ if each in _KINDS)
        return None

    # -- Encoding ------------------------------------------------------------------------------------

    def _tree(self, value: Any) -> Any:
        kind, scope = type(value), self._scope
        if kind is int and value.bit_length() >= 64:
            return [_INTEGER, hex(value)]
        if kind is str and not value.isascii():
            return [_TEXT, value.encode("utf-8", "surrogatepass")]
        if kind in SCALARS:
            return value
        if scope.newer and kind in scalars.POSITIONS:
            return [_SCALAR, *scalars.taken_apart(value)]
        if id(value) in scope.numbers:
            return [_AGAIN, scope.numbers[id(value)]]
        base = self._base_of(kind)
        is_constant = self._learns and base is object and self._name.isupper()
        if base is None or is_constant or id(value) in self._positions:
            return self._reference(value)
        if self._learns and isinstance(value, dict | set | frozenset):
            for key in [key for key in value if key is not None and _hashes_by_identity(type(key))]:
                self._reference(key)
        if base not in (tuple, frozenset):
            scope.numbers[id(value)] = len(scope.numbers)
            frozen = getattr(getattr(kind, "__dataclass_params__", None), "frozen", False)
            self.is_mutable |= self._learns and not frozen
        if scope.newer and issubclass(base, dict) and len(value) >= MANY:
            items: Any = self._pairs(base.keys(value), base.values(value))
        else:
            items = self._trees(_items_of(value, base))
        attributes = {name: self._tree(each) for name, each in attributes_of(value).items()}
        return [_OBJECT, self._class(kind), items, attributes]

    def _class(self, kind: type) -> Any:
        return _KINDS.index(kind) if kind in _KINDS else self._reference(kind)

    def _pairs(self, keys: Iterable[Any], values: Iterable[Any]) -> dict[int, Any]:
        return {_PAIRS: [self._trees(list(keys)), self._trees(list(values))]}

    def _trees(self, values: list[Any]) -> Any:
        column = self._column(values) if self._scope.newer and len(values) >= MANY else None
        return column or [self._tree(each) for each in values]

    def _column(self, values: list[Any]) -> dict[int, Any] | None:
        _keep_alive(len(values))
        kinds = set(map(type, values))
        if kinds <= SCALARS:
            with contextlib.suppress(OverflowError, UnicodeError):
                return {_AS_THEY_ARE: msgspec.Raw(_encode(values))}
        elif len(kinds) == 1 and not self._positions:
            [kind] = kinds
            if kind is tuple or (kind in (list, dict) and self._count(values)):
                if kind is dict:
                    items: Any = self._pairs(chain(*values), chain(*map(dict.values, values)))
                else:
                    items = self._trees(list(chain(*values)))
                return {_NESTED: [self._class(kind), list(map(len, values)), items]}
            fields = _fields_of(values) if self._base_of(kind) is object else None
            if fields is not None and self._count(values):
                columns = {name: self._trees(each) for name, each in fields.items()}
                return {_RECORDS: [self._class(kind), len(values), columns]}
        return None

    def _count(self, values: list[Any]) -> bool:
        """Give objects their numbers, unless one of them occurs twice or has one."""
        numbers = self._scope.numbers
        before = len(numbers)
        _keep_alive(len(values))
        deque(map(numbers.setdefault, map(id, values), count(before)), 0)
        if len(numbers) == before + len(values):
            return True
        while len(numbers) > before:
            numbers.popitem()
        return False

    def _reference(self, value: Any) -> list[Any]:
        references = self._scope.references
        if id(value) in references:
            return references[id(value)]  # type: ignore[no-any-return]
        if isinstance(value, type) and _find(value.__module__, value.__qualname__, imports=False) is value:
            module = usual_name(value.__module__)
            return references.setdefault(id(value), [_CLASS, module, value.__qualname__])  # type: ignore[no-any-return]
        if isinstance(value, Enum) and value.name in type(value).__members__:
            return [_MEMBER, self._reference(type(value)), value.name]
        if id(value) in self._positions:
            return [_KNOWN, self._positions[id(value)]]
        if isinstance(value, Flag) and self._scope.newer:
            return [_FLAGS, self._reference(type(value)), self._tree(value.value)]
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

    # -- Decoding ------------------------------------------------------------------------------------

    def _value(self, tree: Any) -> Any:
        if type(tree) is not list:
            return tree
        tag, first, *rest = tree
        if tag == _OBJECT:
            return self._object(self._kind(first), rest[0], rest[1])
        if tag in (_AGAIN, _KNOWN):
            return (self._scope.made if tag == _AGAIN else self._known)[first]
        if tag == _MEMBER:
            return self._member(self._value(first), rest[0])
        if tag == _CLASS:
            return self._named(usual_name(first), rest[0])
        if tag == _SCALAR:
            return scalars.put_together(first, *rest)
        if tag == _FLAGS:
            return Flag.__new__(self._value(first), self._value(rest[0]))
        return int(first, 16) if tag == _INTEGER else first.decode("utf-8", "surrogatepass")

    def _member(self, kind: type[Enum], name: str) -> Enum:
        if name not in kind.__members__:
            raise MissingClass(
                f"attribute {self._name} needs {kind.__name__}.{name}, which is missing. Use code that has "
                "it, at least as an alias of its new name"
            )
        return kind.__members__[name]

    def _named(self, module: str, name: str) -> type:
        """A program may run as `__main__` at one start, and be imported at the next."""
        found = self._scope.references.get((module, name))
        own = usual_name(self._machine.__module__)
        if found is None and "__main__" in (module, own):
            is_own_file = getattr(sys.modules[own], "__file__", "").endswith(
                f"/{module.rpartition('.')[2]}.py"
            )
            found = _find(own, name, imports=False) if module == "__main__" or is_own_file else None
        with contextlib.suppress(ModuleNotFoundError):
            found = found or _find(module, name, imports=self._scope.imports)
        if not isinstance(found, type):
            raise MissingClass(
                f"attribute {self._name} needs the class {module}.{name}, which is missing. Use code that "
                "has it, or make the class importable under that name"
            )
        self._scope.references[module, name] = found
        return found

    def _kind(self, tree: Any) -> Any:
        kind = _KINDS[tree] if type(tree) is int else self._value(tree)
        if self._base_of(kind) is None:
            raise TypeError(f"attribute {self._name} contains a {kind.__name__}, which cannot be restored")
        return kind

    def _values(self, trees: Any) -> Any:
        """Return a list, or the keys and the values of a dict as a tuple."""
        if type(trees) is list:
            return [self._value(each) for each in trees]
        KEEP_ALIVE.get()()
        [(form, parts)] = trees.items()
        if form == _AS_THEY_ARE:
            return parts
        if form == _PAIRS:
            return self._values(parts[0]), self._values(parts[1])
        kind = self._kind(parts[0])
        if form == _RECORDS:
            values = list(map(blank, repeat(kind, parts[1])))
            self._scope.made += values
            self._check_fields(kind, parts[2])
            self._set(kind, values, {name: self._values(each) for name, each in parts[2].items()})
            self._set(kind, values, _missing(kind, parts[2], len(values)))
            return values
        if kind is tuple:
            return list(map(tuple, _split(self._values(parts[2]), parts[1])))
        values = [kind() for _ in parts[1]]
        self._scope.made += values
        items = self._values(parts[2])
        if kind is dict and not _have_hashes(items[0]):
            for value, keys, own in zip(values, *[_split(each, parts[1]) for each in items], strict=True):
                self._scope.unfilled.append((value, dict, (list(keys), list(own))))
            return values
        pieces = _split(zip(*items, strict=True) if kind is dict else items, parts[1])
        deque(map(dict.update if kind is dict else list.extend, values, pieces, strict=False), 0)
        return values

    def _object(self, kind: Any, items: Any, attributes: dict[str, Any]) -> Any:
        base = self._base_of(kind)
        if base in (tuple, frozenset):
            given = self._values(items)
            added = getattr(kind, "_fields", ())[len(given) :]  # To a NamedTuple, by a later version.
            defaults = defaults_of(kind)
            value = base.__new__(kind, [*given, *[defaults[name]() for name in added if name in defaults]])
        elif base is array:
            typecode, *numbers = self._values(items)
            value = base.__new__(kind, typecode, numbers)
            self._scope.made.append(value)
        else:
            value = blank(kind) if base is object else base.__new__(kind)
            self._scope.made.append(value)
            given = self._values(items)
            if issubclass(base, dict) and type(given) is list:
                given = given[::2], given[1::2]
            if issubclass(base, dict | set) and not _have_hashes(given if base is set else given[0]):
                self._scope.unfilled.append((value, base, given))
            else:
                _fill(value, base, given)
        # A frozenset in a later attribute may contain this object, and cannot wait for its hash.
        early = {
            name: [None if _is_numbered(tree) else self._value(tree)] for name, tree in attributes.items()
        }
        self._check_fields(kind, attributes)
        if early or base is object:
            self._set(kind, [value], early | (_missing(kind, attributes, 1) if base is object else {}))
        for name, tree in attributes.items():
            if _is_numbered(tree):
                self._set(kind, [value], {name: [self._value(tree)]})
        return value

    def _check_fields(self, kind: type, stored: Collection[str]) -> None:
        """Look at the first stored object of a record's class. Raises MissingClass if it does not fit."""
        if kind in self._scope.checked:
            return
        self._scope.checked.add(kind)
        if not is_record(kind) or issubclass(kind, tuple):
            return
        lost = [] if kind.__dictoffset__ else [name for name in stored if name not in slots_of(kind)]
        gained = [name for name in fields_of(kind) if name not in stored]
        if lost and (gained or UPGRADE_AHEAD.get()):
            raise MissingClass(
                f"{kind.__name__} has no field {lost[0]}, but attribute {self._name} has values for it. Keep "
                "it until all nodes use this code and its version, and remove it in the next release"
            )
        defaults = defaults_of(kind) if is_declared(self._machine) else {}
        for name in gained:
            if name in defaults and _varies(defaults[name], self._machine):
                raise MissingClass(
                    f"the new field {name} of {kind.__name__} has a default that differs by time or host, so "
                    "each node would invent its own. Give it a constant default, and fill it in an upgrade"
                )

    def _set(self, kind: type, values: list[Any], columns: dict[str, list[Any]]) -> None:
        """Give objects attributes. Their class may have lost some."""
        slots = slots_of(kind)
        for name, column in columns.items():
            _keep_alive(len(values))
            if name in slots:
                deque(map(slots[name].__set__, values, column, strict=False), 0)
            elif hasattr(values[0], "__dict__"):
                deque(map(dict.__setitem__, map(vars, values), repeat(name), column), 0)  # type: ignore[arg-type]
            elif (kind, name) not in self._scope.dropped:
                self._scope.dropped.add((kind, name))
                _log.warning("%s has no field %s, so its stored values are dropped", kind.__name__, name)


def _fields_of(values: list[Any]) -> dict[str, list[Any]] | None:
    """Return each attribute of some objects of one class as a list. None: they do not fit into columns."""
    kind = type(values[0])
    try:
        fields = {name: list(map(attrgetter(name), values)) for name in slots_of(kind)}
    except AttributeError:
        return None
    if hasattr(values[0], "__dict__"):
        own = list(map(vars, values))
        if len(set(map(tuple, own))) > 1:
            return None
        fields |= {name: list(map(dict.__getitem__, own, repeat(name))) for name in own[0]}  # type: ignore[arg-type]
    fields.pop(ALIAS, None)
    if CACHED_HASH in fields:
        return None
    if not isinstance(values[0], Hashable) or _hashes_by_identity(kind):
        return fields
    # One of them may be a key in another one, and has no hash before it has its attributes.
    inner = set(map(type, chain(*fields.values()))) - SCALARS - scalars.POSITIONS.keys()
    return fields if all(issubclass(each, Enum) for each in inner) else None


def _missing(kind: type, stored: Container[str], count: int) -> dict[str, list[Any]]:
    """Return the defaults of the fields that a class has gained, for so many objects."""
    defaults = defaults_of(kind).items()
    return {name: [default() for _ in range(count)] for name, default in defaults if name not in stored}


def _varies(factory: Callable[[], object], machine: type) -> bool:
    if isinstance(factory, Constant):
        return False
    called: list[object] = [factory]

    def note(frame: FrameType, event: str, what: object) -> None:
        called.append(what if event == "c_call" else frame.f_code)

    def watched() -> object:
        sys.setprofile(note)
        try:
            return factory()
        finally:
            sys.setprofile(None)

    first = digest_of(factory(), machine)  # Unwatched, because it may import a module.
    time.sleep(0.001)  # So that a clock shows.
    with ThreadPoolExecutor(1) as thread:  # This one may have a profiler.
        second = digest_of(thread.submit(watched).result(), machine)
    if second != first or any(map(_asks_the_host, called)):
        return True
    return isinstance(factory, type) and any(_varies(each, machine) for each in defaults_of(factory).values())


def _asks_the_host(function: object) -> bool:
    owner = getattr(function, "__self__", None)
    if isinstance(owner, type) and issubclass(owner, date):  # Each subclass has its own bound methods.
        return getattr(function, "__name__", "") in ("today", "now", "utcnow")
    return function is _READS_ENVIRONMENT or any(function is each for each in _OF_THE_HOST)


def _have_hashes(keys: list[Any]) -> bool:
    return set(map(type, keys)) <= SCALARS | scalars.POSITIONS.keys()


def _is_numbered(tree: Any) -> bool:
    """Tell whether a tree must be decoded in its order."""
    return type(tree) is list and tree[0] in (_OBJECT, _AGAIN)


def _keep_alive(items: int) -> None:
    if items >= STEP:
        KEEP_ALIVE.get()()


def _split(items: Iterable[Any], lengths: list[int]) -> Iterator[Iterator[Any]]:
    return map(islice, repeat(iter(items)), lengths)


def _is_abstract(kind: type) -> bool:
    """Tell whether a base class adds no content to its objects."""
    is_interface = kind.__module__ == "collections.abc" and "__init__" not in vars(kind)
    return is_interface or kind in (ABC, Generic, Protocol)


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


def _fill(value: Any, base: Any, items: Any) -> None:
    """Give a new container what `Form._values` has returned."""
    if issubclass(base, dict):
        deque(map(base.__setitem__, repeat(value), *items), 0)
    elif base is deque:
        deque.__init__(value, items[1:], items[0])
    elif items:
        base.__init__(value, items[0] if base is bytearray else items)


def _find(module: str, name: str, *, imports: bool) -> object:
    found: object = importlib.import_module(module) if imports else sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, part, None)
    return found
