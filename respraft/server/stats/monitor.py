"""MONITOR: shows the commands of this node's clients to other clients, as they arrive.

Commands of scripts are shown when they run. Each node runs the scripts of all nodes, so it shows all of them.

While nobody monitors, the connections have no function to call, so this costs nothing. A monitor that reads
too slowly is disconnected, as a subscriber is.
"""

from collections.abc import Callable, Iterable
from typing import Final, Protocol

from respraft.engine.catalog.definition import ADMIN, Args, Definition
from respraft.engine.catalog.table import CommandTable
from respraft.net.unix_socket import path_in
from respraft.resp.quoting import quote
from respraft.runtime.output_limits import OutputLimits, Subscriber

REDACTED: Final = b"(redacted)"
"""Takes the place of user names and passwords."""

SHOWN_BYTES_MAX: Final = 64 << 10
"""Longer commands are shown as in SLOWLOG. To escape the bytes of a command of 64 MB would take seconds."""

ARGUMENTS_SHOWN: Final = 32
BYTES_SHOWN: Final = 128
"""Of each argument in SLOWLOG, as in Redis."""

_SECRETS: Final = {b"auth": (1, 2), b"requirepass": (1,), b"masterauth": (1,)}
"""For each option: the positions of its secret arguments, counted from the option."""


class Source(Protocol):
    """A connection whose commands are shown."""

    address: str
    database: int


class Monitors:
    """The clients that have sent MONITOR."""

    def __init__(
        self,
        table: CommandTable,
        output_limits: OutputLimits,
        *,
        time_s: Callable[[], float],
        when_used: Callable[[], None],
    ) -> None:
        """Begin without monitors.

        Args:
            table: Says which commands must not be shown.
            output_limits: Sends the lines.
            time_s: Returns the Unix time.
            when_used: Called after the first monitor has come, and after the last one has gone.
        """
        self._table = table
        self._time_s = time_s
        self._when_used = when_used
        self._output_limits = output_limits
        self._monitors: dict[Subscriber, None] = {}

    def __contains__(self, client: object) -> bool:
        return client in self._monitors

    def __len__(self) -> int:
        return len(self._monitors)

    def add(self, client: Subscriber) -> None:
        """Show a client all commands from now on."""
        self._monitors[client] = None
        if len(self._monitors) == 1:
            self._when_used()

    def remove(self, client: Subscriber) -> None:
        """Show a client nothing more."""
        if client in self._monitors:
            del self._monitors[client]
            if not self._monitors:
                self._when_used()

    def show(self, source: Source, commands: Iterable[Args]) -> None:
        """Show commands of a connection."""
        path = path_in(source.address)
        self._show(source.database, f"unix:{path}" if path else source.address, commands)

    def show_script(self, database: int, args: Args) -> None:
        """Show a command that a script calls."""
        self._show(database, "lua", [args])

    def _show(self, database: int, source: str, commands: Iterable[Args]) -> None:
        start = f"+{self._time_s():.6f} [{database} {source}]".encode()
        lines = [b"%b %b\r\n" % (start, quote(_shown(args))) for args in commands if self._is_public(args)]
        data = b"".join(lines)
        for monitor in list(self._monitors) if lines else ():
            self._output_limits.send(monitor, data)

    def _is_public(self, args: Args) -> bool:
        definition = self._table.check(args)
        return isinstance(definition, Definition) and not definition.flags & ADMIN


def redacted(args: Args) -> Args:
    """Hide user names and passwords: in AUTH, ACL, HELLO and CONFIG SET."""
    name = args[0].upper()
    if name == b"ACL" and args[1:2] and args[1].upper() in (b"SETUSER", b"GETUSER", b"DELUSER"):
        return [*args[:2], *[REDACTED] * (len(args) - 2)]
    if name == b"AUTH":
        return [args[0], *[REDACTED] * (len(args) - 1)]
    if name not in (b"HELLO", b"CONFIG"):
        return args
    secret = {at + after for at, arg in enumerate(args) for after in _SECRETS.get(arg.lower(), ())}
    return [REDACTED if at in secret else arg for at, arg in enumerate(args)]


def shortened(args: Args) -> list[bytes]:
    """Hide passwords, and shorten a command as SLOWLOG has it."""
    shown = list(map(_beginning, redacted(args[:ARGUMENTS_SHOWN])))
    if len(args) > ARGUMENTS_SHOWN:
        shown[-1] = b"... (%d more arguments)" % (len(args) - ARGUMENTS_SHOWN + 1)
    return shown


def _beginning(arg: bytes) -> bytes:
    more = len(arg) - BYTES_SHOWN
    return arg if more <= 0 else b"%b... (%d more bytes)" % (arg[:BYTES_SHOWN], more)


def _shown(args: Args) -> Args:
    return redacted(args) if sum(map(len, args)) <= SHOWN_BYTES_MAX else shortened(args)
