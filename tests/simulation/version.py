"""The version that simulated nodes have, whatever the release is called.

Nodes store it with their fingerprints. So its length would change the size of each snapshot, and with that
the course of each seed.
"""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final
from unittest.mock import patch

from respraft import version

VERSION: Final = "simulated"


@contextmanager
def fixed_version() -> Iterator[None]:
    """Replace the version for a while, also in the modules that have imported it."""
    real = version.VERSION
    with ExitStack() as patches:
        for name, module in list(sys.modules.items()):
            if name.startswith("respraft.") and vars(module).get("VERSION") == real:
                patches.enter_context(patch.object(module, "VERSION", VERSION))
        yield
