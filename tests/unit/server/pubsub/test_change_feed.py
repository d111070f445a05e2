"""Many clients that watch get all changes in order, and do not keep the node busy."""

from collections.abc import Callable
from unittest.mock import patch

import pytest

from respraft.engine.acl.rules import User, changed
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import SETTINGS_CHANGED, STRING_EVENT
from respraft.engine.long.packed_effects import PACK_EFFECTS, pack
from respraft.keyspace.revision_clock import PLACE_BITS
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Push, encode
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.pubsub import change_feed as module
from respraft.server.pubsub.change_feed import ChangeFeed
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.commands.fakes import FakeClient


class Watcher(FakeClient):
    """A client that keeps what it gets."""

    pushed = b""
    aborted = False

    def abort(self) -> None:
        self.aborted = True

    def push(self, data: bytes) -> None:
        self.pushed += data


def new_history(
    revisions_max: Callable[[], int] = lambda: 1000, applied_index: Callable[[], int] = lambda: 0
) -> tuple[ChangeFeed, EffectQueue, list[Callable[[], None]]]:
    """Return a history, the effects that it follows, and what it wants to run later."""
    passes: list[Callable[[], None]] = []

    def record(changes):
        history.record(changes)

    def record_gap():
        history.record_gap()

    effects = EffectQueue(
        want=lambda _kinds: None, call_soon=lambda _call: None, record=record, record_gap=record_gap
    )
    history = ChangeFeed(
        effects,
        newest_revision=lambda: (applied_index() + 1 << PLACE_BITS) - 1,
        revisions_max=revisions_max,
        call_later=lambda _delay_s, call: passes.append(call),
    )
    return history, effects, passes


def test_a_client_gets_only_changes_of_keys_that_it_may_read() -> None:
    history, effects, passes = new_history()
    clients = [Watcher(1), Watcher(2)]
    rules = [b"+@all", b"%R~shop:*", b"%W~log:*"]
    clients[1].user = changed(User(b"shop"), rules, known_only=True)
    for client in clients:
        history.watch(client, b"*", None)
    keys = (b"shop:1", b"log:1", b"other")  # The client `shop` may read the first one.
    effects.on_effects([KeyEffect(STRING_EVENT, "set", key, 0, 1 << PLACE_BITS) for key in keys])
    while passes:
        passes.pop(0)()
    for client, seen in zip(clients, (keys, keys[:1]), strict=True):
        assert client.pushed == encode(
            Push([b"change", 1 << PLACE_BITS, [[b"set", 0, key] for key in seen]]), 2
        )


def test_a_snapshot_can_turn_it_on() -> None:
    settings = {"max": 0}
    wanted: list[int] = []
    effects = EffectQueue(want=wanted.append, call_soon=lambda call: call())
    ChangeFeed(
        effects,
        newest_revision=lambda: 0,
        revisions_max=lambda: settings["max"],
        call_later=lambda _delay_s, _call: None,
    )
    assert not wanted[-1] & STRING_EVENT
    settings["max"] = 1000
    effects.on_effects_missed()
    assert wanted[-1] & STRING_EVENT


def test_all_clients_learn_that_a_database_is_empty() -> None:
    keyspace, client = Keyspace(), Watcher(1)
    history, effects, passes = new_history()
    client.user = changed(User(b"shop"), [b"~shop:*"], known_only=True)
    history.watch(client, b"shop:*", None)
    keyspace("SET other 1")
    keyspace("FLUSHDB")
    effects.on_effects(keyspace.effects)
    passes.pop(0)()
    assert client.pushed == encode(Push([b"change", keyspace.effects[1].revision, [[b"flushdb", 0, b""]]]), 2)


def test_clients_have_turns_and_miss_nothing() -> None:
    history, effects, passes = new_history()
    clients = [Watcher(number) for number in range(6)]
    for client in clients:
        history.watch(client, b"a*" if client.id % 2 else b"*", None)
    changes = [
        KeyEffect(STRING_EVENT, "set", b"a%d" % number, 0, 1 + number << PLACE_BITS) for number in range(5)
    ]
    expected = [
        encode(Push([b"change", change.revision, [[b"set", 0, change.key]]]), 2) for change in changes
    ]
    count = 0
    with patch.object(module, "STEPS_AT_ONCE", 1), patch.object(module, "PORTION", 2):
        for change in changes:
            effects.on_effects([change])
            passes.pop(0)()
            count += 1
        assert all(client.pushed for client in clients[:5]), "a client that was served goes to the end"
        while passes:
            passes.pop(0)()
            count += 1
    assert count > len(clients)
    assert [client.pushed for client in clients] == [b"".join(expected)] * len(clients)


