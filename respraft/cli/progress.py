"""Progress bars on stderr."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.console import Console
from rich.progress import (
    BarColumn,
    DownloadColumn,
    MofNCompleteColumn,
    Progress,
    ProgressColumn,
    SpinnerColumn,
    TextColumn,
    TimeRemainingColumn,
    TransferSpeedColumn,
)
from rich.text import Text

from respraft.logs import printable


@contextmanager
def shown(text: str, total: int | None, *, transient: bool = False) -> Iterator[Callable[[int], object]]:
    """Show a bar until the context ends. Without a terminal, show nothing.

    Args:
        text: What is being done.
        total: In bytes. None: unknown.
        transient: Leave nothing behind.

    Yields:
        A function that gets the number of bytes since the last call.
    """
    columns = (BarColumn(), DownloadColumn(binary_units=True), TransferSpeedColumn(), TimeRemainingColumn())
    with _shown(text, total, *columns, transient=transient) as advance:
        yield advance


@contextmanager
def counted(text: str, total: int | None) -> Iterator[Callable[[int], object]]:
    """Show how many of something are done, as `shown` does for bytes."""
    with _shown(text, total, MofNCompleteColumn()) as advance:
        yield advance


@contextmanager
def status(text: str) -> Iterator[Callable[[str], object]]:
    """Show a line that changes. Yields a function that gets the new line."""
    with Console(stderr=True).status(Text(printable(text))) as line:
        yield lambda new: line.update(Text(printable(new)))


@contextmanager
def _shown(
    text: str, total: int | None, *columns: ProgressColumn, transient: bool = False
) -> Iterator[Callable[[int], object]]:
    first = (SpinnerColumn(), TextColumn("{task.description}", markup=False))
    console = Console(stderr=True)
    if not console.is_terminal:
        yield lambda _size: None
        return
    with Progress(*first, *columns, console=console, transient=transient) as progress:
        task = progress.add_task(printable(text), total=total)
        yield lambda size: progress.advance(task, size)
