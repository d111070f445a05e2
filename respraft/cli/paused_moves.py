"""Keeps the slots of a sharded cluster in their groups during a backup, an export, an import or a removal.

The pause is a lease, so it also ends if the tool is killed. It may lapse, or another tool may end it. So
`Pause.confirm` compares the epochs, which rise with each move.
"""

import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from threading import Event, Thread
from typing import Final, NamedTuple

from respraft.backup.group_set import Part, mistake_of
from respraft.cli.connect import first_answer
from respraft.cli.output import Failed
from respraft.cli.shard_groups import POLL_S, UNCHANGED, Group, all_groups, first_group, refuse_replaced
from respraft.cli.survey import at
from respraft.net.client import CONNECT_S, Connection, Server, ServerError, ServerFailed, ServerRefused

LEASE_MS: Final = 20_000
RENEW_S: Final = 2.0

SETTLE_S: Final = 60.0
"""How long an open move may take."""


class Pause(NamedTuple):
    """The groups of a cluster, by their numbers. None is in a move."""

    groups: dict[int, Group]

    def confirm(self) -> None:
        """Raise ServerFailed if a slot has moved, or a group has come or gone."""
        if _ownership(all_groups(next(iter(self.groups.values())))) != _ownership(self.groups):
            raise ServerFailed(
                "the groups or their slots have changed meanwhile. Repeat this command when `respraft shard "
                "status` shows no move"
            )


@contextmanager
def paused_moves(server: Server) -> Iterator[Pause]:
    """Pause the moves of all groups, and wait for the open ones. Raises Failed and ServerFailed."""
    try:
        seed = first_group([server])
    except ServerRefused as error:
        if "NOPERM" in str(error):
            raise ServerRefused(f"{error}. In a sharded cluster, the user needs +raft.shard") from error
        raise
    refuse_replaced([seed])
    with paused(all_groups(seed).values()):
        yield Pause(_settled(seed))


@contextmanager
def paused(groups: Iterable[Group]) -> Iterator[None]:
    """Let these groups begin no move. Raises Failed and ServerFailed."""
    ended, threads = Event(), []
    try:
        for group in groups:
            refuse_replaced([group])
            _pause(group, LEASE_MS)
            threads.append(Thread(target=_renew, args=(group, ended), name="respraft-pause", daemon=True))
            threads[-1].start()
        yield
    finally:
        ended.set()
        for thread in threads:
            thread.join()


def _settled(seed: Group) -> dict[int, Group]:
    end_s = time.monotonic() + SETTLE_S
    while True:
        groups = dict(sorted(all_groups(seed).items()))
        moving = [f"group {number} stays in a move" for number, group in groups.items() if group.map.move]
        # A move may end between the answers of two groups.
        obstacle = ", ".join(moving) or mistake_of([Part.of(group.map) for group in groups.values()])
        if not obstacle:
            return groups
        if time.monotonic() > end_s:
            raise Failed(f"{obstacle}. See `respraft shard status`, and repeat this command. {UNCHANGED}")
        time.sleep(POLL_S)


def _renew(group: Group, ended: Event) -> None:
    while not ended.wait(RENEW_S):
        with suppress(ServerFailed):
            _pause(group, LEASE_MS)
    with suppress(ServerFailed):
        _pause(group, 0)


def _pause(group: Group, duration_ms: int) -> None:
    def ask(server: Server) -> None:
        with Connection(server, silence_s=CONNECT_S) as connection:
            if isinstance(reply := connection.ask(["RAFT.SHARD", "PAUSE", duration_ms]), ServerError):
                raise ServerFailed(f"{server.address} cannot pause the moves of slots: {reply}")

    others = [at(group.server, node.client) for node in group.about.card.leader_first()]
    first_answer([group.server, *[each for each in others if each.address != group.server.address]], ask)


def _ownership(groups: dict[int, Group]) -> dict[int, object]:
    return {
        number: (group.about.card.origin, [each for each in group.map.ranges if each.group == number])
        for number, group in groups.items()
    }
