"""Deliberate errors in sharding. See `mutations.py`."""

import inspect
import textwrap
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from types import CodeType
from typing import Any, Final

from msgspec import msgpack, structs

from respraft.commands import moves
from respraft.engine import slot_check
from respraft.keyspace import pieces
from respraft.keyspace.database import Database
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.once_replies import OnceReplies
from respraft.keyspace.shard_map import Phase, ShardMap
from respraft.keyspace.slots import Slots, slot_of
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError
from respraft.sharding.mover import Mover
from tests.simulation.move_checks import is_in
from tests.simulation.mutations import Mutation, Replacement
from tests.simulation.room import Room
from tests.simulation.sharded import MovingSimulation, ShardedSimulation
from tests.simulation.sharded_client import TAGS


def _slots_are_not_checked() -> Sequence[Replacement]:
    return [(slot_check, "_moved", lambda *_: None)]


def _expiry_leaves_the_index() -> Sequence[Replacement]:
    def expire(self: Database, *arguments: Any) -> Any:
        index, self.slot_index = self.slot_index, None
        try:
            return original(self, *arguments)
        finally:
            self.slot_index = index

    original = Database.expire
    return [(Database, "expire", expire)]


def _relayed_messages_are_forgotten() -> Sequence[Replacement]:
    def set_map(self: Keyspace, shard_map: ShardMap) -> None:
        original(self, structs.replace(shard_map, heard={}))

    original = Keyspace.set_map
    return [(Keyspace, "set_map", set_map)]


def _once_is_forgotten() -> Sequence[Replacement]:
    return [(OnceReplies, "last", lambda *_: 0)]


_sharded: Final = partial(Mutation, kind=ShardedSimulation)

SHARDED_MUTATIONS: Final = (
    _sharded("a group serves the slots of others", 5, _slots_are_not_checked, shows="does not serve"),
    _sharded("expiry leaves keys in the slot index", 5, _expiry_leaves_the_index, shows="slot index"),
    _sharded("a repeated relay is published again", 10, _relayed_messages_are_forgotten, shows="twice, or"),
    _sharded("a slot forgets its RAFT.ONCE requests", 10, _once_is_forgotten, shows="has run twice"),
)


# -- Moves of slots ----------------------------------------------------------------------------------


def _edited(function: Callable[..., Any], old: str, new: str) -> Replacement:
    """Return a replacement of some text in a function. It also holds where the function is in a table."""
    source = inspect.getsource(function)
    assert source.count(old) == 1, f"{function.__name__} has changed: correct the mutation of {old!r}"
    module = compile(textwrap.dedent(source.replace(old, new)), "mutation", "exec")
    name = function.__code__.co_name  # The annotations have code of their own.
    [code] = [each for each in module.co_consts if isinstance(each, CodeType) and each.co_name == name]
    return function, "__code__", code


def _edit(function: Callable[..., Any], old: str, new: str) -> Callable[[], Sequence[Replacement]]:
    return lambda: [_edited(function, old, new)]


class _OneSlot(MovingSimulation):
    """The next mutation refuses whole pipelines, so one with two slots would never end."""

    tag_counts = (1,)


def _check_before_log() -> Sequence[Replacement]:
    def submit(self: Room, bundle: Bundle) -> Refusal | None:
        slots = self._node.machine.slots
        text = b" ".join([word for write in bundle.writes if write[0] != b"SHARD" for word in write])
        for tag in [tag for tag in TAGS if tag in text]:
            if error := moved(slots, slot_of(tag), True) if slots else slot_check.SHELVED:
                bundle.client.answered(Answer(bundle.client, bundle.count, [error] * bundle.count, None))
                return None
        return original(self, bundle)

    original, moved = Room.submit, slot_check._moved
    return [
        (Room, "submit", submit),
        (slot_check, "_moved", lambda slots, slot, writes: None if writes else moved(slots, slot, writes)),
    ]


def _reads_after_give() -> Sequence[Replacement]:
    def moved(slots: Slots, slot: int, writes: bool) -> ReplyError | None:
        is_stray = is_in(slot, slots.map.move, Phase.GIVEN, Phase.PURGING)
        return None if is_stray and not writes else original(slots, slot, writes)

    original = slot_check._moved
    return [(slot_check, "_moved", moved)]


def _give_early() -> Sequence[Replacement]:
    stage = 'await self._call(target, "STAGE"'
    early = f"with suppress(*[] if piece.following else [ReplyError]): {stage}"
    return [_edited(Mover._begin, stage, early)]


def _verdict_sent_once() -> Sequence[Replacement]:
    return [_edited(Mover._advance, "await self._call(", "with suppress(ReplyError): await self._call(")]


