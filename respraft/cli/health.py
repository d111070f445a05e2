"""The health check of the image: `python -m respraft.cli.health` asks the container's node for /livez.

A health check does not get the flags of the container's command, nor what an entry script exports. So this
one reads the settings as the node has: with the arguments, environment and directory of its process.
"""

import contextlib
import os
import ssl
import sys
from collections.abc import Iterable
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Final

from respraft.cli import settings
from respraft.cli.parser import Parser
from respraft.config import REQUIRED, Config, ConfigError, parse_address
from respraft.exit_codes import EXIT_FAILED, EXIT_OK

ANSWER_S: Final = 30.0
"""How long the node may take. The timeout of the container engine usually comes first."""

_LOOPBACK: Final = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}


def check(pids: Iterable[int]) -> int:
    """Check the first node among these processes. Return 0 or 1: Docker knows no other codes."""
    try:
        config = _config_of_node(pids)
        with contextlib.closing(_connection(config)) as connection:
            print(f"/livez at {config.http.listen}: ", end="", flush=True)
            connection.request("GET", "/livez")
            response = connection.getresponse()
            print(response.read().decode(errors="replace").strip())
            return EXIT_OK if response.status == HTTPStatus.OK else EXIT_FAILED
    except (ConfigError, OSError, HTTPException) as error:
        print(error)
        return EXIT_FAILED


def _config_of_node(pids: Iterable[int]) -> Config:
    parser = Parser(add_help=False, allow_abbrev=False)
    settings.add_to_server(parser)
    for pid in pids:
        process = Path(f"/proc/{pid}")
        with contextlib.suppress(OSError):  # It has ended, or belongs to another user.
            flags = _server_flags(_strings(process / "cmdline"))
            if flags is not None and (process / "root").samefile("/"):  # Containers can share their pids.
                environment = dict(each.partition("=")[::2] for each in _strings(process / "environ"))
                os.chdir(process / "cwd")
                return settings.configuration(parser.parse_known_args(flags)[0], environment)
    raise ConfigError("this user runs no `respraft server` in this container")


def _server_flags(words: list[str]) -> list[str] | None:
    """Return what follows `python respraft server`. An init process has the same words, without Python."""
    for at in range(2, len(words)):
        if words[at] == "server" and Path(words[at - 1]).name == "respraft" and "python" in words[0]:
            return words[at + 1 :]
    return None


def _strings(path: Path) -> list[str]:
    return os.fsdecode(path.read_bytes()).split("\0")[:-1]


def _connection(config: Config) -> HTTPConnection:
    host, port = parse_address(config.http.listen)
    host = _LOOPBACK.get(host, host)
    if config.http.tls != REQUIRED:
        return HTTPConnection(host, port, timeout=ANSWER_S)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # The node is in this container, and gets no secret.
    if config.tls.verify_clients:
        context.load_cert_chain(config.tls.certificate_file, config.tls.key_file or None)
    return HTTPSConnection(host, port, timeout=ANSWER_S, context=context)


if __name__ == "__main__":
    sys.exit(check(sorted(int(each.name) for each in Path("/proc").glob("[0-9]*"))))
