"""The `respraft` program: its parser, and the entry points of its subcommands.

This module parses the arguments and calls other modules. It imports them only for the command that needs
them, so that `--version` does not load RocksDB.

Exit codes:

    0   the command ended normally
    1   the command failed
    2   the arguments, the configuration, an address or the data directory is wrong; stderr says what to do
    3   an import has left something out, or `verify` could not read it; stdout lists it
    60  the node was stuck in a command, and its watchdog killed it
    70  internal error
    74  the disk failed
    75  the host does not have an address of the node, or its name does not resolve; a later start may work
"""

import argparse
import contextlib
import logging
import os
import re
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from respraft import signals
from respraft import version as build
from respraft.cli import docs, settings
from respraft.cli.consent import add_yes, confirm
from respraft.cli.data import commands as data
from respraft.cli.inspection import commands as inspection
from respraft.cli.member import options as member_options
from respraft.cli.output import Failed, printing, warn
from respraft.cli.parser import Parser, file_name
from respraft.cli.proxy import options as proxy_options
from respraft.cli.redis_conf.table import rule_of
from respraft.cli.shard import options as shard_options
from respraft.config import Config, ConfigError, parse_address
from respraft.config.keys import KEYS
from respraft.config.loader import naming_origins
from respraft.config.memory import fitted, host_bytes, shortage
from respraft.config.open_files import raise_limit, shares, with_room_for_clients
from respraft.config.printing import effective, example
from respraft.config.secrets import others_can_read
from respraft.exit_codes import EXIT_ADDRESS_MISSING, EXIT_FAILED, EXIT_STORAGE_FAILED, EXIT_WRONG
from respraft.logs import buffer_output, log_to_stderr
from respraft.net.certificates import certificates_of
from respraft.node.preflight import (
    AddressMissing,
    check_data_dir,
    check_listeners,
    exposures,
    foreign_addresses,
    http_exposure,
    socket_warning,
)
from respraft.shell import shell_words

DEFAULT_NODES: Final = 3
DEFAULT_PORT: Final = 7001
DEFAULT_DIRECTORY: Final = Path("data")

_TASKS: Final = {
    "run servers": ("server", "proxy", "cluster"),
    "inspect a cluster": ("status", "bigkeys", "bench"),
    "change a cluster": ("member", "shard"),
    "move data from and to Redis": ("import", "export", "adopt"),
    "back up and restore": ("backup", "backups", "verify", "find", "restore"),
    "recover from failures": ("repair", "recover", "skip", "reset-user"),
    "get help": ("docs", "completion"),
}
"""The sections of `respraft --help`, with their subcommands."""

_LOG: Final = logging.getLogger("respraft.cli")


