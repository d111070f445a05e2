"""The decorators of typed methods and upgrades, and what a class of state machines declares with them.

    class Bank(respraft.Machine, version=2):
        @respraft.write
        def add(self, context: respraft.Context, account: str, amount: int) -> int: ...

        @respraft.upgrade(to=2)
        def use_cents(self, context: respraft.Context) -> None: ...

They mark a function and return it, so type checkers and unit tests see an ordinary method.
"""

import inspect
from collections.abc import Callable
from typing import Any, Final, overload

from respraft.library.commands import READ, WRITE, Function, command, signature_of

KIND: Final = "respraft_kind"
UPGRADE: Final = "respraft_upgrade"
"""The attributes of a function that hold READ or WRITE, and a version."""

_OF_MACHINE: Final = ("apply", "read", "snapshot", "restore", "own_commands")


@overload
def write(function: Function, /) -> Function: ...
@overload
def write(*, redis: str | None = None) -> Callable[[Function], Function]: ...
def write(function: Any = None, /, *, redis: str | None = None) -> Any:
    """Declare a method that changes the state. `call` logs it, and every node executes it once.

    The method takes the context, and then arguments with annotations. Arguments and result may have any type
    that msgspec supports. To refuse a call, raise a `CommandError` before you change anything.

    Args:
        redis: Also makes it a Redis command with this name. Then it has the limits of `command` on types.

    Raises:
        TypeError: The method is a coroutine or a generator, or lacks the context.
    """
    return _declared(function, WRITE, redis)


@overload
def read(function: Function, /) -> Function: ...
@overload
def read(*, redis: str | None = None) -> Callable[[Function], Function]: ...
def read(function: Any = None, /, *, redis: str | None = None) -> Any:
    """Declare a method that changes nothing. `call` and `watch` execute it on one node, without a log entry.

    It has the same form as a method with `write`.
    """
    return _declared(function, READ, redis)


def upgrade(*, to: int) -> Callable[[Function], Function]:
    """Declare the method that converts the state to a version. It takes only the context.

    Every node runs it at the same log entry, when all members have that version. If it raises an exception,
    it is undone, and the cluster tries again after all members have restarted.

    Args:
        to: 2 or higher, and at most the `version` of the class.
    """

    def declare(function: Function) -> Function:
        if any(each.default is each.empty for each in _arguments(function)):
            raise TypeError(f"the upgrade {function.__name__} must take only self and the context")
        setattr(function, UPGRADE, to)
        return function

    return declare


def marked(kind: type, mark: str) -> dict[str, Any]:
    """Return the values of a mark, by the name of the method. A method that overrides one inherits it."""
    found = {
        name: getattr(value, mark)
        for each in reversed(kind.__mro__)
        for name, value in vars(each).items()
        if inspect.isfunction(value) and hasattr(value, mark)
    }
    return {name: value for name, value in found.items() if inspect.isfunction(getattr(kind, name))}


def is_declared(kind: type) -> bool:
    """Tell whether a class has typed methods or a version, which no program of an earlier release has."""
    return getattr(kind, "__declared__", False)


def check_versions(kind: type, version: int, oldest_version: int) -> None:
    """Raise TypeError unless the versions and the upgrades of a class fit together."""
    name = kind.__name__
    if type(version) is not int or type(oldest_version) is not int or not 1 <= oldest_version <= version:
        raise TypeError(
            f"{name} has version={version!r} and oldest_version={oldest_version!r}: use integers from 1 on, "
            "and no oldest_version above version"
        )
    steps = marked(kind, UPGRADE)
    for method, to in steps.items():
        if type(to) is not int or not 2 <= to <= version:
            raise TypeError(
                f"{name}.{method} upgrades to version {to!r}, but the class has version {version}. The first "
                f"upgrade is to 2, and the class names the last one: class {name}(respraft.Machine, "
                "version=2)"
            )
        if list(steps.values()).count(to) > 1:
            raise TypeError(f"{name} has several upgrades to version {to}: join them in one method")


def check_plain_function(function: Callable[..., Any]) -> None:
    """Raise TypeError if calling a method would not run it."""
    if not inspect.isfunction(function):
        raise TypeError(f"{function!r} is not a method. Write the decorator directly above a def")
    kinds = (inspect.iscoroutinefunction, inspect.isasyncgenfunction, inspect.isgeneratorfunction)
    if any(each(function) for each in kinds):
        raise TypeError(
            f"{function.__qualname__} must not be async or a generator: a node runs each command to its end "
            "at once. Do I/O outside the state machine"
        )


def _declared(function: Any, kind: str, redis: str | None) -> Any:
    def declare(function: Function) -> Function:
        positional = [each for each in _arguments(function) if each.kind <= each.POSITIONAL_OR_KEYWORD]
        setattr(function, KIND, kind)
        if redis is None:
            return function
        least = 1 + sum(each.default is each.empty for each in positional)
        return command(redis, arity=least if least > len(positional) else -least, kind=kind)(function)

    return declare if function is None else declare(function)


def _arguments(function: Callable[..., Any]) -> list[inspect.Parameter]:
    """Return the parameters after the context."""
    check_plain_function(function)
    name, parameters = function.__name__, list(signature_of(function).parameters.values())
    if name in _OF_MACHINE:
        raise TypeError(f"{name} is a member of Machine: give the method another name")
    second = parameters[1] if len(parameters) > 1 else None
    if second is None or not (
        second.annotation is second.empty
        or "Context" in str(second.annotation)
        or second.name.strip("_") in ("context", "ctx")
    ):
        raise TypeError(f"{name} lacks the context: write def {name}(self, context: respraft.Context, ...)")
    return parameters[2:]
