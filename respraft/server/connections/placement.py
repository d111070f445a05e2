"""Finds out when a proxied client that has left stops detaining later writes (`proxy/order.py`)."""

from collections.abc import Callable, Iterable
from math import inf
from typing import Final

from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import FAST, Definition, Kind
from respraft.proxy import order, wire
from respraft.proxy.wire import Placed
from respraft.replica.state_machine import Command
from respraft.server.commands.views import ClientView
from respraft.server.connections.interface import Owner
from respraft.server.connections.link import Link
from respraft.server.connections.pending import Pending, Submitted
from respraft.server.connections.pipeline import SCRIPTS, RequestQueue

READS_AHEAD: Final = 256
"""If so many commands follow and none of them writes, nobody waits for the rest."""

_WRITE_NOTHING: Final = (b"EXEC", b"INFO", b"WAIT", b"CLIENT|", b"COMMAND")
"""Local commands that do not write by themselves, besides the fast ones."""


class Placement:
    def __init__(
        self, server: Owner, client: ClientView, link: Link, queue: RequestQueue, end_wait: Callable[[], None]
    ) -> None:
        self._server = server
        self._client = client
        self._link = link
        self._queue = queue
        self._end_wait = end_wait
        self._has_all = False  # No more bytes come.
        self._yields = self._has_looked = False

    def take(self, kind: int) -> None:
        """Note a frame."""
        self._has_all |= kind == wire.END
        self._yields |= kind == wire.YIELD
        if kind == wire.GO_ON:
            self._link.placed, self._yields = Placed.NO, False

    def review(self, pending: Pending | None) -> None:
        """Promise what is true now. No write is parked."""
        link, server = self._link, self._server
        if link.placed >= Placed.PAUSED:
            return
        if server.blocked.has_command(self._client, forever=False):  # It may be taking an element.
            if self._yields:
                self._end_wait()
            return
        submitted = pending if isinstance(pending, Submitted) else None
        is_writing = submitted is not None and submitted.replies_due > len(submitted.reads)
        if is_writing and link.placed:
            return
        is_last = self._is_last_step(pending)
        if not (is_last or self._yields or link.placed):
            return
        if submitted is not None and is_writing:
            for_ms = 1000 * order.GRACE_S * (not self._yields) if submitted.ask is None else inf
            if not server.upstream.keep_place(submitted.bundle, for_ms + 1):
                return
            placed = Placed.AHEAD
        else:
            placed = Placed.DONE if is_last and self._sees_all else Placed.PAUSED
        link.placed = link.news().placed = placed

    def review_detained(self, pending: Pending | None) -> None:
        """Tell once whether the client would make those behind it wait for a commit. A write is detained."""
        if self._has_all and not self._has_looked:
            self._has_looked = True
            if not self._is_last_step(pending):
                self._link.news().has_steps = True

    @property
    def _sees_all(self) -> bool:
        return self._has_all and not self._queue.input_bytes

    def _is_last_step(self, pending: Pending | None) -> bool:
        """Tell whether no write is in sight, besides those that the replica has and will not hand back."""
        queue = self._queue
        if pending is not None and not (isinstance(pending, Submitted) and self._ends_by_itself(pending)):
            return False
        if queue.input_bytes:
            self._server.scheduler.spend(queue.fill())
        if (transaction := queue.transaction) is not None and (transaction.writes or transaction.local):
            return False
        is_enough = self._sees_all or len(queue.commands) >= READS_AHEAD
        return is_enough and all(map(_writes_nothing, self._definitions(queue.commands)))

    def _ends_by_itself(self, pending: Submitted) -> bool:
        if pending.ask is not None:
            name = self._client.last_local  # EXEC may read the watched keys before it writes.
            return name == b"WATCH" or (name == b"EXEC" and pending.replies_due > len(pending.reads))
        bundle = pending.bundle
        # The log may refuse a long read in front of a write, and a script that is tried as a read may write.
        return all(
            each is None or each.kind is not Kind.READ or each.flags & FAST
            for each in self._definitions(bundle.writes)
        ) and not any(each is not None and each.name in SCRIPTS for each in self._reads_of(pending))

    def _reads_of(self, pending: Submitted) -> Iterable[Definition | None]:
        return self._definitions([args for _, args in pending.reads[-1:]])

    def _definitions(self, commands: list[Command]) -> Iterable[Definition | None]:
        return map(self._server.table.find, map(original, commands))


def _writes_nothing(definition: Definition | None) -> bool:
    if definition is None or definition.kind is not Kind.LOCAL:
        return definition is None or definition.kind is not Kind.WRITE
    return bool(definition.flags & FAST) or definition.name.startswith(_WRITE_NOTHING)
