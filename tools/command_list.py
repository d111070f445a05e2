"""The list in docs/commands.md, from the definitions of the commands."""

import itertools
from typing import Final

from respraft.engine.catalog.definition import Definition
from respraft.engine.catalog.documentation import docs_of, group, published
from respraft.server.commands.table import COMMANDS
from tools.command_syntax import syntax
from tools.markdown import link, table
from tools.published import OF_REDIS_8
from tools.source import find, one_line

_SYNTAX: Final = {
    "bitfield": "BITFIELD key [GET encoding offset | SET encoding offset value | "
    "INCRBY encoding offset increment | OVERFLOW <WRAP | SAT | FAIL>] ...",
    "client|kill": "CLIENT KILL <ip:port | [ID client-id] [TYPE type] [USER username] [ADDR ip:port] "
    "[LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE seconds]>",
    "debug": "DEBUG ERROR text",
    "replicaof": "REPLICAOF NO ONE",
    "slaveof": "SLAVEOF NO ONE",
}
"""Where the arguments that Redis publishes are unreadable, or not those that respraft takes."""

_RAFT_PAGE: Final = "raft-commands.md"


def command_list() -> str:
    """Return a table of contents, the commands of each group, and the refused commands."""
    # RAFT NODE is another spelling of RAFT.NODE.
    commands = [each for each in COMMANDS.commands if each.name != b"RAFT"]
    commands.sort(key=lambda command: (group(command), command.name))
    sections = {
        name: "".join(_line(each) for command in members for each in _runnable(command))
        for name, members in itertools.groupby(commands, key=group)
    }
    sections["Refused"] = _refused()
    contents = ", ".join(map(link, sections))
    return f"Groups: {contents}.\n" + "".join(f"\n## {name}\n\n{text}" for name, text in sections.items())


def _runnable(command: Definition) -> list[Definition]:
    subcommands = [each for name, each in sorted(command.subcommands.items()) if name != b"HELP"]
    return subcommands if command.function is None else [command, *subcommands]


def _line(command: Definition) -> str:
    text = docs_of(command)["summary"].rstrip(".") + "."
    if group(command) == "raft":
        name, _, subcommand = command.name.decode().partition("|")
        return f"- {f'{link(name, _RAFT_PAGE)} {subcommand}'.rstrip()}: {text}\n"
    if command.differs:
        assert command.function is not None
        text = "**Differs.** " + one_line(find(command.function.__module__, command.function.__name__)[2])
    return f"- `{_SYNTAX.get(command.full_name) or syntax(command)}`{_release(command)}: {text}\n"


def _release(command: Definition) -> str:
    """Return the mark of a command that is newer than Redis 7.4. Valkey has versions 8 and 9, too."""
    if command.documentation is not None:
        return ""
    major, minor, _ = map(int, published()[command.full_name]["docs"]["since"].split("."))
    server = "Valkey" if major > 7 and command.full_name not in OF_REDIS_8 else "Redis"
    return f" ({server} {major}.{minor})" if (major, minor) > (7, 4) else ""


def _refused() -> str:
    by_reason: dict[str, list[str]] = {}
    for name, reason in sorted(COMMANDS.refused.items()):
        by_reason.setdefault(reason, []).append(f"`{name.decode().replace('|', ' ')}`")
    rows = [(", ".join(names), f"{reason}.") for reason, names in by_reason.items()]
    return table(("commands", "the error says"), rows)
