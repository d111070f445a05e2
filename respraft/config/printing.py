"""Write configurations as TOML: the example with every key and its explanation, and that of a node."""

import ast
import inspect
import itertools
import json
import textwrap
from functools import cache
from pathlib import Path
from typing import Any, Final

from respraft.config import schema
from respraft.config.keys import KEYS, Key
from respraft.config.schema import SECTIONS, TIMERS, Config, MemberConfig

_COMMENT_WIDTH: Final = 108

_EXAMPLES: Final = {
    "node.id": 1,
    "node.data_dir": "data/node-1",
    "client.listen": "127.0.0.1:7001",
    "peer.listen": "127.0.0.1:7101",
    "http.listen": "127.0.0.1:7201",
    "cluster.id": "demo",
    "cluster.members": tuple(
        MemberConfig(id=each, peer=f"127.0.0.1:710{each}", client=f"127.0.0.1:700{each}")
        for each in (1, 2, 3)
    ),
}
"""What stands in the example in place of a default."""

_FOLLOWING: Final = "peer.tls"
"""It follows another key unless it is set."""

_HEADER: Final = """\
# The configuration of a respraft node, with every key. Start the node with
#
#     respraft server FILE
#
# The ids, the directory and the addresses are those of node 1 in a cluster of three on one host. All other
# keys have their defaults. You can leave out every key. Each one is also a flag and an environment variable:
# data_dir in [node] is --node-data-dir and RESPRAFT_NODE_DATA_DIR.
#
# Sizes are in bytes and times in milliseconds, unless the name of a key has another unit. Or write a unit,
# in quotes: "512mb", "5s". respraft does not start with an unknown key or an impossible value.
#
# `respraft server --example-config` prints this file.
"""


@cache
def explanations() -> dict[str, str]:
    """Return the docstring of each key and section in one line. Python keeps none for an attribute."""
    classes = {
        each.name: each
        for each in ast.parse(inspect.getsource(schema)).body
        if isinstance(each, ast.ClassDef)
    }
    texts = {}
    for section, table in SECTIONS.items():
        definition = classes[table.__name__]
        texts[section] = ast.get_docstring(definition) or ""
        for pair in itertools.pairwise(definition.body):
            match pair:
                case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                    texts[f"{section}.{name}"] = text
    return {name: " ".join(text.split()) for name, text in texts.items()}


def example() -> str:
    """Return the text of conf/respraft.toml."""
    parts = [_HEADER]
    for section in SECTIONS:
        parts.append(f"\n{_comment(section)}[{section}]\n")
        for name, key in KEYS.items():
            if key.section == section:
                line = _line(key, _EXAMPLES.get(name, key.field.default))
                parts.append(f"\n{_comment(name)}{'# ' if name in (*TIMERS, _FOLLOWING) else ''}{line}")
    return "".join(parts)


def effective(config: Config) -> str:
    """Return a file that gives the same configuration, except for secrets that are not in files."""
    parts = []
    for section in SECTIONS:
        table = getattr(config, section)
        parts.append(f"\n[{section}]\n")
        for key in (key for key in KEYS.values() if key.section == section):
            name = key.field.name
            is_unset = str(key) == _FOLLOWING and not config.peer.tls
            if is_unset or (config.automatic_timers and str(key) in TIMERS):
                parts.append(f"# {_line(key, getattr(table, name))}")
            elif not key.is_secret:
                parts.append(_line(key, getattr(table, name)))
            elif getattr(table, name) and not getattr(table, f"{name}_file"):
                parts.append(f"# {name} is set, and not shown.\n")
    if config.redis.users is not None or config.redis.replicated:
        parts.append("\n# These have no keys. A cluster that has run with them keeps them:\n")
        parts += [f"# CONFIG SET {name} {value}\n" for name, value in config.redis.replicated.items()]
        parts += ["# The ACL users, which are not shown.\n"] if config.redis.users is not None else []
    if config.redis.disabled:
        parts.append("\n# These have no keys, and hold only while a member has them:\n")
        parts += [f'# --rename-command {name.decode()} ""\n' for name in sorted(config.redis.disabled)]
    return "".join(parts).lstrip()


def size_with_unit(count: int) -> str:
    """Return a size in the largest unit that divides it; "" if there is none."""
    for unit, shift in (("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if count and count % (1 << shift) == 0:
            return f"{count >> shift} {unit}"
    return ""


def _line(key: Key, value: Any) -> str:
    size = size_with_unit(value) if key.is_size else ""
    return f"{key.field.name} = {_toml(value)}{f'  # {size}' if size else ''}\n"


def _toml(value: Any) -> str:
    if isinstance(value, MemberConfig):
        return f"{{ id = {value.id}, peer = {_toml(value.peer)}, client = {_toml(value.client)} }}"
    if isinstance(value, tuple):
        return "[\n" + "".join(f"    {_toml(each)},\n" for each in value) + "]" if value else "[]"
    text = json.dumps(str(value) if isinstance(value, Path) else value, ensure_ascii=False)
    return text.replace("\x7f", "\\u007f")  # Otherwise JSON is the same as TOML.


def _comment(name: str) -> str:
    text = explanations()[name]
    return textwrap.fill(text, _COMMENT_WIDTH, initial_indent="# ", subsequent_indent="# ") + "\n"
