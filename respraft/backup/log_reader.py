"""Reads the archived log of one history: each entry from one node, and many files at a time.

It lists only the folders that have the wanted entries. If a file fails, it takes another node's copy, and
prefers that node from then on. All methods block, and raise OSError if the place fails.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from compression import zstd
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

from respraft.backup.archive import BadBackup
from respraft.backup.log_archive import BEGINNING, END, NodeArchive, Segment, unpack_entries
from respraft.backup.parallel import Requests
from respraft.backup.paths import BackupPath
from respraft.backup.points import Stamp
from respraft.raft.message import Entry

FOLDERS_CACHED: Final = 1024
"""Listings that stay in memory, compressed to about 20 KiB each. That is a week of three nodes."""

RECENT_FOLDERS: Final = 3
"""Of each node. They show which offsets the clocks have had since the newest backup."""

UNKNOWN_BYTES: Final = 4 << 20
"""What a segment counts if its listing has no size: half of a full one."""


class Unreadable(BadBackup):
    """A file cannot be read now, although its directory can. It may be sound."""


class Deleted(BadBackup):
    """A file was listed, and is gone."""


class OtherBranch(BadBackup):
    """The next entries are of disks that were set back, or of a copy of them."""


class Folder(NamedTuple):
    start: Stamp
    archive: int
    """A position in `LogReader.archives`."""


class Copy(NamedTuple):
    """A segment in the archive of one node."""

    segment: Segment
    folder: Folder
    size: int


class Piece(NamedTuple):
    """The entries from `after` to `last`, and where to read them. Without a copy, it is a gap."""

    after: Stamp
    last: Stamp
    copy: Copy | None


class Part(NamedTuple):
    """The content of a piece."""

    entries: list[Entry]
    offset_ms: int
    """Unix time less the log's time."""


def failure_of(error: OSError, place: BackupPath, name: str) -> BadBackup:
    """Return the failure of one file. Raise OSError if all of `place` fails, so that no other is tried."""
    if isinstance(error, FileNotFoundError):
        return Deleted(f"{name} was deleted meanwhile")
    if not isinstance(error, PermissionError):
        place.folders()
    return Unreadable(f"{name} cannot be read now: {error.strerror or error}")


