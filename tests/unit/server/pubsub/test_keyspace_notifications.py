"""`notify-keyspace-events`: which messages are published, and under which channels."""

import pytest

from respraft.config import KEY_EVENT_LETTERS, ClientConfig
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import (
    EXPIRED_EVENT,
    HASH_EVENT,
    KEEPING_CHANGED,
    MESSAGE,
    SETTINGS_CHANGED,
    SHARD_MESSAGE,
    STRING_EVENT,
)
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.pubsub.keyspace_notifications import (
    FORMS,
    KINDS,
    SETTING,
    KeyspaceNotifications,
    normal_form,
    present_setting,
    to_number,
)
from respraft.server.pubsub.subscriptions import Subscriptions
from tests.support.subscriber import SubscriberOfAll
from tests.unit.server.commands.fakes import ignore, make_output_limits


class Server:
    """Publishes with a setting, and remembers what it has published."""

    def __init__(self, setting: str, inherited_index: int = 0) -> None:
        self.wanted = 0
        self.queue = EffectQueue(
            want=self.want,
            call_soon=lambda callback: callback(),
            first_new_revision=lambda: inherited_index + 1 << 20,
        )
        self.setting = setting
        self.subscriptions = Subscriptions(
            self.queue,
            make_output_limits(),
            send=ignore,
            call_soon=ignore,
            when_used=ignore,
            warn=ignore,
            notifications=KeyspaceNotifications(configured=lambda: self.setting),
        )
        self.subscriber = SubscriberOfAll(self.subscriptions)
        self.published = self.subscriber.messages

    def want(self, kinds: int) -> None:
        self.wanted = kinds


def effect(kind: int, event: str, index: int = 1) -> KeyEffect:
    return KeyEffect(kind, event, b"k", 3, index << 20)


def test_an_event_is_published_under_its_key_and_under_its_name() -> None:
    server = Server("KEA")
    server.queue.on_effects([effect(STRING_EVENT, "set")])
    assert server.published == [(b"__keyspace@3__:k", b"set"), (b"__keyevent@3__:set", b"k")]


def test_the_letters_choose_the_events() -> None:
    server = Server("Ex")
    server.queue.on_effects([effect(HASH_EVENT, "hset"), effect(EXPIRED_EVENT, "expired")])
    assert server.published == [(b"__keyevent@3__:expired", b"k")]


def test_a_snapshot_can_change_the_setting() -> None:
    server = Server("")
    server.setting = "KEA"
    server.queue.on_effects_missed()
    assert server.wanted & STRING_EVENT


@pytest.mark.parametrize("setting", ["", "A", "K", "KEm"])
def test_a_setting_without_events_or_without_channels_costs_nothing(setting: str) -> None:
    assert Server(setting).wanted == SETTINGS_CHANGED | KEEPING_CHANGED | MESSAGE | SHARD_MESSAGE


def test_events_cost_nothing_when_the_last_subscriber_has_gone() -> None:
    server = Server("KEA")
    assert server.wanted & STRING_EVENT
    server.subscriptions.forget(server.subscriber)
    assert server.wanted == KEEPING_CHANGED


def test_events_of_entries_from_before_the_start_are_not_published_again() -> None:
    server = Server("EA", inherited_index=7)
    server.queue.on_effects([effect(STRING_EVENT, "old", index=7), effect(STRING_EVENT, "new", index=8)])
    assert server.published == [(b"__keyevent@3__:new", b"k")]


@pytest.mark.parametrize(
    ("setting", "shown"),
    [("KEA", "AKE"), ("AKEmn", "AKEm"), ("gnKEn", "gnKE"), ("g$lshzxetd", "A"), ("xE", "xE"), ("", "")],
)
def test_the_setting_is_shown_as_redis_shows_it(setting: str, shown: str) -> None:
    assert normal_form(setting) == shown


def test_every_letter_of_the_configuration_is_known() -> None:
    assert set(KEY_EVENT_LETTERS) == {"A", *KINDS, *FORMS}


@pytest.mark.parametrize("setting", ["", "KEA", "Ex", "Kg$lshztdnm"])
def test_the_setting_of_the_cluster_counts_more_than_the_configuration(setting: str) -> None:
    config = ClientConfig(listen="127.0.0.1:7001", notify_keyspace_events="El")
    assert present_setting({SETTING: 0}, config) == "El"
    assert normal_form(present_setting({SETTING: to_number(setting)}, config)) == normal_form(setting)
