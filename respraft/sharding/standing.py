"""Whether a node may serve the keys of its group, and what it says if not. `ownership.py` decides."""

from collections.abc import Sequence
from enum import Enum

from respraft.shell import shell_words


class Standing(Enum):
    """Each value is the text of the error that clients get."""

    SERVING = ""
    ASKING = "this group has restarted, and asks the other groups whether it still owns its slots"
    WITHOUT_MAP = (
        "this node is meant for a group, but is in no sharded cluster yet. If the group is new, run "
        "`respraft shard create` or `shard add`, or `shard enable` if there is no other. If it has lost its "
        "data, restore it and run `shard repair`: see docs/sharding.md#lost-groups"
    )
    EMPTIED = (
        "another group or the backups show that this node is in a group, but it has no map. Repeat an "
        "interrupted `respraft shard create` or `shard add`. If the group has lost its data, restore it: "
        "see docs/sharding.md#lost-groups. Without a backup, run `shard repair`, after FLUSHALL if "
        "clients have written here since. If it is no group, see docs/recovery-reference.md#emptied-groups"
    )
    RESTORED = (
        "this group serves no slots, because it was restored or recovered, or a restored group has its "
        "place. If it is the new one, run `respraft shard repair`"
    )
    SET_BACK = (
        "this group serves no slots, because it runs on an old copy of its data: another group knows of "
        "later moves. Run `respraft shard repair`"
    )
    DISPLACED = "this group serves no slots, because another group has its place. Stop its nodes"
    REMOVED = "this group was removed from the sharded cluster. Stop its nodes"

    @property
    def has_slots(self) -> bool:
        """Whether the node serves the slots of its map, or is about to."""
        return self in (Standing.SERVING, Standing.ASKING)

    @property
    def awaits_repair(self) -> bool:
        """Whether it has a map that only `shard repair` can make valid."""
        return self in (Standing.RESTORED, Standing.SET_BACK)

    @property
    def has_left(self) -> bool:
        """Whether the cluster goes on without its group. It is then not ready, like a removed member."""
        return self in (Standing.DISPLACED, Standing.REMOVED)

    @property
    def sentence(self) -> str:
        """The text for a status."""
        return sentence(self.value)


def waiting_for(awaited: Sequence[int], address: str) -> str:
    """Return the text of ASKING with the groups that owe an answer. `address`: of a node that waits."""
    numbers = [str(group) for group in awaited]
    command = shell_words("respraft", "shard", "resume", address, "--without", ",".join(numbers))
    return (
        f"this group has restarted, and waits for group {', '.join(numbers)} to confirm that it still owns "
        f"its slots. Start the nodes that are down. To go on without that answer, run `{command}`"
    )


def sentence(text: str) -> str:
    """Return an error text as a sentence for a status."""
    return f"{text[:1].upper()}{text[1:]}."
