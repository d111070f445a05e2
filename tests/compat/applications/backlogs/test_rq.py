"""RQ empties a queue with one script."""

from rq import Queue

from tests.compat.applications.backlogs.backlog import Backlog, uuids


def test_empty_removes_all_jobs(backlog: Backlog) -> None:
    count, queue = 50_000 * backlog.scale, Queue(connection=backlog.client)
    first = queue.enqueue("tests.compat.applications.rq_jobs.double", 1)
    copies = uuids(count - 1)
    backlog.copy_hash(first.key, map(first.key_for, copies))
    backlog.add("RPUSH", queue.key, copies)
    assert queue.fetch_job(copies[-1]).args == (1,)
    assert backlog.with_failover(queue.empty) == count
    assert queue.count == 0
    assert backlog.count_existing(map(first.key_for, [first.id, *copies])) == 0
