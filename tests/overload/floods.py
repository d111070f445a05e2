"""Ways to overload a node. Each flood is bounded in time, ends by itself and goes to loopback only.

A flood runs in a process of its own, so that it takes no time from the clients that measure. Connections stay
open until the flood is over: a server must bear them, not outlast them.
"""

import time
from collections.abc import Callable, Sequence
from typing import Final

from tests.overload import listeners
from tests.overload.senders import END, ENDED, KIB, MIB, Flood, command, connect, send_and_read, send_deaf


def _pipeline(piece: bytes, size: int) -> Callable[[int], None]:
    """Return a flood: one client sends `piece` again and again."""

    def run(port: int) -> None:
        send_and_read(port, piece * (size // len(piece)) + END, until=ENDED)

    return run


def _small_gets(port: int) -> None:
    piece = command(b"GET", b"k")
    send_deaf(port, 300, piece * (512 * KIB // len(piece)), hold_s=10.0)


def _large_value(port: int) -> None:
    send_and_read(port, command(b"SET", b"attack:large", b"x" * MIB) + END, until=ENDED)


def _unread_replies(port: int) -> None:
    send_deaf(port, 500, command(b"GET", b"attack:large") * 10, hold_s=5.0)


def _unfinished_requests(port: int) -> None:
    send_deaf(port, 100, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % (60 * MIB) + b"x" * (8 * MIB), hold_s=5.0)


def _long_delete(port: int) -> None:
    words = [b"DEL", *[b"key:%d" % number for number in range(1_000_000)]]
    send_and_read(port, command(*words) + END, until=ENDED)


def _client_lists(port: int) -> None:
    others = connect(port, 500)
    _pipeline(command(b"CLIENT", b"LIST"), 2000 * len(command(b"CLIENT", b"LIST")))(port)
    for other in others:
        other.close()


def _local_transactions(port: int) -> None:
    for commands in (command(b"COMMAND", b"DOCS") * 300, command(b"INFO", b"everything") * 3000):
        send_and_read(port, command(b"MULTI") + commands + command(b"EXEC") + END, until=ENDED)


def _appends(port: int) -> None:
    piece = command(b"APPEND", b"attack:growing", b"x" * (256 * KIB))
    send_and_read(port, piece * 120 + END, until=ENDED, seconds=60.0)


EXPIRING_KEYS: Final = 500_000
_LEAD_S: Final = 60.0


def _set_expiring(port: int) -> None:
    """Set keys that expire in the same second, some time from now."""
    deadline = b"%d" % int((time.time() + _LEAD_S) * 1000)
    _DEADLINE[0] = int(deadline) / 1000
    for start in range(0, EXPIRING_KEYS, 10_000):
        keys = (b"expiring:%d" % number for number in range(start, start + 10_000))
        data = b"".join(command(b"SET", key, b"value", b"PXAT", deadline) for key in keys)
        send_and_read(port, data + END, until=ENDED)


_DEADLINE: Final = [0.0]


def _wait_until_expired(port: int) -> None:
    time.sleep(max(0.0, _DEADLINE[0] - time.time()))
    (connection,) = connect(port)
    ending_s = time.monotonic() + 60.0
    while time.monotonic() < ending_s:
        connection.sendall(command(b"DBSIZE"))
        if int(connection.recv(100)[1:]) < 1000:
            break
        time.sleep(0.1)
    connection.close()


FLOODS: Final[Sequence[Flood]] = (
    Flood(
        name="gets",
        text="300 clients send 512 KB of small GETs each and never read",
        run=_small_gets,
        pause_s_max=2.0,
    ),
    Flood(
        name="unread",
        text="500 clients leave 10 MB of replies unread each",
        prepare=_large_value,
        run=_unread_replies,
        pause_s_max=2.0,
        memory_mib_max=450,
    ),
    Flood(
        name="unfinished",
        text="100 clients send 8 MB of a request that they never finish",
        run=_unfinished_requests,
        pause_s_max=2.0,
        memory_mib_max=450,
    ),
    Flood(name="delete", text="one DEL with a million keys", run=_long_delete, pause_s_max=0.5),
    Flood(name="empty", text="16 MB of *0", run=_pipeline(b"*0\r\n", 16 * MIB), pause_s_max=0.5),
    Flood(name="null", text="16 MB of *-1", run=_pipeline(b"*-1\r\n", 16 * MIB), pause_s_max=0.5),
    Flood(name="lines", text="16 MB of empty lines", run=_pipeline(b"\r\n", 16 * MIB), pause_s_max=0.5),
    Flood(
        name="spaces", text="16 MB of lines with one space", run=_pipeline(b" \n", 16 * MIB), pause_s_max=0.5
    ),
    Flood(
        name="nameless",
        text="16 MB of commands without a name",
        run=_pipeline(b"*1\r\n$0\r\n\r\n", 16 * MIB),
        pause_s_max=0.5,
    ),
    Flood(name="letters", text="16 MB of inline letters", run=_pipeline(b"a\n", 16 * MIB), pause_s_max=0.5),
    Flood(
        name="arity",
        text="16 MB of GET without a key",
        run=_pipeline(command(b"GET"), 16 * MIB),
        pause_s_max=0.5,
    ),
    Flood(name="pings", text="16 MB of PING", run=_pipeline(command(b"PING"), 16 * MIB), pause_s_max=0.5),
    Flood(
        name="infos",
        text="2,000 times INFO",
        run=_pipeline(command(b"INFO"), 2000 * len(command(b"INFO"))),
        pause_s_max=0.5,
    ),
    Flood(
        name="docs",
        text="200 times COMMAND DOCS",
        run=_pipeline(command(b"COMMAND", b"DOCS"), 200 * len(command(b"COMMAND", b"DOCS"))),
        pause_s_max=0.5,
    ),
    Flood(
        name="clients",
        text="2,000 times CLIENT LIST with 500 clients",
        run=_client_lists,
        pause_s_max=0.5,
    ),
    *listeners.FLOODS,
    Flood(
        name="local",
        text="transactions with 300 COMMAND DOCS and with 3,000 INFO",
        run=_local_transactions,
        pause_s_max=0.5,
    ),
    Flood(name="appends", text="120 APPENDs of 256 KB to one key", run=_appends, pause_s_max=0.2),
    Flood(
        name="expiry",
        text="500,000 keys expire in the same second",
        prepare=_set_expiring,
        run=_wait_until_expired,
        pause_s_max=0.5,
        p99_ms_max=20.0,
    ),
)


def prepare(name: str, port: int) -> None:
    """Do what comes before the flood of that name."""
    before = _BY_NAME[name].prepare
    if before is not None:
        before(port)


def run(name: str, port: int) -> None:
    """Run the flood of that name."""
    _BY_NAME[name].run(port)


_BY_NAME: Final = {flood.name: flood for flood in FLOODS}