class _Program(Parser):
    """The top-level parser. Its help groups the subcommands by task, for which argparse has no option."""

    def format_usage(self) -> str:
        return f"{super().format_usage()}`respraft --help` lists the commands.\n"

    def format_help(self) -> str:
        [commands] = [each for each in self._actions if isinstance(each, argparse._SubParsersAction)]
        summaries = {each.dest: each for each in commands._get_subactions()}
        sections = {task: [summaries[name] for name in names] for task, names in _TASKS.items()}
        formatter = self._get_formatter()
        formatter.add_usage(self.usage, self._actions, [])
        formatter.add_text(self.description)
        for title, actions in {**sections, "options": self._get_optional_actions()}.items():
            formatter.start_section(title)
            formatter.add_arguments(actions)
            formatter.end_section()
        formatter.add_text("`respraft COMMAND --help` explains a command and its options.")
        formatter.add_text(
            "`respraft docs` lists the manual, and shows the pages that messages cite. For example: "
            "`respraft docs docs/recovery.md`. To replace a Redis, begin with `respraft docs swap`."
        )
        return formatter.format_help()


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command, and return the exit code of the process."""
    try:
        arguments = _parsed(argv)
        with signals.released(_first_actions(arguments)):
            return _run(arguments)
    except ConfigError as error:
        print(f"respraft: {error}", file=sys.stderr)
        return EXIT_ADDRESS_MISSING if isinstance(error, AddressMissing) else EXIT_WRONG
    except KeyboardInterrupt:
        return EXIT_FAILED


def _first_actions(arguments: argparse.Namespace) -> dict[signal.Signals, object]:
    """Return what the signals do until the command sets its own handlers."""
    if threading.current_thread() is not threading.main_thread():
        return {}
    stops: dict[signal.Signals, object] = dict.fromkeys(signals.STOP_SIGNALS, signals.end_start)
    if arguments.command == "cluster":
        return stops | {signal.SIGHUP: signals.end_start}
    is_node = arguments.command == "server" and not (arguments.check or arguments.example_config)
    if is_node or arguments.command == "proxy":
        return stops | {signal.SIGHUP: signal.SIG_IGN}  # A start reads its files anyway.
    return {signal.SIGTERM: signals.end_tool} if os.getpid() == 1 else {}


def _run(arguments: argparse.Namespace) -> int:
    if arguments.command == "server":
        return _server(arguments)
    if arguments.command == "proxy":
        return _proxy(arguments)
    if arguments.command == "adopt":
        return _rescue(_adopt, arguments, ". Run this command again")
    if arguments.command == "repair":
        return _rescue(_repair, arguments, ". The repair is not complete. Run this command again")
    if arguments.command == "recover":
        return _rescue(_recover, arguments, "")
    if arguments.command == "skip":
        return _rescue(_skip, arguments, ". Run this command again")
    if arguments.command == "reset-user":
        return _rescue(_reset_user, arguments, ". Run this as root, or as the user of the node")
    if arguments.command == "completion":
        return _completion(arguments.shell)
    if arguments.command == "docs":
        return docs.run(arguments)
    if "look" in arguments:
        return inspection.run(arguments)
    if "run" in arguments:
        raise_limit()  # These tools open states.
        return data.run(arguments)
    return _cluster(arguments)


def _parsed(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = make_parser()
    first = "".join((sys.argv[1:] if argv is None else argv)[:1])
    if re.fullmatch(r"(.*/)?(redis|valkey)-server|.*\.conf", first) or (
        first.startswith("--") and rule_of(re.split(r"[=\s]", first[2:])[0])
    ):
        raise ConfigError(
            "write `server` in place of redis-server, before its file and flags. In a container: "
            "`command: server --port 6379 FLAGS`, or `command: server FILE`"
        )
    with printing():  # The help.
        arguments, unknown = parser.parse_known_args(argv)
    if "settings" in arguments:
        settings.check_arguments(arguments, unknown)
    elif unknown:
        return parser.parse_args(argv)
    return arguments


def make_parser() -> argparse.ArgumentParser:
    """Return the parser of the program. The manual page and the shells' completion are made from it."""
    parser: argparse.ArgumentParser = _Program(
        prog="respraft", description="A consensus server that speaks the Redis protocol."
    )
    parser.add_argument("--version", action="version", version=_version())
    commands: argparse._SubParsersAction[argparse.ArgumentParser] = parser.add_subparsers(
        dest="command", required=True, metavar="COMMAND", parser_class=Parser
    )

    _add_server_parser(commands)
    proxy_options.add_parser(commands)
    cluster = commands.add_parser(
        "cluster",
        help="run a cluster on this host, for tests",
        description="Run a cluster on this host until Ctrl-C. The data is kept for the next start. "
        "Node i serves clients on PORT+i-1, peers on PORT+100+i-1 and HTTP on PORT+200+i-1.",
    )
    cluster.add_argument(
        "--nodes", type=int, default=DEFAULT_NODES, metavar="N", help="1 to 7 (default: %(default)s)"
    )
    cluster.add_argument(
        "--groups",
        type=int,
        default=0,
        metavar="N",
        help="run a sharded cluster of N Raft groups, each with --nodes nodes. The ports of group g "
        "are 10*(g-1) higher, and its files are in DIR/group-g",
    )
    cluster.add_argument(
        "--port", type=int, default=DEFAULT_PORT, help="client port of node 1 (default: %(default)s)"
    )
    cluster.add_argument(
        "--dir",
        type=Path,
        default=DEFAULT_DIRECTORY,
        dest="directory",
        help="node i keeps its files in DIR/node-i (default: %(default)s)",
    )
    cluster.add_argument(
        "--with-proxy",
        action="store_true",
        help="also run `respraft proxy` on PORT+9, with HTTP on PORT+209. It is left out with --groups",
    )
    _add_rescue_parsers(commands)
    inspection.add_parsers(commands)
    member_options.add_parsers(commands)
    shard_options.add_parsers(commands)
    data.add_parsers(commands)
    docs.add_parser(commands)
    completion = commands.add_parser(
        "completion",
        help="print a shell completion script",
        description="Print a shell completion script. For bash, put this line into ~/.bashrc: "
        'eval "$(respraft completion bash)". For zsh, put the same line into ~/.zshrc, with zsh '
        "in place of bash. For fish, "
        "put this line into ~/.config/fish/config.fish: respraft completion fish | source",
    )
    completion.add_argument("shell", choices=("bash", "zsh", "fish"), help="the shell that you use")
    return parser


