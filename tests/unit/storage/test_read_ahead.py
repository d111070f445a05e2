"""The threads that read ahead work only while reads go to the disk, and what waits for them is bounded."""

import threading

from respraft.storage.interface import StorageFailed
from respraft.storage.read_ahead import KEYS_MAX, PIECE_KEYS_MAX, PIECES_OF_TURN, WINDOW, ReadAhead
from respraft.storage.state import RocksStateStore
from respraft.storage.state_memory import MemoryStateStore
from respraft.storage.state_thread import ThreadedStateStore
from tests.unit.storage.by_hand import ByHand

KEYS = [b"%06d" % number for number in range(2 * KEYS_MAX)]


class Disk:
    """A store with threads that work by hand, and a count of pages that the test raises."""

    def __init__(self):
        self.pages, self.pieces, self.threads = 0, [], ByHand()
        ahead = ReadAhead(self.pieces.append, self.threads, lambda: self.pages)
        self.store = ThreadedStateStore(MemoryStateStore(), ByHand(), ahead)

    def window(self, *, lookups, pages):
        """Let a window pass, and return the decision."""
        self.store.get_many(KEYS[:lookups])
        self.pages += pages
        return [self.store.wants_read_ahead() for _ in range(1 if lookups >= WINDOW else WINDOW)][-1]


def test_it_is_on_only_while_lookups_go_to_the_disk():
    disk = Disk()
    assert not disk.window(lookups=1000, pages=0), "the page cache has the rows"
    assert not disk.window(lookups=1000, pages=10), "it has nearly all"
    assert disk.window(lookups=1000, pages=1000)
    assert not disk.window(lookups=0, pages=100_000), "the row cache has them, and a compaction reads"
    assert disk.window(lookups=WINDOW // 2, pages=WINDOW), "a single client"
    assert not disk.window(lookups=0, pages=0)


def test_keys_are_divided_among_the_threads():
    disk = Disk()
    disk.store.read_ahead(KEYS[:50])
    assert not disk.pieces, "the caller reads nothing"
    disk.threads.shutdown()
    assert len(disk.pieces) == PIECES_OF_TURN
    assert sorted(key for piece in disk.pieces for key in piece) == KEYS[:50]


def test_keys_beyond_the_limit_are_left_out_until_the_threads_have_caught_up():
    disk = Disk()
    for _ in range(2):
        disk.pieces.clear()
        disk.store.read_ahead(KEYS)
        disk.store.read_ahead([b"late"])
        disk.threads.shutdown()
        assert sorted(key for piece in disk.pieces for key in piece) == KEYS[:KEYS_MAX]
        assert max(map(len, disk.pieces)) == PIECE_KEYS_MAX


def test_a_failed_read_is_left_to_the_loop():
    def fail(keys):
        failed.append(keys)
        raise StorageFailed("a damaged block")

    failed, threads = [], ByHand()
    ahead = ReadAhead(fail, threads)
    for key in (b"a", b"b"):
        ahead.begin([key])
        threads.step()
    assert failed == [[b"a"], [b"b"]]


def test_the_database_is_closed_after_the_threads_have_ended(tmp_path):
    def read(keys):
        begun.set()
        found.extend(rocks.get_many(keys * 200))

    def opened():
        return RocksStateStore(tmp_path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)

    rocks, begun, found = opened(), threading.Event(), []
    rocks.write(dict.fromkeys(KEYS, b"value"))
    store = ThreadedStateStore(rocks, ahead=ReadAhead(read))
    store.read_ahead(KEYS)
    assert begun.wait(60)
    store.close()
    assert set(found) == {b"value"}
    assert not [each for each in threading.enumerate() if each.name.startswith("respraft-ahead")]
    opened().close()  # Its lock is free.
