"""The list of compiled modules, and how respraft detects compiled modules and slow Pythons.

mypyc reports most code that it does not support. These tests find code that it accepts, but that fails or
behaves differently when the server runs.
"""

import ast
import importlib
import runpy
import tomllib
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from respraft import version
from tests.project.test_structure import statements_in, tree_of

PROJECT: Final = Path(__file__).parents[2]
COMPILED: Final[tuple[str, ...]] = runpy.run_path(str(PROJECT / "setup.py"))["MODULES"]
INTERPRETED: Final = sorted(
    name
    for path in (PROJECT / "respraft").rglob("*.py")
    if (name := str(path.relative_to(PROJECT))) not in COMPILED
)


@cache
def outline_of(name: str) -> list[ast.stmt]:
    """Return the classes and the imports of a module, at any depth."""
    statements = statements_in(tree_of(PROJECT / name))
    return [node for node in statements if isinstance(node, ast.ClassDef | ast.ImportFrom)]


def classes_of(name: str) -> list[ast.ClassDef]:
    return [node for node in outline_of(name) if isinstance(node, ast.ClassDef)]


def is_open(module: str, name: str) -> bool:
    decorators = [each for node in classes_of(module) if node.name == name for each in node.decorator_list]
    return any("allow_interpreted_subclasses=True" in ast.unparse(each) for each in decorators)


def bases_of(node: ast.ClassDef) -> set[str]:
    return {ast.unparse(base).partition("[")[0] for base in node.bases}


@pytest.mark.parametrize("name", COMPILED)
def test_compiled_modules_define_no_structs(name: str) -> None:
    for node in classes_of(name):
        assert "msgspec.Struct" not in bases_of(node), f"{node.name}: mypyc drops the arguments of structs"
        slots = [one for one in node.decorator_list if "slots=True" in ast.unparse(one)]
        generic = "Generic" in bases_of(node)
        assert not (slots and generic), f"{node.name}: mypyc cannot make a generic dataclass with slots"


@pytest.mark.parametrize("name", [name for name in COMPILED if "/keyspace/" in name or "/commands/" in name])
def test_compiled_modules_keep_no_generator_expression_over_rows(name):
    for node in statements_in(tree_of(PROJECT / name)):
        if isinstance(node, ast.Return | ast.Assign):
            assert not isinstance(node.value, ast.GeneratorExp), (
                f"line {node.lineno}: mypyc makes a list of it"
            )


@pytest.mark.parametrize("name", INTERPRETED)
def test_no_interpreted_class_has_a_compiled_base(name: str) -> None:
    homes = {
        alias.asname or alias.name: node.module.replace(".", "/") + ".py"
        for node in outline_of(name)
        if isinstance(node, ast.ImportFrom) and node.module is not None
        for alias in node.names
    }
    for node in classes_of(name):
        wrong = [
            base for base in bases_of(node) if homes.get(base) in COMPILED and not is_open(homes[base], base)
        ]
        assert not wrong, (
            f"{node.name} cannot be made from {wrong}: setup.py has that module compiled, not this"
        )


def test_all_listed_modules_are_compiled_or_none_is() -> None:
    compiled = set()
    for name in COMPILED:
        module = importlib.import_module(name.removesuffix(".py").replace("/", "."))
        assert module.__file__ is not None
        compiled.add(not module.__file__.endswith(".py"))
    assert compiled == {version.kind() == "compiled"}


PLAIN: Final = {
    "PY_CORE_CFLAGS": "-Wsign-compare -DNDEBUG -g -fwrapv -O3 -Wall -std=c11 -fPIC -DPy_BUILD_CORE",
    "PGO_PROF_USE_FLAG": "-fprofile-use -fprofile-correction",
}
"""Build variables that do not depend on optimisation."""


@pytest.mark.parametrize(
    ("variables", "optimised"),
    [
        pytest.param(
            PLAIN | {"CONFIG_ARGS": "'--build=x86_64-linux-gnu' '--enable-optimizations' '--with-lto'"},
            True,
            id="official Docker image",
        ),
        pytest.param(
            PLAIN | {"CONFIG_ARGS": "'--prefix=/install' '--enable-shared' '--enable-optimizations'"},
            True,
            id="uv",
        ),
        pytest.param(
            {"CONFIG_ARGS": "'--prefix=/opt/conda' '--enable-optimizations'", "PGO_PROF_USE_FLAG": ""},
            True,
            id="conda",
        ),
        pytest.param(
            PLAIN | {"CONFIG_ARGS": "'--prefix=/opt/pyenv/versions/3.11.7' '--enable-shared'"},
            False,
            id="pyenv",
        ),
        pytest.param(
            PLAIN | {"CONFIG_ARGS": "'--prefix=/opt/pyenv/versions/3.11.7' '--enable-optimizations'"},
            True,
            id="pyenv with PYTHON_CONFIGURE_OPTS",
        ),
        pytest.param(
            PLAIN | {"CONFIG_ARGS": "'--prefix=/opt'", "PY_CORE_CFLAGS": "-O3 -fprofile-use"},
            True,
            id="flags given by hand",
        ),
        pytest.param(
            PLAIN | {"CONFIG_ARGS": "'--enable-shared' '--prefix=/usr'", "PGO_PROF_USE_FLAG": ""},
            True,
            id="Debian",
        ),
        pytest.param(PLAIN | {"CONFIG_ARGS": "'--prefix=/usr'"}, None, id="another distribution"),
        pytest.param({}, None, id="no record"),
    ],
)
def test_an_optimised_python_is_recognised(variables: dict[str, str], optimised: bool | None) -> None:
    assert version.optimised(variables) is optimised


def test_files_that_are_no_modules_are_installed() -> None:
    package = PROJECT / "respraft"
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text(encoding="utf-8"))
    patterns = project["tool"]["setuptools"]["package-data"]["respraft"]
    installed = {path for pattern in patterns for path in package.glob(pattern)}
    others = {path for path in package.rglob("*.*") if path.suffix not in (".py", ".pyc", ".so")}
    assert others <= installed
