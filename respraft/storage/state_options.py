"""When the options of an open database may change.

`Rdict.set_options` writes a new OPTIONS file, and holds the GIL through about three syncs. Meanwhile the node
answers neither clients nor peers. So changes are rare, and on a slow disk they wait as long as they can.
"""

import os
import tempfile
import time
from pathlib import Path
from typing import Final

SLOW_SYNC_S: Final = 0.1
"""Three such syncs and a heartbeat interval are within the default election timeout."""

PROBES_MAX: Final = 3
"""One slow sync may be a wait for a processor."""


def syncs_fast(directory: Path) -> bool:
    """Tell whether `set_options` would be brief now. This syncs a file, but does not hold the GIL."""
    try:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            for _ in range(PROBES_MAX):
                file.write(b"probe")
                begin_s = time.monotonic()
                os.fsync(file.fileno())
                if time.monotonic() - begin_s < SLOW_SYNC_S:
                    return True
    except OSError:
        pass  # The next write to the database reports a disk that has failed.
    return False
