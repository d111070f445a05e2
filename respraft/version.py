"""The version of respraft, how it was built, and the Python that runs it.

Python 3.8 can import this module, so that it can say what is `unsupported`.
"""

from __future__ import annotations

import platform
import sys
import sysconfig
from collections.abc import Mapping
from importlib.util import find_spec
from typing import Any, Final

VERSION: Final = "0.9.0.dev0"

PYTHONS: Final = ("3.14",)
"""The supported versions. rocksdict has no wheels for later ones, and publishes no sources for pip."""

_WITHOUT_ZSTD: Final = (
    "respraft needs the module compression.zstd, but this Python was built without it: build it again with "
    "the headers of libzstd (libzstd-dev or libzstd-devel), or take the Python of conda-forge."
)

_SIGNS_OF_A_PROFILE: Final = ("--enable-optimizations", "-fprofile-use", "-fprofile-instr-use")
"""The option of Python's `configure`, and the flags of gcc and clang that it leads to."""


def unsupported() -> str:
    """Return why respraft cannot run on this system or with this Python, or ""."""
    system, name = platform.system(), platform.python_implementation()
    release = ".".join(map(str, sys.version_info[:2]))
    if (system, name) == ("Linux", "CPython") and release in PYTHONS:
        return "" if find_spec("_zstd") else _WITHOUT_ZSTD
    remedy = "install it with that Python" if system == "Linux" else "run it in a Linux container"
    return (
        f"respraft needs Linux and CPython {' or '.join(PYTHONS)}, but this is {name} {release} on "
        f"{system}: {remedy}."
    )


def kind() -> str:
    """Return `compiled` or `interpreted`. All modules that can be compiled are, or none is.

    mypyc compiles them from the same sources (`setup.py`).
    """
    spec = find_spec("respraft.resp.replies")
    return "interpreted" if spec is None or (spec.origin or "").endswith(".py") else "compiled"


def python() -> str:
    """Return the version of this Python and how it was built, such as `3.14.8 (optimised)`."""
    words = {True: "optimised", False: "not optimised", None: "optimisation unknown"}
    return f"{platform.python_version()} ({words[optimised()]})"


def optimised(variables: Mapping[str, Any] | None = None) -> bool | None:
    """Tell whether Python was built with profile-guided optimisation. None means that nothing shows it.

    Args:
        variables: What `sysconfig.get_config_vars()` returns, if it is not about the running Python.
    """
    if variables is None:
        variables = sysconfig.get_config_vars()
    arguments = variables.get("CONFIG_ARGS")
    if not arguments:
        return None
    if any(sign in f"{arguments} {variables.get('PY_CORE_CFLAGS')}" for sign in _SIGNS_OF_A_PROFILE):
        return True
    if "'--prefix=/usr'" in arguments:
        # A package of a Linux distribution. Debian and Ubuntu optimise with `make profile-opt`, which needs
        # no option of `configure`. They are known by their empty PGO_PROF_USE_FLAG: elsewhere it holds
        # compiler flags, whether these were used or not.
        return True if variables.get("PGO_PROF_USE_FLAG") == "" else None
    return False


def of_package(name: str) -> str:
    """Return the version of an installed package."""
    from importlib import metadata

    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return "(unknown version)"
