"""Which requests the reader of an archive makes."""

import threading

import pytest

from respraft.backup import log_archive
from respraft.backup.log_archive import BEGINNING, END
from respraft.backup.log_reader import Part
from respraft.backup.parallel import AHEAD_BYTES, FIRST_REQUESTS, Requests
from respraft.backup.paths import backup_path
from respraft.backup.planner import Planner, Target
from respraft.backup.reader import Reader
from tests.integration.object_store import BUCKET
from tests.integration.restores.bucket import refusal, running_bucket
from tests.unit.backup.saving import Node, stamp


@pytest.fixture
def bucket(monkeypatch):
    """Two nodes have 40 segments each, in 20 folders. They end at different entries."""
    monkeypatch.setattr(log_archive, "FOLDER_FILES", 2)
    with running_bucket() as running:
        for node_id in (1, 2):
            node = Node(BUCKET, node_id=node_id, names_history=True)
            for index in (1, 40, 76):
                node.save(index)
            for after in range(node_id, 81, 2):
                node.log(after, after + 2)
        yield running


@pytest.fixture
def log(bucket):
    [found] = Reader(backup_path(BUCKET)).logs.values()
    bucket.requests.clear()
    return found


def test_one_copy_is_read_with_several_requests_at_once(bucket, log):
    together = threading.Event()

    def hold(request):
        if bucket.count("GET") >= FIRST_REQUESTS:
            together.set()
        return refusal(403, "Alone") if request.kind == "GET" and not together.wait(30) else None

    bucket.fault = hold
    assert [entry.index for part in log.entries_after(stamp(1)) for entry in part] == [*range(2, 83)]
    assert bucket.count("GET") == 41


@pytest.mark.parametrize("backwards", [False, True])
def test_a_search_takes_the_other_copy_of_unreadable_files(bucket, log, backwards):
    bucket.fault = lambda r: refusal(403, "Cold") if r.kind == "GET" and "node-1" in r.key else None
    parts = [each for each in log.parts(BEGINNING, END, backwards=backwards) if isinstance(each, Part)]
    assert [entry.index for part in parts for entry in part.entries] == sorted(
        range(3, 83), reverse=backwards
    )


@pytest.mark.parametrize(
    ("target", "start", "most"), [(Target(), 76, 6), (Target(entry=44), 40, 9), (Target(44_000), 40, 12)]
)
def test_a_plan_lists_only_from_its_backup_to_its_point(bucket, target, start, most):
    reader = Reader(backup_path(BUCKET))
    bucket.requests.clear()
    [step] = reader.plan(Planner(reader.catalog, target)).steps
    assert step.backup.point.last == stamp(start)
    assert bucket.count("LIST", "GET") <= most


def test_large_files_are_not_all_fetched_ahead():
    numbers = iter(range(100))
    first, result = next(reading := Requests(64).ahead(str, numbers, lambda _: AHEAD_BYTES // 2))
    assert (first, result(), next(numbers)) == (0, "0", 3)
    reading.close()


def test_a_reading_that_rests_does_not_slow_down_another_one():
    requests, numbers = Requests(64), iter(range(100))
    next(resting := requests.ahead(str, range(100), lambda number: AHEAD_BYTES if number else 0))
    next(requests.ahead(str, numbers, lambda _: 1000))
    assert next(numbers) > FIRST_REQUESTS
    resting.close()
