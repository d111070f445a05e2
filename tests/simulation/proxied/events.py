"""Keyspace notifications, as the reference has them, and the check of a subscriber."""

from fnmatch import fnmatchcase
from typing import Final

from respraft.engine.effect_types import KeyEffect

SETTING: Final = "KEA"

EVERYTHING: Final = b"*"
NAMES: Final = (
    *(b"__keyevent@11__:expired", b"__keyevent@11__:set", b"__keyspace@11__:ordered"),
    *(b"__keyspace@11__:event*", b"__key*__:*", EVERYTHING),
)
"""Channels and patterns."""


class Events:
    def __init__(self) -> None:
        self.by_name: dict[bytes, list[tuple[bytes, bytes]]] = {name: [] for name in NAMES}
        """Channel and text of each notification, in the order of the log."""

    def happened(self, effect: KeyEffect) -> None:
        event = effect.event.encode()
        for form, subject, text in ((b"space", effect.key, event), (b"event", event, effect.key)):
            channel = b"__key%s@%d__:%s" % (form, effect.database, subject)
            for name, events in self.by_name.items():
                if fnmatchcase(channel, name):
                    events.append((channel, text))


class Following:
    """A confirmed subscription. It must get all later events, and may begin earlier if its node lags."""

    def __init__(self, events: list[tuple[bytes, bytes]]) -> None:
        self._events = events
        self._places = list(range(len(events) + 1))  # Where it may be. Events can look alike.

    def received(self, channel: bytes, text: bytes) -> None:
        event, due = (channel, text), self.lacking()
        self._places = [place + 1 for place in self._places if self._events[place : place + 1] == [event]]
        what = "lost before" if event in due else "repeated:"
        assert self._places, f"a keyspace event is {what} {event}, where {due[:1]} is due"

    def lacking(self) -> list[tuple[bytes, bytes]]:
        return self._events[self._places[-1] :]
