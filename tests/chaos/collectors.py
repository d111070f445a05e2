"""Clients that use all data types.

Some add elements to collections, or take them (`tests/support/elements.py`). In the end, no element may be
lost or there twice. Others send commands of all kinds (`tests/simulation/all_types.py`). Nobody checks their
replies, but all nodes must have the same data afterwards.
"""

from typing import Final

import hiredis

from tests.chaos.clients import Client, Command, Connection, Places, Record
from tests.simulation import all_types
from tests.support.elements import Elements

PIPELINE_MAX: Final = 4


class Collector(Client):
    """Adds elements to collections of all types, and takes them."""

    def __init__(
        self, number: int, places: Places, record: Record, seed: int, think_s: float, elements: Elements
    ) -> None:
        super().__init__(number, places, record, seed, think_s)
        self._elements = elements

    def _bundle(self, connection: Connection) -> None:
        commands = [self._elements.draw(self._rng) for _ in range(self._rng.randint(1, PIPELINE_MAX))]
        answered = 0
        for reply in self._exchange(connection, commands):
            command = commands[answered]
            answered += 1
            executed = self._executed(command, reply)
            if executed:
                self._elements.acknowledged(command, reply)
            elif executed is False:
                self._elements.refused(command)
            else:
                self._elements.unknown(command)
        for command in commands[answered:]:
            self._elements.unknown(command)


class Scribbler(Client):
    """Sends commands of all kinds, which may fail."""

    def _bundle(self, connection: Connection) -> None:
        database = self._rng.choice(all_types.DATABASES)
        count = self._rng.randint(1, PIPELINE_MAX)
        commands: list[Command] = [all_types.draw_command(self._rng) for _ in range(count)]
        selection = (b"SELECT", b"%d" % database)
        for reply in self._exchange(connection, [selection, *commands], waits=True):
            if not isinstance(reply, hiredis.ReplyError):
                self._record.codes["ok"] += 1
            elif "internal error" in str(reply):
                self._record.anomalies.append(f"one of {commands}: {reply}")
