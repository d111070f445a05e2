"""A Lua state with the libraries and nothing else, for tests that look at what they do."""

from typing import Any

from lupa import lua51

from respraft.lua.libraries import install


class LuaLibraries:
    """A Lua state with the libraries and `reset` as globals.

    `charged` is the number of instructions that the libraries have charged. `strings` has the strings that
    they have made.
    """

    def __init__(self) -> None:
        self._runtime: Any = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False)
        self.execute(b"charged = 0; function charge(units) charged = charged + units end")
        self.execute(b"strings = {}; function made(text) strings[#strings + 1] = text return text end")
        charge, made = self.execute(b"return charge"), self.execute(b"return made")
        for name, library in install(self._runtime, charge, made).items():
            self._runtime.globals()[name] = library

    def execute(self, code: bytes) -> Any:
        """Run Lua code. Return its result, or several ones as a tuple."""
        return self._runtime.execute(code)
