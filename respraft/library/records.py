"""What the library knows about the classes of a program: their attributes, and the defaults of those."""

import ctypes
import dataclasses
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import MISSING
from functools import lru_cache
from types import FunctionType, MemberDescriptorType, ModuleType
from typing import Any, Final

import msgspec

CLASSES_KEPT: Final = 1024

ALIAS: Final = "__orig_class__"
CACHED_HASH: Final = "_attrs_cached_hash"
"""Attributes that are no state: those of `Box[int](1)`, and of attrs."""


_allocate: Final = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.py_object, ctypes.c_ssize_t)(
    ("PyType_GenericAlloc", ctypes.pythonapi)
)


def _cached[T](function: Callable[[type], T]) -> Callable[[type], T]:
    return lru_cache(CLASSES_KEPT)(function)


def usual_name(module: str) -> str:
    """Return the name of a module. In a process of multiprocessing, `__main__` has another one."""
    return "__main__" if module == "__mp_main__" else module


def is_own(kind: type, machine: type) -> bool:
    """Tell whether a class belongs to the user's program, and not to Python or an installed package."""
    return _is_own_module(kind.__module__, machine)


def _is_own_module(name: str, machine: type) -> bool:
    package = name.partition(".")[0]
    if package in sys.stdlib_module_names:
        return False
    file = getattr(sys.modules.get(name), "__file__", None) or ""
    return package == machine.__module__.partition(".")[0] or "-packages" not in file


@_cached
def is_record(kind: type) -> bool:
    """Tell whether a class declares its fields, as those do that a typed method can take."""
    marks = ("__dataclass_fields__", "__struct_fields__", "__attrs_attrs__", "_field_defaults")
    return any(hasattr(kind, each) for each in marks)


@_cached
def fields_of(kind: type) -> tuple[str, ...]:
    """Return the fields that a record declares."""
    declared = (
        dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else getattr(kind, "__attrs_attrs__", ())
    )
    return tuple([each.name for each in declared]) or getattr(
        kind, "__struct_fields__", getattr(kind, "_fields", ())
    )


def tag_of(kind: type) -> str:
    """Return what tells a Struct from the others of a union, or ""."""
    tag = kind.__struct_config__.tag if issubclass(kind, msgspec.Struct) else None
    return "" if tag is None else repr(tag)


def blank(kind: type) -> Any:
    """Return an object without attributes. A Struct has no `__new__`, and its constructor runs user code."""
    return _allocate(kind, 0) if issubclass(kind, msgspec.Struct) else object.__new__(kind)


@_cached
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
    found = {**getattr(value, "__dict__", {}), **slots}
    found.pop(ALIAS, None)
    return found | {CACHED_HASH: None} if CACHED_HASH in found else found


class Constant:
    """Stands for the factory of a field whose default is a value."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __call__(self) -> object:
        return self._value


@_cached
def defaults_of(kind: type) -> dict[str, Callable[[], Any]]:
    """Return a factory for each field of a record that has a default."""
    if dataclasses.is_dataclass(kind):
        return {
            each.name: Constant(each.default) if each.default_factory is MISSING else each.default_factory
            for each in dataclasses.fields(kind)
            if each.default is not MISSING or each.default_factory is not MISSING
        }
    if issubclass(kind, msgspec.Struct):  # `msgspec.structs.fields` would need to resolve the annotations.
        given = zip(reversed(kind.__struct_fields__), reversed(kind.__struct_defaults__), strict=False)
        return {
            name: each.factory if type(each).__qualname__ == "Factory" else Constant(each)
            for name, each in given
            if each is not msgspec.NODEFAULT
        }
    if hasattr(kind, "__attrs_attrs__"):
        return {
            each.name: each.default.factory if hasattr(each.default, "takes_self") else Constant(each.default)
            for each in kind.__attrs_attrs__
            if repr(each.default) != "NOTHING" and not getattr(each.default, "takes_self", False)
        }
    return {name: Constant(each) for name, each in getattr(kind, "_field_defaults", {}).items()}


def layouts_beside(machine: type) -> list[tuple[str, ...]]:
    """Return tag and fields of each record in the module of a class, and in the own modules that it uses."""
    waiting, seen, layouts = [each.__module__ for each in machine.__mro__], set[str](), set[tuple[str, ...]]()
    while waiting:
        name = waiting.pop()
        is_library = str(name).partition(".")[0] == "respraft"  # It may be installed from a checkout.
        if name not in seen and name in sys.modules and not is_library and _is_own_module(name, machine):
            seen.add(name)
            values = list(vars(sys.modules[name]).values())
            kinds = [each for each in values if issubclass(type(each), type)]
            for kind in kinds:
                with suppress(Exception):  # A metaclass may have any attribute.
                    waiting.append(str(kind.__module__))
                    layouts.update([(tag_of(kind), *map(str, fields_of(kind)))] if is_record(kind) else ())
            waiting += [each.__module__ for each in values if type(each) is FunctionType]
            waiting += [each.__name__ for each in values if type(each) is ModuleType]
    return sorted(layouts)
