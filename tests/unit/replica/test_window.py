"""Requests overlap while their time is spent on the network, and only then."""

import pytest

from respraft.config import ClientConfig, RaftConfig
from respraft.replica.bundle import Bundle
from respraft.replica.reads.read_barrier import ReadBarrier
from respraft.replica.window import IN_FLIGHT_MAX, Window


def measured(distance_ms, time_ms, window=None):
    window = window or Window()
    window.distance_ms = distance_ms
    for _ in range(100):
        window.took(time_ms)
    return window


def gap_ms(window):
    assert window.opens(0, 1, 0.0)
    return next(time / 10 for time in range(1000) if window.opens(1, 1, time / 10))


@pytest.mark.parametrize(("distance_ms", "time_ms"), [(0, 0.5), (0, 50), (2, 7), (10, 40)])
def test_one_request_is_in_flight_where_the_work_takes_the_time(distance_ms, time_ms):
    window = measured(distance_ms, time_ms)
    assert window.opens(0, 1, 0.0)
    assert not window.opens(1, 1, 1000.0)
    assert window.hold_ms == 0


def test_the_gap_grows_with_the_queues():
    assert 0 < gap_ms(measured(10, 11)) < 1 < gap_ms(measured(10, 15)) < 5 < gap_ms(measured(10, 25))


def test_a_request_in_the_gap_asks_for_a_timer():
    window = measured(60, 61)
    assert window.opens(0, 1, 0.0)
    assert not window.opens(1, 1, 1.0)
    assert window.opens(1, 1, 1.0 + window.hold_ms)
    assert not window.opens(IN_FLIGHT_MAX, 1, 1000.0)


def test_one_long_command_does_not_end_the_overlap():
    window = measured(10, 11)
    window.took(30_000)
    assert gap_ms(window) < 1


@pytest.fixture
def barrier():
    barrier = ReadBarrier(client=ClientConfig(listen=""), raft=RaftConfig())
    measured(10, 11, barrier.window)
    return barrier


def read(barrier, reserved=0):
    bundle = Bundle(object(), 0, [], [(0, [b"GET", b"k"])], 10)
    bundle.barrier = reserved
    barrier.submit(bundle)
    return bundle


def test_an_answer_serves_the_earlier_requests_and_no_later_one(barrier):
    bundles = []
    for number in (1, 2, 3):
        bundles.append(read(barrier))
        assert barrier.ask(1, 1, 0, 2.0 * number) == number
    barrier.confirmed(2, 7, 15.0)
    assert barrier.confirmed(1, 5, 15.0) is None
    assert barrier.due(6, 15.0) == []
    assert barrier.due(7, 15.0) == bundles[:2]


def test_a_reserved_request_serves_a_bundle_before_and_after_it_has_passed(barrier):
    reserved = barrier.reserve()
    assert barrier.ask(1, 1, 0, 0.0) == reserved
    early, unreserved = read(barrier, reserved), read(barrier)
    barrier.confirmed(reserved, 7, 11.0)
    assert barrier.due(7, 11.0) == [early]
    late = read(barrier, reserved)
    assert barrier.due(7, 12.0) == [late] != [unreserved]


def test_a_new_term_asks_again_for_an_entry_that_may_be_lost(barrier):
    bundles = []
    for number, index in ((1, 5), (2, 9)):
        bundles.append(read(barrier))
        barrier.confirmed(barrier.ask(1, 1, 5, 2.0 * number), index, 15.0)
    barrier.confirmed(barrier.ask(2, 2, 5, 500.0), 6, 511.0)
    assert barrier.due(6, 511.0) == bundles


def test_a_reserved_request_is_not_taken_for_lost_after_a_heartbeat(barrier):
    reserved = barrier.reserve()
    barrier.ask(1, 1, 0, 0.0)
    read(barrier)
    barrier.ask(1, 1, 0, RaftConfig().heartbeat_ms + 10.0)
    assert barrier.confirmed(reserved, 7, 120.0) == 120.0
