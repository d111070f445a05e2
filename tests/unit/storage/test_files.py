"""The table of a data directory's files is the only place with their names, and says what is set aside."""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from respraft.storage.files import CLUSTER, DATA, TABLE, File, files_with
from respraft.storage.rejoin import set_aside
from tests.project.test_structure import MODULES, SOURCE, name_of, tree_of

NAMES: Final = set(TABLE)


def text_of(node: ast.AST) -> str:
    """Return a string literal, with `*` for each field of an f-string."""
    if isinstance(node, ast.JoinedStr):
        return "".join(text_of(part) or "*" for part in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def spelled_names(tree: ast.AST) -> Iterator[str]:
    """Yield the table's names in some code. A plain word, such as "state", counts only as part of a path."""
    for node in ast.walk(tree):
        match node:
            case (
                ast.BinOp(op=ast.Div(), right=part)
                | ast.Call(func=ast.Attribute(attr="with_name" | "joinpath" | "glob"), args=[part, *_])
            ):
                yield from NAMES.intersection(text_of(part).split("/"))
            case _ if text_of(node) in NAMES and not text_of(node).isalpha():
                yield text_of(node)


@pytest.mark.parametrize(
    "code", ['home / "raft"', 'MARK = "log.mark"', 'path.with_name("lock")', 'f"skipped-{index}.txt"']
)
def test_a_spelled_name_is_found(code: str) -> None:
    assert any(spelled_names(ast.parse(code)))


def test_no_other_module_spells_a_name_of_the_table() -> None:
    others = [path for path in MODULES if path != SOURCE / "storage/files.py"]
    assert not {(name_of(path), name) for path in others for name in spelled_names(tree_of(path))}


def test_the_state_is_set_aside_before_the_log_and_the_mark_last() -> None:
    order = files_with(DATA)
    assert order.index(File.STATES) < order.index(File.LOG) < order.index(File.SUSPECTS)
    assert order[-2:] == [File.LOG_MARK, File.NEW_LOG_MARK]


@pytest.mark.parametrize("also", [[], files_with(CLUSTER)])
def test_only_the_files_with_the_trait_are_set_aside(also: list[str], tmp_path: Path) -> None:
    for file in TABLE:
        (tmp_path / file).touch()
    target = set_aside(tmp_path, also)
    assert target is not None
    assert {path.name for path in target.iterdir()} == {*files_with(DATA), *also}
