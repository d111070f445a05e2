"""Keyspace notifications: the messages that `notify-keyspace-events` asks for, as Redis publishes them.

After SET k v in database 0, subscribers get

    channel __keyspace@0__:k      message set
    channel __keyevent@0__:set    message k
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from respraft.commands.types.table import TYPES
from respraft.config import ClientConfig
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import (
    EXPIRED_EVENT,
    GENERIC_EVENT,
    MESSAGE,
    MODULE_EVENT,
    NEW_EVENT,
    SETTINGS_CHANGED,
)
from respraft.node.interface import EffectReceiver
from respraft.server.runtime.effect_queue import EffectQueue

_EVENTS: Final = {"g": GENERIC_EVENT, "x": EXPIRED_EVENT, "d": MODULE_EVENT, "n": NEW_EVENT} | {
    each.letter: each.event for each in TYPES.values()
}

KINDS: Final = {letter: _EVENTS.get(letter, 0) for letter in "g$lshzxetdn"}  # No key is ever evicted: e.
"""What each letter of the setting asks for, in the order in which Redis shows the letters."""

ALL: Final = "g$lshzxetd"
"""The letters that A stands for."""

FORMS: Final = "KEm"
"""K: channels are named after keys. E: channels are named after events. m: events for reads of missing keys;
there are none, because reads have no effects."""


SETTING: Final = "notify-keyspace-events"

_BITS: Final = "".join(KINDS) + FORMS
"""The letters in the order of their bits. The replicated state has these bits, so new letters come last."""


def normal_form(setting: str) -> str:
    """Return the setting as CONFIG GET shows it: each letter once, in Redis's order."""
    letters = setting.replace("A", ALL)
    kinds = "A" if set(ALL) <= set(letters) else "".join([letter for letter in KINDS if letter in letters])
    return kinds + "".join([letter for letter in FORMS if letter in letters])


def to_number(setting: str) -> int:
    """Return the setting as the replicated state has it: a bit for each letter, and bit 0."""
    letters = setting.replace("A", ALL)
    return 1 + sum([2 << bit for bit, letter in enumerate(_BITS) if letter in letters])


def present_setting(settings: Mapping[str, int], config: ClientConfig) -> str:
    """Return the setting that a node uses: that of the whole cluster, or else that of its configuration."""
    number = settings.get(SETTING, 0)
    if not number:
        return config.notify_keyspace_events
    return "".join([letter for bit, letter in enumerate(_BITS) if number & 2 << bit])


def may_get_notifications(name: bytes, setting: str, *, is_pattern: bool) -> bool:
    """Tell whether a subscription may get keyspace notifications or invalidations, which no log has."""
    if name.startswith((b"__keyspace@", b"__keyevent@", b"__redis__:")):
        return True
    head = re.split(rb"[*?\[\\]", name, maxsplit=1)[0]
    may_match = is_pattern and (b"__keyspace@".startswith(head) or b"__keyevent@".startswith(head))
    return may_match and (head.startswith(b"__key") or "K" in setting or "E" in setting)


class KeyspaceNotifications(EffectReceiver):
    """Publishes the notifications for the subscribers of this node."""

    def __init__(self, setting: Callable[[], str], effects: EffectQueue) -> None:
        """Publish nothing before `start`.

        Args:
            setting: Returns the present letters, as in Redis. They have been checked.
            effects: Where the events come from.
        """
        self._setting = setting
        self._effects = effects
        # None: nobody has subscribed.
        self._publish: Callable[[list[tuple[int, bytes, bytes]]], None] | None = None
        self.follow_setting()

    def follow_setting(self) -> None:
        """Publish what the present setting asks for."""
        letters = self._setting().replace("A", ALL)
        self._by_key = "K" in letters
        self._by_event = "E" in letters
        if self._publish is None:
            self._effects.listen(self, 0)
            return
        kinds = sum({KINDS.get(letter, 0) for letter in letters}) if self._by_key or self._by_event else 0
        self._effects.listen(self, SETTINGS_CHANGED | kinds, for_clients=True)

    def start(self, publish: Callable[[list[tuple[int, bytes, bytes]]], None]) -> None:
        """Call `publish` with the messages from now on: kind, channel and text of each one. Used for the
        first subscriber."""
        self._publish = publish
        self.follow_setting()

    def stop(self) -> None:
        """Publish nothing more. Used when there are no subscribers, so that notifications cost nothing."""
        self._publish = None
        self.follow_setting()

    def on_effects(self, effects: Sequence[KeyEffect]) -> None:
        """Publish events."""
        publish = self._publish
        if publish is None:
            return  # Another listener has just disconnected the last subscriber.
        messages: list[tuple[int, bytes, bytes]] = []
        first_revision = self._effects.first_new_revision
        for effect in effects:
            if effect.kind == SETTINGS_CHANGED:
                self.follow_setting()
                continue
            if effect.revision < first_revision:
                continue
            event = effect.event.encode()
            if self._by_key:
                messages.append((MESSAGE, b"__keyspace@%d__:%s" % (effect.database, effect.key), event))
            if self._by_event:
                messages.append((MESSAGE, b"__keyevent@%d__:%s" % (effect.database, event), effect.key))
        publish(messages)

    def on_effects_missed(self) -> None:
        """Follow the setting, which may have changed. `Subscriptions` disconnects the subscribers."""
        self.follow_setting()
