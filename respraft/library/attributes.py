"""Which attributes of a state machine are its state, and what the default snapshot has of them.

* **Attributes of the object** are state. Below feature level 8 they must be plain (`plain.py`).
* **Slots** are state, unless they hold a foreign object such as a lock.
* **A mutable class attribute** (`items = []`) is a *default*. Each state machine gets a copy of its own, so
  that nodes in one process share nothing. A snapshot has the copy only if it was changed or replaced. So a
  table of constants is not stored, and a new version of the program can change it.
* **Other class attributes** are not state: functions, loggers, locks, numbers, tuples.

The snapshot is a map in MessagePack, from names to values.
"""

import contextlib
import dis
import gc
import inspect
import logging
import sys
import threading
from collections import Counter, deque
from collections.abc import Iterator, Sized
from contextvars import ContextVar
from enum import Enum
from typing import Any, Final
from weakref import WeakKeyDictionary, finalize

import msgspec

from respraft.library.declarations import is_declared
from respraft.library.plain import KEEP_ALIVE, SCALARS, Parts, plain_parts
from respraft.library.records import ALIAS, attributes_of, slots_of
from respraft.library.values import Form, Scope, place_of

NEWER_FORMS: Final = ContextVar("newer_forms", default=True)
"""Whether `encode_state` may write what releases before feature level 8 cannot read."""

_UNSET_CODE: Final = 2
_UNSET: Final = msgspec.msgpack.Ext(_UNSET_CODE, b"")
"""The value of an empty slot."""

_copies: Final[dict[int, dict[str, Any]]] = {}
"""The copies of defaults, by the id of their machine. Its own attributes belong to the user."""

_shared: Final[WeakKeyDictionary[type, set[str]]] = WeakKeyDictionary()
"""The class attributes for which `share_what_is_no_state` has decided."""

DEEPER: Final = 4

_recursion_lock: Final = threading.Lock()
_recursion_limits: Final[list[int]] = []
"""The program's own limit, once for each thread that decodes."""

_log: Final = logging.getLogger("respraft.machine")


def take_defaults(machine: object) -> None:
    """Give a state machine its copy of each default that it lacks."""
    own, copies = vars(machine), _copies_of(machine)
    for name, form in _defaults(type(machine)).items():
        if name not in own:
            own[name] = copies[name] = form.decode(form.default)


def share_what_is_no_state(machine: object) -> None:
    """Return to the class each copy of a default to which a new state machine has added foreign objects.

    A list of callbacks, for example, is no state. All state machines of the class use one such list.
    """
    kind = type(machine)
    defaults = _defaults(kind)
    for name, value in _copies_of(machine).items():
        with contextlib.suppress(KeyError, TypeError):
            defaults[name].encode_in(Scope(newer=is_declared(kind)), value)
            continue
        _shared.setdefault(kind, set()).add(name)
        setattr(kind, name, vars(machine).pop(name))


@contextlib.contextmanager
def without_unchanged_defaults(machine: object) -> Iterator[None]:
    """Take the copies that equal their default out of a state machine, for the time of a snapshot."""
    kind = type(machine)
    defaults = _defaults(kind)
    uses = Counter(map(id, vars(machine).values()))
    unchanged = {
        name: vars(machine).pop(name)
        for name, value in _copies_of(machine).items()
        if name in defaults
        and uses[id(value)] == 1
        and _equals_default(value, getattr(kind, name), defaults[name])
    }
    try:
        yield
    finally:
        vars(machine).update(unchanged)


def encode_state(machine: object) -> bytes:
    """Return the state of a state machine. Raises TypeError if an attribute cannot be stored."""
    kind = type(machine)
    state, forms = dict(vars(machine)), _defaults(kind)
    state.pop(ALIAS, None)
    for name in slots_of(kind):
        form = forms[name] = Form(kind, name)
        value = getattr(machine, name, _UNSET)
        # A slot with a datetime is no state in the programs of earlier releases.
        if value is _UNSET or not form.is_foreign(value, newer=is_declared(kind)):
            state[name] = value
    with _without_collections():
        parts = {name: plain_parts(value) for name, value in state.items() if value is not _UNSET}
        if NEWER_FORMS.get():
            return _in_newer_forms(kind, state, forms, parts)
        for name, found in parts.items():
            if name in forms:
                state[name] = msgspec.Raw(forms[name].encode(state[name]))
            elif found is None:
                raise TypeError(
                    f"attribute {name} contains more than None, bool, int, float, str, bytes, lists and "
                    "dicts. The default snapshot() needs feature level 8 for that, which the cluster "
                    "gets as soon as it has a leader"
                )
        return msgspec.msgpack.encode(state)


