"""What the tests of scripts share: a host with a few strings, and a way to run a script."""

from collections.abc import Sequence
from typing import Any

from respraft.lua.interpreter import COMMAND_WORK_MAX, Interpreter
from respraft.lua.state import ScriptHost
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply


class FakeHost(ScriptHost):
    """Has GET, SET and DEL, and returns what a test wants for other commands."""

    def __init__(self, **replies: Any) -> None:
        """`replies` has a reply for each command, or an exception."""
        self.strings: dict[bytes, bytes] = {}
        self.replies = {name.encode(): reply for name, reply in replies.items()}
        self.calls: list[list[bytes]] = []
        self.logged: list[tuple[int, bytes]] = []
        self.undone = 0

    def call(self, args: list[bytes]) -> Reply:
        """Execute a command."""
        self.calls.append(args)
        match args:
            case [b"GET", key]:
                return self.strings.get(key)
            case [b"SET", key, value]:
                self.strings[key] = value
                return OK
            case [b"DEL", key]:
                return int(self.strings.pop(key, None) is not None)
        reply: Reply = self.replies.get(
            args[0], ReplyError("ERR", "Unknown Redis command called from script")
        )
        if isinstance(reply, BaseException) and not isinstance(reply, ReplyError):
            raise reply
        return reply

    def undo(self) -> None:
        """Forget all changes."""
        self.undone += 1
        self.strings.clear()

    def log(self, level: int, text: bytes) -> None:
        """Keep a line."""
        self.logged.append((level, text))

    def is_allowed(self, args: list[bytes]) -> bool | None:
        """Allow GET, forbid SET, and know no other command."""
        return {b"GET": True, b"SET": False}.get(args[0])


def run(
    interpreter: Interpreter,
    script: str | bytes,
    *,
    keys: Sequence[bytes] = (),
    arguments: Sequence[bytes] = (),
    host: FakeHost | None = None,
    seed: int = 1,
) -> Reply:
    """Run a script as the only one of its log entry."""
    interpreter.work_left = COMMAND_WORK_MAX
    code = script.encode("latin-1") if isinstance(script, str) else script
    try:
        compiled = interpreter.compile(code)
    except ReplyError as error:
        return error
    return interpreter.run(compiled, [*keys, *arguments], len(keys), host or FakeHost(), seed)
