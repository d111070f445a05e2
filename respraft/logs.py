"""The form of log lines."""

import logging
import sys
import time


def log_to_stderr(level: int = logging.INFO) -> None:
    """Write the log to stderr, with UTC times."""
    logging.Formatter.converter = time.gmtime
    logging.basicConfig(
        level=level,
        stream=sys.stderr,
        format="%(asctime)s.%(msecs)03dZ %(levelname)s %(name)s %(message)s",
        datefmt="%Y-%m-%dT%H:%M:%S",
    )
