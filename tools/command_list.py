"""The list in docs/commands.md, from the definitions of the commands."""

import itertools
from typing import Final

from respraft.engine.definition import Definition
from respraft.engine.documentation import group, published, summary, syntax
from respraft.server.commands.table import COMMANDS
from tools.markdown import link, table
from tools.published import OF_REDIS_8
from tools.source import find, one_line

_WEIGHED: Final = "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]"
_TRIMMING: Final = "<MAXLEN | MINID> [= | ~] threshold [LIMIT count]"
_POLICY: Final = "[KEEPREF | DELREF | ACKED]"

_SYNTAX: Final = {
    "bitfield": "BITFIELD key [GET encoding offset | SET encoding offset value | "
    "INCRBY encoding offset increment | OVERFLOW <WRAP | SAT | FAIL>] ...",
    "client|kill": "CLIENT KILL <ip:port | [ID client-id] [TYPE type] [USER username] [ADDR ip:port] "
    "[LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE seconds]>",
    "command|getkeys": "COMMAND GETKEYS command [arg ...]",
    "command|getkeysandflags": "COMMAND GETKEYSANDFLAGS command [arg ...]",
    "debug": "DEBUG ERROR text",
    "bitop": "BITOP <AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
    "hscan": "HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
    "replicaof": "REPLICAOF NO ONE",
    "set": "SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] "
    "[EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
    "slaveof": "SLAVEOF NO ONE",
    "xadd": f"XADD key [NOMKSTREAM] {_POLICY} [IDMP producer iid | IDMPAUTO producer] [{_TRIMMING}] <* | id> "
    "field value [field value ...]",
    "xreadgroup": "XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] "
    "[NOACK] STREAMS key [key ...] id [id ...]",
    "xtrim": f"XTRIM key {_TRIMMING} {_POLICY}",
    "zinter": f"ZINTER {_WEIGHED} [WITHSCORES]",
    "zinterstore": f"ZINTERSTORE destination {_WEIGHED}",
    "zrank": "ZRANK key member [WITHSCORE]",
    "zrevrank": "ZREVRANK key member [WITHSCORE]",
    "zscan": "ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]",
    "zunion": f"ZUNION {_WEIGHED} [WITHSCORES]",
    "zunionstore": f"ZUNIONSTORE destination {_WEIGHED}",
}
"""Where the arguments that Redis 7.0 publishes are unreadable, or not those that respraft takes."""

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
    text = summary(command).rstrip(".") + "."
    if group(command) == "raft":
        name, _, subcommand = command.name.decode().partition("|")
        return f"- {f'{link(name, _RAFT_PAGE)} {subcommand}'.rstrip()}: {text}\n"
    if command.differs:
        assert command.function is not None
        text = "**Differs.** " + one_line(find(command.function.__module__, command.function.__name__)[2])
    return f"- `{_SYNTAX.get(command.full_name) or syntax(command)}`{_release(command)}: {text}\n"


def _release(command: Definition) -> str:
    """Return the mark of a command that is newer than Redis 7.0. Valkey continues the versions of 7.2."""
    if command.documentation is not None:
        return ""
    major, minor, _ = map(int, published()[command.full_name]["docs"]["since"].split("."))
    server = "Valkey" if major > 7 and command.full_name not in OF_REDIS_8 else "Redis"
    return f" ({server} {major}.{minor})" if (major, minor) > (7, 0) else ""


def _refused() -> str:
    by_reason: dict[str, list[str]] = {}
    for name, reason in sorted(COMMANDS.refused.items()):
        by_reason.setdefault(reason, []).append(f"`{name.decode().replace('|', ' ')}`")
    rows = [(", ".join(names), f"{reason}.") for reason, names in by_reason.items()]
    return table(("commands", "the error says"), rows)
