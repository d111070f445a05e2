"""Reads the backups and archived log entries from which a restore is planned and made.

All methods block. A file that fails is a BadBackup, and a place that fails is an OSError.
"""

import io
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, BinaryIO, Final, cast

from respraft.backup.archive import CHUNK_BYTES, Backup, BadBackup, Manifest, opened
from respraft.backup.catalog import SUFFIX, Catalog, History, Unusable, group_of
from respraft.backup.log_archive import BEGINNING, END, NodeArchive
from respraft.backup.log_reader import Deleted, LogReader, Unreadable, failure_of
from respraft.backup.ownership import Mark
from respraft.backup.parallel import Requests
from respraft.backup.paths import BackupPath
from respraft.backup.planner import Plan, Planner, Uncovered, part_to_list
from respraft.backup.points import Stamp, time_text

REQUESTS_AT_ONCE: Final = 64
LISTINGS_AT_ONCE: Final = 8

OPENING_BYTES: Final = 6 * CHUNK_BYTES
"""The buffers of a backup whose manifest is read."""


class Reader:
    def __init__(self, place: BackupPath, at_once: int = REQUESTS_AT_ONCE) -> None:
        """Read the manifests in a directory, and in its subdirectories for groups."""
        self.place: Final = place
        self._at_once = at_once
        requests, listings = Requests(at_once), Requests(min(at_once, LISTINGS_AT_ONCE))
        directories = [place, *filter(group_of, [place / name for name in sorted(place.folders())])]
        listed = [each / name for each in directories for name in sorted(each.files())]
        self.files: Final = listed
        """All but those of the archive."""
        files = [file for file in listed if file.name.endswith(SUFFIX)]
        backups: list[tuple[BackupPath, Manifest | Unusable]] = []
        for file, manifest in requests.ahead(manifest_of, files, lambda _: OPENING_BYTES):
            try:
                with suppress(Deleted):
                    backups.append((file, manifest()))
            except BadBackup as error:
                backups.append((file, unusable(file, error)))
        archives = [(each, archive) for each in directories for archive in NodeArchive.all_in(each)]
        self.catalog: Final = Catalog(
            backups, [(each, archive.history) for each, archive in archives], [file.name for file in listed]
        )
        self.logs: Final = {
            name: LogReader(name, [each for _, each in archives if each.history == name], requests, listings)
            for name in self.catalog.histories
        }
        self._read_marks()

    def _read_marks(self) -> None:
        """Learn who has archived last in each branch. That node may not have made a backup yet."""
        marks = {mark: file for file in self.files if (mark := Mark.named(file.name)) and not mark.asks}
        for mark in {(each.history, each.node_id): each for each in sorted(marks)}.values():
            history = self.catalog.histories.get(mark.history)
            if history is not None and history.is_archived and self.catalog.siblings(history):
                with suppress(OSError):
                    history.writers[mark.node_id] = marks[mark].read_bytes().decode(errors="replace").strip()

    def again(self) -> Reader:
        """Return a reader of what the place has now."""
        return Reader(self.place, self._at_once)

    def skip_unlisted(self, tell: Callable[[str, BackupPath, Unreadable], object]) -> None:
        """Go on without a node's folder that cannot be listed. The first such listener is told of each."""
        for name, log in self.logs.items():
            log.on_unlisted = log.on_unlisted or partial(tell, name)

    def survey(self, history: History, since: Stamp = BEGINNING, until: Stamp = END) -> None:
        """Give a history its spans: those between two entries, and the last one."""
        history.join(each.segment for each in self.logs[history.name].copies(since, until, with_end=True))

    def whole_catalog(self) -> Catalog:
        """Return the catalog with all spans."""
        for history in self.catalog.histories.values():
            self.survey(history)
        return self.catalog

    def offsets_ms(self, history: History) -> list[int]:
        """Return the offsets of Unix time that a history is known to have had, without listing all of it."""
        return [
            *self.logs[history.name].recent_offsets_ms,
            *[each.point.offset_ms for each in history.backups],
        ]

    def plan(self, planner: Planner) -> Plan:
        """Return a plan, unless a folder that cannot be listed makes it doubtful."""
        plan, target = self._plan(planner), planner.target
        first = plan.steps[0].history
        for other in [] if target.history else planner.histories():
            if other is not first and other.group == first.group:
                for error in self.logs[other.name].unlisted.values():
                    raise Unreadable(f"{error}. That history may have the point too. Choose with --history")
        for step in plan.steps if target.unix_ms is None and target.entry is None else ():
            log, until = self.logs[step.history.name], time_text(step.unix_ms or 0, target.zone)
            for start, error in log.hidden_ends():
                ends = [each.segment.last for each in log.copies(END)]
                if not any(end >= max(start, step.backup.point.last) for end in ends):
                    raise Unreadable(
                        f"{error}. No other node has its entries, so the newest point is unknown. The "
                        f"nearest point that works is --until {until}"
                    )
                plan.warnings.append(
                    f"this is the newest point of the other nodes, {until}. There may be later writes in "
                    "the folder that cannot be listed"
                )
        return plan

    def _plan(self, planner: Planner) -> Plan:
        """Plan with the archive from the nearest backups on. List all of it only if that is not enough."""
        target, listed = planner.target, {}
        for history in planner.histories():
            offsets_ms = [] if target.unix_ms is None else self.offsets_ms(history)
            listed[history], until = part_to_list(history, target, self.logs[history.name].starts, offsets_ms)
            self.survey(history, listed[history], until)
        with suppress(Uncovered):
            plan = planner.plan()
            if all(step.backup.point.last >= listed[step.history] for step in plan.steps):
                return plan
        for history in listed:
            self.survey(history)
        return planner.plan()


def unusable(file: BackupPath, error: BadBackup) -> Unusable:
    return Unusable(file, str(error), isinstance(error, Unreadable))


def manifest_of(file: BackupPath) -> Manifest:
    """Read the beginning of a backup."""
    with open_backup(file) as backup:
        return backup.manifest


@contextmanager
def open_backup(file: BackupPath) -> Iterator[Backup]:
    """Open a backup of which there may be others. Only the failures of this file become BadBackup."""
    with _reading(file):
        stream = file.open()
    with stream, opened(cast(BinaryIO, _Source(file, stream))) as backup:
        yield backup


class _Source(io.RawIOBase):
    def __init__(self, file: BackupPath, stream: BinaryIO) -> None:
        self._file = file
        self._stream = stream

    def read(self, size: int = -1, /) -> Any:
        with _reading(self._file):
            return self._stream.read(size)


@contextmanager
def _reading(file: BackupPath) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise failure_of(error, file.parent, "it") from error
