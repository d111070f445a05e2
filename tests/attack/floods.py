"""What greedy clients do. Each flood is bounded in time, ends by itself and goes to loopback only.

A flood runs in a process of its own, so that it takes no time from the clients that measure. Connections stay
open until the flood is over: a server must bear them, not outlast them.
"""

import resource
import selectors
import socket
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from tests.process.ports import LOOPBACK

KIB: Final = 1 << 10
MIB: Final = 1 << 20

FLOOD_S: Final = 15.0
"""A flood that the server has not taken by then is given up."""
HOLD_S: Final = 2.0
"""How long clients that read nothing stay connected after they have sent everything."""
RECEIVE_BYTES: Final = 64 * KIB
"""Replies that nobody reads are to fill the memory of the server, and not the kernel's, which all share."""
_CONNECT_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Flood:
    """One attack."""

    name: str
    text: str
    """What one side does."""
    run: Callable[[int], None]
    """Attack the server at this port."""
    prepare: Callable[[int], None] | None = None
    """Runs before, while nobody measures."""
    pause_s_max: float
    """The longest that another client may wait for a reply."""
    p99_ms_max: float = 0.0
    """The 99th percentile of what other clients wait; 0: no limit."""
    memory_mib_max: int = 0
    """Memory of one node; 0: no limit."""


def command(*words: bytes) -> bytes:
    """Return a command as a client library writes it."""
    return b"*%d\r\n%b" % (len(words), b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words))


