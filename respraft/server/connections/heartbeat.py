"""Tells a proxy why a client waits, so that it can tell a slow link from a dead one (`proxy/link.py`).

The same frames keep a waiting connection resumable: they bring a recent revision, and a recent cursor.
"""

from typing import Final

from respraft.proxy import wire
from respraft.server.commands.views import ClientView
from respraft.server.connections.continuity import Continuity
from respraft.server.connections.interface import Owner, Registry
from respraft.server.connections.link import Link
from respraft.server.connections.pending import Invalidations, Pending, Submitted
from respraft.server.connections.pipeline import RequestQueue

VANISHED_S: Final = 2
"""A blocked command ends if its proxy owes an acknowledgement for so long. Otherwise it would take an element
for a host that has vanished. A proxy that was only paused resumes it."""


class Heartbeat:
    def __init__(
        self, server: Owner, registry: Registry, link: Link, continuity: Continuity, queue: RequestQueue
    ) -> None:
        self.quiet_s = 0
        """Ticks since the last frame."""
        self._server = server
        self._registry = registry
        self._link = link
        self._continuity = continuity
        self._queue = queue

    def has_proxy_vanished(self, client: ClientView) -> bool:
        return self._link.owed_s >= VANISHED_S and self._server.blocked.is_idle(client)

    def beat(self, client: ClientView, pending: Pending | None) -> None:
        """Set the flags of the frame that is due in this second, if one is."""
        server, link = self._server, self._link
        is_blocked = server.blocked.is_idle(client)
        if is_blocked and (link.owed_s or server.proxies.is_silent(link.hello.proxy)):
            link.flags |= wire.FRAME
        if self._continuity.has_new_cursor(client):
            link.flags |= wire.FRAME
        is_awaited = link.has_unanswered or self._continuity.is_awaited
        if is_awaited and (link.flags or self.quiet_s >= wire.HEARTBEAT_S):
            is_long = server.upstream.holds_writes() or self._registry.long_read_ms(client) > 0
            link.flags |= wire.SERVED if is_long or not isinstance(pending, Submitted) else wire.FRAME
            has_no_write = pending is None or client in server.pause or is_blocked
            if link.has_unanswered and has_no_write:
                link.seen = server.proxies.newest_revision()
                link.flags |= wire.WANTS_ACK
                link.owed_s += 1

    def pong(self, client: ClientView, pending: Pending | None, *, may_block: bool, is_parked: bool) -> bytes:
        """Return the answer to PING. `may_block`: the last local command blocks or subscribes."""
        blocked = self._server.blocked
        if pending is None:
            dwells = self._link.runs_commands and self._queue.empty
        elif isinstance(pending, Submitted):
            dwells = self._registry.long_read_ms(client) > 0
        elif may_block:
            dwells = client in blocked and blocked.is_idle(client)
        else:
            dwells = not (is_parked or isinstance(pending, Invalidations))
        flags = wire.FRAME | wire.PONG | (wire.DWELLS if dwells else 0)
        return wire.TO_PROXY.pack(flags, 0, 0, 0, self._link.received, 0, 0, 0)

    def has_passed_trial(self, client: ClientView, pending: Pending | None) -> bool:
        """Tell whether the kept bytes have done what they can, and the client waits for its own reasons."""
        server, link = self._server, self._link
        if pending is not None:
            return client in server.blocked or client in server.remote.replica_waits or client in server.pause
        return link.received >= link.hello.sent and self._queue.empty
