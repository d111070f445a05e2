"""Pieces of Markdown that several pages need."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

from respraft.config.printing import size_with_unit

_CODE: Final = re.compile(
    r"`[^`]+`|\b(?:[a-z]+\.[a-z_]+|respraft_\w+|RAFT\.[A-Z_]+(?: [A-Z]+)?|SLOWLOG GET)\b"
)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table. A cell may contain `|`."""
    lines = [header, ["---"] * len(header), *rows]
    return "".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |\n" for line in lines)


def link(heading: str, page: str = "") -> str:
    """Return a link to a heading."""
    anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
    return f"[{heading}]({page}#{anchor})"


def with_code(text: str) -> str:
    """Mark the settings, metrics and commands in a plain text as code."""
    return _CODE.sub(lambda found: f"`{found[0].strip('`')}`", text)


def size(count: int) -> str:
    """Return a number of bytes in the largest unit that divides it."""
    return size_with_unit(count) or f"{count:,} bytes"
