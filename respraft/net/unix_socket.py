"""The file of a Unix socket: a node replaces one that a dead process has left, and removes its own.

Unlike Redis, a node never removes another kind of file, nor a socket on which a process listens.
"""

import contextlib
import errno
import os
import socket
import stat
from pathlib import Path
from typing import Final

PATH_BYTES_MAX: Final = 107
"""The limit of Linux."""

UNKNOWN_ADDRESS: Final = "?:0"
"""Of a TCP client that has reset its connection before it was accepted, as in Redis. It looks like the
address of a Unix socket, but may be on any host."""

_NO_PORT: Final = ":0"


class SocketFile:
    """A Unix socket that is bound to a path, and does not listen yet."""

    def __init__(self, path: str, mode: int) -> None:
        """Create the file with the permissions `mode`; 0: as the umask says. Raises OSError."""
        self._path = Path(path).absolute()  # The program may change its directory.
        if is_stale(path):
            self._path.unlink(missing_ok=True)
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._status: os.stat_result | None = None
        try:
            self.socket.setblocking(False)
            self.socket.bind(path)
            self._status = self._path.lstat()
            if mode:
                self._path.chmod(mode)  # Nobody can connect before `listen`.
        except OSError:
            self.remove()
            self.socket.close()
            raise

    def remove(self) -> None:
        """Remove the file, unless another one has taken its place. Call it before the socket is closed."""
        own, self._status = self._status, None
        with contextlib.suppress(OSError):
            if own is not None and os.path.samestat(own, self._path.lstat()):
                self._path.unlink()


def is_stale(path: str) -> bool:
    """Return True for a socket on which nobody listens, and False if there is no file.

    Raises:
        OSError: A node cannot use this path.
    """
    if len(os.fsencode(path)) > PATH_BYTES_MAX:
        raise _error(errno.ENAMETOOLONG, path)
    try:
        mode = Path(path).lstat().st_mode
    except FileNotFoundError:
        return False
    if not stat.S_ISSOCK(mode):
        raise _error(errno.ENOTSOCK, path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        code = probe.connect_ex(path)
    if code in (errno.ECONNREFUSED, errno.ENOENT):
        return True
    # A full backlog, and a socket for datagrams, belong to a living process too.
    raise _error(errno.EADDRINUSE if code in (0, errno.EAGAIN, errno.EPROTOTYPE) else code, path)


def client_address(path: str) -> str:
    """Return both addresses of a connection to the socket at `path`, as Redis shows them."""
    return path + _NO_PORT


def path_in(address: str) -> str:
    """Return the path in the address of a client; "" if it uses TCP, which has no port 0."""
    has_path = address.endswith(_NO_PORT) and address != UNKNOWN_ADDRESS
    return address.removesuffix(_NO_PORT) if has_path else ""


def _error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)
