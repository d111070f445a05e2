"""Links that lose packets. Unlike `proxy.py`, this works below TCP, which then retransmits and times out.

The run moves into a network namespace of its own, which ends with its last process. So no rule reaches the
host. All nodes are on the loopback of this namespace. Each has its own group id, by which a rule knows who
has dialled a connection.
"""

import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from tests.integration.cluster import NodeProcess

GROUPS_FROM: Final = 50_000
"""Node n has this group id plus n."""

_CLONE_NEWNET: Final = 0x4000_0000

ALL: Final = ""
LARGE: Final = "-m length --length 1400:65535"
"""As on a path whose MTU is too small, and that drops ICMP."""


def some(share: float) -> str:
    """Return the match for a random share of the packets."""
    return f"-m statistic --mode random --probability {share}"


class Unavailable(Exception):
    """This host cannot drop packets. The text says why."""


class Firewall:
    def __init__(self) -> None:
        """Move this thread, and the threads and processes that it starts, into a new namespace.

        Raises:
            Unavailable: The loopback works as usual.
        """
        if missing := [program for program in ("ip", "iptables") if shutil.which(program) is None]:
            raise Unavailable(f"{' and '.join(missing)} not found. `make tools` installs both")
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET):
            raise Unavailable(f"no network namespace: {os.strerror(ctypes.get_errno())}. That needs root")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        self._marked: set[int] = set()
        try:
            self.mark(0)
            with _dropping(f"-m connmark --mark {GROUPS_FROM} {LARGE} {some(0.5)}"):
                pass
        except subprocess.CalledProcessError as error:
            raise Unavailable(f"iptables fails: {error.stderr.strip()}") from error

    def mark(self, number: int) -> int:
        """Mark the connections that a node dials from now on. Return the group id that it must have."""
        group = GROUPS_FROM + number
        if group not in self._marked:
            self._marked.add(group)
            dials = f"-p tcp --syn -m owner --gid-owner {group}"
            _iptables(f"-t mangle -A OUTPUT {dials} -j CONNMARK --set-mark {group}")
        return group

    @contextmanager
    def dropping(self, pairs: Iterable[tuple[NodeProcess, NodeProcess]], match: str) -> Iterator[None]:
        """Drop the matching packets from the first node of each pair to the second, whichever has dialled."""
        with ExitStack() as stack:
            for source, target in pairs:
                for side, listener, dialer in (("--dport", target, source), ("--sport", source, target)):
                    port = listener.advertised_port or listener.peer_port
                    stack.enter_context(_dropping(f"{side} {port} -m connmark --mark {dialer.group} {match}"))
            yield

    @contextmanager
    def dropping_clients(self, node: NodeProcess) -> Iterator[None]:
        """Drop all packets between a node and its clients."""
        with _dropping(f"--dport {node.client_port}"), _dropping(f"--sport {node.client_port}"):
            yield


@contextmanager
def _dropping(match: str) -> Iterator[None]:
    """Drop packets when they arrive. At their departure, TCP would be told."""
    _iptables(f"-A INPUT -p tcp {match} -j DROP")
    try:
        yield
    finally:
        _iptables(f"-D INPUT -p tcp {match} -j DROP")


def _iptables(arguments: str) -> None:
    subprocess.run(["iptables", "--wait", *arguments.split()], check=True, capture_output=True, text=True)