def _cancel_after_give() -> Sequence[Replacement]:
    async def report(self: Mover, _reason: str) -> None:
        move = self._node.shard_map().move
        if move is not None and move.phase is Phase.GIVEN:
            with suppress(ReplyError):
                await self._own("CANCEL", move.number)

    thaw = "Phase.FROZEN, Phase.GIVEN); present = _with_owner(present, replace(move, target=move.source))"
    return [(Mover, "_report", report), _edited(moves.cancel, "Phase.FROZEN)", thaw)]


def _target_times_out() -> Sequence[Replacement]:
    async def advance(self: Mover, present: ShardMap) -> bool:
        if (
            present.move is None
            or present.move.phase is not Phase.STAGED
            or not self._node.speaks_for_group()
        ):
            return await original(self, present)
        await self._rest(0.02)
        await self._own("DROP", msgpack.encode(present.move))
        return True

    original = Mover._advance
    return [(Mover, "_advance", advance)]


def _target_decides() -> Sequence[Replacement]:
    """A target does not know which piece is the last. So the source tells it, ahead of GIVE."""

    async def own(self: Mover, name: str, *args: Any) -> Any:
        move = self._node.shard_map().move
        if name == "GIVE" and move is not None and move.number == args[0]:
            whole = structs.replace(move, pieces=args[1], checksum=args[2])
            await self._call(move.target, "TAKE", msgpack.encode(whole))
        return await original(self, name, *args)

    original = Mover._own
    return [(Mover, "_own", own)]


def _keeps_revisions() -> Sequence[Replacement]:
    """Without the second edit, STEP would fill the log until the revisions are high enough."""
    is_later = "ctx.revision > given"
    return [
        _edited(moves.take, "present, given.revision", "present, 0"),
        _edited(moves.step, is_later, "True"),
    ]


_moving: Final = partial(Mutation, kind=MovingSimulation, overrides={"nodes": 1})
_NO_OWNER: Final = "no group has the slots"
_WRONG_KEY: Final = "is lost|has changed|returns in|no order explains"

MOVE_MUTATIONS: Final = (
    _moving(
        "a slot is checked when a write is proposed",
        200,
        _check_before_log,
        kind=_OneSlot,
        overrides={"nodes": 3, "delay_us": 8000},
        shows=f"{_WRONG_KEY}|does not serve",
    ),
    _moving(
        "the source answers reads until it has purged",
        200,
        _reads_after_give,
        shows="no order explains",
    ),
    _moving("GIVE does not wait for the last piece", 200, _give_early, shows=_NO_OWNER),
    _moving(
        "GIVE does not name its move",
        200,
        _edit(moves.give, "args[2]", 'b"%d" % (present.move.number if present.move else 0)'),
        shows=_NO_OWNER,
    ),
    _moving(
        "a timeout thaws the source after GIVE",
        200,
        _cancel_after_give,
        shows=f"two groups|{_NO_OWNER}",
    ),
    _moving("the target drops its pieces by itself", 200, _target_times_out, shows=_NO_OWNER),
    _moving("the target serves as soon as it has all pieces", 200, _target_decides, shows="two groups"),
    _moving(
        "the target adds a piece of an earlier move",
        200,
        _edit(
            moves.stage,
            "_staged(present, offered)",
            "_staged(present, present.move or offered)",
        ),
        shows=_NO_OWNER,
    ),
    _moving(
        "the target forgets which moves have ended",
        200,
        _edit(moves.stage, "position or _has_ended(present, offered)", "position"),
        shows="a move that has ended",
    ),
    _moving(
        "a group takes slots while it purges",
        200,
        _edit(
            moves._obstacle,
            "move is not None",
            "move is not None and present.move.phase is not Phase.PURGING",
        ),
        shows=f"{_WRONG_KEY}|does not serve",
    ),
    _moving(
        "the target serves before it has unpacked all",
        200,
        _edit(Slots.__init__, "(Phase.STAGED, Phase.UNPACKING)", "(Phase.STAGED,)"),
        shows=_WRONG_KEY,
    ),
    _moving("the target keeps its revisions", 200, _keeps_revisions, shows="revision of"),
    _moving(
        "the records of RAFT.ONCE do not move",
        200,
        lambda: [(pieces, "_once_rows", lambda *_: iter(()))],
        shows="has run twice",
    ),
    _moving(
        "FLUSHALL does not wait for a move",
        200,
        lambda: [(slot_check, "_DELETES_ALL", frozenset())],
        shows=_WRONG_KEY,
    ),
    _moving(
        "a new leader does not cancel the move that it finds",
        200,
        _edit(Mover._advance, 'await self._own("CANCEL", move.number)', "return False"),
        shows="does not end",
    ),
    _moving("the verdict is sent only once", 200, _verdict_sent_once, shows="a move that has ended"),
    _moving(
        "times are not shifted",
        200,
        _edit(moves.take, "ctx.now_ms - given.time_ms", "0"),
        shows="TTLs of|is lost",
    ),
)
