"""Write the files that are derived from the code, or from Redis: `make generate`.

    conf/respraft.toml                from the keys and texts in respraft/config*.py
    docs/commands.md                  from the definitions of the commands
    docs/respraft.1                   from the parser of the command line
    docs/monitoring.md, its alerts    from conf/alerts.yml
    docs/, the programs in them       from examples/ and respraft/
    respraft/engine/redis_commands.json  from redis-server 7.0 and valkey-server, if both are installed

`tests/project/test_generated.py` compares the files with what this module makes.
"""

import ast
import dataclasses
import inspect
import itertools
import json
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import yaml

from respraft import config as configuration
from respraft.engine.budget import COMMAND_BYTES_MAX, READ_WORK_MAX, TRANSACTION_WORK_MAX, WRITE_WORK_MAX
from respraft.engine.definition import Definition
from respraft.engine.documentation import PUBLISHED_PATH, group, summary, syntax
from respraft.engine.multi import COMMANDS_MAX
from respraft.keyspace.budget import TOUCHED_PER_HELD
from respraft.server.clients.blocking import KEYS_MAX
from respraft.server.clients.multi import ARGUMENTS_MAX, WATCHED_MAX
from respraft.server.clients.tracking import PREFIXES_MAX
from respraft.server.commands.table import COMMANDS
from respraft.server.pubsub.patterns import CHANNEL_BYTES_MAX
from tools.man_page import man_page
from tools.published import published_commands

PROJECT: Final = Path(__file__).parents[1]
CONFIG_PATH: Final = PROJECT / "conf/respraft.toml"
COMMANDS_PATH: Final = PROJECT / "docs/commands.md"
MAN_PAGE_PATH: Final = PROJECT / "docs/respraft.1"
ALERTS_PATH: Final = PROJECT / "conf/alerts.yml"
OPERATING_PATH: Final = PROJECT / "docs/monitoring.md"
GUIDES: Final = {
    PROJECT / "docs/library.md": (
        "examples/counter.py",
        "examples/leaderboard.py",
    ),
    PROJECT / "docs/retries.md": ("examples/payments.py",),
}
"""Documents, and the programs that they show."""

_COMMENT_WIDTH: Final = 108

_CODE: Final = re.compile(r"\b(?:[a-z]+\.[a-z_]+|respraft_\w+|RAFT\.[A-Z]+(?: [A-Z]+)?|SLOWLOG GET)\b")
"""Settings, metrics and commands in the description of an alert."""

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
# `make generate` writes this file. The texts are in respraft/config*.py.
"""


_COMMANDS_HEADER: Final = f"""\
# Commands

Replies, options and error texts are those of Redis 7.0. `COMMAND DOCS` says more about each command. Two
options are newer: `CLIENT KILL MAXAGE seconds`, and the id `+` in XREAD, which means the last entry of a
stream. XREAD does not take `+` in a transaction or a script that writes.
CLIENT LIST, KILL and UNBLOCK concern the clients of all nodes, and CLIENT PAUSE those of one node.
[retries.md](retries.md) explains RAFT.IF, RAFT.ONCE and RAFT.REVISION.

One command that writes can use up to {WRITE_WORK_MAX:,} elements, and one that reads up to
{READ_WORK_MAX:,}. A command that needs more is refused, and changes nothing. HGETALL, HKEYS, HVALS, LRANGE,
SMEMBERS, ZRANGE and its variants can return more elements, up to 256 MiB. But in a transaction, or after a
write in the same pipeline, they too can return only {READ_WORK_MAX:,} elements. CLUSTER COUNTKEYSINSLOT and
GETKEYSINSLOT look at all keys in portions, as SCAN does. They may miss keys that are created meanwhile.

All commands of a transaction share these limits, and so do all commands of a script. In both, a slow command
counts as more elements than it uses. A transaction can use {TRANSACTION_WORK_MAX:,} elements. So it can have
{COMMANDS_MAX:,} commands such as SET or HSET, but only 60,000 LPUSH, or 40,000 ZADD. It can have
{ARGUMENTS_MAX:,} arguments and 64 MiB in total.

A command, transaction or script can write {COMMAND_BYTES_MAX >> 20} MiB of elements, and its reply can be as
long. One command can keep as much in memory, and copy or search {TOUCHED_PER_HELD} times as much. If it needs
more, it is refused, and changes nothing.

A connection can have {WATCHED_MAX:,} keys under WATCH, and can wait for {KEYS_MAX:,} lists, sorted sets or
streams. Its subscriptions can take 64 MiB of memory. This is enough for 100,000 channels with short names. A
node accepts any number of patterns whose only special character is one `*`. The number of other patterns is
limited, because each message is compared with them. If they have special characters, they do not match a
channel of more than {CHANNEL_BYTES_MAX:,} bytes. In broadcast mode of CLIENT TRACKING, a connection can have
{PREFIXES_MAX} prefixes.