def test_a_client_does_not_get_again_what_the_node_has_just_caught_up_with() -> None:
    """The node answers RAFT.WATCH before it has the effects of the same turn."""
    history, effects, passes = new_history()
    client, known = Watcher(1), history.newest
    history.watch(client, b"*", known)
    effects.on_effects([KeyEffect(STRING_EVENT, "set", b"k", 0, revision) for revision in (known, known + 1)])
    while passes:
        passes.pop(0)()
    assert client.pushed == encode(Push([b"change", known + 1, [[b"set", 0, b"k"]]]), 2)


def test_the_first_client_gets_the_change_right_behind_its_command() -> None:
    settings, client = {"max": 0}, Watcher(1)
    history, effects, passes = new_history(lambda: settings["max"])
    settings["max"] = 1000  # The effect of this change is not delivered yet.
    history.watch(client, b"*", None)
    effects.on_effects([KeyEffect(STRING_EVENT, "set", b"k", 0, 1 << PLACE_BITS)])
    passes.pop(0)()
    assert client.pushed


def test_clients_are_disconnected_when_the_history_is_turned_off() -> None:
    settings, client = {"max": 1000}, Watcher(1)
    history, _, _ = new_history(lambda: settings["max"])
    history.watch(client, b"*", None)
    settings["max"] = 0
    history.on_effects([KeyEffect(SETTINGS_CHANGED, "config-set", b"", 0, 1 << PLACE_BITS)])
    assert client.aborted


def sets(index: int, *keys: bytes) -> list[KeyEffect]:
    """Return the effects of a log entry with one MSET."""
    return [KeyEffect(STRING_EVENT, "set", key, 0, index << PLACE_BITS) for key in keys]


def test_a_node_remembers_fewer_changes_if_they_are_large() -> None:
    applied = [0]
    history, effects, _ = new_history(applied_index=lambda: applied[0])
    key = bytes(module.REVISIONS * module.REVISION_BYTES // 10)
    for index in range(1, 11):
        effects.on_effects(sets(index, key))
    applied[0] = 10
    with pytest.raises(ReplyError, match=f"all changes after revision {6 << PLACE_BITS},"):
        history.watch(Watcher(1), b"*", 1 << PLACE_BITS)
    assert history.watch(Watcher(1), b"*", 6 << PLACE_BITS) == 6 << PLACE_BITS


def test_a_client_gets_changes_with_many_keys_one_at_a_time() -> None:
    history, effects, passes = new_history()
    client = Watcher(1)
    history.watch(client, b"*", None)
    for index in (1, 2):
        effects.on_effects(sets(index, *[b"k"] * module.PORTION))
    for count in (1, 2):
        passes.pop(0)()
        assert client.pushed.count(b"change") == count


def test_a_watch_ends_with_an_error_if_its_pattern_would_stall_the_node() -> None:
    history, effects, passes = new_history()
    slow, other = Watcher(1), Watcher(2)
    history.watch(slow, b"*" + b"?" * 200 + b"x*", None)
    history.watch(other, b"k*", None)
    effects.on_effects(sets(1, b"k" * 1_000_000))
    while passes:
        passes.pop(0)()
    assert slow.closes
    assert slow.pushed.startswith(b"-ERR a change has too many long keys for this pattern")
    assert b"change" in other.pushed


def test_a_client_learns_the_revision_although_only_other_keys_change() -> None:
    """Otherwise it would get COMPACTED after each disconnect."""
    history, effects, passes = new_history(lambda: module.REVISIONS)
    client, last = Watcher(1), module.SKIPPED_MAX
    history.watch(client, b"quiet", None)
    effects.on_effects([effect for index in range(last + 5) for effect in sets(1 + index, b"busy")])
    while passes:
        passes.pop(0)()
    assert client.pushed == encode(Push([b"change", last << PLACE_BITS, []]), 2)


def test_a_long_write_is_one_message_that_is_encoded_over_many_passes() -> None:
    history, effects, passes = new_history()
    patterns = {Watcher(1): b"*", Watcher(2, protocol=3): b"*", Watcher(3): b"7*", Watcher(4): b"none"}
    for client, pattern in patterns.items():
        history.watch(client, pattern, None)
    keys = [b"%d" % number for number in range(3 * PACK_EFFECTS)]
    changes = {1 << PLACE_BITS: [b"7"], 2 << PLACE_BITS: keys, 3 << PLACE_BITS: [b"77"]}
    for revision, changed_keys in changes.items():
        events = [KeyEffect(STRING_EVENT, "set", key, 0, revision) for key in changed_keys]
        effects.on_effects(pack(events) if len(events) > 1 else events)
    count = 0
    while passes:
        passes.pop(0)()
        count += 1
    assert count >= 3 * len(patterns)
    for client, pattern in patterns.items():
        matching = {
            revision: [[b"set", 0, key] for key in each if key.startswith(pattern.rstrip(b"*"))]
            for revision, each in changes.items()
        }
        expected = [Push([b"change", revision, events]) for revision, events in matching.items() if events]
        assert client.pushed == b"".join([encode(message, client.protocol) for message in expected])
