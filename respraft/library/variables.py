"""The type variables of `call`: the state machine, the arguments of its method, and the result."""

from typing import Any, ParamSpec, TypeVar

from respraft.library.machine import Machine

# With the default, a bare `Node` is a valid annotation.
M = TypeVar("M", bound=Machine, covariant=True, default=Any)  # noqa: PLC0105
P = ParamSpec("P")
R = TypeVar("R")