def _add_server_parser(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    server = commands.add_parser(
        "server",
        help="run one node",
        usage="%(prog)s [FILE] [flags]",
        description="Run one node until SIGTERM. Without arguments, it is a cluster of its own, which other "
        "nodes can join. At its first start, clients then wait for 1.5 s (--cluster-init-wait). Every write "
        "is durable.",
        add_help=False,
        allow_abbrev=False,
    )
    settings.add_to_server(server)
    server.add_argument(
        "--check",
        action="store_true",
        help="check the settings and their files, print them as TOML without secrets, and exit. Before a "
        "first start, also load the data of Redis into a temporary directory (TMPDIR, or /var/tmp)",
    )
    server.add_argument(
        "--example-config", action="store_true", help="print a TOML file that explains every key, and exit"
    )
    server.add_argument(
        "-v", "--version", action="version", version=_version(), help="show the version and exit"
    )


def _version() -> str:
    return f"respraft {build.VERSION} ({build.kind()}), Python {build.python()}"


def _add_rescue_parsers(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the commands that work on the data directory of a node."""
    adopt = commands.add_parser(
        "adopt",
        help="replace a node's data with the dump or the AOF in its directory",
        description="Load the files that Redis has written, or that you have put back, into a stopped node. "
        "Its own data is set aside, and it founds a new cluster.",
    )
    settings.add_to_tool(adopt)
    settings.add_even_if_running(adopt)
    adopt.add_argument(
        "--even-if-older",
        action="store_true",
        help="load the files even if nobody but the node has changed them",
    )
    add_yes(adopt, "the node's own data is set aside")
    repair = commands.add_parser(
        "repair",
        help="let a node that lost data join its cluster again",
        description="Move the data of a stopped node aside, and prepare its directory. At the next start, "
        "the node joins its cluster as a new member with the same addresses. This needs a majority of the "
        "other nodes.",
    )
    repair.add_argument(
        "--rejoin", action="store_true", required=True, help="required: the only kind of repair"
    )
    settings.add_to_tool(repair)
    repair.add_argument(
        "--contact",
        action="append",
        default=[],
        dest="contacts",
        metavar="HOST:PORT",
        help="client address of a member, in addition to those in the file; may be repeated",
    )
    repair.add_argument(
        "--even-if-whole", action="store_true", dest="insist", help="do it even if the data is not damaged"
    )
    add_yes(repair, "intact data is set aside")
    recover = commands.add_parser(
        "recover",
        help="rebuild a cluster from one node when the quorum is lost",
        description="Make a stopped node the only member of a new cluster with its data. Writes may be lost. "
        "The command says which, and asks first.",
    )
    settings.add_to_tool(recover)
    settings.add_even_if_running(recover)
    add_yes(recover, "writes may be lost")
    skip = commands.add_parser(
        "skip",
        help="drop a log entry that crashes or hangs every node",
        description="Drop the commands of one log entry on a stopped node. Run this on every member before "
        "you start any of them. The last line in the log of a node names index and term. The command lists "
        "what it drops, and asks first. You rarely need this, because restarted nodes normally get past the "
        "entry by themselves: see docs/recovery.md.",
    )
    settings.add_to_tool(skip)
    skip.add_argument("--index", type=int, required=True, metavar="N", help="the index of the entry")
    skip.add_argument("--term", type=int, required=True, metavar="N", help="the term of the entry")
    add_yes(skip, "the commands are dropped")
    reset = commands.add_parser(
        "reset-user",
        help="reset a user's password and permissions after a lockout",
        description="Give an ACL user all permissions and a new password, in the whole cluster. Run this on "
        "the host of one node, which may run or be stopped. No data and no other user changes.",
    )
    reset.add_argument("name", nargs="?", default="default", metavar="USER", help="(default: %(default)s)")
    settings.add_to_tool(reset, first_file=False)
    reset.add_argument(
        "--password-file",
        type=file_name,
        metavar="FILE",
        help="the new password (default: that of the configuration for the user default, else a random one)",
    )


def _completion(shell: str) -> int:
    from respraft.cli.completion import script

    text = script(make_parser(), shell)
    with printing():
        print(text)
    return 0


def _rescue(
    command: Callable[[Config, argparse.Namespace], int], arguments: argparse.Namespace, advice: str
) -> int:
    """Run a subcommand on the data directory of a stopped node. `advice` follows the text of a disk error."""
    from respraft.storage.interface import StartRefused, StorageFailed

    config = settings.configuration(arguments)
    for warning in config.warnings:
        print(f"respraft: warning: {warning}", file=sys.stderr)
    try:
        with naming_origins(config.origins, None):
            return command(config, arguments)
    except Failed as error:
        warn(str(error))
        return error.code
    except StartRefused as error:
        print(f"respraft: {error}", file=sys.stderr)
        return EXIT_WRONG
    except (StorageFailed, OSError) as error:
        print(f"respraft: {error}{advice}", file=sys.stderr)
        return EXIT_STORAGE_FAILED


def _adopt(config: Config, arguments: argparse.Namespace) -> int:
    from respraft.cli.node.adopt import adopt

    check_data_dir(config)
    raise_limit()
    log_to_stderr()
    older, running = arguments.even_if_older, arguments.even_if_running
    print(adopt(config, partial(confirm, arguments), even_if_older=older, even_if_running=running))
    return 0


def _repair(config: Config, arguments: argparse.Namespace) -> int:
    from respraft.cli.node.repair import rejoin

    for contact in arguments.contacts:
        parse_address(contact)
    check_data_dir(config)
    ask = partial(confirm, arguments)
    print(rejoin(config, contacts=arguments.contacts, insist=arguments.insist, confirm=ask))
    return 0


def _recover(config: Config, arguments: argparse.Namespace) -> int:
    from respraft.bootstrap.running_cluster import refuse_if_running
    from respraft.cli.node.recover import look, recover

    check_data_dir(config)
    survivor = look(config)
    if not arguments.even_if_running:
        refuse_if_running(
            [config], warn, survivor.members if survivor.is_at_home(config) else (), survivor.disk
        )
        if not survivor.is_at_home(config):
            warn("warning: the node had other addresses, so the members in its log were not asked")
    print(survivor.report())
    loss = "the writes that this node lacks will be lost"
    confirm(arguments, loss, "the name of the cluster", survivor.cluster_id)
    print(f"\n{recover(config)}")
    return 0


def _skip(config: Config, arguments: argparse.Namespace) -> int:
    from respraft.cli.node.skip import look, skip

    poison = look(config, arguments.index, arguments.term)
    if not poison.lines:
        print(f"Entry {arguments.index} has no commands on this node. There is nothing left to skip.")
        return 0
    print(poison.report())
    loss = f"the commands of entry {arguments.index} will be dropped"
    confirm(arguments, loss, "the index of the entry", str(arguments.index))
    print(f"\n{skip(config, arguments.index, arguments.term)}")
    return 0


def _reset_user(config: Config, arguments: argparse.Namespace) -> int:
    from respraft.cli.node.reset_user import reset_user

    return reset_user(config, arguments.name, arguments.password_file)


def _server(arguments: argparse.Namespace) -> int:
    if arguments.example_config:
        with printing():
            print(example(), end="")
        return 0
    if not arguments.check:
        from respraft.status.memory import limit_arenas

        limit_arenas()  # The first line starts a thread.
        buffer_output()
    config = settings.configuration(arguments)
    with naming_origins(config.origins, config.file):
        check_data_dir(config)
        certificates = certificates_of(config)
        _refuse_missing_dir(config)
        if config.implies_peer_tls:
            from respraft.node.trust import check_new_node

            check_new_node(config, certificates)
        if arguments.check:
            return _check(config, certificates.warnings() if certificates else [])
        check_listeners(config)
        log_to_stderr()
        for warning in _warnings(config):
            _LOG.warning("%s", warning)
        for note in _notes(config):
            _LOG.info("%s", note)
        _note_slow_python()
        _LOG.info("the data directory is %s", config.node.data_dir.absolute())
        from respraft.status.memory import collect_rarely

        collect_rarely()
        from respraft.cli.node.server import serve

        return serve(config)


def _refuse_missing_dir(config: Config) -> None:
    cluster = config.cluster
    is_alone = cluster.init or config.awaits_init or (len(cluster.members) == 1 and not cluster.join)
    if is_alone and config.redis.missing_dir == config.node.data_dir:
        raise ConfigError(
            f"dir is {config.node.data_dir}, which does not exist. Mount its volume, or create it to start "
            "without data. Nothing was changed"
        )


def _check(config: Config, of_certificates: list[str]) -> int:
    """Print the settings, and what a start would warn of. The node, or Redis, may be running."""
    host = host_bytes()
    raise_limit()
    _, few_files = with_room_for_clients(fitted(config, host), shares())
    warnings = [
        *_warnings(config),
        shortage(fitted(config, host), host),
        few_files,
        *foreign_addresses(config),
    ]
    for warning in filter(None, (*warnings, *of_certificates, socket_warning(config))):
        print(f"respraft: warning: {warning}", file=sys.stderr)
    for note in _notes(config):
        print(f"respraft: {note}", file=sys.stderr)
    with printing():
        print(effective(config), end="")
    from respraft.migration.redis_files import decide, is_first_start
    from respraft.migration.trial_start import check_addresses, try_load, unsaved

    source = decide(config).source
    if source or (config.redis.has_file and is_first_start(config)):
        check_addresses(config)
    if source:
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # The temporary files must go.
        logging.basicConfig(level=logging.INFO, format="respraft: %(message)s")
        try_load(config, source)
    if warning := unsaved(config, source):
        warn(f"warning: {warning}")
    if source:
        warn(f"the first start will load {source}")
    return 0


def _notes(config: Config) -> list[str]:
    idle = ", ".join(config.redis.idle)
    notes = http_exposure(config), idle and f"these directives need no action from you: {idle}"
    return [each for each in notes if each]


def _proxy(arguments: argparse.Namespace) -> int:
    from respraft.cli.proxy.process import serve

    buffer_output()
    return serve(arguments)


def _cluster(arguments: argparse.Namespace) -> int:
    from respraft.cli.node.cluster import LaunchPlan, run

    return run(
        LaunchPlan(
            nodes=arguments.nodes,
            port=arguments.port,
            directory=arguments.directory,
            groups=arguments.groups,
            with_proxy=arguments.with_proxy,
        )
    )


def _warnings(config: Config) -> list[str]:
    found = [*config.warnings, *exposures(config)]
    files = []
    for key, secret, file in (
        ("client.requirepass", config.client.requirepass, config.client.requirepass_file),
        ("cluster.secret", config.cluster.secret, config.cluster.secret_file),
    ):
        origin = config.origins.get(key, "")
        if file or (secret and origin != KEYS[key].variable and not origin.startswith("--")):
            files.append(Path(file or origin))
    for path in filter(others_can_read, dict.fromkeys(files)):
        found.append(
            f"every user of this host can read the password or secret in {path}. "
            f"Run `chmod 600 {shell_words(path.absolute())}`"
        )
    with contextlib.suppress(OSError):  # The start says what is wrong with the directory.
        if stray := min(config.node.data_dir.glob("*.backup"), default=None):
            found.append(f"a node does not load {stray}. To get its data, use `respraft restore`")
    from respraft.migration.redis_files import decide

    return found + decide(config).warnings


def _note_slow_python() -> None:
    if build.optimised() is False:
        _LOG.info(
            "this Python (%s) was built without profile-guided optimisation. This makes respraft about 17 %% "
            "slower. Use a Python that was built with --enable-optimizations, for example from Debian, "
            "Ubuntu, uv or the official Docker image",
            sys.executable,
        )
