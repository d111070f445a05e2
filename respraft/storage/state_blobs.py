"""Blob files: RocksDB keeps the large values of the state apart from its table files.

A flush writes such a value to `N.blob`, and a reference to the table file. A compaction then rewrites only
the reference. When it drops one, the value is *garbage*. RocksDB deletes a blob file that has nothing else.
`reclaimer.py` empties the other ones: it lets a compaction move the live values out of the oldest files.

Checkpoints contain the blob files, and each value has a checksum. But RocksDB opens a database without
looking at these files, so `find_damaged` does.
"""

import re
from pathlib import Path
from typing import Final

from rocksdict import Rdict

from respraft.storage.reclaim_plan import BlobFile

BLOB_BYTES_MIN: Final = 32 << 10
"""Smaller values stay in table files."""

BLOB_FILE_BYTES: Final = 64 << 20
"""As large as a table file."""

_FRAME_BYTES: Final = 62
"""Header and footer of a blob file."""

# A line of the property "rocksdb.sstables". rocksdict has no other list of the blob files.
_DESCRIPTION: Final = re.compile(
    r"^blob_file_number: (\d+) .* total_blob_bytes: (\d+) .* linked_ssts: \{([\d ]*)\} .* "
    r"garbage_blob_bytes: (\d+)",
    re.MULTILINE,
)


def blob_options() -> dict[str, str]:
    """Return the options with which an open database begins to write blob files."""
    return {
        "enable_blob_files": "true",
        "min_blob_size": str(BLOB_BYTES_MIN),
        "blob_file_size": str(BLOB_FILE_BYTES),
        "blob_compression_type": "kLZ4Compression",
    }


def moving_options(share: float) -> dict[str, str]:
    """Return the options with which compactions move the live values of this share of the files; 0: none."""
    return {
        "enable_blob_garbage_collection": "true" if share else "false",
        "blob_garbage_collection_age_cutoff": f"{share:.9f}",
    }


def blob_bytes(database: Rdict) -> int:
    """Return the size of all blob files."""
    return database.property_int_value("rocksdb.live-blob-file-size") or 0


def blob_count(database: Rdict) -> int:
    """Return the number of blob files."""
    return database.property_int_value("rocksdb.num-blob-files") or 0


def garbage_bytes(database: Rdict) -> int:
    """Return how much of the blob files is garbage."""
    return database.property_int_value("rocksdb.live-blob-file-garbage-size") or 0


def blob_files(database: Rdict) -> list[BlobFile]:
    """Return the blob files, the oldest first."""
    text = database.property_value("rocksdb.sstables") or ""
    return [
        BlobFile(int(number), int(size), int(garbage), tuple(map(int, tables.split())))
        for number, size, tables, garbage in _DESCRIPTION.findall(text)
    ]


def find_damaged(database: Rdict, directory: Path) -> str | None:
    """Return what is wrong with the first blob file that is missing or has another size. Raises OSError."""
    files = blob_files(database)
    while files:
        file = files.pop(0)
        path, expected = directory / f"{file.number:06}.blob", file.size + _FRAME_BYTES
        try:
            size = path.stat().st_size
        except FileNotFoundError:
            # Compactions begin when the database opens. RocksDB drops a file from its list, then deletes it.
            listed = {each.number for each in blob_files(database)}
            if file.number in listed:
                return f"{path} is missing"
            files = [each for each in files if each.number in listed]
            continue
        if size != expected:
            return f"{path} has {size} bytes instead of {expected}"
    return None
