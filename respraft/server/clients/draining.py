"""A node of a sharded cluster sends its clients to its leader, with MOVED, before it stops or is removed.

Any node of a group serves its keys, so nothing else would make a Cluster driver leave before the node is
gone. While one group has all slots, clients may not be in Cluster mode yet, and get no MOVED.

The node first waits until the other groups know its leader, and that it is unready if it stops. After MOVED,
GLIDE asks all nodes for the slots, and holds its commands for half a second if their answers tie.
"""

from collections.abc import Callable

from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.slot_check import Find, all_keys, moved_to
from respraft.keyspace.slots import Slots, slot_of
from respraft.resp.errors import ReplyError


class Draining:
    def __init__(
        self, slots: Callable[[], Slots | None], other_leader: Callable[[], int], find: Find
    ) -> None:
        """`other_leader` returns the id of the leader; 0 if none is known, or this node leads."""
        self.active = False
        self._slots = slots
        self._other_leader = other_leader
        self._find = find

    def redirection(self, definition: Definition, args: Args) -> ReplyError | None:
        """Return MOVED for a command that this node would execute, if another one should."""
        slots = self._slots() if self.active else None
        keys = [] if slots is None or slots.has_all else all_keys(definition, args, self._find)
        if slots is None or not keys or not slots.serves(keys[0]):
            return None
        leader = self._other_leader()
        nodes = slots.map.cards[slots.group].nodes
        return next((moved_to(slot_of(keys[0]), node.client) for node in nodes if node.id == leader), None)

    def check(self, check: Find, args: Args) -> Definition | ReplyError:
        """Do what `check` does, and then redirect."""
        definition = check(args)
        return (
            definition
            if isinstance(definition, ReplyError)
            else self.redirection(definition, args) or definition
        )
