"""An unsupported system or Python gets one sentence, and all places name the same supported ones."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from respraft import version

PROJECT = Path(__file__).parents[2]


def errors_of(pretence: str, entry: str) -> tuple[int, list[str]]:
    program = f"import platform, sys; sys.path.insert(0, '.'); {pretence}; {entry}"
    done = subprocess.run([sys.executable, "-c", program], cwd=PROJECT, capture_output=True, text=True)
    return done.returncode, done.stderr.splitlines()


@pytest.mark.parametrize(
    ("pretence", "named"),
    [
        ("platform.system = lambda: 'Darwin'", "on Darwin"),
        ("platform.python_implementation = lambda: 'PyPy'", "PyPy 3."),
        ("sys.version_info = (3, 13, 0)", "CPython 3.13 on"),
        ("sys.version_info = (3, 15, 0)", "CPython 3.15 on"),
        ("sys.modules['_zstd'] = None", "compression.zstd"),
    ],
)
def test_the_program_the_build_and_the_library_refuse_with_one_sentence(pretence: str, named: str) -> None:
    code, [sentence] = errors_of(pretence, "import respraft.__main__")
    assert code == 2
    assert sentence.startswith("respraft needs ") and named in sentence
    assert errors_of(pretence, "import build_backend") == (1, [sentence])
    assert errors_of(pretence, "from respraft import Node")[1][-1] == f"ImportError: {sentence}"


def test_the_package_and_the_docs_name_the_supported_python() -> None:
    [python] = version.PYTHONS
    assert (PROJECT / ".python-version").read_text() == f"{python}\n"
    bounds = f">={python},<3.{int(python[2:]) + 1}"
    assert f'requires-python = "{bounds}"' in (PROJECT / "pyproject.toml").read_text()
    for name in ("README.md", "CONTRIBUTING.md", "docs/install.md", "make_venv.sh", "constraints.txt"):
        assert f"Python {python}" in (PROJECT / name).read_text(), name
    assert set(re.findall(r"FROM python:(\S+)-slim", (PROJECT / "Dockerfile").read_text())) == {python}
