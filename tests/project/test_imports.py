"""No module of respraft imports itself by way of other modules. Imports for type checkers count as well."""

import ast
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Final

SOURCE: Final = Path(__file__).parents[2] / "respraft"


def name_of(path: Path) -> str:
    """The dotted name of a module."""
    parts = path.relative_to(SOURCE.parent).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def imports_of(path: Path, modules: set[str]) -> Iterator[str]:
    """The modules that a file imports, or imports a name from. `modules` are those of respraft."""
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                yield name if name in modules else str(node.module)


def test_there_are_no_import_cycles() -> None:
    paths = {name_of(path): path for path in SOURCE.rglob("*.py")}
    imports = {name: set(imports_of(path, set(paths))) for name, path in paths.items()}
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        cycle = " <- ".join(error.args[1])
        raise AssertionError(f"import cycle: {cycle}") from error
