"""CLIENT PAUSE: commands of this node's clients wait until the pause ends.

While a pause lasts, another function decides which commands a client may send (`Pause.check`). So a node
without a pause does nothing for this. `switchover.py` pauses the writes of single clients.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from respraft.engine.catalog.definition import CALLS, WRITE, Args, Definition, Kind
from respraft.resp.errors import ReplyError
from respraft.runtime.deferred import Deferred
from respraft.server.clients.multi import PAUSED, Transaction

MAY_WRITE: Final = frozenset(
    [b"EVAL", b"EVALSHA", b"FCALL", b"PFCOUNT", b"PUBLISH", b"SPUBLISH", b"RAFT.IMPORT|RUN"]
)
"""Commands without the flag of writes that wait for the end of a pause of writes, too."""

Check = Callable[[Args], Definition | ReplyError]
"""Returns the definition of a command, or the error that refuses it."""


class Timers(Protocol):
    """The part of an event loop that ends a pause."""

    def time(self) -> float: ...

    def call_at(self, when: float, callback: Callable[[], None]) -> asyncio.TimerHandle: ...


class Pausable(Protocol):
    """A connection whose commands can wait."""

    @property
    def transaction(self) -> Transaction | None: ...

    def renew_check(self) -> None: ...

    def run_again(self, args: Args) -> None:
        """Run a command that had to wait."""
        ...


class Pause:
    def __init__(self, loop: Timers, changed: Callable[[], None], only_reads: Callable[[Args], bool]) -> None:
        """Begin without a pause.

        Args:
            loop: Ends a pause.
            changed: Called when a pause has begun or ended, so that each client uses another check.
            only_reads: Tells whether a script or function says that it only reads.
        """
        self.active = False
        self._only_reads = only_reads
        self._loop = loop
        self._changed = changed
        self._everything = False  # Reads wait, too.
        self._timer: asyncio.TimerHandle | None = None
        self._held: dict[Pausable, Args] = {}
        self._singled_out: dict[Pausable, ReplyError | None] = {}
        # Takes the place of a command that must wait.
        self._hold = Definition(name=PAUSED, arity=-1, kind=Kind.LOCAL, function=self._wait)

    def __contains__(self, client: object) -> bool:
        return client in self._held

    def __len__(self) -> int:
        return len(self._held)

    def remaining_s(self) -> float:
        """Return how much longer the pause lasts; 0 without one."""
        return 0.0 if self._timer is None else max(0.0, self._timer.when() - self._loop.time())

    def begin(self, seconds: float, *, everything: bool) -> None:
        """Pause commands that write, or everything. A pause becomes stricter and longer, and never less."""
        end_s = self._loop.time() + seconds
        if self._timer is not None:
            end_s = max(end_s, self._timer.when())
            self._timer.cancel()
        self._timer = self._loop.call_at(end_s, self.end)
        self._everything = self._everything or everything
        self.active = True
        self._changed()

    def end(self) -> None:
        """Run the commands that wait."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._everything, self.active = None, False, False
        self._changed()
        held, self._held = self._held, {}
        for client, args in held.items():
            client.run_again(args)

    def single_out(self, client: Pausable, refusal: ReplyError | None) -> None:
        """Let the writes of one client wait, or give them a refusal, until `release`."""
        self._singled_out[client] = refusal
        client.renew_check()

    def release(self, client: Pausable) -> None:
        """End `single_out`."""
        self._singled_out.pop(client, None)
        client.renew_check()
        if client in self._held:
            client.run_again(self._held.pop(client))

    def concerns(self, client: Pausable) -> bool:
        """Tell whether a client needs `check`."""
        return self.active or client in self._singled_out

    def check(self, client: Pausable, check: Check) -> Check:
        """Return what decides which commands a client may send during the pause."""
        return partial(self._check, client, check)

    def leave(self, client: Pausable) -> None:
        """Forget a client that has disconnected."""
        self._held.pop(client, None)
        self._singled_out.pop(client, None)

    def _check(self, client: Pausable, check: Check, args: Args) -> Definition | ReplyError:
        definition = check(args)
        if isinstance(definition, ReplyError) or definition.name == b"CLIENT|UNPAUSE":
            return definition
        commands = [args]
        if definition.name == b"EXEC":
            commands = [] if client.transaction is None else client.transaction.commands
        writes = any(self._writes(check(each), each) for each in commands)
        if writes and (refusal := self._singled_out.get(client)) is not None:
            return refusal
        return self._hold if writes or self._everything else definition

    def _writes(self, definition: Definition | ReplyError, args: Args) -> bool:
        if isinstance(definition, ReplyError):
            return False
        if definition.flags & WRITE:
            return True
        return definition.name in MAY_WRITE and not (definition.flags & CALLS and self._only_reads(args))

    def _wait(self, _server: object, client: Pausable, args: Args) -> Deferred:
        self._held[client] = args
        return Deferred()  # Nobody resolves it, because the command runs again after the pause.
