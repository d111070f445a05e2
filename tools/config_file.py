"""conf/respraft.toml: every key with its default and its docstring."""

import ast
import dataclasses
import json
import textwrap
from typing import Final

from respraft.config import KIB, SECTIONS
from tools.markdown import size
from tools.source import find, members, one_line

_COMMENT_WIDTH: Final = 108

# What stands in the example where a key has no default.
_EXAMPLES: Final = {
    "node": {"id": "1", "data_dir": '"data/node-1"'},
    "client": {"listen": '"127.0.0.1:7001"'},
    "peer": {"listen": '"127.0.0.1:7101"'},
    "http": {"listen": '"127.0.0.1:7201"'},
    "cluster": {
        "id": '"demo"',
        "members": """[
    { id = 1, peer = "127.0.0.1:7101", client = "127.0.0.1:7001" },
    { id = 2, peer = "127.0.0.1:7102", client = "127.0.0.1:7002" },
    { id = 3, peer = "127.0.0.1:7103", client = "127.0.0.1:7003" },
]""",
    },
}

_HEADER: Final = """\
# The configuration of one respraft node: every key with its default. Start the node with
#
#     respraft server --config conf/respraft.toml
#
# Sizes are in bytes and times in milliseconds, unless the name of a key has another unit. You can leave out
# every key that has a default. respraft does not start with an unknown key or an impossible value; the error
# says what is possible.
#
# `make generate` writes this file. The texts are in respraft/config/schema.py.
"""


def config_file() -> str:
    """Return the text of the file."""
    parts = [_HEADER]
    for section, table in SECTIONS.items():
        _, definition, docstring = find(table.__module__, table.__name__)
        assert isinstance(definition, ast.ClassDef)
        texts = {name: text for name, _, text in members(definition.body) if text}
        parts.append(f"\n{_comment(docstring)}[{section}]\n")
        for each in dataclasses.fields(table):
            value = _EXAMPLES.get(section, {}).get(each.name) or _value(each.name, each.default)
            parts.append(f"\n{_comment(texts[each.name])}{each.name} = {value}\n")
    return "".join(parts)


def _value(key: str, value: object) -> str:
    assert isinstance(value, str | int | tuple), f"{key} needs an example in _EXAMPLES"
    if "bytes" in key and isinstance(value, int) and value and value % KIB == 0:
        return f"{value}  # {size(value)}"
    return json.dumps(value)  # The same in TOML.


def _comment(text: str) -> str:
    return textwrap.fill(one_line(text), _COMMENT_WIDTH, initial_indent="# ", subsequent_indent="# ") + "\n"
