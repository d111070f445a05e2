"""What the tools print, and how they end.

A line may contain text of a client, a server or a file. So it is printed without control characters. With
`--json`, standard output has one document, also after a failure.
"""

import argparse
import contextlib
import errno
import io
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_STORAGE_FAILED, EXIT_WRONG
from respraft.exit_codes import Failed as Failed  # noqa: PLC0414
from respraft.logs import plural as plural  # noqa: PLC0414
from respraft.logs import printable

_WRONG_PATH: Final = (
    errno.EACCES,
    errno.EEXIST,
    errno.EISDIR,
    errno.ELOOP,
    errno.ENAMETOOLONG,
    errno.ENOENT,
    errno.ENOTDIR,
    errno.EPERM,
    errno.EROFS,
)
"""Errors that are the fault of an argument, and not of the disk."""


def add_json(parser: argparse.ArgumentParser) -> None:
    """Add the option `--json`."""
    parser.add_argument("--json", action="store_true", help="print one JSON document, also after a failure")


def say(line: str) -> None:
    """Print a line of the result."""
    print(printable(line), flush=True)


def warn(line: str) -> None:
    """Print a warning or an error on stderr."""
    print(f"respraft: {printable(line)}", file=sys.stderr)


def print_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print columns, with a dash for an empty cell. A table of rich would cut long host names."""
    lines = [header, *[[printable(cell) or "-" for cell in row] for row in rows]]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        print("  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip())


def print_json(document: Mapping[str, object]) -> None:
    """Print a document as one line of ASCII."""
    print(json.dumps(document), flush=True)


def print_failure(text: str, code: int) -> None:
    """Print the JSON document of a failure."""
    print_json({"error": text, "exit_code": code})


def run_tool(tool: Callable[[argparse.Namespace], int], arguments: argparse.Namespace) -> int:
    """Run a tool, and turn its errors into one line. Return the exit code."""
    from respraft.net.client import ServerFailed, ServerRefused

    if sys.stderr is None:  # `print` would use stdout in its place.
        sys.stderr = Path(os.devnull).open("w")  # noqa: SIM115
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        with interruptible():
            code = tool(arguments)
        print(end="", flush=True)
        return code
    except Failed as error:
        text, code = str(error), error.code
    except (ConfigError, ServerRefused) as error:
        text, code = str(error), EXIT_WRONG
    except ServerFailed as error:
        text, code = str(error), EXIT_FAILED
    except BrokenPipeError:
        text, code = "standard output was closed before all was written", EXIT_FAILED
    except OSError as error:
        text = f"{error.filename}: {error.strerror}" if error.filename else error.strerror or str(error)
        code = EXIT_WRONG if error.errno in _WRONG_PATH else EXIT_STORAGE_FAILED
    except KeyboardInterrupt:
        text, code = "stopped", EXIT_FAILED
    with contextlib.suppress(OSError):
        warn(text)
    with contextlib.suppress(OSError):
        if getattr(arguments, "json", False):
            print_failure(text, code)
    _drop_unwritable_output()
    return code


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Let Ctrl-C arrive as KeyboardInterrupt, also from a wait for another thread.

    `threading.Condition` may be interrupted while it has released its lock. It then releases the lock again,
    and that error replaces the interrupt. Events and futures wait in the same way.
    """
    try:
        yield
    except RuntimeError as error:
        if isinstance(error.__context__, KeyboardInterrupt):
            raise KeyboardInterrupt from error
        raise


@contextlib.contextmanager
def printing(*, reader_may_stop: bool = False) -> Iterator[None]:
    """Run code whose only I/O is to print. If standard output does not take it, exit with one line.

    With `reader_may_stop`, a closed pipe is no failure: the user has left a pager, for example.
    """
    try:
        try:
            yield
        finally:
            print(end="", flush=True)
    except OSError as error:
        if reader_may_stop and isinstance(error, BrokenPipeError):
            _drop_unwritable_output()
            return
        with contextlib.suppress(OSError):
            warn(f"standard output cannot be written: {error.strerror}")
        _drop_unwritable_output()
        raise SystemExit(EXIT_FAILED) from error


def _drop_unwritable_output() -> None:
    """Drop what stdout and stderr cannot take. Otherwise Python reports it at its exit, with the code 120."""
    for stream in filter(None, (sys.stdout, sys.stderr)):
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
