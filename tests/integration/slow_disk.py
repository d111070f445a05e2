"""A disk with the latency of a cloud volume, and data that is not in the page cache. For 64-bit Linux."""

import os
import subprocess
from contextlib import suppress
from pathlib import Path

SOURCE = Path(__file__).with_suffix(".c")


def slow_disk(directory: Path, read_ms: float, sync_ms: float) -> dict[str, str]:
    """Build a library in `directory`, and return the environment of a process whose disk is slow.

    A read that misses the page cache takes `read_ms` longer, whatever its size, and each sync takes
    `sync_ms` longer. Calls of different threads overlap. Nothing misses on a tmpfs.
    """
    read_us, sync_us = round(read_ms * 1000), round(sync_ms * 1000)
    library = directory.resolve() / f"slow_disk_{read_us}_{sync_us}.so"
    if not library.exists():
        delays = [f"-DREAD_US={read_us}", f"-DSYNC_US={sync_us}"]
        subprocess.run(["cc", "-shared", "-fPIC", *delays, "-o", library, SOURCE], check=True)
    return {"LD_PRELOAD": str(library)}


def drop_from_page_cache(directory: Path) -> None:
    """Evict all files below `directory`. Their node may be running."""
    for parent, _, names in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            if path.is_file():
                with suppress(FileNotFoundError), path.open("rb") as file:
                    os.fdatasync(file)  # Dirty pages would stay.
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
