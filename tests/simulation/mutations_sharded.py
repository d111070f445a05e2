"""Deliberate errors in sharding. See `mutations.py`."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from msgspec import structs

from respraft.engine import slot_check
from respraft.keyspace.database import Database
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.once_replies import OnceReplies
from respraft.keyspace.shard_map import ShardMap
from tests.simulation.mutations import Mutation, Replacement
from tests.simulation.sharded import ShardedSimulation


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
