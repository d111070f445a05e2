"""Floods by clients that wait and listen: subscribers, workers, caches and RAFT.WATCH."""

import socket
import time
from collections.abc import Sequence
from typing import Final

from tests.overload.senders import (
    END,
    ENDED,
    HOLD_S,
    KIB,
    MIB,
    Flood,
    command,
    connect,
    send_and_read,
    send_deaf,
)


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


def _many_patterns_one_message(port: int) -> None:
    (subscriber,) = connect(port)
    subscriber.sendall(command(b"PSUBSCRIBE", *[b"a" * length + b"*" for length in range(900)]))
    subscriber.recv(MIB)
    send_and_read(port, command(b"PUBLISH", b"a" * 900, bytes(MIB)) * 10 + END, until=ENDED)
    subscriber.close()


def _slow_patterns(port: int) -> None:
    (subscriber,) = connect(port)
    subscriber.sendall(command(b"PSUBSCRIBE", *[b"*%b%d*" % (b"[ab]" * 500, digit) for digit in range(9)]))
    subscriber.recv(MIB)
    send_and_read(port, command(b"PUBLISH", b"a" * (4 * KIB), b"x") * 30 + END, until=ENDED)
    time.sleep(HOLD_S)
    subscriber.close()


def _waiting_for_copies(port: int) -> None:
    send_deaf(port, 5000, command(b"WAIT", b"3", b"0"))


def _long_keys(port: int) -> None:
    """Fill the history of RAFT.WATCH, and the table for client-side caches."""
    send_and_read(port, command(b"RAFT.WATCH", b"none") + command(b"PING", b"all"), until=b"all\r\n")
    keys = [b"%d" % number + bytes(256 * KIB) for number in range(1500)]
    writes = [command(b"SET", key, b"x") + command(b"DEL", key) + command(b"GET", key) for key in keys]
    send_and_read(port, b"CLIENT TRACKING ON\r\n" + b"".join(writes) + END, until=ENDED)


FLOODS: Final[Sequence[Flood]] = (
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
        memory_mib_max=450,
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
        name="copies",
        text="one client has 900 patterns that match messages of 1 MB",
        run=_many_patterns_one_message,
        pause_s_max=0.5,
        memory_mib_max=450,
    ),
    Flood(name="slow", text="30 messages, and the slowest patterns", run=_slow_patterns, pause_s_max=0.5),
    Flood(
        name="wait",
        text="5,000 clients wait for more nodes than there are",
        run=_waiting_for_copies,
        pause_s_max=0.5,
    ),
    Flood(
        name="history",
        text="1,500 keys of 256 KB go into the history of RAFT.WATCH and into a cache",
        run=_long_keys,
        pause_s_max=0.5,
        memory_mib_max=600,
    ),
)
