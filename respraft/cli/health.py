"""The health check of the image: `python -m respraft.cli.health` asks the container's node for /livez.
In a container that runs a proxy, it asks that. A node without an HTTP port gets a PING on its Unix socket.

A health check does not get the flags of the container's command, nor what an entry script exports. So this
one reads the settings as the node has: with the arguments, environment and directory of its process.
"""

import contextlib
import os
import socket
import ssl
import sys
from collections.abc import Iterable
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Final

from respraft.cli import processes, settings
from respraft.cli.parser import Parser
from respraft.cli.proxy import options as proxy_options
from respraft.config import REQUIRED, Config, ConfigError, parse_address
from respraft.exit_codes import EXIT_FAILED, EXIT_OK

ANSWER_S: Final = 30.0
"""How long the node may take. The timeout of the container engine usually comes first."""


def check(pids: Iterable[int]) -> int:
    """Check the first node or proxy among these processes. Return 0 or 1: Docker knows no other codes."""
    try:
        address, context = _address(pids)
        if isinstance(address, Path):
            return _ping(address)
        if not address:
            print("the proxy runs. It has no --http-listen at which to ask it")
            return EXIT_OK
        with contextlib.closing(_connection(address, context)) as connection:
            print(f"/livez at {address}: ", end="", flush=True)
            connection.request("GET", "/livez")
            response = connection.getresponse()
            print(response.read().decode(errors="replace").strip())
            return EXIT_OK if response.status == HTTPStatus.OK else EXIT_FAILED
    except (ConfigError, OSError, HTTPException) as error:
        print(error)
        return EXIT_FAILED


def _ping(path: Path) -> int:
    """Any reply shows that the node lives, also NOAUTH."""
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as replies:
        print(f"PING at {path}: ", end="", flush=True)
        connection.settimeout(ANSWER_S)
        connection.connect(str(path))
        connection.sendall(b"PING\r\n")
        reply = replies.readline().decode(errors="replace").strip()
    print(reply or "no reply")
    return EXIT_OK if reply else EXIT_FAILED


def _address(pids: Iterable[int]) -> tuple[str | Path, ssl.SSLContext | None]:
    for process, words in processes.serving(pids):
        try:
            environment = dict(each.partition("=")[::2] for each in processes.strings(process / "environ"))
            os.chdir(process / "cwd")
        except OSError:  # It has ended, or belongs to another user.
            continue
        parser = Parser(add_help=False, allow_abbrev=False)
        if words[0] == "proxy":
            proxy_options.add_parser(parser.add_subparsers())
            return parser.parse_args(words).http_listen or "", None
        settings.add_to_server(parser)
        config = settings.configuration(parser.parse_known_args(words[1:])[0], environment)
        return config.http.listen or Path(config.client.unixsocket), _context(config)
    raise ConfigError("this user runs no `respraft server` or `respraft proxy` in this container")


def _connection(address: str, context: ssl.SSLContext | None) -> HTTPConnection:
    host, port = parse_address(address)
    host = processes.LOOPBACK_OF.get(host, host)
    if context is None:
        return HTTPConnection(host, port, timeout=ANSWER_S)
    return HTTPSConnection(host, port, timeout=ANSWER_S, context=context)


def _context(config: Config) -> ssl.SSLContext | None:
    if config.http.tls != REQUIRED:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # The node is in this container, and gets no secret.
    if config.tls.verify_clients:
        context.load_cert_chain(config.tls.certificate_file, config.tls.key_file or None)
    return context


if __name__ == "__main__":
    sys.exit(check(processes.all_pids()))
