"""Executed requests: no sequence is ever forgotten, and replies take a limited space."""

from typing import Final

from hypothesis import given
from hypothesis import strategies as st

from respraft.keyspace.generations import ROW_OVERHEAD_BYTES
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.once_replies import OnceReplies
from respraft.keyspace.rows.ordered_map import undo
from respraft.storage.state_memory import MemoryStateStore

GENERATION_BYTES_MAX: Final = 3 * ROW_OVERHEAD_BYTES
"""Three short replies."""


class Requests:
    """A keyspace with small generations."""

    def __init__(self) -> None:
        self.keyspace = Keyspace(MemoryStateStore())
        self.executed = OnceReplies(self.keyspace.executed._data, GENERATION_BYTES_MAX)

    def add(self, client: bytes, sequence: int, reply: bytes | None, *, fails: bool = False) -> None:
        """Execute a request."""
        self.keyspace.flusher.begin()
        self.executed.add(client, sequence, reply, revision=sequence)
        if fails:
            undo(self.keyspace.journal)
        self.keyspace.journal.clear()
        self.keyspace.flusher.commit({})


CLIENTS: Final = (b"a", b"b", b"c", b"d", b"e", b"f")

clients = st.sampled_from(CLIENTS)
replies = st.one_of(st.none(), st.binary(min_size=1, max_size=3), st.just(bytes(GENERATION_BYTES_MAX)))


@given(st.lists(st.tuples(clients, replies, st.booleans(), st.booleans()), max_size=40))
def test_a_reply_is_the_right_one_or_gone(history: list[tuple[bytes, bytes | None, bool, bool]]) -> None:
    """The second keyspace never flushes, and has no request that failed."""
    first, second = Requests(), Requests()
    last: dict[bytes, tuple[int, bytes | None]] = dict.fromkeys(CLIENTS, (0, None))
    for client, reply, fails, flushes in history:
        sequence = last[client][0] + 1
        first.add(client, sequence, reply, fails=fails)
        if not fails:
            second.add(client, sequence, reply)
            last[client] = (sequence, reply)
            assert first.executed.reply(client, sequence) == reply
        if flushes:
            first.keyspace.flusher.begin_flush()()
        for name, (number, expected) in last.items():
            assert first.executed.last(name) == number
            assert first.executed.reply(name, number) in (expected, None)
    assert first.keyspace.flusher.digest() == second.keyspace.flusher.digest()


def test_the_replies_to_the_clients_that_were_active_last_are_kept() -> None:
    requests = Requests()
    for sequence in range(1, 100):
        requests.add(b"busy", sequence, b"reply")
    requests.add(b"once", 1, b"reply")
    for sequence in range(100, 200):
        requests.add(b"busy", sequence, b"reply")
    assert requests.executed.reply(b"once", 1) == b"reply"
    for client in range(10):
        requests.add(b"%d" % client, 1, b"reply")
    kept = [client for client in range(10) if requests.executed.reply(b"%d" % client, 1)]
    assert kept == [4, 5, 6, 7, 8, 9]
    assert requests.executed.reply(b"once", 1) is None
    assert requests.executed.last(b"once") == 1
