"""RAFT.EVENTS: the last events that this node has logged.

A node logs one line for each thing that its operator should know: who leads, who the members are, snapshots,
refused nodes, little space on the disk, failed backups. These lines are the events, so no code reports an
event twice. Lines about single clients, the HTTP port and scripts are not events.
"""

import logging
from collections import Counter
from datetime import UTC, datetime
from typing import Annotated, Final

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from respraft.logs import printable
from respraft.raft.message import Count, TimeMs

EVENTS_MAX: Final = 100

TEXT_CHARACTERS_MAX: Final = 1000
"""Longer texts are cut, so that the events take little memory."""

LEVEL_CHARACTERS_MAX: Final = 20
SOURCE_CHARACTERS_MAX: Final = 100

REPEAT_MS: Final = 5 * 60 * 1000
"""A line that is repeated within this time belongs to the same event. A lasting problem is logged each
minute."""

_NAME: Final = "respraft"
_LEFT_OUT: Final = ("clients", "http", "scripts")


class Event(msgspec.Struct, frozen=True):
    """One or more similar lines of the log, with the text of the last one."""

    time_ms: TimeMs
    """Unix time of the last one."""
    level: Annotated[str, Meta(max_length=LEVEL_CHARACTERS_MAX)]
    """INFO, WARNING, ERROR or CRITICAL."""
    source: Annotated[str, Meta(max_length=SOURCE_CHARACTERS_MAX)]
    """The part of respraft that has logged it."""
    text: Annotated[str, Meta(max_length=TEXT_CHARACTERS_MAX)]
    count: Count
    """How often it was logged."""
    since_ms: TimeMs
    """Unix time of the first one."""

    def __str__(self) -> str:
        """Return it as a line of text."""
        repeated = f" ({self.count} times since {_time(self.since_ms)})" if self.count > 1 else ""
        return f"{_time(self.time_ms)} {self.level} {self.text}{repeated}"


class EventLog(logging.Handler):
    """Keeps the last events. If there are too many, it removes the oldest event of the source that has the
    most events. So a flood of lines from one source, for example the peer port, does not displace all
    others."""

    def __init__(self) -> None:
        """Begin without events. `begin` lets it get them."""
        super().__init__(logging.INFO)
        self._events: list[tuple[str, Event]] = []  # What each one is about, and the event. Oldest first.

    def begin(self) -> None:
        """Get everything that respraft logs in this process."""
        logging.getLogger(_NAME).addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        """Threads may log, and the caller holds the lock."""
        source = record.name.removeprefix(f"{_NAME}.")
        if source in _LEFT_OUT:
            return
        try:
            text = printable(record.getMessage()[:TEXT_CHARACTERS_MAX])[:TEXT_CHARACTERS_MAX]
        except Exception:
            self.handleError(record)
            return
        # Lines that remind of one problem may differ, for example in how long it lasts.
        about = getattr(record, "about", text)
        time_ms = int(record.created * 1000)
        self._events.append((about, Event(time_ms, record.levelname, source, text, 1, time_ms)))
        alike = [
            n for n, (subject, event) in enumerate(self._events) if (subject, event.source) == (about, source)
        ]
        if events_max := getattr(record, "events_max", 0):  # See `logs.repeatable`.
            if len(alike) > events_max:
                self._merge(alike[0], alike[1])
        elif len(alike) > 1 and time_ms - self._events[alike[-2]][1].time_ms <= REPEAT_MS:
            self._merge(alike[-2], alike[-1])
        if len(self._events) > EVENTS_MAX:
            [(most, _)] = Counter(event.source for _, event in self._events).most_common(1)
            del self._events[[event.source for _, event in self._events].index(most)]

    def _merge(self, older: int, newer: int) -> None:
        """Remove the event at one position, and count it in the event at a later one."""
        about, kept = self._events[newer]
        _, gone = self._events[older]
        self._events[newer] = about, replace(kept, count=kept.count + gone.count, since_ms=gone.since_ms)
        del self._events[older]

    def last(self, count: int = EVENTS_MAX) -> list[Event]:
        """Return the last `count` events, the newest one at the end."""
        self.acquire()
        try:
            return [event for _, event in self._events[-count:]]
        finally:
            self.release()


def _time(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