<!-- Made from the code by `make generate`. -->
"""


def config_file() -> str:
    """The text of conf/respraft.toml."""
    parts = [_HEADER]
    for section, table in configuration.SECTIONS.items():
        assert table.__doc__
        documentation = _attribute_documentation(table)
        parts.append(f"\n{_comment(table.__doc__)}[{section}]\n")
        for each in dataclasses.fields(table):
            value = _EXAMPLES.get(section, {}).get(each.name) or _value(each.name, each.default)
            parts.append(f"\n{_comment(documentation[each.name])}{each.name} = {value}\n")
    return "".join(parts)


def command_list() -> str:
    """The text of docs/commands.md."""
    parts = [_COMMANDS_HEADER]
    for name, commands in _groups():
        parts.append(f"\n## {name}\n\n")
        for command in commands:
            if command.function is not None:
                parts.append(_command_line(command))
            parts += [_command_line(each) for _, each in sorted(command.subcommands.items())]
    parts.append("\n## Refused\n\n")
    for refused, reason in sorted(COMMANDS.refused.items()):
        parts.append(f"- `{refused.decode().replace('|', ' ')}`: {reason}.\n")
    return "".join(parts)


def _groups() -> list[tuple[str, list[Definition]]]:
    """All commands by their group, both sorted by name."""
    commands = sorted(COMMANDS.commands, key=lambda command: (group(command), command.name))
    return [(name, list(members)) for name, members in itertools.groupby(commands, key=group)]


def _command_line(command: Definition) -> str:
    return f"- `{syntax(command)}`: {summary(command).rstrip('.')}.\n"


def guide(path: Path) -> str:
    """The text of a document with its programs as they are in the code."""
    text = path.read_text(encoding="utf-8")
    for name in GUIDES[path]:
        code = (PROJECT / name).read_text(encoding="utf-8")
        text = _between(text, f"<!-- {name} -->\n", f"<!-- /{name} -->\n", f"\n```python\n{code}```\n\n")
    return text


def operating_guide() -> str:
    """The text of docs/monitoring.md with the alerts as Prometheus shows them."""
    [rules] = yaml.safe_load(ALERTS_PATH.read_text(encoding="utf-8"))["groups"]
    rows = []
    for rule in rules["rules"]:
        advice = _CODE.sub(r"`\g<0>`", rule["annotations"]["description"])
        rows.append(f"| {rule['alert']} | {advice} |\n")
    text = OPERATING_PATH.read_text(encoding="utf-8")
    table = "".join(["\n| alert | what to do |\n| --- | --- |\n", *rows, "\n"])
    return _between(text, "<!-- conf/alerts.yml -->\n", "<!-- /conf/alerts.yml -->\n", table)


def _between(text: str, begin: str, end: str, content: str) -> str:
    before, begins, rest = text.partition(begin)
    _, ends, after = rest.partition(end)
    assert begins and ends, f"the text has lost the marks {begin.strip()} and {end.strip()}"
    return f"{before}{begin}{content}{end}{after}"


def _value(key: str, value: object) -> str:
    if isinstance(value, str):
        return json.dumps(value)  # The same in TOML.
    if isinstance(value, bool):
        return str(value).lower()
    assert isinstance(value, int), f"{key} needs an example in _EXAMPLES"
    for unit, size in (("MiB", configuration.MIB), ("KiB", configuration.KIB)):
        if "bytes" in key and value >= size and value % size == 0:
            return f"{value}  # {value // size} {unit}"
    return str(value)


def _attribute_documentation(table: type) -> dict[str, str]:
    """The text under each attribute of a class."""
    [definition] = ast.parse(inspect.getsource(table)).body
    assert isinstance(definition, ast.ClassDef)
    return dict(_documented(definition.body))


def _documented(body: list[ast.stmt]) -> Iterator[tuple[str, str]]:
    for statement, following in itertools.pairwise(body):
        match statement, following:
            case (
                ast.AnnAssign(target=ast.Name(id=name)),
                ast.Expr(value=ast.Constant(value=str(text))),
            ):
                yield name, text


def _comment(text: str) -> str:
    words = " ".join(text.split())
    return textwrap.fill(words, _COMMENT_WIDTH, initial_indent="# ", subsequent_indent="# ") + "\n"


def main() -> None:
    """Rewrite every derived text in place."""
    CONFIG_PATH.write_text(config_file(), encoding="utf-8")
    try:
        PUBLISHED_PATH.write_text(published_commands(), encoding="utf-8")
    except RuntimeError as error:
        print(f"kept {PUBLISHED_PATH.name}: {error}")
    COMMANDS_PATH.write_text(command_list(), encoding="utf-8")
    MAN_PAGE_PATH.write_text(man_page(), encoding="utf-8")
    for path in GUIDES:
        path.write_text(guide(path), encoding="utf-8")
    OPERATING_PATH.write_text(operating_guide(), encoding="utf-8")
    paths = (CONFIG_PATH, COMMANDS_PATH, MAN_PAGE_PATH, OPERATING_PATH, *GUIDES)
    print("wrote", *[path.name for path in paths])


if __name__ == "__main__":
    main()
