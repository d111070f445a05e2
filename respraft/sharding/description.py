"""What a node tells the tools about its group."""

from typing import Final

import msgspec

from respraft.keyspace.shard_map import Card, ShardMap

CALLER_S: Final = 15.0
"""A group that has asked within this time counts as running."""


class Description(msgspec.Struct, frozen=True):
    """The reply to RAFT.SHARD STATUS: the group of a node."""

    card: Card
    """Its number is `node.group` until there is a map. 0: none."""
    keys: int
    shared: str
    """A digest of its users and settings. "": it has only the defaults."""
    map: ShardMap | None
    is_replaced: bool
    databases: list[int]
    """Those that have keys."""
    applied_index: int
    has_indexes: bool = False
    needs_map: bool = False
    """Its settings make this node refuse keys without a map."""
    callers: list[int] = []
    """The groups that have asked, within CALLER_S, for the one that this replaces."""
    revisions: tuple[int, int] | None = None
    """`RevisionClock.ceiling` and `repair_gap`. None: its revisions follow the log index."""
    weight: int = 0
    """Of all its data, roughly, in the rows of `keyspace/pieces.py`."""
    is_standalone: bool = False
    """This node has `client.standalone`."""
    awaited: list[int] = []
    """The groups whose answer this node waits for after a restart."""
