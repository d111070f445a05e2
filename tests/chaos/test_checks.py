"""The checks of jobs and messages notice each kind of mistake."""

from typing import Any

import pytest

from tests.chaos.check import divergences, ugly_lines
from tests.chaos.job_queue import WAITING, WORKING, JobQueue, text_of
from tests.chaos.ledger import KEYS, Ledger, audit, booking
from tests.chaos.listeners import News
from tests.chaos.readiness import Attempt, Look, longest_ready_s, outages
from tests.chaos.workers import GROUP, MOVED, POPPED, STREAM, Jobs, production
from tests.simulation.client import as_sent
from tests.unit.commands.keyspace import Keyspace

TAKERS = {
    POPPED: b"LPOP jobs:popped",
    MOVED: b"LMOVE jobs:moved jobs:taken:1 LEFT RIGHT",
    STREAM: b"XREADGROUP GROUP workers 1 COUNT 1 STREAMS jobs:stream >",
}


class Office:
    """Two jobs for each queue. All of them are taken."""

    def __init__(self) -> None:
        self.keyspace = Keyspace()
        self.jobs = Jobs()
        self.run(b"XGROUP", b"CREATE", STREAM, GROUP, b"0", b"MKSTREAM")
        for queue, take in TAKERS.items():
            for job in (1, 2):
                self.run(*production(queue, job))
                self.run(*take.split())
                self.jobs.made[queue].append(job)
                self.jobs.taken[queue].append(job)

    def run(self, *words: bytes) -> Any:
        return as_sent(self.keyspace.run(list(words)))


@pytest.fixture
def office() -> Office:
    return Office()


def test_jobs_that_were_taken_once_pass(office: Office) -> None:
    assert office.jobs.check(office.run) == []


@pytest.mark.parametrize("queue", TAKERS)
def test_a_lost_job_is_found(office: Office, queue: bytes) -> None:
    office.jobs.made[queue].append(3)
    assert "lost {3}" in "".join(office.jobs.check(office.run))


def test_a_reply_of_blpop_that_did_not_come_may_have_taken_one_job(office: Office) -> None:
    office.jobs.made[POPPED].append(3)
    office.jobs.lost_replies.append(None)
    assert office.jobs.check(office.run) == []
    office.jobs.made[POPPED].append(4)
    assert office.jobs.check(office.run) != []


def test_a_job_that_two_consumers_got_is_found(office: Office) -> None:
    office.jobs.taken[POPPED].append(1)
    office.run(b"RPUSH", b"jobs:taken:2", b"1")
    wrong = office.jobs.check(office.run)
    assert ["taken twice {1}" in text for text in wrong] == [True, True]


def test_an_entry_that_was_delivered_twice_is_found(office: Office) -> None:
    office.run(b"XREADGROUP", b"GROUP", GROUP, b"1", b"STREAMS", STREAM, b"0")
    assert "delivered again" in office.jobs.check(office.run)[0]


@pytest.mark.parametrize(
    ("pieces", "correct"),
    [
        ([[1, 2, 3], [2, 3, 4], [], [4]], True),
        ([[1, 2, 3], [1, 3]], False),
        ([[1, 2], [2, 1]], False),
        ([[1, 2, 1]], False),
    ],
)
def test_subscribers_must_get_the_same_messages(pieces: list[list[int]], correct: bool) -> None:
    news = News()
    news.pieces = pieces
    assert (news.check() == []) == correct


@pytest.mark.parametrize(
    ("known", "stored", "said"),
    [
        ({}, [], ""),
        ({"made": 4, "delivered": 4, "perhaps_done": 4}, [], ""),
        ({"made": 4}, [], "1 jobs lost: [4]"),
        ({"delivered": 1}, [], "1 jobs delivered twice: [1]"),
        ({"vanished": 2}, [], "1 jobs not in the list of their worker: [2]"),
        ({"refused": 3}, [], "1 jobs refused but there: [3]"),
        ({}, [text_of(1)], "1 jobs there after their LREM: [1]"),
        ({}, [text_of(2)], "1 jobs there twice: [2]"),
        ({}, [text_of(7)[:-1]], "1 jobs changed: [7]"),
    ],
)
def test_each_mistake_of_the_job_queue_is_found(
    office: Office, known: dict[str, int], stored: list[bytes], said: str
) -> None:
    queue = JobQueue()
    queue.made, queue.delivered, queue.done = [1, 2, 3], [1, 2], [1]
    office.run(b"RPUSH", WORKING % (1, 0), text_of(2))
    office.run(b"RPUSH", WAITING, text_of(3), *stored)
    for name, job in known.items():
        getattr(queue, name).append(job)
    assert "".join(queue.check(office.run)) == said


@pytest.fixture
def ledger(office: Office) -> Ledger:
    """Two bookings were acknowledged, with a read after each. A third has an unknown outcome."""
    made = Ledger()
    made.sent = [(1,), (2,), (3,)]
    for number in (1, 2):
        made.booked(number, office.run(*booking(number, 0)))
        made.audited(made.length, office.run(*audit(0)))
    return made


@pytest.mark.parametrize(
    ("command", "said"),
    [
        (audit(0), ""),
        (booking(3, 0), ""),
        (booking(2, 0), "1 bookings executed twice: [2]"),
        (booking(-1, 0), "1 bookings of a runaway: [-1]"),
        ((b"RPOP", KEYS[0]), "1 bookings lost or moved: [2]"),
        ((b"INCR", KEYS[1]), "1 reads of half a booking: [2]"),
        ((b"HDEL", KEYS[2], b"7"), "1 reads of half a booking: [2]"),
    ],
)
def test_each_mistake_in_the_ledger_is_found(
    office: Office, ledger: Ledger, command: tuple[bytes, ...], said: str
) -> None:
    office.run(*command)
    assert "".join(ledger.check(office.run)[:1]) == said


def test_a_dropped_booking_half_a_transaction_and_a_stale_read_are_found(
    office: Office, ledger: Ledger
) -> None:
    ledger.refused.append(1)
    ledger.sent.append((2, 4))
    ledger.audited(3, office.run(*audit(0)))
    assert ledger.check(office.run) == [
        "1 bookings refused but there: [1]",
        "1 transactions in part: [(2, 4)]",
        "1 reads of an old state: [2]",
    ]


def test_a_node_that_differed_is_found_unless_a_fault_damaged_it() -> None:
    lines = [
        "this node's fingerprint differs from that of the majority after entry 2",
        "node 2's fingerprint differs from that of the majority",
        "the data of node 3 differs from that of the majority after entry 9",
    ]
    text = "\n".join(["node 1 leads in term 2", *lines])
    assert divergences(text, (), ()) == lines
    assert divergences(text, {2}, {1}) == lines[2:]
    assert ugly_lines("internal error in the command GET (KeyError)")


def test_readiness_counts_only_while_commands_fail_and_the_node_keeps_saying_so() -> None:
    attempts = [
        Attempt(0, 1, ""),
        Attempt(2, 7, "TIMEOUT"),
        Attempt(7, 10, "CLUSTERDOWN"),
        Attempt(10, 11, ""),
    ]
    [outage] = outages(attempts)
    assert outage == Attempt(2, 10, "TIMEOUT")
    assert longest_ready_s([Look(second, True) for second in range(12)], outage) == 8
    assert longest_ready_s([Look(second, second != 6) for second in range(12)], outage) == 3
    assert longest_ready_s([Look(second, True) for second in (2, 3, 9, 10)], outage) == 1
