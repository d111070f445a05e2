"""Build the wheel of respraft, with compiled modules if possible.

`pip install .` calls this module (PEP 517). If there are a C compiler and Python's headers, mypyc compiles
the modules that `setup.py` lists. They behave in the same way, and need less processor time. If compiling
fails, the wheel contains the sources. `respraft --version` shows whether the modules are compiled.

An editable install, which `make` uses for development and tests, always runs the sources.

The environment variable RESPRAFT_COMPILE changes this: with 0 nothing is compiled, and with 1 the
installation fails if compiling fails. `release` is like 1, but takes longer and makes faster code. `draft`,
which CI uses, is the opposite.
"""

import contextlib
import os
import runpy
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

# Before setuptools, which an old Python lacks. pip looks at `requires-python` only later.
if _refusal := runpy.run_path(str(Path(__file__).parent / "respraft/version.py"))["unsupported"]():
    sys.exit(_refusal)

from setuptools import build_meta
from setuptools.build_meta import (
    build_editable,
    build_sdist,
    get_requires_for_build_editable,
    get_requires_for_build_sdist,
    prepare_metadata_for_build_editable,
    prepare_metadata_for_build_wheel,
)

__all__ = [
    "build_editable",
    "build_sdist",
    "build_wheel",
    "get_requires_for_build_editable",
    "get_requires_for_build_sdist",
    "get_requires_for_build_wheel",
    "prepare_metadata_for_build_editable",
    "prepare_metadata_for_build_wheel",
]

COMPILER = "mypy[mypyc]>=2.5"


def get_requires_for_build_wheel(config_settings: Any = None) -> list[str]:
    """Return the packages that the build needs. They include mypyc only if compiling is possible."""
    needed: list[str] = build_meta.get_requires_for_build_wheel(config_settings)
    return [*needed, COMPILER] if compile_obstacle() is None else needed


def build_wheel(
    wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None
) -> str:
    """Build a wheel, and return its name."""
    obstacle = compile_obstacle()
    if obstacle is None:
        _say(
            "Compiling the hot modules of respraft. That takes several minutes. "
            "With RESPRAFT_COMPILE=0, respraft is installed at once, and is slower."
        )
        name, status = _build(Path(wheel_directory), is_compiled=True)
        if name is not None:
            return name
        obstacle = f"the compiler ended with {status}"
    if os.environ.get("RESPRAFT_COMPILE") in ("1", "release", "draft"):
        raise SystemExit(f"respraft cannot be compiled: {obstacle}")
    _say(f"respraft is installed without compiled modules: {obstacle}")
    name, status = _build(Path(wheel_directory), is_compiled=False)
    if name is None:
        raise SystemExit(f"respraft cannot be built: setuptools ended with {status}")
    return name


def _say(text: str) -> None:
    """Write a line to the build's log, and to the terminal: pip shows the log only with --verbose."""
    print(text, file=sys.stderr, flush=True)
    if not sys.stderr.isatty():
        with contextlib.suppress(OSError), Path("/dev/tty").open("w") as terminal:
            print(f"\n  {text}", file=terminal)


def _build(wheels: Path, *, is_compiled: bool) -> tuple[str | None, int]:
    """Build a wheel. Return its name, or None if that failed, and the exit status.

    The build runs in another process, so that the installation can continue if the compiler crashes. It uses
    a new directory. setuptools keeps its files in `build/lib`, and so would mix the modules of all versions
    that were built in one checkout.
    """
    Path("build").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir="build") as path:
        scratch = os.path.relpath(path)  # setuptools accepts only a relative path.
        build = ("build", "--build-base", f"{scratch}/base", "bdist_wheel", "--dist-dir", scratch)
        environment = {**os.environ, "RESPRAFT_COMPILE_IN": f"{scratch}/c" if is_compiled else ""}
        done = subprocess.run([sys.executable, "setup.py", "--quiet", *build], env=environment, check=False)
        made = next(Path(scratch).glob("*.whl"), None)
        if done.returncode or made is None:
            return None, done.returncode
        wheels.mkdir(parents=True, exist_ok=True)
        shutil.move(made, wheels / made.name)
    return made.name, 0


def compile_obstacle() -> str | None:
    """Return why compiling is not possible, or None if it is."""
    if os.environ.get("RESPRAFT_COMPILE") == "0":
        return "RESPRAFT_COMPILE is 0"
    compiler = (os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc").split()[0]
    if shutil.which(compiler) is None:
        return f"there is no C compiler ({compiler})"
    if not (Path(sysconfig.get_paths()["include"]) / "Python.h").exists():
        return "Python's headers are missing (on Debian: apt-get install python3-dev)"
    return None
