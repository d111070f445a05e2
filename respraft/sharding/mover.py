"""Moves hash slots with their keys from this Raft group to others. `commands/moves.py` has the steps.

All that it knows is in the group's state. So a new leader goes on where the old one has stopped, except that
it cancels a move whose pieces were being copied. Like `directory.py`, this does no I/O.
"""

import logging
from contextlib import suppress
from typing import Any, Final

from msgspec import msgpack

from respraft.commands.moves import NO_MOVE, NO_SLOT, Offer, Piece, checksum_with
from respraft.compat import HOW_TO_RAISE
from respraft.keyspace.shard_map import Move, Phase, ShardMap
from respraft.resp.errors import ReplyError
from respraft.sharding.directory import MOVER, GroupAccess

IDLE_S: Final = 1.0
RETRY_S: Final = 0.2
"""The pause after a failure is up to four times as long, so that two groups do not meet again and again."""

STEP_ROWS: Final = 2000
"""A move takes about so many rows of a plan, unless one slot has more."""

ROWS_A_MS: Final = 20
"""About how many rows move in a millisecond of a pause."""

REPORTED_S: Final = 2.0
"""If a plan has not advanced for so long, the reason is stored for `shard status`."""

_log: Final = logging.getLogger("respraft.shard")


class Mover:
    def __init__(self, node: GroupAccess) -> None:
        self._node = node
        self._group = node.shard_map().group
        self._began_s: float | None = None  # Of the last move, until the rest after it.
        self._failing_s: float | None = None

    async def run(self) -> None:
        """Do what the map asks for, while this node leads. This never returns."""
        node = self._node
        while True:
            try:
                if not await self._advance(node.shard_map()):
                    self._failing_s = None
                    await node.pause(MOVER, IDLE_S)
            except ReplyError as error:
                await self._report(error.text)
                await self._rest(RETRY_S * (1 + 3 * ((node.now_s() * 1000 + self._group * 0.37) % 1)))

    async def _advance(self, present: ShardMap) -> bool:
        """Take one step. Tell whether there was one."""
        move = present.move
        if present.unindexed is not None or (
            move is not None and move.phase in (Phase.UNPACKING, Phase.PURGING)
        ):
            return self._node.is_leader() and bool(await self._own("STEP"))
        if not self._node.speaks_for_group():
            return False
        if move is None and self._began_s is not None:  # Clients get as much time as the move has taken.
            took_s, self._began_s = self._node.now_s() - self._began_s, None
            await self._rest(min(took_s, IDLE_S))
        elif move is None:
            is_owner = self._node.ownership.is_confirmed  # An old disk may have an old plan.
            return is_owner and bool(present.plan.ranges) and await self._begin(present)
        elif move.phase is Phase.STAGED:
            return False
        elif move.phase is Phase.FROZEN:
            await self._own("CANCEL", move.number)
        else:
            if move.phase is Phase.GIVEN or move.target in present.groups():
                await self._call(
                    move.target, "TAKE" if move.phase is Phase.GIVEN else "DROP", msgpack.encode(move)
                )
            await self._own("END", move.number)
            self._node.count_move(move.phase)
        return True

    async def _begin(self, present: ShardMap) -> bool:
        planned, pause_ms_max = present.plan.ranges[0], present.plan.pause_ms_max
        target, most = planned.group, pause_ms_max * ROWS_A_MS
        libraries = await self._prepare(target)
        self._began_s = self._node.now_s()
        last, rows = await self._measure(planned.first, planned.last, most)
        if pause_ms_max and last == planned.first and rows > most:
            _log.warning("slot %d stays in this group: to move it would take over %d ms", last, pause_ms_max)
            await self._own("SKIP", last, "")
            return True
        frozen = await self._own("FREEZE", planned.first, last, target)
        number = msgpack.decode(frozen, type=Move).number
        try:
            position, checksum, cursor = 0, 0, b""
            while cursor or not position:
                piece = msgpack.decode(await self._own("READ", number, cursor), type=Piece)
                await self._call(target, "STAGE", frozen, libraries, position, piece.data)
                position, checksum, cursor = (
                    position + 1,
                    checksum_with(checksum, piece.data),
                    piece.following,
                )
        except Exception:  # After a defect too, or writes would wait until the job starts again.
            await self._own("CANCEL", number)
            raise
        await self._own("GIVE", number, position, checksum)
        self._failing_s = None  # To cancel a move is no progress.
        return True

    async def _measure(self, first: int, last: int, most: int) -> tuple[int, int]:
        """Return the last slot of a range from `first` that weighs about `STEP_ROWS`, and that weight.

        Only a range of one slot weighs more. Its weight is not counted much further than `most`. This also
        brings the rows into the caches before their writes have to wait.
        """
        present, before, weight, cursor = first, 0, 0, b""
        while True:
            piece = msgpack.decode(await self._own("MEASURE", first, last, cursor), type=Piece)
            for slot, rows in msgpack.decode(piece.data, type=dict[int, int]).items():
                if slot != present:
                    present, before = slot, weight
                weight += rows
                if weight > STEP_ROWS and slot > first:
                    return slot - 1, before
                if weight > max(STEP_ROWS, most):
                    return first, weight
            if not (cursor := piece.following):
                return last, weight

    async def _prepare(self, target: int) -> str:
        """Give a target what it needs besides the rows. Return the digest of the function libraries."""
        other = msgpack.decode(await self._call(target, "OFFER"), type=Offer)
        own = msgpack.decode(await self._own("OFFER"), type=Offer)
        obstacle = own.obstacle or other.obstacle
        if own.level != other.level:
            obstacle = f"group {target} has another feature level. {HOW_TO_RAISE} in each group"
        elif own.libraries != other.libraries and other.has_slots:
            obstacle = f"group {target} has other function libraries. Load the same ones into all groups"
        if obstacle:
            raise ReplyError("ERR", obstacle)
        if own.libraries != other.libraries:
            await self._call(target, "ADOPT", await self._own("LIBRARIES"))
        cursor, is_left = b"", own.has_history and not other.has_history
        while is_left:
            piece = await self._own("HISTORY", cursor)
            await self._call(target, "RECALL", piece)
            cursor = msgpack.decode(piece, type=Piece).following
            is_left = bool(cursor)
        return own.libraries

    async def _report(self, reason: str) -> None:
        now_s, plan = self._node.now_s(), self._node.shard_map().plan
        self._failing_s = now_s if self._failing_s is None else self._failing_s
        if (
            now_s - self._failing_s >= REPORTED_S
            and reason != plan.obstacle
            and self._node.speaks_for_group()
        ):
            _log.warning("the moves of slots wait: %s", reason)
            self._failing_s = now_s
            with suppress(ReplyError):
                await self._own("SKIP", NO_SLOT, reason)

    async def _rest(self, seconds: float) -> None:
        """Wait, unless this group gets slots meanwhile, or has frozen ones."""
        end_s = self._node.now_s() + seconds
        while (left_s := end_s - self._node.now_s()) > 0:
            await self._node.pause(MOVER, left_s)
            move = self._node.shard_map().move
            if move is not None and move.phase in (Phase.UNPACKING, Phase.FROZEN):
                return

    async def _own(self, name: str, *args: bytes | str | int) -> Any:
        return await self._call(self._group, name, *args)

    async def _call(self, group: int, name: str, *args: bytes | str | int) -> Any:
        words = [arg if isinstance(arg, bytes) else str(arg).encode() for arg in ("SHARD", name, *args)]
        try:
            return await self._node.call(group, words)
        except ReplyError as error:
            if group == self._group or error.code == NO_MOVE:  # Those texts name the group.
                raise
            raise ReplyError(error.code, f"group {group}: {error.text}") from None
