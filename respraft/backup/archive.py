"""The format of a backup: the files of a state in a tar archive that is compressed with zstd.

    backup.json    what the backup contains (`Manifest`)
    state/NAME     the files of the state, as the node has them on disk
    SHA256SUMS     a checksum for each of these files

`tar --zstd -xf FILE` unpacks a backup, and `sha256sum -c SHA256SUMS` checks it without respraft.

The checksums are at the end, so that a backup can be written to a pipe. A backup without them is incomplete.
Compression: RocksDB's files are compressed with lz4, which is made for speed. zstd shrinks them about as
much as gzip does, and is several times as fast. Higher levels take much longer and gain little.
"""

import tarfile
from collections.abc import Callable, Iterator
from compression import zstd
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from io import BytesIO
from typing import Any, BinaryIO, Final, Protocol, cast

import msgspec

from respraft.backup.points import Point
from respraft.peer.snapshot_transfer import FILES_MAX, FileSize, problem_of

FORMAT: Final = 1
"""Increase it if older versions of respraft cannot read a backup any more."""

MANIFEST: Final = "backup.json"
SUMS: Final = "SHA256SUMS"
STATE: Final = "state/"

CHUNK_BYTES: Final = 1 << 20
"""How much is read, compressed or written at a time."""

COMPRESSION: Final[dict[int, int]] = {
    zstd.CompressionParameter.compression_level: 1,
    zstd.CompressionParameter.checksum_flag: 1,
}

_TEXT_BYTES_MAX: Final = 128 * FILES_MAX
"""Longest manifest and list of checksums: enough for the most files that a snapshot may have."""


class BadBackup(Exception):
    """The file is not a backup, is damaged, or is of a newer version. The message is for the operator."""


