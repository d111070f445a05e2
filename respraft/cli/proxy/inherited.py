"""The listening sockets that a proxy gets from systemd (sd_listen_fds(3)).

systemd keeps them open between two proxies, so clients wait in the backlog instead of being refused. They are
shared: a proxy closes only its descriptors, and never shuts a socket down or removes its file.
"""

import contextlib
import ipaddress
import os
import socket
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from respraft.cli.proxy.options import ONLY_LOOPBACK
from respraft.config.conversion import whole_number
from respraft.config.values import ConfigError, address_of, is_loopback
from respraft.net.url import DEFAULT_HOST

_FIRST_DESCRIPTOR: Final = 3
_FAMILIES: Final = (socket.AF_INET, socket.AF_INET6, socket.AF_UNIX)
_ONLY_STREAMS: Final = "Use only ListenStream= in the socket unit, with a loopback address or a path"
_WITHOUT_SYSTEMD: Final = "If systemd does not run this proxy, unset LISTEN_FDS"


class Inherited:
    """Sockets that have passed the checks of `--bind`. There are none without socket activation."""

    def __init__(self) -> None:
        """Take the sockets. Do so before a file could get a missing one's number. Raises ConfigError."""
        numbers = range(_FIRST_DESCRIPTOR, _FIRST_DESCRIPTOR + _count())
        self.sockets: Sequence[socket.socket] = [_checked(number) for number in numbers]
        self.names = [_name(each) for each in self.sockets]
        self.addresses: list[tuple[str, int]] = [
            each.getsockname()[:2] for each in self.sockets if each.family != socket.AF_UNIX
        ]

    def has_address(self, host: str, port: int) -> bool:
        """Tell whether one of the sockets has this numeric address."""
        return (str(ipaddress.ip_address(host)), port) in self.addresses

    def has_file(self, path: Path, mode: int) -> bool:
        """Tell whether this is one of the sockets. Raises ConfigError if it allows more than `mode`."""
        for name in self.names:
            with contextlib.suppress(OSError):
                if path.samefile(name):
                    if mode and (actual := stat.S_IMODE(path.stat().st_mode)) & ~mode:
                        raise ConfigError(
                            f"systemd's socket {name} has the permissions {actual:o}, which allow more than "
                            f"--unixsocketperm. Set SocketMode=0{mode:o} and SocketGroup= in the socket unit"
                        )
                    return True
        return False


def _count() -> int:
    if whole_number(os.environ.get("LISTEN_PID")) != os.getpid():  # They are meant for an ancestor.
        return 0
    count = whole_number(os.environ.get("LISTEN_FDS", "0"))
    if count is None or count < 0:
        raise ConfigError(f"LISTEN_FDS is not a number of sockets. {_WITHOUT_SYSTEMD}")
    return count


def _checked(number: int) -> socket.socket:
    try:
        mode = os.fstat(number).st_mode
    except OSError:
        raise ConfigError(
            f"LISTEN_FDS counts descriptor {number}, which is closed. {_WITHOUT_SYSTEMD}"
        ) from None
    if not stat.S_ISSOCK(mode):
        raise ConfigError(f"systemd's descriptor {number} is not a socket. {_ONLY_STREAMS}")
    passed = socket.socket(fileno=number)
    is_stream = passed.type == socket.SOCK_STREAM and passed.proto != socket.IPPROTO_SCTP
    if not is_stream or passed.family not in _FAMILIES:
        raise ConfigError(
            f"systemd's descriptor {number} is not a TCP or Unix stream socket. {_ONLY_STREAMS}"
        )
    if passed.family != socket.AF_UNIX:
        _check_address(*passed.getsockname()[:2])
    if not passed.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        raise ConfigError(
            f"systemd's socket {_name(passed)} does not listen. Set Accept=no in the socket unit"
        )
    return passed


def _check_address(host: str, port: int) -> None:
    start = f"systemd's socket {address_of(host, port)}"
    remedy = f"Write ListenStream={DEFAULT_HOST}:{port} in the socket unit, and restart that unit"
    if not is_loopback(host):
        raise ConfigError(
            f"{start} is open to other hosts: it is not a loopback address. {remedy}. {ONLY_LOOPBACK}"
        )
    if getattr(ipaddress.ip_address(host), "ipv4_mapped", None):
        raise ConfigError(f"{start} has an IPv4-mapped address. {remedy}")


def _name(passed: socket.socket) -> str:
    place = passed.getsockname()
    if isinstance(place, bytes):  # An abstract Unix socket.
        return f"@{os.fsdecode(place[1:])}"
    return place if isinstance(place, str) else address_of(*place[:2])
