"""Carries the `CommandError` of a typed method to its caller, with its class and its attributes.

The caller gets the nearest class that its process has loaded. Nothing is imported, and no `__init__` runs.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, cast

import msgspec

from respraft.library.errors import CommandError
from respraft.library.records import attributes_of, usual_name
from respraft.library.values import Form, Scope


def flattened(error: CommandError, machine: type) -> bytes:
    """Return an error as MessagePack, without the attributes that a snapshot could not store."""
    names = [(usual_name(each.__module__), each.__qualname__) for each in type(error).__mro__]
    attributes: dict[str, bytes] = {}
    for name, value in {**attributes_of(error), "args": error.args}.items():
        with suppress(TypeError, RecursionError):
            if value is not None or not hasattr(OSError, name):  # With errno None, `str` would show it.
                attributes[name] = Form(machine, name).encode_in(Scope(), value)
    return msgspec.msgpack.encode([names, attributes])


def rebuilt(encoded: bytes, machine: type) -> CommandError:
    names, attributes = msgspec.msgpack.decode(encoded)
    loaded = list(_subclasses(CommandError))
    kind = next(filter(None, (_named(loaded, *each) for each in names)), CommandError)
    error = _blank(kind)
    for name, tree in attributes.items():
        with suppress(TypeError, KeyError, AttributeError):  # This process lacks its class.
            value = Form(machine, name).finish(Scope(imports=False), msgspec.msgpack.decode(tree))
            BaseException.__setattr__(error, name, value)
    for name, default in (("text", " ".join(map(str, error.args))), ("code", "ERR")):
        if not hasattr(error, name):  # A subclass has not called `__init__`.
            BaseException.__setattr__(error, name, default)
    return error


def _blank(kind: type[CommandError]) -> CommandError:
    """A class that is an OSError too must be made by that base."""
    bases: list[Any] = [each for each in kind.__mro__ if each.__module__ == "builtins"]
    for base in bases:
        with suppress(TypeError):
            return cast(CommandError, base.__new__(kind))
    return CommandError("")


def _subclasses(kind: type[CommandError]) -> Iterator[type[CommandError]]:
    """Yield the newest ones first: a module may have been loaded again."""
    for each in reversed(kind.__subclasses__()):
        yield each
        yield from _subclasses(each)


def _named(loaded: list[type[CommandError]], module: str, name: str) -> type[CommandError] | None:
    """The node's program may be `__main__`, and the client's may import it."""
    alike = [each for each in loaded if each.__qualname__ == name]
    same = [each for each in alike if usual_name(each.__module__) == module]
    of_program = [each for each in alike if "__main__" in (module, usual_name(each.__module__))]
    return next(iter(same or of_program), None)
