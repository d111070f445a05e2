"""Ends the process after an error from which the node cannot continue, and logs what the operator can do."""

import asyncio
import errno
import logging
import os
import sys
from typing import Any, Final, NoReturn

from respraft import output_buffer
from respraft.config.open_files import REMEDY, shares
from respraft.exit_codes import EXIT_INTERNAL_ERROR, EXIT_STORAGE_FAILED, EXIT_WRONG
from respraft.replica.feature_level import UnsupportedLevel
from respraft.storage.interface import StorageFailed

_log: Final = logging.getLogger("respraft.server")


def die(status: int, reason: str) -> NoReturn:
    """End the process at once, without cleaning up. Call it while an exception is handled, on any thread."""
    error = sys.exception()
    if isinstance(error, StorageFailed):
        status = EXIT_STORAGE_FAILED
        _log.critical("%s. The node stops. %s", error, storage_advice(error))
    elif isinstance(error, UnsupportedLevel):
        _log.critical("%s. The node stops", error)
    else:
        _log.critical(reason, exc_info=True)
    logging.shutdown()
    output_buffer.drain()
    os._exit(status)


def die_in_doubt() -> NoReturn:
    """End the process after an exception inside the replica: it may have done half of a step."""
    die(EXIT_INTERNAL_ERROR, "unexpected error in the replica. The node stops; its log is intact")


def die_of_log() -> NoReturn:
    """End the process after a failed log write."""
    die(EXIT_STORAGE_FAILED, "writing the log failed. The node stops")


def die_of_state() -> NoReturn:
    """End the process after a failed flush of the state."""
    die(EXIT_STORAGE_FAILED, "flushing the state failed. The node stops")


def on_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Handle what no callback or task has caught. A storage error ends the process, whoever meets it."""
    error = context.get("exception")
    if not isinstance(error, StorageFailed):
        loop.default_exception_handler(context)
        return
    try:
        raise error
    except StorageFailed:
        die_of_state()


def start_status(error: StorageFailed) -> int:
    """Return the exit code for a storage error at the start."""
    return EXIT_WRONG if _is_forbidden(error) else EXIT_STORAGE_FAILED


def _is_forbidden(error: StorageFailed) -> bool:
    return os.strerror(errno.EACCES) in str(error)


def storage_advice(error: StorageFailed) -> str:
    """Return what the operator can do about a storage error, in whole sentences."""
    text = str(error)
    if "No space left" in text:
        return "No acknowledged write is lost. Free some disk space and start the node again."
    if os.strerror(errno.ENFILE) in text:
        return "No acknowledged write is lost. The host has too many open files: raise fs.file-max (sysctl)."
    if os.strerror(errno.EMFILE) in text:
        return (
            f"No acknowledged write is lost. The process has used up its {shares().limit} file descriptors. "
            f"{REMEDY}, and start the node again."
        )
    if _is_forbidden(error):
        return (
            "The user that runs the node must own all files in its data directory. Perhaps another user has "
            f"run `respraft restore`, `recover` or `repair`. Run `chown -R {os.geteuid()} DIRECTORY`."
        )
    if "orruption" in text:
        return (
            "The other nodes still have all acknowledged writes. Run `respraft repair --rejoin --config "
            "FILE` (or with the node's flags): it sets this data aside, and the node joins the cluster "
            "again as a new member."
        )
    return (
        "The other nodes still have all acknowledged writes. Check the disk (dmesg, smartctl) before you "
        "start this node again."
    )