def connect(port: int, count: int = 1) -> list[socket.socket]:
    """Return connections to a server."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 8192)), hard))
    return [_connect(port) for _ in range(count)]


def _connect(port: int) -> socket.socket:
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BYTES)
    connection.settimeout(_CONNECT_TIMEOUT_S)
    connection.connect((LOOPBACK, port))
    return connection


def send_deaf(port: int, clients: int, data: bytes, *, hold_s: float = HOLD_S) -> None:
    """Have many clients send `data` at the same time, and read nothing."""
    connections = connect(port, clients)
    selector = selectors.DefaultSelector()
    left = {connection: memoryview(data) for connection in connections}
    for connection in connections:
        connection.setblocking(False)
        selector.register(connection, selectors.EVENT_WRITE)
    ending_s = time.monotonic() + FLOOD_S
    while left and time.monotonic() < ending_s:
        for key, _ in selector.select(0.1):
            connection = key.fileobj  # type: ignore[assignment]
            try:
                left[connection] = left[connection][connection.send(left[connection]) :]
            except BlockingIOError:
                continue
            except OSError:  # The server has closed it, as it may.
                left[connection] = memoryview(b"")
            if not left[connection]:
                selector.unregister(connection)
                del left[connection]
    time.sleep(hold_s)
    for connection in connections:
        connection.close()


def send_and_read(port: int, data: bytes, *, until: bytes = b"", seconds: float = FLOOD_S) -> bool:
    """Have one client send `data` and read all replies; tell whether one came that ends in `until`."""
    (connection,) = connect(port)
    connection.setblocking(False)
    left = memoryview(data)
    last = b""
    selector = selectors.DefaultSelector()
    selector.register(connection, selectors.EVENT_READ | selectors.EVENT_WRITE)
    ending_s = time.monotonic() + seconds
    while time.monotonic() < ending_s and not (until and last.endswith(until)):
        for _, events in selector.select(0.1):
            try:
                if events & selectors.EVENT_READ:
                    received = connection.recv(MIB)
                    if not received:
                        return False
                    last = (last + received)[-len(until) :] if until else b""
                elif left:
                    left = left[connection.send(left) :]
                    if not left:
                        selector.modify(connection, selectors.EVENT_READ)
            except BlockingIOError:
                continue
            except OSError:
                return False
    connection.close()
    return last.endswith(until)


END: Final = command(b"ECHO", b"the last one")
ENDED: Final = b"the last one\r\n"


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


def _channels(port: int) -> None:
    names = [b"channel:%d" % number for number in range(100_000)]
    data = b"".join(command(b"SUBSCRIBE", *names[start : start + 100]) for start in range(0, 100_000, 100))
    send_and_read(port, data + command(b"PING"), until=b"pong\r\n$0\r\n\r\n")


def _leave(port: int) -> None:
    """End many subscriptions with one command."""
    (subscriber,) = connect(port)
    for _ in range(3):
        for start in range(0, 90_000, 1000):
            names = [b"channel:%d" % number for number in range(start, start + 1000)]
            subscriber.sendall(command(b"SUBSCRIBE", *names) + command(b"PING", b"all"))
            _read_until(subscriber, b"all\r\n")
        subscriber.sendall(command(b"UNSUBSCRIBE") + command(b"ECHO", b"all"))
        _read_until(subscriber, b"all\r\n")
    subscriber.close()


def _read_until(connection: socket.socket, end: bytes) -> None:
    received = b""
    while not received.endswith(end):
        received = received[-len(end) :] + connection.recv(MIB)


def _looks(port: int) -> None:
    """Ask for all channels while there are many."""
    subscribers = connect(port, 3)
    for place, subscriber in enumerate(subscribers):
        for start in range(0, 90_000, 1000):
            names = [b"channel:%d:%d" % (place, number) for number in range(start, start + 1000)]
            subscriber.sendall(command(b"SUBSCRIBE", *names) + command(b"PING", b"all"))
            _read_until(subscriber, b"all\r\n")
    look = command(b"INFO") + command(b"PUBSUB", b"CHANNELS") + command(b"PUBSUB", b"CHANNELS", b"*:7*7")
    send_and_read(port, look * 20 + END, until=ENDED)
    for subscriber in subscribers:
        subscriber.close()


def _patterns(port: int) -> None:
    (subscriber,) = connect(port)
    for start in range(0, 3_000, 1000):
        subscriber.sendall(command(b"PSUBSCRIBE", *[b"news:*%d*" % n for n in range(start, start + 1000)]))
        subscriber.recv(MIB)
    publish = b"".join([command(b"PUBLISH", b"news:%d" % number, b"x") for number in range(5_000)])
    send_and_read(port, publish + END, until=ENDED)
    subscriber.close()


def _deaf_subscriber(port: int) -> None:
    subscribers = connect(port, 20)
    for subscriber in subscribers:
        subscriber.sendall(command(b"SUBSCRIBE", b"attack"))
    publish = command(b"PUBLISH", b"attack", b"x" * (64 * KIB))
    send_and_read(port, publish * 1000 + END, until=ENDED)
    for subscriber in subscribers:
        subscriber.close()


def _blocked_clients(port: int) -> None:
    clients = connect(port, 5000)
    for client in clients:
        client.sendall(command(b"BLPOP", b"attack:queue", b"0"))
    push = command(b"RPUSH", b"attack:queue", *[b"%d" % number for number in range(50)])
    send_and_read(port, push * 100 + END, until=ENDED)
    for client in clients:
        assert client.recv(100).startswith(b"*2"), "each client gets an element"
        client.close()


def _stream_readers(port: int) -> None:
    _wait_for_stream(port, b"XREAD BLOCK 0 STREAMS attack:stream 0")


def _stream_consumers(port: int) -> None:
    _wait_for_stream(port, b"XREADGROUP GROUP group me COUNT 1 BLOCK 0 STREAMS attack:stream >", entries=5000)


def _wait_for_stream(port: int, wait: bytes, entries: int = 1) -> None:
    create = b"DEL attack:stream\r\nXGROUP CREATE attack:stream group $ MKSTREAM\r\n"
    send_and_read(port, create + END, until=ENDED)
    clients = connect(port, 5000)
    for client in clients:
        client.sendall(command(*wait.split()))
    time.sleep(HOLD_S)
    send_and_read(port, command(b"XADD", b"attack:stream", b"*", b"job", b"x") * entries + END, until=ENDED)
    for client in clients:
        assert client.recv(200).startswith(b"*1"), "each client gets an entry"
        client.close()


def _watchers(port: int) -> None:
    _changes_for(port, command(b"RAFT.WATCH", b"attack:*"))


def _caches(port: int) -> None:
    _changes_for(port, command(b"HELLO", b"3") + command(b"CLIENT", b"TRACKING", b"ON", b"BCAST"))


def _changes_for(port: int, listen: bytes) -> None:
    """Have many clients ask for changes of keys, and change keys."""
    clients = connect(port, 2000)
    for client in clients:
        client.sendall(listen)
    sets = b"".join([command(b"SET", b"attack:%d" % number, b"x") for number in range(20_000)])
    send_and_read(port, sets + END, until=ENDED)
    time.sleep(HOLD_S)
    for client in clients:
        client.close()


def _waiting_for_many_keys(port: int) -> None:
    clients = connect(port, 50)
    for place, client in enumerate(clients):
        client.sendall(command(b"BLPOP", *[b"attack:%d:%d" % (place, key) for key in range(9_000)], b"0"))
    time.sleep(HOLD_S)
    for client in clients:
        client.close()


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
    Flood(
        name="channels",
        text="one client subscribes to 100,000 channels",
        run=_channels,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(
        name="leave",
        text="one client ends 90,000 subscriptions with one command, three times",
        run=_leave,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(
        name="looks",
        text="20 times INFO and PUBSUB CHANNELS with 270,000 channels",
        run=_looks,
        pause_s_max=0.5,
        memory_mib_max=600,
    ),
    Flood(
        name="patterns",
        text="5,000 messages, and 3,000 patterns that may match each of them",
        run=_patterns,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(
        name="deaf",
        text="20 subscribers read none of 64 MB of messages",
        run=_deaf_subscriber,
        pause_s_max=0.5,
        memory_mib_max=1200,
    ),
    Flood(
        name="blocked",
        text="5,000 clients wait for one list, and each gets an element",
        run=_blocked_clients,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(
        name="readers",
        text="5,000 clients wait for one stream, and all get one entry",
        run=_stream_readers,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(
        name="consumers",
        text="5,000 clients of one group wait for a stream, and each gets an entry",
        run=_stream_consumers,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(
        name="waiting",
        text="50 clients wait for 9,000 lists each",
        run=_waiting_for_many_keys,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(
        name="watchers",
        text="2,000 clients watch 20,000 changes, and read nothing",
        run=_watchers,
        pause_s_max=0.5,
        memory_mib_max=600,
    ),
    Flood(
        name="caches",
        text="2,000 clients cache all keys, and 20,000 keys change",
        run=_caches,
        pause_s_max=0.5,
        memory_mib_max=600,
    ),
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
