"""The queue that gives effects to the parts of the server which act on them."""

from collections.abc import Callable, Sequence

from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import DATABASE_CHANGED, GENERIC_EVENT, LIST_EVENT, STRING_EVENT
from respraft.engine.long.packed_effects import PACK_EFFECTS, pack
from respraft.node.interface import EffectReceiver
from respraft.runtime.effect_queue import PORTION, QUEUED_MAX, EffectQueue


def effect(kind: int = GENERIC_EVENT, event: str = "del") -> KeyEffect:
    return KeyEffect(kind, event, b"k", 0, 1 << 20)


class Listener(EffectReceiver):
    def __init__(self) -> None:
        self.got: list[str] = []

    def on_effects(self, effects: Sequence[KeyEffect]) -> None:
        self.got += [effect.event for effect in effects]

    def on_effects_missed(self) -> None:
        self.got.append("missed")


class Loop:
    """A queue, and the end of each pass of an event loop."""

    def __init__(self) -> None:
        self.wanted = 0
        self._soon: list[Callable[[], None]] = []
        self.queue = EffectQueue(want=self.want, call_soon=self._soon.append)

    def want(self, kinds: int) -> None:
        self.wanted = kinds

    def end_pass(self) -> None:
        callbacks = self._soon[:]
        self._soon.clear()
        for callback in callbacks:
            callback()


def test_listeners_get_the_effects_of_their_kinds_in_order() -> None:
    loop, strings, everything = Loop(), Listener(), Listener()
    loop.queue.listen(strings, STRING_EVENT)
    loop.queue.listen(everything, STRING_EVENT | GENERIC_EVENT)
    loop.queue.on_effects([effect(STRING_EVENT, "set"), effect(), effect(STRING_EVENT, "append")])
    loop.end_pass()
    assert strings.got == ["set", "append"]
    assert everything.got == ["set", "del", "append"]


def test_only_the_kinds_that_listeners_need_are_collected() -> None:
    loop, first, second = Loop(), Listener(), Listener()
    loop.queue.listen(first, LIST_EVENT | GENERIC_EVENT)
    loop.queue.listen(second, GENERIC_EVENT | DATABASE_CHANGED)
    assert loop.wanted == LIST_EVENT | GENERIC_EVENT | DATABASE_CHANGED
    loop.queue.listen(first, 0)
    assert loop.wanted == GENERIC_EVENT | DATABASE_CHANGED
    loop.queue.listen(second, 0)
    assert loop.wanted == 0


def test_many_effects_are_delivered_in_several_passes() -> None:
    loop, listener = Loop(), Listener()
    loop.queue.listen(listener, GENERIC_EVENT)
    loop.queue.on_effects([effect()] * (PORTION + 1))
    loop.end_pass()
    assert len(listener.got) == PORTION
    loop.end_pass()
    assert len(listener.got) == PORTION + 1


def test_listeners_are_told_when_effects_were_missed() -> None:
    loop, listener = Loop(), Listener()
    loop.queue.listen(listener, GENERIC_EVENT)
    loop.queue.on_effects([effect(event="before")])
    loop.queue.on_effects_missed()
    loop.queue.on_effects([effect(event="behind")])
    loop.end_pass()
    assert listener.got == ["missed", "behind"]


def test_a_queue_that_is_too_long_is_dropped() -> None:
    loop, listener = Loop(), Listener()
    loop.queue.listen(listener, GENERIC_EVENT)
    loop.queue.on_effects([effect()] * (QUEUED_MAX + 1))
    loop.queue.on_effects([effect(event="behind")])
    loop.end_pass()
    assert listener.got == ["missed", "behind"]


def test_effects_are_delivered_before_a_client_is_heard() -> None:
    loop, listener = Loop(), Listener()
    loop.queue.listen(listener, GENERIC_EVENT)
    loop.queue.on_effects([effect()])
    loop.queue.deliver_early()
    assert listener.got == ["del"]
    loop.end_pass()
    assert listener.got == ["del"]


def test_very_many_effects_do_not_hold_up_clients() -> None:
    loop, listener = Loop(), Listener()
    loop.queue.listen(listener, GENERIC_EVENT)
    loop.queue.on_effects([effect()] * (PORTION + 1))
    loop.queue.deliver_early()
    assert listener.got == []
    loop.end_pass()
    assert len(listener.got) == PORTION


def test_a_command_can_wait_for_the_effects_of_its_turn() -> None:
    loop, listener = Loop(), Listener()
    loop.queue.listen(listener, GENERIC_EVENT)
    loop.queue.when_delivered().when_resolved(lambda _reply: listener.got.append("reply"))
    loop.queue.on_effects([effect()] * 3 * PORTION)
    for _ in range(3):
        loop.end_pass()
    assert listener.got.index("reply") == 3 * PORTION


def test_the_packs_of_a_long_write_are_delivered_one_by_one_and_in_order() -> None:
    loop, listener = Loop(), Listener()
    loop.queue.listen(listener, GENERIC_EVENT)
    events = [str(number) for number in range(3 * PACK_EFFECTS)]
    loop.queue.on_effects([effect(event="before")])
    loop.queue.on_effects(pack([effect(event=event) for event in events]))
    loop.queue.on_effects([effect(event="after")])
    delivered = loop.queue.when_delivered()
    counts = []
    while not delivered.resolved:
        loop.end_pass()
        counts.append(len(listener.got))
    assert listener.got == ["before", *events, "after"]
    assert counts[:4] == [1 + packs * PACK_EFFECTS for packs in range(4)]
