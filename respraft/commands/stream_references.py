"""KEEPREF, DELREF and ACKED: what deleting an entry has to do with the consumer groups of its stream."""

from typing import Final

from respraft.costs import REFERENCE_ELEMENTS, TIME_INDEX_ELEMENTS
from respraft.engine.context import Context
from respraft.keyspace.types.stream_groups import Group
from respraft.keyspace.types.streams import HIGHEST_ID, Stream

KEEPREF: Final = b"KEEPREF"
"""The entry stays pending, as after XDEL."""

DELREF: Final = b"DELREF"
"""The entry is pending in no group afterwards."""

ACKED: Final = b"ACKED"
"""The entry goes only if all groups have read and acknowledged it."""

POLICIES: Final = (KEEPREF, DELREF, ACKED)


class References:
    """Applies a policy to the entries that a command deletes. At the end, call `save`."""

    def __init__(self, ctx: Context, stream: Stream, policy: bytes) -> None:
        self._ctx = ctx
        self._stream = stream
        self._policy = policy
        self._groups = {} if policy == KEEPREF else {group.name: group for group in stream.groups()}
        self._changed: dict[Group, None] = {}
        ctx.budget.spend(REFERENCE_ELEMENTS * len(self._groups))
        read = [group.last_id for group in self._groups.values()] if policy == ACKED else []
        self.highest_id = min(read, default=HIGHEST_ID)
        """No entry with a higher id may go."""

    def group(self, name: bytes) -> Group | None:
        """Return a group for `acknowledge`, or None."""
        return self._groups.get(name) or self._stream.group(name)

    def acknowledge(self, group: Group, entry_id: bytes) -> bool:
        """Acknowledge an entry; tell whether it was pending."""
        if not group.acknowledge(entry_id):
            return False
        self._ctx.budget.spend(REFERENCE_ELEMENTS + TIME_INDEX_ELEMENTS * group.has_time_index)
        self._changed[group] = None
        return True

    def let_go(self, entry_id: bytes) -> bool:
        """Tell whether an entry may be deleted. DELREF acknowledges it in all groups."""
        groups = self._groups.values()
        self._ctx.budget.spend(1 + len(groups))
        if self._policy == ACKED:
            return entry_id <= self.highest_id and all(group.find(entry_id) is None for group in groups)
        for group in groups:
            self.acknowledge(group, entry_id)
        return True

    def save(self) -> None:
        """Store the groups that have changed."""
        for group in self._changed:
            group.save()
