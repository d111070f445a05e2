"""Both kinds of workers keep the contract of `worker/interface.py`."""

import contextlib
from functools import partial

import pytest

from respraft.resp.errors import ReplyError
from respraft.resp.replies import NULL_ARRAY, OK, Later, Pairs, Verbatim
from respraft.worker.inline import InlineWorkers
from respraft.worker.interface import TaskState
from tests.integration.eventually import eventually
from tests.unit.worker import jobs
from tests.unit.worker.jobs import rows_of, step

ROWS = {b"a": b"1", b"b1": b"2", b"b2": b"3", b"c": b"4"}


@pytest.fixture(params=["inline", "processes"])
def workers(request):
    return InlineWorkers() if request.param == "inline" else request.getfixturevalue("processes")


@contextlib.contextmanager
def done(task):
    with contextlib.closing(task):
        eventually(lambda: task.state not in (TaskState.PREPARING, TaskState.RUNNING))
        assert task.state is TaskState.DONE
        yield task


def test_a_write_changes_the_store_only_when_it_is_installed(workers, store):
    store.begin_write_down(partial(step, ROWS))
    with done(workers.start_write(store, partial(jobs.change, {b"a": None, b"d": b""}, ()))) as task:
        assert task.result() == rows_of(store) == ROWS
        task.install()
    assert rows_of(store) == {b"b1": b"2", b"b2": b"3", b"c": b"4", b"d": b""}


def test_a_write_that_is_only_closed_changes_nothing(workers, store):
    store.write_down(step(ROWS))
    with done(workers.start_write(store, partial(jobs.change, {b"a": b"new"}, [(b"b", b"d")]))):
        pass
    assert rows_of(store) == ROWS


@pytest.mark.parametrize("puts", [{}, {b"b2": b"new", b"b3": b"new"}])
def test_a_write_clears_ranges_before_it_puts_rows(workers, store, puts):
    store.write_down(step(ROWS))
    with done(workers.start_write(store, partial(jobs.change, puts, [(b"b", b"c")]))) as task:
        task.install()
    assert rows_of(store) == {b"a": b"1", b"c": b"4", **puts}


def test_a_write_without_changes_can_be_installed(workers, store):
    store.write_down(step(ROWS))
    with done(workers.start_write(store, partial(jobs.change, {}, ()))) as task:
        task.install()
    assert rows_of(store) == ROWS


def test_an_installed_write_is_newer_than_a_flush_that_was_begun_before(workers, store):
    with done(workers.start_write(store, partial(jobs.change, {b"applied": b"2"}, ()))) as task:
        store.begin_write_down(partial(step, {b"applied": b"1"}))
        task.install()
    assert rows_of(store) == {b"applied": b"2"}


def test_a_scan_that_has_begun_does_not_see_an_installed_write(workers, store):
    store.write_down(step(ROWS))
    with done(workers.start_write(store, partial(jobs.change, {b"c": b"new"}, [(b"a", b"c")]))) as task:
        scan = store.begin_scan()
        task.install()
    assert dict(scan.result()) == ROWS


def test_a_read_sees_the_buffered_changes_and_its_own_are_dropped(workers, store):
    store.write_down(step(ROWS))
    buffered = partial(step, {b"a": None, b"b2": b"new", b"d": b"new"}, [(b"b", b"c")])
    with done(workers.start_read(store, partial(jobs.change, {b"e": b""}, ()), buffered)) as task:
        assert task.result() == {b"b2": b"new", b"c": b"4", b"d": b"new"}
    assert rows_of(store) == ROWS


def test_each_read_sees_the_changes_before_its_start_and_no_later_ones(workers, store):
    tasks = []
    for number in range(6):
        if number % 2 == 0:
            store.begin_write_down(partial(step, {b"stored": b"%d" % number}))
        tasks.append(workers.start_read(store, rows_of, partial(step, {b"buffered": b"%d" % number})))
    for number, task in enumerate(tasks):
        with done(task):
            assert task.result() == {b"stored": b"%d" % (number // 2 * 2), b"buffered": b"%d" % number}


@pytest.mark.compiled
def test_replies_and_large_values_go_to_a_job_and_back(workers, store):
    replies = [OK, ReplyError("ERR", "no"), Pairs([(b"a", 1.5)]), Verbatim("txt", b"x"), {b"a": None}]
    large = [bytes(3 << 20), [b"%d" % number for number in range(50_000)]]
    job = partial(jobs.echo, [NULL_ARRAY, Later([b"XREAD"]), *replies, *large])
    with done(workers.start_read(store, job, step)) as task:
        null, later, *rest = task.result()
    assert null is NULL_ARRAY and later.args == [b"XREAD"] and rest == [*replies, *large]
