"""The exit codes of the process. The docstring of `cli/main.py` lists them for users."""

from typing import Final

EXIT_OK: Final = 0
EXIT_FAILED: Final = 1
EXIT_WRONG: Final = 2
"""The arguments, the configuration, an address, a file or the data directory is wrong. The message says what
to do."""
EXIT_INCOMPLETE: Final = 3
"""An import has ended, but has left something out, or its verification has found a difference. Or `verify`
could not read some files."""
EXIT_STUCK: Final = 60
"""The watchdog has ended the node. This is also the number of the real-time signal that it sends."""
EXIT_INTERNAL_ERROR: Final = 70
"""An unexpected error leaves the state in memory in doubt (EX_SOFTWARE of sysexits.h)."""
EXIT_STORAGE_FAILED: Final = 74
"""The disk failed, or a database is damaged (EX_IOERR)."""
EXIT_ADDRESS_MISSING: Final = 75
"""The host lacks an address of the node, or DNS its name. A later start may work (EX_TEMPFAIL)."""


class Failed(Exception):
    """A tool ends with a message and an exit code."""

    def __init__(self, text: str, code: int = EXIT_FAILED) -> None:
        super().__init__(text)
        self.code = code
