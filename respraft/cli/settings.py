"""The arguments that configure a node: its file, and a flag for each key of the schema.

`server` and the commands that work on a node's data directory take the same ones.
"""

import argparse
import os
import shlex
import shutil
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn

from respraft.cli.output import warn
from respraft.cli.parser import STANDARD_STREAM, file_name
from respraft.cli.redis_conf import syntax
from respraft.cli.redis_conf.table import TABLE
from respraft.config import SECTIONS, Config, ConfigError, defaults
from respraft.config.environment import FILE_VARIABLE
from respraft.config.file import content_of, ignoring
from respraft.config.keys import BIND, KEYS, PORT, SHORT_FLAGS, Given, Key
from respraft.config.loader import load
from respraft.config.printing import explanations, size_with_unit
from respraft.config.suggestions import unknown_flag

SAME_AS_SERVER: Final = "Give it the same file, flags and environment variables as `respraft server`."

RULE: Final = (
    "Each key of the configuration file is also a flag and an environment variable: data_dir in [node] is "
    "--node-data-dir and RESPRAFT_NODE_DATA_DIR. A flag wins over a variable, and a variable over the file. "
    "Sizes and times may have a unit: 512mb, 5s."
)

_COMMON: Final = {
    "node.data_dir": ("DIR", f"directory for the data (default: {defaults.DATA_DIR})"),
    "client.requirepass": ("PASSWORD", "password of clients; without one, only this host is served"),
    "client.unixsocket": ("PATH", "also serve clients on this Unix socket"),
    "cluster.join": ("HOST:PORT", "join the cluster of the node that serves clients there"),
    "cluster.learner": ("yes|no", "join without a vote, as a standby does"),
    "cluster.members": (
        "1=HOST:PORT,...",
        "the first members of a cluster, with their addresses for clients",
    ),
    "node.id": ("ID", "which of these members this node is"),
    "node.group": ("N", "run a node of group N of a sharded cluster, with ports 10*(N-1) higher"),
    "cluster.secret_file": ("FILE", "the secret that nodes on different hosts need"),
}
"""The keys that `--help` explains."""

_EXAMPLES: Final = """\
examples:
  respraft server                                    one node on 127.0.0.1:6379
  respraft server redis.conf --appendonly yes        in place of redis-server
  respraft server --port 6380 --dir node-2 \\
      --join 127.0.0.1:6379                          add a node to its cluster
  respraft server --node-id 1 --cluster-members 1=HOST1,2=HOST2,3=HOST3 \\
      --cluster-secret-file FILE \\
      --client-requirepass-file FILE                 one of three hosts
"""

_COLUMN_WIDTH: Final = 39

_FILE_FLAGS: Final = ("--config", "-c")
_ETCD_FILE_FLAG: Final = "--config-file"


class Setting(argparse.Action):
    """Notes a value and its flag in `settings`. Its `const` is the value of a switch without one."""

    def __call__(
        self,
        _parser: argparse.ArgumentParser,
        arguments: argparse.Namespace,
        value: Any,
        flag: str | None = None,
    ) -> None:
        """See `argparse.Action`."""
        name = self.dest if self.dest in KEYS else self.option_strings[0]
        before = arguments.settings.get(name)
        if before is not None and name in ("cluster.members", "cluster.join"):
            value = f"{before.value},{value}"
        arguments.settings = {**arguments.settings, name: Given(value, str(flag))}
        arguments.last_flag = flag


class _File(argparse.Action):
    """Notes a file that is an argument of its own, and the flag before it."""

    def __call__(
        self,
        _parser: argparse.ArgumentParser,
        arguments: argparse.Namespace,
        path: Any,
        _flag: str | None = None,
    ) -> None:
        arguments.first_file, arguments.before_file = path, arguments.last_flag


class _Removed(argparse.Action):
    """A node must start with the command line of the release before, or its upgrade would stop it."""

    def __call__(self, *_: Any) -> None:
        warn(f"warning: {ignoring(*self.const)}")


class _Help(argparse.Action):
    def __call__(self, parser: argparse.ArgumentParser, *_: Any) -> NoReturn:
        print(f"{parser.format_help()}\n{_EXAMPLES}\n{_all_flags()}")
        parser.exit()


