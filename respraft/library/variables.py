"""The type variables of `call`: the state machine, the arguments of its method, and the result."""

from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from respraft.library.machine import Machine

if TYPE_CHECKING:
    import typing_extensions

    # With the default, a bare `Node` is a valid annotation. Python has defaults from 3.13 on.
    M = typing_extensions.TypeVar("M", bound=Machine, covariant=True, default=Any)  # noqa: PLC0105
else:
    M = TypeVar("M", bound=Machine, covariant=True)  # noqa: PLC0105

P = ParamSpec("P")
R = TypeVar("R")
