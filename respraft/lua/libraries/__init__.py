"""The Lua libraries that Redis offers to scripts: bit, cjson, cmsgpack and struct.

They are written in Lua. So the limits of a Lua state hold for them too. No Python package decides what they
return or cost, so both are the same on every node.

JSON and MessagePack have two codecs each. The general ones know every case and every error, and each of their
instructions counts. The bulk codecs (`*_bulk.lua`) take well-formed input from a small size on, and leave
the rest to them.
"""

from functools import cache
from pathlib import Path
from typing import Any, Final

from lupa import lua51

from respraft.lua.sources import NO_SECTIONS, Sections, files_in, read_source

FOLDER: Final = Path(__file__).parent
CHUNK_NAME: Final = "@respraft/libraries/%s.lua"
"""How Lua names a file. `arguments.lua` finds the frames of the libraries by this name."""


def install(
    runtime: lua51.LuaRuntime,
    charge: Any,
    made: Any,
    object_keys: Any = None,
    bulk: Any = None,
    *,
    sections: Sections = NO_SECTIONS,
) -> Any:
    """Load the libraries into a new Lua state. Return a table with them, and with `reset`.

    Call `reset` before each script, because a script can change the settings of cjson.

    Args:
        runtime: The Lua state, with all functions of Lua.
        charge: A Lua function. It takes a number of instructions, and ends the script past its budget.
        made: A Lua function. It takes a string that the libraries have made, charges for it, and returns it.
        object_keys: A Lua table. Its function `stop` is called at a key of MessagePack that may be a table.
            Or its function `stand_in` returns what to use in place of such a key. With `are_ordered`, tables
            with such keys can be packed.
        bulk: The table of `lua/sandbox/bulk.lua`. With it, the result has the function `use_bulk_codecs`.
        sections: As for `read_source`.
    """
    files = compiled_files(sections)
    load = runtime.execute(b"return loadstring(...)", files[b"libraries"])
    return load(runtime.table_from(files), charge, made, object_keys or runtime.table(), bulk)


@cache
def compiled_files(sections: Sections) -> dict[bytes, bytes]:
    """Compile each file once. Lua loads the result faster than the source."""
    runtime = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False)
    compile_file = runtime.execute(
        b"return function(source, name) return string.dump(assert(loadstring(source, name))) end"
    )
    return {
        path.stem.encode(): compile_file(read_source(path, sections), (CHUNK_NAME % path.stem).encode())
        for path in files_in(FOLDER)
    }