def add_to_server(parser: argparse.ArgumentParser) -> None:
    """Add the arguments, and a `--help` that explains the common ones and lists the others."""
    parser.add_argument("-h", "--help", action=_Help, nargs=0, help="show this help message and exit")
    _add(parser, explained=True)
    _add_first_file(parser)


def add_even_if_running(parser: argparse.ArgumentParser) -> None:
    """Add the flag of the tools that found a cluster (`bootstrap/running_cluster.py`)."""
    parser.add_argument(
        "--even-if-running",
        action="store_true",
        help="do not check whether the old cluster still runs. If it does, two clusters will accept writes",
    )


def add_to_tool(parser: argparse.ArgumentParser, *, first_file: bool = True) -> None:
    """Add the arguments to a command that works on the data directory of a node."""
    parser.description = f"{parser.description} {SAME_AS_SERVER}"
    _add(parser, explained=False)
    if first_file:
        _add_first_file(parser)


def _add_first_file(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(split_directives=partial(syntax.of_flags, takes_file=True))
    parser.add_argument(
        "first_file",
        action=_File,
        nargs="?",
        type=file_name,
        metavar="FILE",
        help="the same as --config FILE",
    )


def describe(parser: argparse.ArgumentParser, *, briefly: bool) -> None:
    """Give the flags that `--help` hides their explanations, for the manual page and for completion."""
    for action in parser._actions:
        if isinstance(action, Setting) and action.help == argparse.SUPPRESS:
            name = action.dest if action.dest in KEYS else "client.listen"
            text = explanations()[name].replace("`", "").replace("%", "%%")
            if briefly:
                action.help = text.partition(". ")[0]
            else:
                default = _default_of(KEYS[name])
                action.help = f"{text} Default: {default}." if default else text


def _default_of(key: Key) -> str:
    """Return the default of a key as the value of a flag; "" if it has none, or its explanation says it."""
    default = key.field.default
    if not isinstance(default, str | int) or str(key) == "cluster.init":
        return ""
    if isinstance(default, bool):
        return "yes" if default else "no"
    if isinstance(default, int) and default:
        size = size_with_unit(default).replace(" ", "").replace("iB", "b").lower() if key.is_size else ""
        return size or f"{default}{key.time_unit}"
    return shlex.quote(str(default)) if default != "" else ""


def configuration(arguments: argparse.Namespace, environment: Mapping[str, str] | None = None) -> Config:
    """Return the configuration that the arguments and the environment give. Raises ConfigError."""
    if arguments.config and arguments.first_file:
        raise ConfigError("--config and another argument both name a file; a node has only one")
    environment = os.environ if environment is None else environment
    path = arguments.config or arguments.first_file or environment.get(FILE_VARIABLE, "").strip()
    home = Path(os.path.expanduser(path)) if path else None  # noqa: PTH111 (It raises no error.)
    reads_stdin = arguments.reads_stdin or str(home) == STANDARD_STREAM
    home = None if str(home) == STANDARD_STREAM else home
    content = _content(home) if home else b""
    has_flags = bool(arguments.directives or arguments.settings)
    files = (
        [(str(home), content)] if home and syntax.is_redis_conf(home, content, may_be_empty=has_flags) else []
    )
    if reads_stdin:
        piped = _content(None)
        if not piped.strip() or (home and not files):
            raise ConfigError("`-` needs the lines of a redis.conf on stdin, and no TOML file beside it")
        files.append(("stdin", piped))
    if not (files or arguments.has_redis_flags):
        return load(home, environment, arguments.settings, content=content)
    from respraft.cli.redis_conf.translation import translated

    in_file = [each for file in files for each in syntax.of_file(*file)]
    is_included = not home and any(each.name == "include" for each in arguments.directives)
    redis = translated(in_file if files or is_included else None, arguments.directives)
    taken = {each.origin for each in arguments.directives}
    flags = {key: each for key, each in arguments.settings.items() if each.origin not in taken}
    return load(home, environment, flags, content=content, redis=redis)


def _content(path: Path | None) -> bytes:
    try:
        return content_of(path)
    except ConfigError as error:
        raise ConfigError(f"{path or 'stdin'}: {error}") from error


def check_arguments(arguments: argparse.Namespace, unknown: Sequence[str]) -> None:
    """Raise ConfigError for arguments that the parser has left. It shows no value: any may be a secret."""
    if STANDARD_STREAM in unknown:  # As for redis-server, stdin follows the file.
        arguments.reads_stdin, unknown = True, [word for word in unknown if word != STANDARD_STREAM]
    for word in unknown:
        if word.startswith("-"):
            flag = word.split()[0].partition("=")[0] if word.startswith("--") else word[:2]
            own = [name for name in arguments.own_flags() if name[1] == "-"]
            raise ConfigError(unknown_flag(flag, own, TABLE))
    file = arguments.first_file
    if arguments.before_file and file and str(file) != STANDARD_STREAM and not os.path.lexists(file):
        raise ConfigError(
            f"{arguments.before_file} takes one value, and the argument after that is no file. Put a value "
            "with spaces in quotes"
        )
    if unknown:
        raise ConfigError("there are too many arguments: give one file at most, and one value for each flag")


def _add(parser: argparse.ArgumentParser, *, explained: bool) -> None:
    def own_flags() -> Iterator[str]:
        return (name for each in parser._actions if each.dest not in KEYS for name in each.option_strings)

    def add(dest: str, *flags: str, metavar: str, text: str, **more: Any) -> None:
        shown = text if explained and text else argparse.SUPPRESS
        parser.add_argument(
            *flags, action=Setting, dest=dest, default=argparse.SUPPRESS, metavar=metavar, help=shown, **more
        )

    parser.set_defaults(settings={}, last_flag="", first_file=None, before_file="", own_flags=own_flags)
    parser.set_defaults(split_directives=syntax.of_flags, reads_stdin=False)
    parser.add_argument(
        *_FILE_FLAGS, type=file_name, metavar="FILE", help="the node's TOML file or redis.conf, if it has one"
    )
    parser.add_argument(_ETCD_FILE_FLAG, type=file_name, dest="config", help=argparse.SUPPRESS)
    parser.add_argument(
        "--cluster-group-wait-ms", action=_Removed, const=("cluster", "group_wait_ms"), help=argparse.SUPPRESS
    )
    ports = f"peers use PORT+{defaults.PEER_OFFSET}, and HTTP uses PORT+{defaults.HTTP_OFFSET}"
    add("port", PORT, metavar="PORT", text=f"port for clients (default: {defaults.CLIENT_PORT}); {ports}")
    add("bind", BIND, metavar="HOST", text=f"address for clients (default: {defaults.HOST})")
    for name in dict.fromkeys([*(name for name in _COMMON if name in KEYS), *KEYS]):
        key = KEYS[name]
        metavar, text = _COMMON.get(name, (_metavar(key), ""))
        switch = {"nargs": "?", "const": "yes"} if key.field.type is bool else {}
        if name in SHORT_FLAGS:
            add(name, *SHORT_FLAGS[name], metavar=metavar, text=text, **switch)
        add(name, key.flag, metavar=metavar, text="" if name in SHORT_FLAGS else text, **switch)


def _metavar(key: Key) -> str:
    if key.field.type is bool:
        return "yes|no"
    if key.field.type is int:
        return "SIZE" if key.is_size else "TIME" if key.time_unit else "N"
    if key.field.name.endswith(("listen", "advertise", "announce", "join")):
        return "HOST:PORT"
    return "PATH" if key.is_path else "TEXT"


def _all_flags() -> str:
    """Return all flags with their defaults, by section."""
    width = min(shutil.get_terminal_size().columns, 120) - 2
    columns = max(1, width // _COLUMN_WIDTH)
    lines = textwrap.wrap(f"{RULE} --example-config and `man respraft` explain each setting.", width)
    lines += ["", "all settings, with their defaults:"]
    for section in SECTIONS:
        keys = [key for key in KEYS.values() if key.section == section]
        cells = [f"  {key.flag} {_default_of(key) or _metavar(key)}".ljust(_COLUMN_WIDTH) for key in keys]
        lines += ["".join(cells[at : at + columns]).rstrip() for at in range(0, len(cells), columns)]
        lines.append("")
    return "\n".join(lines).rstrip()
