"""The commands that messages advise can be pasted."""

import ast
import re

from tests.project.test_structure import MODULES, name_of

PROGRAMS = re.compile(r"(respraft|chmod|chown|fuser|install|mkdir|mv|cp|rm|redis-cli|systemctl|--[a-z-]+) ")

HARMLESS = {"words[0]", "entry.index", "entry.term", "os.geteuid()", "DATA_DIR", "flag", "own"}
"""Numbers, and words that respraft chooses."""


def commands_in(text: ast.JoinedStr) -> list[str]:
    """Return what stands between backticks, with each value between NUL characters."""
    parts = [
        each.value if isinstance(each, ast.Constant) else f"\0{ast.unparse(each.value)}\0"
        for each in text.values
    ]
    return [each for each in "".join(parts).split("`")[1::2] if PROGRAMS.match(each)]


def test_each_value_in_an_advised_command_is_quoted():
    values = [
        (name_of(path), value)
        for path in MODULES
        if "`" in (source := path.read_text())
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.JoinedStr)
        for command in commands_in(node)
        for value in command.split("\0")[1::2]
    ]
    assert len(values) > 10
    assert [
        each for each in values if not each[1].startswith("shell_words(") and each[1] not in HARMLESS
    ] == []
