"""Keeps the slots of a sharded cluster in their groups during a backup, an export or an import.

The pause is a lease, so it also ends if the tool is killed. It may lapse, or another tool may end it. So
`Pause.confirm` compares the epochs, which rise with each move.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

from respraft.backup.group_set import SavedGroup, mistake_of
from respraft.cli.output import Failed
from respraft.cli.shard.groups import BlockingTool, finish
from respraft.net.client import Server, ServerFailed, ServerRefused
from respraft.sharding.owners import own_ranges
from respraft.sharding.tool import POLL_S, UNCHANGED, Group, all_groups, refuse_replaced

SETTLE_S: Final = 60.0
"""How long an open move may take."""


class Pause(NamedTuple):
    """The groups of a cluster, by their numbers. None is in a move."""

    groups: dict[int, Group]
    tool: BlockingTool

    def confirm(self) -> None:
        """Raise ServerFailed if a slot has moved, or a group has come or gone."""
        present = finish(all_groups(self.tool, next(iter(self.groups.values()))))
        if _ownership(present) != _ownership(self.groups):
            raise ServerFailed(
                "the groups or their slots have changed meanwhile. Repeat this command when `respraft shard "
                "status` shows no move"
            )


@contextmanager
def paused_moves(servers: Sequence[Server]) -> Iterator[Pause]:
    """Pause the moves of all groups, and wait for the open ones. Raises Failed and ServerFailed."""
    tool = BlockingTool(servers)
    try:
        seed = tool.first_group()
    except ServerRefused as error:
        if "NOPERM" in str(error):
            raise ServerRefused(f"{error}. In a sharded cluster, the user needs +raft.shard") from error
        raise
    refuse_replaced([seed])
    with tool.leases(finish(all_groups(tool, seed)).values()):
        yield Pause(_settled(tool, seed), tool)


def _settled(tool: BlockingTool, seed: Group) -> dict[int, Group]:
    end_s = time.monotonic() + SETTLE_S
    while True:
        groups = dict(sorted(finish(all_groups(tool, seed)).items()))
        moving = [f"group {number} stays in a move" for number, group in groups.items() if group.map.move]
        # A move may end between the answers of two groups.
        obstacle = ", ".join(moving) or mistake_of([SavedGroup.of(group.map) for group in groups.values()])
        if not obstacle:
            return groups
        if time.monotonic() > end_s:
            raise Failed(f"{obstacle}. See `respraft shard status`, and repeat this command. {UNCHANGED}")
        time.sleep(POLL_S)


def _ownership(groups: dict[int, Group]) -> dict[int, object]:
    return {number: (group.about.card.origin, own_ranges(group.map)) for number, group in groups.items()}
