"""Read definitions and docstrings from the sources. A compiled module has lost them at run time."""

import ast
import itertools
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).parents[1]


@cache
def source(module: str) -> str:
    """Return the text of a module or package."""
    path = PROJECT.joinpath(*module.split("."))
    path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    return path.read_text(encoding="utf-8")


@cache
def parse(module: str) -> ast.Module:
    """Return its syntax tree."""
    return ast.parse(source(module))


def members(body: list[ast.stmt]) -> Iterator[tuple[str, ast.stmt, str]]:
    """Yield the name, the statement and the docstring of each class, function and attribute."""
    for statement, following in itertools.zip_longest(body, body[1:]):
        match statement:
            case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
                yield statement.name, statement, ast.get_docstring(statement) or ""
            case ast.AnnAssign(target=target) | ast.Assign(targets=[target]):
                text = following.value if isinstance(following, ast.Expr) else None
                docstring = one_line(str(text.value)) if isinstance(text, ast.Constant) else ""
                yield ast.unparse(target).removeprefix("self."), statement, docstring


def find(module: str, name: str) -> tuple[str, ast.stmt, str]:
    """Follow the imports of a name. Return its module, its statement and its docstring."""
    for each, statement, docstring in reversed(list(members(parse(module).body))):  # Overloads come first.
        if each == name:
            return module, statement, docstring
    for node in ast.walk(parse(module)):
        if isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                if (alias.asname or alias.name) == name:
                    return find(node.module, alias.name)
    raise LookupError(f"{module} neither defines nor imports {name}")


def one_line(text: str) -> str:
    """Return a text without its line breaks."""
    return " ".join(text.split())
