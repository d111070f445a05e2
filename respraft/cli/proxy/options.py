"""The arguments of `respraft proxy`. No error repeats a value, which may be a misplaced password."""

import argparse
import contextlib
from typing import Any, Final

from respraft.cli.connection_options import add_tls_options, add_tool_parser
from respraft.cli.parser import file_name
from respraft.config.conversion import size_with_unit, whole_number
from respraft.config.schema import socket_mode
from respraft.config.values import MIB, PORT_MAX, ConfigError, is_loopback, parse_address
from respraft.net.url import DEFAULT_HOST, DEFAULT_PORT
from respraft.proxy.environment import Limits

LOOPBACK: Final = (DEFAULT_HOST, "::1")
"""Drivers differ in which of them they take for localhost."""

ONLY_LOOPBACK: Final = (
    "A node without a password trusts its own host, and a proxy there would pass that trust on to the "
    "network. Run one proxy on each host or in each pod of the application"
)

DRAIN_S: Final = 8.0
"""Enough for a failover, and less than the 10 s after which Docker kills a container."""

SECONDS_MAX: Final = 3600
BUFFER_BYTES_MIN: Final = MIB


def add_parser(commands: Any) -> None:
    """Add the subcommand."""
    parser = add_tool_parser(
        commands,
        "proxy",
        help="give an application one address that survives node failures",
        usage="%(prog)s [options] ADDRESS [ADDRESS ...]",
        description="Run beside an application until SIGTERM, and look like one standalone Redis. When a "
        "node fails, connections continue on another one, and each command runs once. Clients log in as "
        "themselves. See docs/proxy.md.",
        allow_abbrev=False,
    )
    parser.add_argument(
        "addresses",
        nargs="+",
        metavar="ADDRESS",
        help="client address of a node: HOST:PORT, or rediss://HOST:PORT for TLS. The proxy learns the other "
        "members. Name several, so that it can start while one is down",
    )
    add = parser.add_argument_group(
        "listening", "The proxy serves the sockets that systemd passes to it. These options add to them."
    ).add_argument
    add(
        "--port",
        type=_port,
        help=f"port for clients, or 0 for none (default: {DEFAULT_PORT}; none with only --unixsocket, "
        "or with sockets from systemd)",
    )
    add("--bind", type=_loopback, metavar="HOST", help="a loopback address (default: 127.0.0.1 and ::1)")
    add("--unixsocket", type=file_name, metavar="PATH", help="Unix socket for clients")
    add(
        "--unixsocketperm",
        type=_permissions,
        default=0,
        metavar="MODE",
        help="permissions of that socket, such as 770 (default: as the umask says)",
    )
    add(
        "--http-listen",
        type=_http_address,
        metavar="HOST:PORT",
        help="address for /livez, /readyz and /metrics. A port alone is on 127.0.0.1 (default: none)",
    )
    _add_limits(parser)
    add_tls_options(parser.add_argument_group("TLS to the nodes").add_argument)


def _add_limits(parser: argparse.ArgumentParser) -> None:
    add, usual = parser.add_argument_group("limits").add_argument, Limits()
    add(
        "--timeout",
        type=_seconds,
        default=usual.timeout_s,
        metavar="SECONDS",
        help="close a connection that has waited this long for a node (default: %(default)g)",
    )
    add(
        "--drain-timeout",
        type=_seconds,
        default=DRAIN_S,
        metavar="SECONDS",
        help="after SIGTERM, wait this long for outstanding replies (default: %(default)g)",
    )
    add(
        "--max-clients",
        type=_count,
        default=usual.clients_max,
        metavar="N",
        help="maximum number of client connections (default: %(default)s)",
    )
    add(
        "--buffer-bytes-max",
        type=_size,
        default=usual.buffer_bytes_max,
        metavar="SIZE",
        help=f"memory for the buffers of all connections (default: {usual.buffer_bytes_max // MIB}mb)",
    )


def _port(text: str) -> int:
    port = whole_number(text)
    if port is None or not 0 <= port <= PORT_MAX:
        raise argparse.ArgumentTypeError(f"it must be a number between 1 and {PORT_MAX}, or 0 for no port")
    return port


def _loopback(text: str) -> tuple[str, ...]:
    host = text.removeprefix("[").removesuffix("]")
    if not is_loopback(host):
        raise argparse.ArgumentTypeError(
            f"it must be a loopback address without a port, such as 127.0.0.1. {ONLY_LOOPBACK}. Containers "
            "can share a network or a --unixsocket"
        )
    return LOOPBACK if host == "localhost" else (host,)


def _permissions(text: str) -> int:
    with contextlib.suppress(ConfigError, ValueError):
        if socket_mode(int(text)) == int(text, 8):
            return int(text, 8)
    raise argparse.ArgumentTypeError("it must be three octal digits from 600 to 777, such as 770")


def _http_address(text: str) -> str:
    address = f"{DEFAULT_HOST}:{text}" if text.isdigit() else text
    try:
        parse_address(address)
    except ConfigError:
        raise argparse.ArgumentTypeError("it must be a port, or host:port such as 0.0.0.0:6579") from None
    return address


def _seconds(text: str) -> float:
    with contextlib.suppress(ValueError):
        if 0 < (seconds := float(text.removesuffix("s"))) <= SECONDS_MAX:
            return seconds
    raise argparse.ArgumentTypeError(f"it must be a number of seconds above 0, and at most {SECONDS_MAX}")


def _count(text: str) -> int:
    count = whole_number(text)
    if count is None or count < 1:
        raise argparse.ArgumentTypeError("it must be a whole number, at least 1")
    return count


def _size(text: str) -> int:
    size = whole_number(text) or size_with_unit(text)
    if size is None or size < BUFFER_BYTES_MIN:
        raise argparse.ArgumentTypeError(
            f"it must be a number of bytes or a size such as 512mb, at least {BUFFER_BYTES_MIN // MIB}mb"
        )
    return size
