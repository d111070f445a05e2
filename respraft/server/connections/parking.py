"""The next step of a link, while it must not begin. The rules are those of `proxy/__init__.py`.

Each write, blocking command and administrative command waits until the proxy has acknowledged the last
checkpoint (rule 2). A write also waits

* while the proxy detains the link behind a client that has left (rule 7),
* after the node has promised the place of its own client, which has left (`placement.py`), and
* for the connection's record, if its password is outdated (`record_lease.py`).
"""

from typing import Protocol

from respraft.proxy import wire
from respraft.replica.bundle import Bundle
from respraft.runtime.deferred import Deferred
from respraft.server.commands.views import ClientView
from respraft.server.connections.interface import Owner
from respraft.server.connections.link import Link
from respraft.server.connections.pending import Pending
from respraft.server.connections.pipeline import RequestQueue
from respraft.server.connections.placement import Placement
from respraft.server.connections.record_lease import RecordLease


class Parker(ClientView, Protocol):
    """The connection. `Parking` gets it with each call, so that no cycle keeps a closed one in memory."""

    def end_wait(self) -> None: ...

    def record_renewed(self, has_record: bool) -> None: ...


class Parking:
    def __init__(self, server: Owner, link: Link, queue: RequestQueue) -> None:
        self.step: Bundle | Deferred | None = None
        """A bundle to propose, or what a local command waits for."""
        self.placement: Placement | None = None
        """Once the client has left."""
        self._server = server
        self._link = link
        self._queue = queue
        self._outdated = server.accounts.outdated
        self._lease: RecordLease | None = None
        self._writes = False
        self._has_told_wait = False

    def must_park(self, client: Parker, writes: bool) -> bool:
        link = self._link
        if writes and (link.is_detained or link.placed or not self.secure_record(client)):
            return True
        return not link.is_acknowledged

    def park(self, step: Bundle | Deferred, writes: bool) -> None:
        self.step, self._writes, self._has_told_wait = step, writes, False
        self._link.flags |= wire.WANTS_ACK

    def unpark(self, client: Parker) -> Bundle | Deferred | None:
        """Remove and return the step, if it may begin now."""
        if self.step is None or self.must_park(client, self._writes):
            return None
        step, self.step = self.step, None
        return step

    def secure_record(self, client: Parker) -> bool:
        """Renew the record of a link whose password is outdated, if that is due. Tell whether it is not."""
        if client not in self._outdated or not self._link.runs_commands:
            return True
        self._lease = lease = self._lease or RecordLease(self._server, client.record_renewed)
        if is_due := lease.is_due:
            lease.renew(self._link.renewal(client.user.name))
        return not is_due

    # -- The order of departures (`proxy/order.py`) --------------------------------------------------

    def detain(self, is_detained: bool) -> None:
        self._link.is_detained, self._has_told_wait = is_detained, False

    def note_departure(self, client: Parker, kind: int) -> None:
        """Note a frame that comes only for a client that has left, or whose proxy stops."""
        self.placement = self.placement or Placement(
            self._server, client, self._link, self._queue, client.end_wait
        )
        self.placement.take(kind)
        self._has_told_wait &= kind != wire.GO_ON

    def tell_place(self, pending: Pending | None) -> None:
        """Tell what the proxy needs to know for the order of writes."""
        link, placement = self._link, self.placement
        if not link.runs_commands:
            return
        if self.step is None or not self._writes:
            if placement is not None:
                placement.review(pending)
            return
        if link.is_detained and placement is not None:
            placement.review_detained(pending)
        if (link.is_detained or link.placed) and not self._has_told_wait:
            news, self._has_told_wait = link.news(), True
            news.waits, news.has_more = link.is_detained, link.placed != wire.Placed.NO
