"""What `backup.keep` has promised, as the backups themselves record it. There is no I/O here.

Each scheduled backup counts the regular ones before it, and names the oldest that stays (`points.Promise`).
So a directory shows which backups were deleted too early, and needs no other file for that. A promise never
grows backwards: a higher `keep` brings no backup back. Times are those of the log.
"""

from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import NamedTuple

from respraft.backup.catalog import Label, Saved
from respraft.backup.points import Point, Promise, Stamp
from respraft.config.schema import BackupConfig


class Owed(NamedTuple):
    """What must be restorable because of one node."""

    node_id: int
    promise: Promise
    """Its newest one."""
    times_ms: list[int]
    """Of its regular backups, in order. Of several lost ones in a row, only the last time is exact."""

    @property
    def archived_ms(self) -> int | None:
        """From when on each moment is promised."""
        return self.promise.archived_ms and max(self.promise.archived_ms, self.times_ms[0])

    @property
    def reach_ms(self) -> int:
        """How far back the settings reach at the least."""
        return (self.promise.keep - 1) * self.promise.interval_ms


class Loss(NamedTuple):
    """Promised backups of one node that are gone."""

    node_id: int
    numbers: list[int]
    until_ms: int
    """Of its last backup so far. Later ones may get the same numbers."""

    def has(self, number: int, time_ms: int) -> bool:
        return number in self.numbers and time_ms <= self.until_ms


def loss_of(node_id: int, latest: Point | None, backups: Sequence[Saved]) -> Loss | None:
    """Return what a node's backups lack. `latest` is its last one, even if that is gone."""
    if latest is None or latest.promise is None:
        return None
    present = {point.promise.count for _, point in backups if point.promise and not point.is_extra}
    numbers = [each for each in range(latest.promise.oldest, _count_with(latest)) if each not in present]
    return Loss(node_id, numbers, latest.until_ms) if numbers else None


def promise_after(latest: Point | None, point: Point, config: BackupConfig) -> Promise:
    """Return the promise of a new backup. `latest` is the one before it, even if that is gone."""
    count, oldest, previous_ms, archived_ms = 0, 0, 0, None
    if latest is not None and (known := latest.promise) is not None:
        count, oldest, archived_ms = _count_with(latest), known.oldest, known.archived_ms
        previous_ms = known.previous_ms if latest.is_extra else latest.until_ms
    return Promise(
        keep=config.keep,
        interval_ms=1000 * config.interval_s,
        count=count,
        oldest=max(oldest, count + (not point.is_extra) - config.keep),
        previous_ms=previous_ms,
        archived_ms=(archived_ms or point.until_ms) if config.archive else None,
    )


def order_of(point: Point) -> tuple[Stamp, int, int]:
    """Sort the backups of one node. Without a quorum, several have the same time."""
    return point.last, point.until_ms, _count_with(point)


def owed_by(backups: Sequence[Saved], now_ms: int, accepted: Sequence[Loss] = ()) -> Owed | None:
    """Return what the sorted backups of one node promise, less what may have expired or was given up."""
    file, newest = backups[-1]
    if (promise := newest.promise) is None:
        return None
    expired_ms = now_ms - (promise.keep + 1) * promise.interval_ms
    points = {order_of(each.point): each.point for each in backups}  # A copy of a file does not count.
    times = islice(_times(list(points.values()), promise.oldest), promise.keep)
    times_ms = sorted(ms for n, ms in times if ms > expired_ms and not any(a.has(n, ms) for a in accepted))
    return Owed(Label.of(file).node_id, promise, times_ms) if times_ms else None


def _times(points: Sequence[Point], oldest: int) -> Iterator[tuple[int, int]]:
    """Yield the numbers and times of the regular backups, back to the number `oldest`."""
    for point, earlier in pairwise([*reversed(points), None]):
        if point is None or (promise := point.promise) is None or promise.count < oldest:
            return
        oldest = max(oldest, promise.oldest)  # The numbers begin again if a node sees none of its backups.
        if not point.is_extra:
            yield promise.count, point.until_ms
        for lost in range(promise.count - max(oldest, _count_with(earlier))):
            yield promise.count - 1 - lost, promise.previous_ms - lost * promise.interval_ms
        if promise.count == oldest:
            return


def _count_with(point: Point | None) -> int:
    return point.promise.count + (not point.is_extra) if point and point.promise else 0
