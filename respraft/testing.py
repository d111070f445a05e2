"""For the tests of a program: `Cluster`, `check_machine`, and tests for your own `respraft.LogStore`.

Each of the latter is a function that takes a `LogHome`. With pytest:

    import pytest
    from respraft.testing import LOG_STORE_TESTS

    @pytest.mark.parametrize("check", LOG_STORE_TESTS, ids=lambda check: check.__name__)
    def test_my_log(check, tmp_path):
        check(MyHome(tmp_path))

Without pytest:

    for check in LOG_STORE_TESTS:
        check(MyHome(new_directory()))

A failed test raises AssertionError. respraft's own logs pass the same tests.
"""

import random
import threading
from collections.abc import Callable, Iterator
from typing import Final, Protocol

from respraft.library.determinism import check_machine as check_machine  # noqa: PLC0414
from respraft.library.local_cluster import Cluster as Cluster  # noqa: PLC0414
from respraft.raft.message import KIND_NORMAL, Entry, HardState, SnapshotPoint
from respraft.storage.interface import LogStore, NodeIdentity

STARTS_MAX: Final = 6
"""No test opens a log more often than this."""

ALL_BYTES: Final = 1 << 40
"""More than any log here has."""


class LogHome(Protocol):
    """The place where a log is stored, for example a directory. It is empty at first."""

    def open(self) -> LogStore:
        """Open the log that is stored here, as a new process does."""
        ...

    def crash(self) -> None:
        """End the process that uses the log, without a chance to write anything.

        If you cannot simulate this, close the log. The tests then check less.
        """
        ...


def entry(index: int, term: int = 1, payload: bytes | None = None) -> Entry:
    """Return an entry whose payload names its index and term, if no other payload is given."""
    return Entry(
        index, term, 1_000 + index, KIND_NORMAL, b"%d@%d" % (index, term) if payload is None else payload
    )


def entries(low: int, high: int, term: int = 1) -> list[Entry]:
    """Return the entries from `low` to `high`, both included."""
    return [entry(index, term) for index in range(low, high + 1)]


def content(log: LogStore) -> list[Entry]:
    """Return all entries of a log."""
    low, high = log.first_index(), log.last_index() + 1
    return log.entries(low, high, ALL_BYTES) if low < high else []


def a_new_log_is_empty(home: LogHome) -> None:
    log = home.open()
    _expect("first and last index", (log.first_index(), log.last_index()), (1, 0))
    _expect("base", log.base(), SnapshotPoint())
    _expect("term before the first entry", log.term(0), 0)
    _expect("hard state", log.hard_state(), HardState())
    _expect("state number", log.state_number(), 1)


def appended_entries_can_be_read(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(1, 3, 0), entries(1, 3))
    log.append(HardState(2, 1, 3, promise_ms=500), entries(4, 5, term=2))
    for each in _before_and_after_a_crash(home, log):
        _expect("all entries", content(each), entries(1, 3) + entries(4, 5, term=2))
        _expect("some entries", each.entries(2, 5, ALL_BYTES), [entry(2), entry(3), entry(4, 2)])
        _expect("terms", [each.term(index) for index in range(1, 6)], [1, 1, 1, 2, 2])
        _expect("hard state", each.hard_state(), HardState(2, 1, 3, promise_ms=500))


def an_append_without_entries_changes_the_hard_state_only(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(1, 3, 0), entries(1, 3))
    log.append(HardState(4, 2, 3), [])
    for each in _before_and_after_a_crash(home, log):
        _expect("entries", content(each), entries(1, 3))
        _expect("hard state", each.hard_state(), HardState(4, 2, 3))


def an_append_removes_the_entries_that_it_replaces(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(1, 0, 0), entries(1, 9))
    log.append(HardState(2, 0, 0), entries(4, 6, term=2))
    for each in _before_and_after_a_crash(home, log):
        _expect("entries", content(each), entries(1, 3) + entries(4, 6, term=2))
        _expect("last term", each.term(6), 2)
    log = each
    log.append(HardState(3, 0, 0), [entry(1, 3)])
    for each in _before_and_after_a_crash(home, log):
        _expect("entries after the first one was replaced", content(each), [entry(1, 3)])


def a_read_stops_at_its_size_limit(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(1, 0, 0), [entry(index, 1, bytes(100)) for index in range(1, 11)])
    for bytes_max, count in ((0, 1), (100, 1), (350, 3), (1000, 10)):
        _expect(f"entries in {bytes_max} bytes", len(log.entries(1, 11, bytes_max)), count)


def a_large_entry_is_stored(home: LogHome) -> None:
    log = home.open()
    large = entry(1, 1, bytes(range(256)) * 40_000)
    log.append(HardState(1, 0, 0), [large])
    for each in _before_and_after_a_crash(home, log):
        assert content(each) == [large], "the entry has changed"


def old_entries_can_be_removed(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(2, 0, 6), entries(1, 9, term=2))
    log.append(HardState(3, 0, 6), [entry(10, 3)], first_index=5)
    log.append(HardState(3, 0, 6), [], first_index=3)  # Removed already.
    for each in _before_and_after_a_crash(home, log):
        _expect("entries", content(each), [*entries(5, 9, term=2), entry(10, 3)])
        _expect("base", each.base(), SnapshotPoint(4, 2, 1_004))
        _expect("terms", [each.term(index) for index in (4, 5, 10)], [2, 2, 3])


def all_entries_can_be_removed(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(1, 0, 3), entries(1, 3))
    log.append(HardState(1, 0, 3), [], first_index=4)
    for each in _before_and_after_a_crash(home, log):
        _expect("first and last index", (each.first_index(), each.last_index()), (4, 3))
        _expect("base", each.base(), SnapshotPoint(3, 1, 1_003))
    log = each
    log.append(HardState(2, 0, 3), entries(4, 5, term=2))
    for each in _before_and_after_a_crash(home, log):
        _expect("later entries", content(each), entries(4, 5, term=2))


