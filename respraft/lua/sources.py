"""Read the Lua files of the sandbox and its libraries.

The instructions and the bytes of these files count against the limits of a script. So a released feature
level must load exactly the code that it had. What a later level adds stands in sections, between the lines
`-- <charges_lua_operands>` and `-- </charges_lua_operands>`. A section can replace local functions.
"""

import re
from pathlib import Path
from typing import Final

_SECTION: Final = re.compile(rb"\n-- <(charges_lua_operands)>\n.*?\n-- </\1>\n", re.DOTALL)


def read_source(path: Path, charges_operands: bool) -> bytes:
    """Return the code of a file, with or without the sections of `Compat.charges_lua_operands`."""
    source = path.read_bytes()
    return source if charges_operands else _SECTION.sub(b"", source)
