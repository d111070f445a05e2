"""make_venv.sh chooses an interpreter for .venv. In these tests, PATH has only fake ones."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

PROJECT: Final = Path(__file__).parents[2]

BEST: Final = "echo best"
USABLE: Final = "echo usable"
TOO_OLD: Final = "true"
WITHOUT_VENV: Final = "exit 1"
REAL: Final = f'exec {sys.executable} "$@"'

Install = Callable[..., None]


@pytest.fixture
def install(tmp_path: Path) -> Install:
    """Return a function that creates a fake interpreter in PATH."""

    def write(name: str, answer: str, *, makes_venv: bool = True) -> None:
        make = f'/bin/mkdir "$3" && echo {name} >"$3/made_by"' if makes_venv else '/bin/mkdir "$3"; exit 1'
        path = tmp_path / "bin" / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\ncase $1 in\n-c) {answer} ;;\n-m) {make} ;;\nesac\n", encoding="utf-8")
        path.chmod(0o755)

    return write


def make_venv(tmp_path: Path, *named: str) -> subprocess.CompletedProcess[str]:
    (tmp_path / "rm").symlink_to("/bin/rm")
    return subprocess.run(
        ["/bin/sh", "make_venv.sh", str(tmp_path / "venv"), *named],
        cwd=PROJECT,
        env={"PATH": f"{tmp_path / 'bin'}:{tmp_path}"},
        capture_output=True,
        text=True,
    )


def maker(tmp_path: Path) -> str:
    return (tmp_path / "venv" / "made_by").read_text(encoding="utf-8").strip()


def test_the_only_interpreter_is_used_even_if_it_is_slow(install: Install, tmp_path: Path) -> None:
    install("python3", USABLE)

    assert make_venv(tmp_path).returncode == 0
    assert maker(tmp_path) == "python3"


def test_an_optimised_interpreter_comes_before_python3_and_is_named(install: Install, tmp_path: Path) -> None:
    install("python3", USABLE)
    install("python3.14", BEST)

    done = make_venv(tmp_path)

    assert maker(tmp_path) == "python3.14"
    assert f"with {tmp_path}/bin/python3.14," in done.stderr


def test_an_interpreter_that_cannot_make_the_environment_is_skipped(install: Install, tmp_path: Path) -> None:
    install("python3", USABLE)
    install("python3.14", BEST, makes_venv=False)

    assert make_venv(tmp_path).returncode == 0
    assert maker(tmp_path) == "python3"


def test_a_named_interpreter_is_used(install: Install, tmp_path: Path) -> None:
    install("python3", BEST)
    install("python3.14", USABLE)

    assert make_venv(tmp_path, "python3.14").returncode == 0
    assert maker(tmp_path) == "python3.14"


def test_without_a_usable_interpreter_the_error_says_what_to_install(
    install: Install, tmp_path: Path
) -> None:
    install("python3", TOO_OLD)
    install("python3.14", WITHOUT_VENV)

    done = make_venv(tmp_path)

    assert done.returncode == 1
    assert "needs Python 3.14 with the venv module" in done.stderr
    assert not (tmp_path / "venv").exists()


def test_a_real_interpreter_is_checked_correctly(install: Install, tmp_path: Path) -> None:
    install("python3", REAL)

    assert make_venv(tmp_path).returncode == 0
    assert maker(tmp_path) == "python3"