def an_installed_state_replaces_the_log(home: LogHome) -> None:
    point = SnapshotPoint(20, 4, 1_777)
    log = home.open()
    log.append(HardState(3, 1, 3), entries(1, 30, term=3))
    log.install(HardState(5, 2, 20), point, 7)
    for each in _before_and_after_a_crash(home, log):
        _expect("first and last index", (each.first_index(), each.last_index()), (21, 20))
        _expect("base and state number", (each.base(), each.state_number()), (point, 7))
        _expect("hard state", each.hard_state(), HardState(5, 2, 20))
    log = each
    log.append(HardState(5, 2, 20), entries(21, 22, term=5))
    for each in _before_and_after_a_crash(home, log):
        _expect("later entries", content(each), entries(21, 22, term=5))


def an_append_can_name_another_state(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(1, 3, 2), entries(1, 3))
    log.append(HardState(1, 3, 3), [entry(4)], state_number=2)
    log.append(HardState(1, 3, 4), [])
    for each in _before_and_after_a_crash(home, log):
        _expect("entries", content(each), entries(1, 4))
        _expect("state number", each.state_number(), 2)


def the_identity_is_stored(home: LogHome) -> None:
    log = home.open()
    log.set_identity(NodeIdentity(3, "demo", 17, 1))
    log.append(HardState(1, 0, 0), entries(1, 3))
    _expect("identity", log.identity(), NodeIdentity(3, "demo", 17, 1))
    home.crash()
    log = home.open()
    # Opening may count a start.
    identity = log.identity()
    _expect(
        "identity after a crash",
        (identity.node_id, identity.cluster_id, identity.incarnation),
        (3, "demo", 17),
    )
    _expect("entries", content(log), entries(1, 3))


def other_threads_can_read_during_writes(home: LogHome) -> None:
    log = home.open()
    log.append(HardState(1, 0, 0), entries(1, 50))
    appended, removed_below = [50], [1]
    mistakes: list[str] = []
    done = threading.Event()

    def read() -> None:
        while not done.is_set():
            last = log.last_index()
            if last > appended[0]:
                mistakes.append(f"entry {last} is visible before `append` was called for it")
            if log.entries(last - 5, last + 1, ALL_BYTES) != entries(last - 5, last) or log.term(last) != 1:
                mistakes.append(f"the entries up to {last} are not what was written")
            removed_below[0] = last - 20

    reader = threading.Thread(target=read)
    reader.start()
    for index in range(51, 351):
        appended[0] = index
        log.append(HardState(1, 0, index - 1), [entry(index)], first_index=removed_below[0])
    done.set()
    reader.join()
    _expect("mistakes", mistakes[:3], [])


def random_writes_have_the_same_result_as_in_a_list(home: LogHome, rng: random.Random | None = None) -> None:
    """Writes, crashes and restarts in random order.

    Args:
        home: Where the log is stored.
        rng: Chooses the writes. None: the same ones each time.
    """
    rng = rng or random.Random(0)
    log, expected, base = home.open(), list[Entry](), SnapshotPoint()
    term, commit, state_number, starts = 1, 0, 1, 1
    log.append(HardState(term, 0, commit), [])
    for _ in range(25):
        last = base.index + len(expected)
        kind = rng.choice(("append", "append", "replace", "remove", "install", "crash"))
        if kind == "crash" and starts < STARTS_MAX:
            home.crash()
            log = home.open()
            starts += 1
        elif kind == "install":
            term, state_number = term + rng.randint(0, 1), state_number + rng.randint(1, 3)
            expected, base = [], SnapshotPoint(max(last, base.index + 1) + rng.randint(0, 5), term, 2_000)
            commit = base.index
            log.install(HardState(term, 0, commit), base, state_number)
        elif kind == "remove":
            removed = rng.randint(0, commit - base.index)
            if removed:
                before = expected[removed - 1]
                expected, base = expected[removed:], SnapshotPoint(before.index, before.term, before.time_ms)
            log.append(HardState(term, 0, commit), [], first_index=base.index + 1)
        else:
            if kind == "replace":
                term, last = term + 1, rng.randint(commit, last)
            added = [entry(last + 1 + place, term) for place in range(rng.randint(0, 5))]
            if added:
                expected = expected[: last - base.index] + added
            commit = rng.randint(commit, base.index + len(expected))
            log.append(HardState(term, 0, commit), added)
        _expect("entries", content(log), expected)
        _expect("base", log.base(), base)
        _expect("state number", log.state_number(), state_number)
        _expect("hard state", log.hard_state(), HardState(term, 0, commit))
        _expect("terms", [log.term(one.index) for one in expected], [one.term for one in expected])


LOG_STORE_TESTS: Final[tuple[Callable[[LogHome], None], ...]] = (
    a_new_log_is_empty,
    appended_entries_can_be_read,
    an_append_without_entries_changes_the_hard_state_only,
    an_append_removes_the_entries_that_it_replaces,
    a_read_stops_at_its_size_limit,
    a_large_entry_is_stored,
    old_entries_can_be_removed,
    all_entries_can_be_removed,
    an_installed_state_replaces_the_log,
    an_append_can_name_another_state,
    the_identity_is_stored,
    other_threads_can_read_during_writes,
    random_writes_have_the_same_result_as_in_a_list,
)


def _before_and_after_a_crash(home: LogHome, log: LogStore) -> Iterator[LogStore]:
    """Yield a log, and then the log that the next process opens."""
    yield log
    home.crash()
    yield home.open()


def _expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{what}: expected {expected!r}, found {found!r}")