def _in_newer_forms(
    kind: type, state: dict[str, Any], forms: dict[str, Form], parts: dict[str, Parts | None]
) -> bytes:
    """Encode as a tree what is not plain, and then what shares an object with anything."""
    scope, encoded = Scope(), dict(state)

    def as_tree(name: str) -> None:
        try:
            encoded[name] = msgspec.Raw((forms.get(name) or Form(kind, name)).encode_in(scope, state[name]))
        except RecursionError:
            raise TypeError(f"attribute {name} is nested too deeply. Link its objects by keys") from None

    plain = {name: found for name, found in parts.items() if found is not None and not found.repeats}
    for name in [name for name in parts if name not in plain]:
        as_tree(name)
    uses = Counter(each for found in plain.values() for each in found.shared)
    for name, found in list(plain.items()):
        if any(uses[each] > 1 or each in scope.numbers for each in found.shared):
            as_tree(name)
            del plain[name]
    try:
        return msgspec.msgpack.encode(encoded)
    except OverflowError, UnicodeError:
        for name in plain:
            as_tree(name)
        return msgspec.msgpack.encode(encoded)


def decode_state(kind: type, encoded: bytes) -> dict[str, Any]:
    """Return the attributes that `encode_state` has got. An empty slot has the value `...`."""
    defaults, scope = _defaults(kind), Scope()
    with _without_collections(), _deeper():
        state = msgspec.msgpack.decode(encoded, type=dict[str, Any])
        for name in sorted(state, key=lambda name: place_of(state[name])):
            value, form = state[name], defaults.get(name) or Form(kind, name)
            is_unset = isinstance(value, msgspec.msgpack.Ext) and value.code == _UNSET_CODE
            state[name] = ... if is_unset else form.finish(scope, value)
    return state


def restore_state(machine: object, encoded: bytes) -> None:
    """Replace the state of a state machine. Slots that `encoded` does not name stay as they are."""
    own, slots = vars(machine), slots_of(type(machine))
    own.clear()
    KEEP_ALIVE.get()()
    for name, value in decode_state(type(machine), encoded).items():
        if name not in slots:
            own[name] = value
        elif value is not ...:
            slots[name].__set__(machine, value)
        elif hasattr(machine, name):
            slots[name].__delete__(machine)
    take_defaults(machine)


def relinked(machine: object, values: dict[str, Any], fresh: dict[str, Any]) -> dict[str, Any]:
    """Return copies of values. For a part of `fresh`, they have what the state machine has in its place."""
    kind, writer, reader = type(machine), Scope(), Scope()
    pairs = [(fresh[name], present) for name, present in vars(machine).items() if name in fresh]
    for before, present in pairs:  # It grows, so the shortest path to an object counts.
        if isinstance(before, frozenset | Enum | type) or id(before) in writer.numbers:
            continue
        if not isinstance(before, tuple):
            writer.numbers[id(before)] = len(reader.made)
            reader.made.append(present)
        if before is not present and (inner := _inner_objects(before)):
            now = _inner_objects(present)
            pairs += [(each, now[key]) for key, each in inner.items() if type(now.get(key)) is type(each)]
    forms = {name: Form(kind, name) for name in values}
    return {
        name: form.finish(reader, msgspec.msgpack.decode(form.encode_in(writer, values[name])))
        for name, form in forms.items()
    }


def _inner_objects(value: object) -> dict[tuple[bool, object], object]:
    """Return the items and the attributes of a value that are no scalars, by their place."""
    items = value.items() if isinstance(value, dict) else ()
    places = (
        enumerate(value) if isinstance(value, list | tuple | deque) else items,
        attributes_of(value).items(),
    )
    return {
        (is_attribute, key): each
        for is_attribute, pairs in zip((False, True), places, strict=True)
        for key, each in pairs
        if type(each) not in SCALARS
    }


