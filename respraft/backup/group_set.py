"""The backup of a sharded cluster: a directory with an archive for each group.

    group-N.backup    an ordinary backup (`archive.py`), whose manifest names this set and the group
    groups.json       the groups and their slots (`GroupSet`). It is written last

No slot moves while the archives are made, so each slot is in exactly one. They are not of one moment.
"""

import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final

import msgspec

from respraft.backup.archive import BadBackup, opened
from respraft.backup.paths import BackupPath, LocalPath
from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, ShardMap
from respraft.keyspace.slots import META_SLOTS, stored_slots
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.directory import PARTIAL, sync_directory
from respraft.storage.state_interface import StateStore

FORMAT: Final = 1
MANIFEST: Final = "groups.json"

_OTHER: Final = "Use another backup"


class SavedGroup(msgspec.Struct, frozen=True):
    """One group of a backup."""

    group: int
    slots: list[tuple[int, int]]
    """The first and the last slot of each range."""

    @classmethod
    def of(cls, known: ShardMap) -> SavedGroup:
        """Return the group that has this map."""
        return cls(known.group, [(each.first, each.last) for each in known.ranges_of(known.group)])

    @property
    def file(self) -> str:
        """The name of its archive."""
        return f"group-{self.group}.backup"

    def check(self, store: StateStore) -> None:
        """Raise BadBackup unless a state is of this group, and has these slots."""
        slots = stored_slots(store.get(META_PREFIX + META_SLOTS))
        if slots is None or SavedGroup.of(slots.map) != self:
            raise BadBackup(f"{self.file} has other slots than {MANIFEST} says. {_OTHER}")


class GroupSet(msgspec.Struct, frozen=True, kw_only=True):
    """What the directory contains."""

    format: int = FORMAT
    id: str
    """Random. Each archive has it too."""
    taken: str
    """When the first snapshot was taken, in UTC."""
    parts: list[SavedGroup]


def mistake_of(parts: list[SavedGroup]) -> str:
    """Return why these are not all groups of a cluster, or ""."""
    groups, following = [part.group for part in parts], 0
    if FIRST_GROUP not in groups or len(set(groups)) < len(groups):
        return f"group {FIRST_GROUP} is missing, or a group is there twice"
    for first, last in sorted(each for part in parts for each in part.slots):
        if first != following:
            return f"slot {min(first, following)} is in {'two groups' if first < following else 'no group'}"
        following = last + 1
    return "" if following == SLOTS else f"slot {following} is in no group"


@contextmanager
def new_set(place: BackupPath, content: GroupSet) -> Iterator[BackupPath]:
    """Yield a directory for the archives. It gets its manifest at the end. Raises OSError."""
    with _named_at_end(place.path) if isinstance(place, LocalPath) else nullcontext(place) as directory:
        try:
            yield directory
            (directory / MANIFEST).write_bytes(msgspec.json.encode(content) + b"\n")
        except BaseException:
            with suppress(OSError):
                for part in content.parts:
                    (directory / part.file).delete()
            raise


@contextmanager
def _named_at_end(path: Path) -> Iterator[BackupPath]:
    unnamed = Path(tempfile.mkdtemp(prefix=f"{path.name}.", suffix=PARTIAL, dir=path.parent))
    try:
        yield LocalPath(unnamed)
        unnamed.rename(path)
    except BaseException:
        shutil.rmtree(unnamed, ignore_errors=True)
        raise
    sync_directory(path.absolute().parent)


def is_set(path: BackupPath) -> bool:
    """Tell whether a directory is meant as such a backup, complete or not."""
    return any(name == MANIFEST or re.fullmatch(r"group-[0-9]+\.backup", name) for name in path.files())


def read_set(path: BackupPath) -> GroupSet:
    """Return the manifest of a directory, which has the right archives. Raises BadBackup and OSError."""
    try:
        content = msgspec.json.decode((path / MANIFEST).read_bytes(), type=GroupSet)
    except FileNotFoundError as error:
        raise BadBackup(
            f"it is a directory without {MANIFEST}, so it is no complete backup of a sharded cluster. "
            f"{_OTHER}, or name a file"
        ) from error
    except msgspec.DecodeError as error:
        raise BadBackup(f"its {MANIFEST} is damaged, or of a newer respraft: {error}. {_OTHER}") from error
    if content.format > FORMAT:
        raise BadBackup(f"a newer respraft has written it, in format {content.format}. Use that version")
    if mistake := mistake_of(content.parts):
        raise BadBackup(f"its {MANIFEST} is wrong: {mistake}. {_OTHER}")
    for part in content.parts:
        if not (path / part.file).is_file():
            raise BadBackup(f"{part.file} is missing. Copy the whole directory")
        with naming(part), (path / part.file).open() as file, opened(file) as backup:
            found = backup.manifest
        if found.set_id != content.id:
            raise BadBackup(f"{part.file} belongs to another backup. Put the original file back")
        if found.group != part.group:
            raise BadBackup(f"{part.file} has group {found.group}. Give the files their original names")
    return content


@contextmanager
def naming(part: SavedGroup) -> Iterator[None]:
    """Say which archive is damaged."""
    try:
        yield
    except BadBackup as error:
        if str(error).startswith(part.file):
            raise
        raise BadBackup(f"{part.file}: {error}") from error
