"""The packages of `node/package.json`, for the tests of applications and for the benchmark."""

import fcntl
import shutil
import subprocess
import sys
from typing import Final

from tests.compat.applications.trial import NODE_SOURCES
from tests.integration.cluster import REPOSITORY

_INSTALLED: Final = REPOSITORY / "build" / "applications-node"


def install() -> str:
    """Install the packages unless they are there, and return the value for NODE_PATH."""
    _INSTALLED.mkdir(parents=True, exist_ok=True)
    lock = _INSTALLED / "package-lock.json"
    with (_INSTALLED / "lock").open("w") as others:
        fcntl.flock(others, fcntl.LOCK_EX)  # Tests run in several processes.
        wanted = (NODE_SOURCES / lock.name).read_bytes()
        if not lock.exists() or lock.read_bytes() != wanted:
            shutil.copy(NODE_SOURCES / "package.json", _INSTALLED)
            lock.write_bytes(wanted)
            try:
                subprocess.run(
                    ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"],
                    cwd=_INSTALLED,
                    stdout=sys.stderr,
                    check=True,
                )
            except BaseException:
                lock.unlink()
                raise
    return str(_INSTALLED / "node_modules")
