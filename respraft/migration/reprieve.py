"""The importer's side of RAFT.IMPORT: while the reprieve lasts, only the source expires the imported keys.

A thread renews the reprieve on a connection of its own, because the import may wait for a long time: for the
source's snapshot, or for a long command.
"""

import time
from contextlib import suppress
from threading import Event, Thread
from typing import Final

from respraft.migration.commands import Command
from respraft.migration.target import RETRY_S, Target
from respraft.net.client import Connection, Server, ServerError, ServerFailed

RENEW_S: Final = 2.0

LEVEL_S: Final = 10.0
"""How long to wait for the feature level. A new cluster reaches it moments after its start."""

END_S: Final = 5.0
"""How long an import that has failed tries to end its reprieve, which otherwise lapses."""

_NAME: Final = b"RAFT.IMPORT"


class NoReprieve(Exception):
    """The cluster cannot reprieve keys for this user. The message says why, and what to do."""


class Reprieve:
    def __init__(self, server: Server, target: Target) -> None:
        """Begin a reprieve for the commands that `target` sends to this server.

        Raises:
            NoReprieve: See there.
            ServerFailed: The node does not work.
        """
        self._server = server
        self._target = target
        self._id = _begin(target)
        self._lapse: ServerError | None = None
        self._ended = Event()
        target.wrapper = [_NAME, b"RUN", self._id]
        Thread(target=self._keep_renewing, name="respraft-reprieve", daemon=True).start()

    def check(self) -> None:
        """Raise ServerFailed if the reprieve is known to have lapsed."""
        if self._lapse is not None:
            raise ServerFailed(f"{self._server.address} refuses {_NAME.decode()}: {self._lapse}")

    def confirm(self) -> None:
        """Ask the cluster whether the reprieve has lasted until now. Raises ServerFailed if not."""
        self._target.read(0, [[_NAME, b"RENEW", self._id]])

    def end(self) -> None:
        """Let the keys expire. Raises ServerFailed if the reprieve has not lasted until now."""
        self._target.read(0, [[_NAME, b"END", self._id]])
        self._ended.set()

    def close(self) -> None:
        """Give up a reprieve that has not ended."""
        if not self._ended.is_set():
            self._ended.set()
            with suppress(ServerFailed), Connection(self._server, silence_s=END_S) as connection:
                connection.ask([_NAME, b"END", self._id])

    def _keep_renewing(self) -> None:
        while not self._ended.wait(RENEW_S) and self._lapse is None:
            with suppress(ServerFailed), Connection(self._server) as connection:
                while self._lapse is None:
                    reply = connection.ask([_NAME, b"RENEW", self._id])
                    if isinstance(reply, ServerError) and str(reply).startswith("NOIMPORT"):
                        self._lapse = reply
                    if self._ended.wait(RENEW_S):
                        return


def _begin(target: Target) -> int:
    command: Command = [_NAME, b"BEGIN"]
    end_s = time.monotonic() + LEVEL_S
    while isinstance(reply := target.ask(command), ServerError):
        text = str(reply)
        if text.startswith("NOPERM"):
            raise NoReprieve("the user may not run RAFT.IMPORT. Give it the permission +raft.import")
        if "unknown command" in text:
            raise NoReprieve("the server does not know RAFT.IMPORT. Name a node of this release of respraft")
        if "needs feature level" not in text or time.monotonic() > end_s:
            raise ServerFailed(f"the cluster refuses RAFT.IMPORT: {text}")
        time.sleep(RETRY_S)
    return int(reply)