class LogReader:
    def __init__(
        self, history: str, archives: Sequence[NodeArchive], requests: Requests, listings: Requests
    ) -> None:
        self.archives: Final = archives
        self.on_unlisted: Callable[[BackupPath, Unreadable], object] | None = None
        """Is told of each folder that cannot be listed, which then counts as empty. None: raise OSError."""
        self.unlisted: Final[dict[BackupPath, Unreadable]] = {}
        self._history = history
        self._requests = requests
        self._listings = listings
        self._failures = Counter[int]()  # By archive.
        self._listing = lru_cache(FOLDERS_CACHED)(self._list)

    # -- Names ---------------------------------------------------------------------------------------

    @cached_property
    def _folders(self) -> list[list[Folder]]:
        listed = self._listings.ahead(NodeArchive.starts, self.archives)
        return [
            [Folder(start, at) for start in self._listed(archive.place, starts) or ()]
            for at, (archive, starts) in enumerate(listed)
        ]

    def _listed[T](self, folder: BackupPath, listing: Callable[[], T]) -> T | None:
        if folder in self.unlisted:
            return None
        try:
            return listing()
        except OSError as error:
            if self.on_unlisted is None:
                raise
            folder.parent.folders()  # If all of the place fails, no other copy is tried.
            self.unlisted[folder] = Unreadable(f"{folder} cannot be listed now: {error.strerror or error}")
            self.on_unlisted(folder, self.unlisted[folder])
            return None

    def hidden_ends(self) -> Iterator[tuple[Stamp, Unreadable]]:
        """Yield each failed listing that may hide the newest entries, with the entry in front of them."""
        for archive, folders in zip(self.archives, self._folders, strict=True):
            start = folders[-1].start if folders else BEGINNING
            if error := self.unlisted.get(archive.folder(start) if folders else archive.place):
                yield start, error

    @cached_property
    def starts(self) -> list[Stamp]:
        """Of all folders, in order."""
        return sorted({folder.start for each in self._folders for folder in each})

    @cached_property
    def recent_offsets_ms(self) -> set[int]:
        recent = [folder for each in self._folders for folder in each[-RECENT_FOLDERS:]]
        return {copy.segment.offset_ms for copy in self._copies_in(recent)}

    def copies(
        self, since: Stamp = BEGINNING, until: Stamp = END, *, with_end: bool = False
    ) -> Iterator[Copy]:
        """Yield in order all that is in the folders with these entries, and `with_end` in the last ones."""
        folders: set[Folder] = set()
        for each in self._folders:
            first = max(0, bisect_left(each, (since,)) - 1)
            folders.update(folder for folder in each[first:] if folder.start <= until)
            folders.update(each[-1:] if with_end else ())
        return self._copies_in(folders)

    def file_of(self, copy: Copy) -> BackupPath:
        return self._place_of(copy.folder) / copy.segment.name

    def _place_of(self, folder: Folder) -> BackupPath:
        return self.archives[folder.archive].folder(folder.start)

    def _copies_in(self, folders: Iterable[Folder]) -> Iterator[Copy]:
        waiting: list[Copy] = []
        wanted = sorted(each for each in folders if self._place_of(each) not in self.unlisted)
        for folder, listing in self._listings.ahead(self._listing, wanted):
            if (packed := self._listed(self._place_of(folder), listing)) is None:
                continue
            count = bisect_left(waiting, folder.start, key=lambda each: each.segment.after)
            yield from waiting[:count]
            rows = msgspec.msgpack.decode(zstd.decompress(packed), type=list[tuple[Segment, int]])
            waiting = sorted(waiting[count:] + [Copy(segment, folder, size) for segment, size in rows])
        yield from waiting

    def _list(self, folder: Folder) -> bytes:
        rows = [
            (segment, UNKNOWN_BYTES if size is None else size)
            for name, size in self._place_of(folder).sizes().items()
            if (segment := Segment.named(name)) and max(segment.after.entry, segment.last.entry) < 1 << 64
        ]
        return zstd.compress(msgspec.msgpack.encode(rows), 1)

    def _route(self, after: Stamp, until: Stamp, towards: Stamp, bad: Collection[Copy]) -> Iterator[Piece]:
        """Yield consecutive pieces. They are long, so that few files are read."""

        def rank(copy: Copy) -> tuple[bool, int, Stamp]:
            return copy.segment.last <= towards, -self._failures[copy.folder.archive], copy.segment.last

        copies = (each for each in self.copies(after, until) if each not in bad)
        following = next(copies, None)
        begun: list[Copy] = []
        while after < until:
            while following is not None and following.segment.after <= after:
                begun.append(following)
                following = next(copies, None)
            if begun := [each for each in begun if each.segment.last > after]:
                best = max(begun, key=rank)
                piece = Piece(after, min(best.segment.last, until), best)
            elif following is not None:
                piece = Piece(after, min(following.segment.after, until), None)
            elif until <= max(self.starts, default=BEGINNING) or bad:
                piece = Piece(after, until, None)
            else:
                return
            yield piece
            after = piece.last

    # -- Contents ------------------------------------------------------------------------------------

    def entries_after(self, stamp: Stamp, towards: Stamp = END) -> Iterator[list[Entry]]:
        """Yield the entries up to the next gap, in lists.

        If all disks were set back, an entry has two successors. `towards` is an entry of the wanted branch.

        Raises:
            BadBackup: No node has a sound copy of the next entry.
        """
        bad: dict[Copy, BadBackup] = {}
        while True:
            for (_, _, copy), packed in self._fetched(self._route(stamp, END, towards, bad)):
                if copy is None:
                    errors = [error for each, error in bad.items() if each.segment.last > stamp]
                    if errors:
                        raise max(errors, key=lambda error: isinstance(error, OtherBranch))
                    return
                try:
                    entries = self._continuing(stamp, copy, self._unpacked(copy, packed).entries)
                except BadBackup as error:
                    bad[copy] = error.with_traceback(None)
                    break
                stamp = Stamp.of(entries[-1])
                yield entries
            else:
                return

    def parts(self, since: Stamp, until: Stamp, *, backwards: bool) -> Iterator[Part | Piece | BadBackup]:
        """Yield what is archived between two entries, with each gap and each file that fails."""
        since = max([since, *self.starts[:1]])
        first = next((each.segment.after for each in self.copies(since, since)), since)
        if first > since:  # That folder is pruned. A later one of another node may have earlier entries.
            since = next(self.copies(since, first)).segment.after
        if not backwards:
            return self._parts(self._route(since, until, END, ()), (), backwards=False)
        ends = [since, *[each for each in self.starts[:: len(self.archives)] if since < each < until], until]
        routes = (list(self._route(after, last, END, ())) for last, after in pairwise(reversed(ends)))
        return self._parts((piece for route in routes for piece in reversed(route)), (), backwards=True)

    def _parts(
        self, pieces: Iterable[Piece], bad: Sequence[Copy], *, backwards: bool
    ) -> Iterator[Part | Piece | BadBackup]:
        for piece, packed in self._fetched(pieces):
            after, last, copy = piece
            if copy is None:
                yield piece
                continue
            try:
                entries, offset_ms = self._unpacked(copy, packed)
            except BadBackup as error:
                yield error
                others = list(self._route(after, last, END, [*bad, copy]))
                yield from self._parts(
                    others[::-1] if backwards else others, [*bad, copy], backwards=backwards
                )
                continue
            entries = [each for each in entries if after < (each.time_ms, each.index) <= last]
            yield Part(entries[::-1] if backwards else entries, offset_ms)

    def contents(self, copies: Iterable[Copy]) -> Iterator[tuple[Copy, list[Entry] | BadBackup]]:
        """Yield each of these with its entries, or with its failure."""
        for (_, _, copy), packed in self._fetched(Piece(*each.segment[:2], each) for each in copies):
            assert copy is not None, "each piece has one"
            try:
                yield copy, self._unpacked(copy, packed).entries
            except BadBackup as error:
                yield copy, error

    def end_at(self, time_ms: int, offset_ms: int) -> Stamp:
        """Return an entry after which a replay up to a time need not read.

        Only a proof with the offset of that time counts. If all nodes restart with clocks that were set back,
        the log's time passes the end of an earlier proof again.
        """
        moment = Stamp(time_ms, 0)
        near = [
            c for c in self.copies(moment, moment) if c.segment.after.time_ms < time_ms <= c.segment.until_ms
        ]
        near = [each for each in near if each.segment.offset_ms == offset_ms]
        # The name of a foreign file proves nothing.
        return min(
            (c.segment.last for c, found in self.contents(near) if isinstance(found, list)), default=END
        )

    def decision_files(self) -> dict[Stamp, list[BackupPath]]:
        """Return the copies of each decision (`log_archive.py`), in order."""
        copies: defaultdict[Stamp, list[BackupPath]] = defaultdict(list)
        for archive in self.archives:
            if archive.place not in self.unlisted:
                for stamp, file in self._listed(archive.decisions_folder, archive.decisions) or ():
                    copies[stamp].append(file)
        return dict(sorted(copies.items()))

    def hidden_decisions(self) -> Unreadable | None:
        """Return a failure if those of no node can be listed. A replay might then apply a dropped entry."""
        errors = [self.unlisted.get(a.place) or self.unlisted.get(a.decisions_folder) for a in self.archives]
        return errors[0] if errors and all(errors) else None

    def decision(self, copies: Sequence[BackupPath]) -> Entry:
        """Read the first copy that is sound. Raises BadBackup."""
        for file in copies[:-1]:
            with suppress(BadBackup):
                return self.decision([file])
        return self._content(copies[-1], copies[-1].read_bytes).entries[0]

    def _fetched(self, pieces: Iterable[Piece]) -> Iterator[tuple[Piece, Callable[[], bytes]]]:
        def fetch(piece: Piece) -> bytes:
            return self.file_of(piece.copy).read_bytes() if piece.copy else b""

        return self._requests.ahead(fetch, pieces, lambda piece: piece.copy.size if piece.copy else 0)

    def _unpacked(self, copy: Copy, packed: Callable[[], bytes]) -> Part:
        try:
            return self._content(self.file_of(copy), packed)
        except BadBackup:
            self._failures[copy.folder.archive] += 1
            raise

    def _content(self, file: BackupPath, packed: Callable[[], bytes]) -> Part:
        try:
            return Part(*unpack_entries(packed(), file, self._history))
        except OSError as error:
            raise failure_of(error, file.parent.parent, str(file)) from error

    def _continuing(self, stamp: Stamp, copy: Copy, entries: list[Entry]) -> list[Entry]:
        known = stamp.entry - copy.segment.after.entry
        if stamp != (Stamp.of(entries[known - 1]) if 0 < known < len(entries) else copy.segment.after):
            raise OtherBranch(
                f"{self.file_of(copy)} does not continue entry {stamp.entry}, as after disks were rolled "
                "back or copied"
            )
        return entries[known:]