class Manifest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a backup contains."""

    format: int
    version: str
    """The version of respraft that wrote it."""
    cluster_id: str
    node_id: int
    taken: str
    """When the snapshot was taken, in UTC. With `--stale`: the time of its last entry."""
    files: list[FileSize]
    """The files of the state, in the order in which they follow."""
    set_id: str = ""
    group: int = 0
    """Its place in the backup of a sharded cluster (`group_set.py`), if it is a part of one."""
    point: Point | None = None
    """Of a scheduled backup, from 0.5.0 on."""
    peer: str = ""
    """The peer address of the node that has scheduled it, from 0.6.0 on."""

    @property
    def size(self) -> int:
        """Size of all files in bytes."""
        return sum(size for _, size in self.files)


class Target(Protocol):
    """Stores the files of a state that is unpacked. `storage.state_files.ArrivingState` is one."""

    def write(self, name: str, offset: int, data: bytes, last: bool) -> None: ...


def pack(
    file: BinaryIO,
    manifest: Manifest,
    read: Callable[[str, int, int], bytes],
    advance: Callable[[int], object] = lambda _size: None,
) -> None:
    """Write a backup. The file needs no `seek`.

    Args:
        file: Gets the backup.
        manifest: Comes first.
        read: Returns a part of a file: its name, the offset and the size. It may raise any exception.
        advance: Called with the size of each part that was read.

    Raises:
        OSError: The file cannot be written.
    """
    sums: list[str] = []
    with (
        zstd.ZstdFile(file, "w", options=COMPRESSION) as packed,
        tarfile.open(
            fileobj=cast(Any, packed),
            mode="w|",
            bufsize=CHUNK_BYTES,
            format=tarfile.GNU_FORMAT,
        ) as archive,
    ):
        archive.copybufsize = CHUNK_BYTES  # type: ignore[attr-defined]  # How much it reads at a time.
        _add(archive, MANIFEST, msgspec.json.format(msgspec.json.encode(manifest)) + b"\n")
        for name, size in manifest.files:
            source = _Source(partial(read, name), advance)
            member = tarfile.TarInfo(STATE + name)
            member.size = size
            archive.addfile(member, cast(Any, source))
            sums.append(f"{source.digest.hexdigest()}  {STATE}{name}\n")
        _add(archive, SUMS, "".join(sums).encode())


class _Source:
    """A file whose content comes from a function. `tarfile` reads it."""

    def __init__(self, read: Callable[[int, int], bytes], advance: Callable[[int], object]) -> None:
        self.digest = sha256()
        self._read = read
        self._advance = advance
        self._at = 0

    def read(self, size: int) -> bytes:
        """Return the next bytes: `CHUNK_BYTES`, or the rest of the file."""
        data = self._read(self._at, size)
        self._at += size
        self.digest.update(data)
        self._advance(size)
        return data


def _add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size = len(content)
    archive.addfile(member, BytesIO(content))


class Backup:
    """A backup that is being read, from its beginning to its end."""

    def __init__(self, archive: tarfile.TarFile, manifest: Manifest) -> None:
        """Take over what `opened` has read."""
        self.manifest = manifest
        self._archive = archive

    def unpack(self, target: Target, advance: Callable[[int], object] = lambda _size: None) -> None:
        """Write all files of the state to `target`, and compare them with their checksums.

        Raises:
            BadBackup: The backup is damaged or incomplete.
            OSError: A file cannot be written.
        """
        sums: list[str] = []
        for name, size in self.manifest.files:
            digest, at = sha256(), 0
            content = self._next(STATE + name, size)
            while at < size:
                data = content.read(min(CHUNK_BYTES, size - at))
                if not data:
                    raise BadBackup(f"it ends in the middle of {name}. It was not written completely")
                digest.update(data)
                target.write(name, at, data, at + len(data) == size)
                at += len(data)
                advance(len(data))
            sums.append(f"{digest.hexdigest()}  {STATE}{name}\n")
        if self._next(SUMS).read(_TEXT_BYTES_MAX) != "".join(sums).encode():
            raise BadBackup("its checksums do not match its content, so it is damaged. Use another backup")

    def _next(self, name: str, size: int | None = None) -> BinaryIO:
        return _next(self._archive, name, size)


@contextmanager
def opened(file: BinaryIO) -> Iterator[Backup]:
    """Open a backup. The file needs no `seek`.

    Raises:
        BadBackup: This is not a backup, or it is damaged or of a newer version. Also inside the context.
        OSError: The file cannot be read.
    """
    try:
        with (
            zstd.ZstdFile(file) as packed,
            tarfile.open(fileobj=cast(Any, _Content(packed)), mode="r|", bufsize=CHUNK_BYTES) as archive,
        ):
            yield Backup(archive, _manifest(_next(archive, MANIFEST).read(_TEXT_BYTES_MAX)))
    except (zstd.ZstdError, tarfile.TarError) as error:
        raise BadBackup(
            f"it is not a backup of respraft, or it is damaged: {error}. "
            "An RDB or AOF file of Redis needs `respraft import`"
        ) from error


class _Content:
    """The decompressed bytes of a backup. `tarfile` reads them."""

    def __init__(self, packed: zstd.ZstdFile) -> None:
        self._packed = packed

    def read(self, size: int) -> bytes:
        """Return the next bytes. It does not read ahead, so what follows the archive does no harm."""
        try:
            return self._packed.read1(size)
        except EOFError:  # The file was cut off. The reader of the archive finds what is missing.
            return b""


def _next(archive: tarfile.TarFile, name: str, size: int | None = None) -> BinaryIO:
    """Return the content of the next file in the archive, which must have this name."""
    member = archive.next()
    archive.members = []  # type: ignore[attr-defined]  # It would keep them all.
    if member is None:
        raise BadBackup(f"it ends before {name}. It was not written completely")
    if member.name != name or not member.isreg() or size not in (None, member.size):
        raise BadBackup(f"it is not a backup of respraft: it has {member.name!r} where {name} belongs")
    content = archive.extractfile(member)
    assert content is not None, "it is a regular file"
    return cast(BinaryIO, content)


def _manifest(text: bytes) -> Manifest:
    try:
        version = msgspec.json.decode(text, type=dict[str, Any])
        if isinstance(version.get("format"), int) and version["format"] > FORMAT:
            raise BadBackup(
                f"respraft {version.get('version')} has written it in format {version['format']}, and this "
                f"respraft reads formats up to {FORMAT}. Use that version or a later one"
            )
        manifest = msgspec.json.decode(text, type=Manifest)
    except msgspec.DecodeError as error:
        raise BadBackup(f"it is not a backup of respraft: {MANIFEST} has other content: {error}") from error
    problem = problem_of(manifest.files)
    if problem is not None:
        raise BadBackup(f"it is not a backup of respraft: it has {problem}")
    return manifest
