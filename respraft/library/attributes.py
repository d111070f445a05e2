"""Which attributes of a state machine are its state, and what the default snapshot has of them.

* **Attributes of the object** are state. They must be plain (`values.py`).
* **Slots** are state, unless they hold a foreign object such as a lock.
* **A mutable class attribute** (`items = []`) is a *default*. Each state machine gets a copy of its own, so
  that nodes in one process share nothing. A snapshot has the copy only if it was changed or replaced. So a
  table of constants is not stored, and a new version of the program can change it.
* **Other class attributes** are not state: functions, loggers, locks, numbers, tuples.

The snapshot is a map in MessagePack, from names to values.
"""

import contextlib
import logging
from collections.abc import Iterator, Sized
from typing import Any, Final
from weakref import WeakKeyDictionary, finalize

import msgspec

from respraft.library.values import Form, check_plain, slots_of

_UNSET: Final = msgspec.Raw(msgspec.msgpack.encode(msgspec.msgpack.Ext(2, b"")))
"""The value of an empty slot."""

_copies: Final[dict[int, dict[str, Any]]] = {}
"""The copies of defaults, by the id of their machine. Its own attributes belong to the user."""

_shared: Final[WeakKeyDictionary[type, set[str]]] = WeakKeyDictionary()
"""The class attributes for which `share_what_is_no_state` has decided."""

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
            defaults[name].encode(value)
            continue
        _shared.setdefault(kind, set()).add(name)
        setattr(kind, name, vars(machine).pop(name))


@contextlib.contextmanager
def without_unchanged_defaults(machine: object) -> Iterator[None]:
    """Take the copies that equal their default out of a state machine, for the time of a snapshot."""
    kind = type(machine)
    defaults = _defaults(kind)
    unchanged = {
        name: vars(machine).pop(name)
        for name, value in _copies_of(machine).items()
        if name in defaults and _equals_default(value, getattr(kind, name), defaults[name])
    }
    try:
        yield
    finally:
        vars(machine).update(unchanged)


def encode_state(machine: object) -> bytes:
    """Return the state of a state machine. Raises TypeError if an attribute cannot be stored."""
    kind = type(machine)
    defaults = _defaults(kind)
    state: dict[str, Any] = {}
    for name, value in vars(machine).items():
        if name in defaults:
            state[name] = msgspec.Raw(defaults[name].encode(value))
        else:
            check_plain(value, name)
            state[name] = value
    for name in slots_of(kind):
        form = Form(kind, name)
        if not hasattr(machine, name):
            state[name] = _UNSET
        elif not form.is_foreign(value := getattr(machine, name)):
            state[name] = msgspec.Raw(form.encode(value))
    return msgspec.msgpack.encode(state)


def restore_state(machine: object, encoded: bytes) -> None:
    """Replace the state of a state machine. Slots that `encoded` does not name stay as they are."""
    kind, own = type(machine), vars(machine)
    defaults, slots = _defaults(kind), slots_of(kind)
    state = msgspec.msgpack.decode(encoded, type=dict[str, msgspec.Raw])
    own.clear()
    for name, raw in state.items():
        form = defaults.get(name) or Form(kind, name)
        if name not in slots:
            own[name] = form.decode(raw)
        elif raw != _UNSET:
            slots[name].__set__(machine, form.decode(raw))
        elif hasattr(machine, name):
            slots[name].__delete__(machine)
    take_defaults(machine)


class ClassWatch:
    """Warns when a program changes an attribute of the class itself, which no snapshot has."""

    def __init__(self, kind: type) -> None:
        """Begin with the class as it is."""
        self._kind = kind
        self._before = self._look()

    def check(self) -> None:
        """Warn of each attribute that has changed, once."""
        now = self._look()
        for name in [name for name, before in self._before.items() if now.get(name) != before]:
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
    except (TypeError, RecursionError):
        return False
