"""Laravel moves all due jobs to the queue before it takes one.

On Debian, it is in the packages php-cli, php-redis, php-illuminate-bus, -queue and -redis.
"""

import json
from pathlib import Path
from typing import Final

import pytest

from tests.compat.applications.backlogs.backlog import Backlog, uuids

PROGRAM: Final = ("php", "-d", "memory_limit=-1", str(Path(__file__).with_name("laravel_queue.php")))


@pytest.mark.requires_tool("php")
def test_pop_moves_each_due_job_once(backlog: Backlog) -> None:
    count, client = 15_000 * backlog.scale, backlog.client
    backlog.trial.run(*PROGRAM, "later")
    [later] = client.zrange("queues:default:delayed", 0, -1)
    job = json.loads(later)
    due = [
        json.dumps({**job, "uuid": each, "id": each[::-1].replace("-", "")}, separators=(",", ":")).encode()
        for each in uuids(count)
    ]
    backlog.add("ZADD", "queues:default:delayed", enumerate(due))
    assert backlog.with_failover(lambda: backlog.trial.run(*PROGRAM, "pop")) == [json.loads(due[0])["id"]]
    assert client.lrange("queues:default", 0, -1) == due[1:]
    assert client.llen("queues:default:notify") == count - 1
    assert client.zcard("queues:default:reserved") == 1
    assert client.zrange("queues:default:delayed", 0, -1) == [later]
