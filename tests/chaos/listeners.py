"""Subscribers on all nodes, and publishers. All subscribers must get the same messages in one order.

A subscriber that loses its connection misses messages. What it gets on one connection must be a piece of the
one order, without a gap. So each message has the same next message everywhere.
"""

import itertools
from graphlib import CycleError, TopologicalSorter
from typing import Final

from tests.chaos.clients import RECONNECT_S, Client, Connection, Places, Record

CHANNEL: Final = b"news"
LAST: Final = 0
"""Not a number of a message: a subscriber that gets it ends."""


class News:
    """What subscribers got."""

    def __init__(self) -> None:
        self.numbers = itertools.count(1)
        self.pieces: list[list[int]] = []
        """The messages of each connection."""

    def check(self) -> list[str]:
        """Return what is wrong."""
        following: dict[int, int] = {}
        wrong = []
        for piece in self.pieces:
            if len(set(piece)) < len(piece):
                wrong.append("a subscriber got a message twice")
            for message, after in itertools.pairwise(piece):
                if following.setdefault(message, after) != after:
                    wrong.append(
                        f"behind message {message}, one subscriber got {following[message]}, another {after}"
                    )
        try:
            TopologicalSorter({message: [after] for message, after in following.items()}).prepare()
        except CycleError as error:
            wrong.append(f"subscribers got these messages in different orders: {error.args[1]}")
        return wrong


class Publisher(Client):
    """Publishes messages on all nodes."""

    def __init__(
        self, number: int, places: Places, record: Record, seed: int, think_s: float, news: News
    ) -> None:
        super().__init__(number, places, record, seed, think_s)
        self._news = news

    def _bundle(self, connection: Connection) -> None:
        command = (b"PUBLISH", CHANNEL, b"%d" % next(self._news.numbers))
        for reply in self._exchange(connection, [command]):
            self._executed(command, reply)


class Subscriber(Client):
    """Gets messages until `LAST` comes."""

    reply_s = 60.0

    def __init__(self, number: int, places: Places, record: Record, seed: int, news: News) -> None:
        super().__init__(number, places, record, seed, think_s=0.0)
        self._news = news

    def _bundle(self, connection: Connection) -> None:
        piece: list[int] = []
        self._news.pieces.append(piece)
        try:
            connection.send([(b"SUBSCRIBE", CHANNEL)])
            while not self._stopping.is_set():
                reply = connection.receive()
                if not isinstance(reply, list):  # The node refuses the subscription.
                    raise ConnectionError(reply)
                kind, _, text = reply
                if kind == b"message" and int(text) == LAST:
                    self.stop()
                elif kind == b"message":
                    piece.append(int(text))
        except OSError:  # A node that has missed messages, or is cut off, disconnects its subscribers.
            self._close()
            self._stopping.wait(RECONNECT_S)
