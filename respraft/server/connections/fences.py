"""A link carries the fences of connections that its proxy has closed (`proxy/order.py`).

Their users may be others. A fence reveals nothing, and only the proxy knows the ids of its connections.
"""

from collections.abc import Callable

from respraft.keyspace.connection_records import epoch_of
from respraft.proxy.wire import NUMBER_MAX
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle, Client
from respraft.replica.stamp import RESUME, Stamp
from respraft.resp.replies import RESP2
from respraft.server.connections.interface import Owner


def submit_stamps(server: Owner, client: Client, stamps: list[Stamp]) -> None:
    """Propose an entry that changes only records. `client` gets `answer`, or `abort` after a refusal."""
    bundle = Bundle(client, 0, [[b"PING"]], [], sum([len(each.connection) for each in stamps]))
    bundle.stamps = stamps
    if server.upstream.submit(bundle) is not None:
        client.abort()


class Fences:
    """For the replica, it is a client of its own."""

    def __init__(self, server: Owner, keys: list[bytes], done: Callable[[bool], None]) -> None:
        """`done` learns whether the records with these keys refuse all writes now."""
        self._server = server
        self._keys = keys
        self._done = done

    def submit(self) -> None:
        stamps = [Stamp(key, NUMBER_MAX, 0, NUMBER_MAX, RESP2, RESUME) for key in self._keys]
        submit_stamps(self._server, self, stamps)

    def answer(self, _answer: Answer) -> None:
        records = map(self._server.proxies.record_of, self._keys)
        self._done(all(each is not None and epoch_of(each) == NUMBER_MAX for each in records))

    def abort(self) -> None:
        self._done(False)
