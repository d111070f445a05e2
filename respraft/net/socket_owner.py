"""Asks Linux which user owns the other end of a TCP connection within this host.

sock_diag(7) finds one socket at once. Where netlink is forbidden, the tables in /proc/net are searched.
Only a socket that a process holds counts: the kernel may show root for one that is closed or not accepted.
"""

import contextlib
import socket
import struct
from pathlib import Path
from typing import Any, Final, TypeAlias

End: TypeAlias = tuple[Any, ...]
"""What `getsockname` returns."""

_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_ANY: Final = 0xFFFFFFFF
_ESTABLISHED: Final = 1

_REQUEST: Final = struct.Struct("=IHH8x BB2xI 4s16s16s4xII")
"""nlmsghdr, and inet_diag_req_v2 with its inet_diag_sockid."""

_REPLY: Final = struct.Struct("=4xH10x xB2x 48x 12xII")
"""The type in nlmsghdr, and state, uid and inode in inet_diag_msg."""

_MAPPED: Final = bytes(10) + b"\xff\xff"
"""Begins an IPv4 address in an IPv6 socket."""


def user_at(other: End, own: End) -> int | None:
    """Return the uid of the socket at `other` that is connected to `own`. None: this host has none."""
    with contextlib.suppress(OSError, AttributeError, struct.error):
        return by_netlink(other, own)
    return by_proc(other, own)


def by_netlink(other: End, own: End) -> int | None:
    """Raises OSError or struct.error if the kernel finds no socket, or does not tell."""
    head = _REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, _family(own), socket.IPPROTO_TCP, _ANY
    ports = struct.pack("!HH", other[1], own[1])
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_REQUEST.pack(*head, ports, _packed(other), _packed(own), _ANY, _ANY))
        kind, state, uid, inode = _REPLY.unpack_from(kernel.recv(4096, socket.MSG_DONTWAIT))
    if kind != _SOCK_DIAG_BY_FAMILY:
        raise OSError("sock_diag has failed")
    return int(uid) if state == _ESTABLISHED and inode else None


def by_proc(other: End, own: End) -> int | None:
    tables = [("tcp", b""), ("tcp6", _MAPPED)] if _family(own) == socket.AF_INET else [("tcp6", b"")]
    for table, prefix in tables:
        sought = f" {_as_in_proc(prefix, other)} {_as_in_proc(prefix, own)} {_ESTABLISHED:02X} "
        with contextlib.suppress(OSError), Path("/proc/net", table).open(encoding="ascii") as lines:
            for words in (line.split() for line in lines if sought in line):
                return int(words[7]) if int(words[9]) else None
    return None


def _family(end: End) -> int:
    return socket.AF_INET6 if ":" in end[0] else socket.AF_INET


def _packed(end: End) -> bytes:
    return socket.inet_pton(_family(end), end[0].partition("%")[0])


def _as_in_proc(prefix: bytes, end: End) -> str:
    words = struct.iter_unpack("=I", prefix + _packed(end))
    return "".join(f"{word:08X}" for (word,) in words) + f":{end[1]:04X}"
