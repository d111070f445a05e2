"""Read the Lua files of the sandbox and its libraries.

The instructions and the bytes of these files count against the limits of a script. So a released feature
level must load exactly the code that it had. What a later level adds stands in sections, between the lines
`-- <switch>` and `-- </switch>`, with the name of its switch in `compat.py`. A section can replace local
functions.
"""

import re
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

_SECTION: Final = re.compile(rb"\n-- <(\w+)>\n.*?\n-- </\1>\n", re.DOTALL)


class Sections(NamedTuple):
    """Which sections a Lua state loads."""

    charges_lua_operands: bool = False
    unpacks_directly: bool = False
    wraps_struct_sizes: bool = False


NO_SECTIONS: Final = Sections()


@cache
def files_in(folder: Path) -> dict[Path, bytes]:
    """Read the Lua files once. An upgrade may have replaced them when other sections are needed."""
    return {path: path.read_bytes() for path in sorted(folder.glob("*.lua"))}


def read_source(path: Path, sections: Sections) -> bytes:
    """Return the code of a file with these sections, and without the others."""
    return _SECTION.sub(
        lambda found: found[0] if getattr(sections, found[1].decode()) else b"", files_in(path.parent)[path]
    )
