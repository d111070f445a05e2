"""Writes what a node saves, without data. Entry N has the time of N seconds."""

from datetime import UTC, datetime

from msgspec.structs import replace

from respraft.backup.archive import FORMAT, Manifest, pack
from respraft.backup.log_archive import NodeArchive, Segment
from respraft.backup.paths import LocalPath, backup_path
from respraft.backup.points import Point, Share, Stamp, history_of
from respraft.backup.promises import promise_after
from respraft.backup.retention import OwnBackups
from respraft.config.schema import BackupConfig
from respraft.raft.message import Entry


def stamp(index):
    return Stamp(1000 * index, index)


def share(group, *ranges):
    return Share("sharded", group, ranges, {1: 1, 2: 2})


class Node:
    def __init__(self, directory, origin=1, cluster_id="orders", node_id=1, **options):
        place, self.cluster_id = (
            backup_path(directory) if isinstance(directory, str) else Cold(directory),
            cluster_id,
        )
        self.own = OwnBackups(place, cluster_id, node_id, history_of(origin), **options)
        self.archive = NodeArchive(place, self.own.history, node_id)

    def save(self, index, year=2026, peer="", config=None, **more):
        """Index 0: as 0.4.0 does. Without `config`: as 0.6.0 does."""
        point = Point(self.own.history, stamp(index), 1000 * index + 1, 0, **more) if index else None
        if config:
            self.own.look(int)
            point = replace(point, promise=promise_after(self.own.latest, point, config))
        about = {
            "version": "",
            "cluster_id": self.cluster_id,
            "node_id": 1,
            "taken": "",
            "peer": peer,
            "files": [("CURRENT", 0)],
        }
        with (place := self.own.new_file(datetime(year, 5, 1, tzinfo=UTC))).create() as file:
            pack(file, Manifest(format=FORMAT, point=point, **about), lambda *_: b"")
        return place

    def log(self, after, last, offset_ms=0, quiet_ms=0):
        entries = [Entry(index, 1, 1000 * index, 0, b"") for index in range(after + 1, last + 1)]
        self.archive.append(Segment(stamp(after), stamp(last), 1000 * last + quiet_ms, offset_ms), entries, 0)

    def run(self, *indexes, keep=3, archive=True, **more):
        """Save and prune with an interval of 100 s, and archive until 10 s later. Return the backups."""
        config, files = BackupConfig(directory="saved", interval_s=100, keep=keep, archive=archive), []
        for index in indexes:
            if archive:
                for segment, _ in list(self.archive.segments())[-1:]:
                    self.log(segment.last.entry, index)
                self.log(index, index + 10)
            files.append(self.save(index, config=config, **more))
            self.left(keep)
        return files

    def left(self, keep, *since):
        self.own.prune(self.own.look(int), keep, int, *since)
        return [each.point.last.entry for each in self.own.look(int)]


class Cold(LocalPath):
    """A file cannot be read while there is one with its name and `.cold`, nor deleted with `.locked`."""

    def __truediv__(self, name):
        return Cold(self.path / name)

    def open(self):
        self._refuse(".cold")
        return super().open()

    def delete(self):
        self._refuse(".locked")
        super().delete()

    def _refuse(self, suffix):
        if self.path.with_suffix(suffix).exists():
            raise PermissionError(13, suffix)


def mark(file, suffix):
    file.path.with_suffix(suffix).touch()
