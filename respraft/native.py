"""`mypyc_attr`, without a dependency on mypy_extensions. Only mypyc reads its options.

Compiled code calls the methods of a Protocol by name, and those of a compiled base class through a table. So
an interface that each command passes is a base class with `@abstractmethod`, which mypy checks. With
`allow_interpreted_subclasses`, the library and tests can implement it in either build.
"""

from typing import TYPE_CHECKING

__all__ = ["mypyc_attr"]

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr
else:

    def mypyc_attr(**_options: object) -> object:
        """Return a decorator that changes nothing."""
        return lambda decorated: decorated
