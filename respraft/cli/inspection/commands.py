"""The subcommands that examine a running server: status, bigkeys and bench.

This module parses the arguments, and shows the result. Exit codes are those of `cli/main.py`.
"""

import argparse
import contextlib
from typing import Final

from respraft.cli.connection_options import add_address, add_tool
from respraft.cli.output import add_json, print_json, run_tool
from respraft.config.values import ConfigError

WATCH_S_MAX: Final = 3600

SECONDS: Final = 2.0
SECONDS_MAX: Final = 60
"""Seconds for each line of the table of `bench`. A longer time needs much memory for the latencies."""

CLIENTS: Final = 50
CLIENTS_MAX: Final = 1000

PREFIX: Final = "respraft-bench:"
"""How the keys of `bench` begin."""


def add_parsers(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the commands to the parser of `respraft`. Each one sets `look`."""
    status = add_tool(
        commands,
        "status",
        summary="show the whole cluster, what is wrong, and what to do",
        description="Ask each member of a cluster for its state, and say what is wrong and what to do. "
        "The exit code is 1 if something is wrong, otherwise 0.",
    )
    add_address(status)
    add_json(status)
    status.add_argument(
        "--watch",
        type=float,
        nargs="?",
        const=1.0,
        default=0.0,
        metavar="SECONDS",
        help="refresh until Ctrl-C, each second by default. With --json, print one line each time",
    )
    status.set_defaults(look=_status)

    bigkeys = add_tool(
        commands,
        "bigkeys",
        summary="show the largest keys, and count the keys of each type",
        description="Read all keys in small steps: those of all databases, unless the address or -n names "
        "one. If you press Ctrl-C, the command stops and shows what it has found so far. Sizes "
        "are those of MEMORY USAGE.",
    )
    add_address(bigkeys)
    add_json(bigkeys)
    bigkeys.set_defaults(look=_bigkeys)

    bench = add_tool(
        commands,
        "bench",
        summary="measure the speed of a few commands",
        description="Send SET, GET, INCR and HSET with one client and with many. Show throughput "
        "and latency. This command needs a processor core of its own, so run "
        "it on another host than the nodes. Otherwise its figures are too low. All its keys begin with a "
        "prefix. The command removes them at the end, also after Ctrl-C.",
    )
    add_address(bench)
    add_json(bench)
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


def run(arguments: argparse.Namespace) -> int:
    """Run the command that was parsed, and return the exit code of the process."""
    return run_tool(arguments.look, arguments)


def _status(arguments: argparse.Namespace) -> int:
    from respraft.cli.connect import servers_of
    from respraft.cli.inspection.status import show, watch
    from respraft.cli.survey import ServerStuck
    from respraft.net.client import ServerFailed, ServerRefused

    servers = servers_of(arguments)
    if not 0 <= arguments.watch <= WATCH_S_MAX:
        raise ConfigError(f"--watch is {arguments.watch:g}; it must be between 0 and {WATCH_S_MAX}")
    if arguments.watch:
        with contextlib.suppress(KeyboardInterrupt):
            watch(servers, arguments.watch, as_json=arguments.json)
        return 0
    try:
        return show(servers, as_json=arguments.json)
    except ServerRefused, ServerStuck:
        raise
    except ServerFailed as error:
        raise ServerFailed(f"{error}. Name another node of the cluster") from error


def _bigkeys(arguments: argparse.Namespace) -> int:
    from rich.console import Console

    from respraft.cli.connect import first_answer, servers_of, warn_of_other_groups
    from respraft.cli.inspection.bigkeys import Survey, document_of, tables
    from respraft.cli.progress import counted
    from respraft.net.client import Connection

    with first_answer(servers_of(arguments), Connection) as connection:
        warn_of_other_groups(connection)
        survey = Survey(connection)
        stopped = False
        with counted(f"Reading the keys of {connection.server.address}", survey.total) as advance:
            try:
                survey.run(advance)
            except KeyboardInterrupt:
                stopped = True
    if arguments.json:
        print_json(document_of(survey, complete=not stopped))
        return 0
    seen = "1 key" if survey.seen == 1 else f"{survey.seen:,} keys"
    print(f"{seen}{f' of {survey.total:,}, because you stopped this' if stopped else ''}\n")
    if survey.seen:
        Console(highlight=False).print(tables(survey))
    return 0


def _bench(arguments: argparse.Namespace) -> int:
    from rich.console import Console

    from respraft.cli.connect import reach, refuse_sharded, servers_of
    from respraft.cli.inspection.bench import cleaned, document_of, measure, spare_others, table_of, workloads
    from respraft.cli.progress import status

    if not 0 < arguments.seconds <= SECONDS_MAX:
        raise ConfigError(f"--seconds is {arguments.seconds:g}; it must be above 0 and at most {SECONDS_MAX}")
    if not 1 <= arguments.clients <= CLIENTS_MAX:
        raise ConfigError(f"--clients is {arguments.clients}; it must be between 1 and {CLIENTS_MAX}")
    if not arguments.prefix:
        raise ConfigError("--prefix is empty. Without a prefix, the command could remove your own keys")
    server = reach(servers_of(arguments))
    refuse_sharded(server, "Use `redis-benchmark --cluster`")
    if arguments.prefix != PREFIX:
        spare_others(server, arguments.prefix)
    measured = []
    stopped = False
    with cleaned(server, arguments.prefix), status("Connecting") as show:
        try:
            for load in workloads(arguments.clients):
                show(f"{load.command} with {load.clients} clients, {load.pipeline} commands at once")
                measured.append(
                    (load, measure(server, load, seconds=arguments.seconds, prefix=arguments.prefix))
                )
        except KeyboardInterrupt:
            stopped = True
    if arguments.json:
        print_json(document_of(measured, complete=not stopped))
        return 0
    if stopped:
        print("Stopped.")
    if measured:
        Console(highlight=False).print(table_of(measured))
    return 0
