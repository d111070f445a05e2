"""The kernel's record of who owns the other end of a connection."""

import os
import socket

import pytest

from respraft.net.socket_owner import by_proc, user_at

both_ways = pytest.mark.parametrize("find", [user_at, by_proc])


@both_ways
@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_each_end_has_its_user_until_it_is_closed(find, host: str) -> None:
    user = os.geteuid() or 4711
    with socket.create_server(("127.0.0.1", 0)) as server, _socket(host) as near:
        os.fchown(near.fileno(), user, -1)
        near.connect((host, server.getsockname()[1]))
        with server.accept()[0] as far:
            ends = far.getpeername(), far.getsockname()
            assert (find(*ends), find(*reversed(ends))) == (user, os.geteuid())
            near.close()
            assert find(*ends) is None


@both_ways
def test_a_listener_is_not_the_end_of_a_connection(find) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert find(server.getsockname(), ("127.0.0.1", 1)) is None


def _socket(host: str) -> socket.socket:
    try:
        return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    except OSError:
        pytest.skip("needs IPv6")
