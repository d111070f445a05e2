"""The health check of the image: `python -m respraft.cli.health` asks the container's node for /livez.
In a container that runs a proxy, it asks that. A node without an HTTP port gets a PING on its Unix socket.

It runs every few seconds within the container's CPU limit, and to read the settings would cost more than an
idle node does. So the process says where to ask it, in a file in its memory (`publish`). That needs no
writable directory, and ends with the process.
"""

import contextlib
import os
import socket
import sys
from collections.abc import Iterable
from typing import Final, NamedTuple

from respraft.cli import processes
from respraft.exit_codes import EXIT_FAILED, EXIT_OK

ANSWER_S: Final = 30.0
"""How long the node may take. The timeout of the container engine usually comes first."""

_NAME: Final = "respraft-health"


class Target(NamedTuple):
    """Where to ask a process. Its paths may be relative to the directory of that process."""

    address: str = ""
    """Of the HTTP port."""
    unixsocket: str = ""
    tls: str = ""
    """Empty: the port needs no TLS."""
    certificate_file: str = ""
    """Empty: it needs no client certificate."""
    key_file: str = ""


def publish(target: Target) -> None:
    """Tell the check where to ask this process."""
    processes.publish(_NAME, target)


def check(pids: Iterable[int]) -> int:
    """Check the first node or proxy among these processes. Return 0 or 1: Docker knows no other codes."""
    try:
        target = _target(pids)
        if target.address:
            is_alive, text = _get(target)
        elif target.unixsocket:
            is_alive, text = _ping(target.unixsocket)
        else:
            is_alive, text = True, "the proxy runs. It has no --http-listen at which to ask it"
    except OSError as error:
        is_alive, text = False, str(error)
    print(text or "no reply")
    return EXIT_OK if is_alive else EXIT_FAILED


def _target(pids: Iterable[int]) -> Target:
    for process, words in processes.serving(pids):
        with contextlib.suppress(OSError):  # If it may not enter its directory, it has no file there.
            os.chdir(process / "cwd")
        try:
            fields = processes.published(process, _NAME)
        except OSError:  # It has ended, or belongs to another user.
            continue
        if not fields:
            raise OSError(f"`respraft {words[0]}` is still starting")
        return Target(*fields)
    raise OSError("this user runs no `respraft server` or `respraft proxy` in this container")


def _ping(path: str) -> tuple[bool, str]:
    """Any reply shows that the node lives, also NOAUTH."""
    print(f"PING at {path}: ", end="", flush=True)
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as replies:
        connection.settimeout(ANSWER_S)
        connection.connect(path)
        connection.sendall(b"PING\r\n")
        reply = replies.readline().decode(errors="replace").strip()
    return bool(reply), reply


def _get(target: Target) -> tuple[bool, str]:
    """`http.client` would import `ssl` and `email`."""
    print(f"/livez at {target.address}: ", end="", flush=True)
    host, _, port = target.address.rpartition(":")
    host = host.strip("[]")
    with (
        socket.create_connection((processes.LOOPBACK_OF.get(host, host), int(port)), ANSWER_S) as plain,
        _with_tls(plain, target) if target.tls else plain as connection,
        connection.makefile("rb") as response,
    ):
        connection.sendall(b"GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        head, _, body = response.read().partition(b"\r\n\r\n")
    return head.split()[1:2] == [b"200"], body.decode(errors="replace").strip()


def _with_tls(connection: socket.socket, target: Target) -> socket.socket:
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # The node is in this container, and gets no secret.
    if target.certificate_file:
        context.load_cert_chain(target.certificate_file, target.key_file or None)
    return context.wrap_socket(connection)


if __name__ == "__main__":
    sys.exit(check(processes.all_pids()))
