"""The subcommands that examine a running server: status, bigkeys and bench.

This module parses the arguments, shows the result, and turns errors into one line. Exit codes are those of
`main.py`.
"""

import argparse
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_WRONG

if TYPE_CHECKING:
    from respraft.net.client import Server


WATCH_S_MAX: Final = 3600

SECONDS: Final = 2.0
SECONDS_MAX: Final = 60
"""Seconds for each line of the table of `bench`. A longer time needs much memory for the latencies."""

CLIENTS: Final = 50
CLIENTS_MAX: Final = 1000

PREFIX: Final = "respraft-bench:"
"""How the keys of `bench` begin."""


def add_parsers(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add the commands to the parser of `respraft`. Each one sets `look`."""
    status = commands.add_parser(
        "status",
        help="show the whole cluster, what is wrong, and what to do",
        description="Ask each member of a cluster for its state, and say what is wrong and what to do. "
        "The exit code is 1 if something is wrong, otherwise 0.",
    )
    add_server(status)
    status.add_argument(
        "--watch",
        type=float,
        nargs="?",
        const=1.0,
        default=0.0,
        metavar="SECONDS",
        help="refresh until Ctrl-C, each second by default",
    )
    status.set_defaults(look=_status)

    bigkeys = commands.add_parser(
        "bigkeys",
        help="show the largest keys, and how many keys there are of each type",
        description="Read all keys of all databases, in small steps. If you press Ctrl-C, the command ends "
        "and shows what it has found so far. Sizes are those of MEMORY USAGE.",
    )
    add_server(bigkeys)
    bigkeys.set_defaults(look=_bigkeys)

    bench = commands.add_parser(
        "bench",
        help="measure the speed of a few commands",
        description="Send SET, GET, INCR and HSET with one client and with many. Show throughput "
        "and latency. This command needs a processor core of its own, so run "
        "it on another host than the nodes. Otherwise its figures are too low. All its keys begin with a "
        "prefix. The command removes them at the end, also after Ctrl-C.",
    )
    add_server(bench)
    bench.add_argument(
        "--seconds",
        type=float,
        default=SECONDS,
        help=f"time for each line of the table, at most {SECONDS_MAX} (default: %(default)s)",
    )
    bench.add_argument(
        "--clients",
        type=int,
        default=CLIENTS,
        metavar="N",
        help="number of clients (default: %(default)s). Each command is also measured with one client",
    )
    bench.add_argument("--prefix", default=PREFIX, help="prefix of the keys (default: %(default)s)")
    bench.set_defaults(look=_bench)


def add_server(parser: argparse.ArgumentParser, alternative: str = "") -> None:
    """Add the arguments that name a server."""
    parser.add_argument(
        "server",
        metavar="HOST:PORT",
        help=f"client address of a node (rediss://HOST:PORT for TLS){alternative}",
    )
    parser.add_argument("--user", default="", metavar="NAME", help="name of a Redis user (default: default)")
    parser.add_argument(
        "--password-file",
        type=Path,
        metavar="FILE",
        help="file that contains only the password. Or set the environment variable REDISCLI_AUTH",
    )


def run(arguments: argparse.Namespace) -> int:
    """Run the command that was parsed, and return the exit code of the process."""
    from respraft.net.client import ServerFailed, ServerRefused, parse_server

    look: Callable[[Server, argparse.Namespace], int] = arguments.look
    server = parse_server(arguments.server, user=arguments.user, password_file=arguments.password_file)
    try:
        return look(server, arguments)
    except ServerFailed as error:
        print(f"respraft: {error}", file=sys.stderr)
        return EXIT_WRONG if isinstance(error, ServerRefused) else EXIT_FAILED
    except KeyboardInterrupt:
        return EXIT_FAILED


def _status(server: "Server", arguments: argparse.Namespace) -> int:
    from respraft.cli.status import show
    from respraft.net.client import ServerFailed, ServerRefused

    if not 0 <= arguments.watch <= WATCH_S_MAX:
        raise ConfigError(f"--watch is {arguments.watch:g}; it must be between 0 and {WATCH_S_MAX}")
    try:
        return show(server, watch_s=arguments.watch)
    except ServerRefused:
        raise
    except ServerFailed as error:
        raise ServerFailed(f"{error}. Name another node of the cluster") from error
    except KeyboardInterrupt:
        return 0


def _bigkeys(server: "Server", _arguments: argparse.Namespace) -> int:
    from rich.console import Console

    from respraft.cli.bigkeys import Survey, tables
    from respraft.cli.progress import counted
    from respraft.net.client import Connection

    with Connection(server) as connection:
        survey = Survey(connection)
        stopped = False
        with counted(f"Reading the keys of {server.address}", survey.total) as advance:
            try:
                survey.run(advance)
            except KeyboardInterrupt:
                stopped = True
    print(f"{survey.seen:,} keys{f' of {survey.total:,}, because you stopped this' if stopped else ''}\n")
    if survey.seen:
        Console(highlight=False).print(tables(survey))
    return 0


def _bench(server: "Server", arguments: argparse.Namespace) -> int:
    from rich.console import Console

    from respraft.cli.bench import cleaned, measure, spare_others, table_of, workloads
    from respraft.cli.progress import status

    if not 0 < arguments.seconds <= SECONDS_MAX:
        raise ConfigError(f"--seconds is {arguments.seconds:g}; it must be above 0 and at most {SECONDS_MAX}")
    if not 1 <= arguments.clients <= CLIENTS_MAX:
        raise ConfigError(f"--clients is {arguments.clients}; it must be between 1 and {CLIENTS_MAX}")
    if not arguments.prefix:
        raise ConfigError("--prefix is empty. Without a prefix, the command could remove your own keys")
    if arguments.prefix != PREFIX:
        spare_others(server, arguments.prefix)
    measured = []
    with cleaned(server, arguments.prefix), status("Connecting") as show:
        try:
            for load in workloads(arguments.clients):
                show(f"{load.command} with {load.clients} clients, {load.pipeline} commands at once")
                measured.append(
                    (load, measure(server, load, seconds=arguments.seconds, prefix=arguments.prefix))
                )
        except KeyboardInterrupt:
            print("Stopped.")
    if measured:
        Console(highlight=False).print(table_of(measured))
    return 0