def may_delete(kind: type, name: str) -> bool:
    """Tell whether a method of a class has a way to delete an attribute."""
    return any(
        (step.opname == "DELETE_ATTR" and step.argval == name)
        or step.argval in ("delattr", "vars", "__dict__")
        for each in kind.__mro__
        for function in vars(each).values()
        if inspect.isfunction(function) and function.__name__ not in ("__init__", "snapshot", "restore")
        for step in dis.get_instructions(inspect.unwrap(function))
    )


@contextlib.contextmanager
def _without_collections() -> Iterator[None]:
    """The garbage collector would walk over a large state again and again, and find nothing."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextlib.contextmanager
def _deeper() -> Iterator[None]:
    """Decoding takes more frames than encoding, and must take whatever was encoded."""
    with _recursion_lock:
        _recursion_limits.append(_recursion_limits[0] if _recursion_limits else sys.getrecursionlimit())
        sys.setrecursionlimit(DEEPER * _recursion_limits[0])
    try:
        yield
    finally:
        with _recursion_lock:
            limit = _recursion_limits.pop()
            if not _recursion_limits:
                sys.setrecursionlimit(limit)


class ClassWatch:
    """Warns when a program changes an attribute of the class itself, which no snapshot has."""

    def __init__(self, kind: type) -> None:
        """Begin with the class as it is."""
        self._kind = kind
        self._before = self._look()

    def changed(self) -> list[str]:
        now = self._look()
        return [name for name, before in self._before.items() if now.get(name) != before]

    def check(self) -> None:
        """Warn of each attribute that has changed, once."""
        for name in self.changed():
            del self._before[name]
            _log.warning(
                "%s.%s has changed in the class, where it is no part of the state: it is neither stored nor "
                "sent to other nodes. If commands change it, let them use self.%s, with a value that "
                "snapshot() can store",
                self._kind.__name__,
                name,
                name,
            )

    def _look(self) -> dict[str, bytes | str]:
        defaults = _defaults(self._kind)
        found: dict[str, bytes | str] = {}
        for name, value in _class_attributes(self._kind).items():
            with contextlib.suppress(Exception):  # `repr` may be the user's.
                found[name] = defaults[name].default if name in defaults else repr(value)
        return found


def _copies_of(machine: object) -> dict[str, Any]:
    """Return the copies of defaults that a state machine has and that nobody has replaced."""
    if id(machine) not in _copies:
        finalize(machine, _copies.pop, id(machine))
    own, before = vars(machine), _copies.get(id(machine), {})
    copies = _copies[id(machine)] = {name: value for name, value in before.items() if own.get(name) is value}
    return copies


def _class_attributes(kind: type) -> dict[str, Any]:
    """Return the values that a class has or inherits, without methods and other descriptors."""
    found = {name: value for each in reversed(kind.__mro__) for name, value in vars(each).items()}
    return {
        name: value
        for name, value in found.items()
        if not name.startswith("__") and name != "own_commands" and not hasattr(type(value), "__get__")
    }


def defaults_with_equal_unions(kind: type) -> list[str]:
    """Return the attributes whose stored values may depend on the version of Python."""
    return [name for name, form in _defaults(kind).items() if form.repeats_a_union()]


def _defaults(kind: type) -> dict[str, Form]:
    shared = _shared.get(kind, ())
    forms = {name: _form(kind, name, value) for name, value in _class_attributes(kind).items()}
    return {name: form for name, form in forms.items() if form is not None and name not in shared}


def _form(kind: type, name: str, value: object) -> Form | None:
    """Return the form of a class attribute; None if it is no default."""
    try:
        form = Form(kind, name, value)
    except RecursionError:
        return None
    return form if form.is_mutable else None


def _equals_default(value: object, default: object, form: Form) -> bool:
    if isinstance(value, Sized) and isinstance(default, Sized) and len(value) != len(default):
        return False  # A large state need not be encoded twice.
    try:
        return form.encode(value) == form.default
    except TypeError, RecursionError:
        return False
