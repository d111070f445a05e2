"""Sidekiq trims its dead jobs in the transaction that adds one."""

import json
from pathlib import Path
from typing import Final

import pytest

from tests.compat.applications.backlogs.backlog import Backlog

PROGRAM: Final = str(Path(__file__).with_name("sidekiq_dead.rb"))
KEPT: Final = 9999
"""Sidekiq keeps one job less than its `dead_max_jobs`."""


@pytest.mark.requires_tool("sidekiq")
def test_the_newest_dead_jobs_stay(backlog: Backlog) -> None:
    count, client = 150_000 * backlog.scale, backlog.client
    backlog.trial.run("ruby", PROGRAM, "0")
    [(first, died_s)] = client.zpopmin("dead")
    jid = json.loads(first)["jid"].encode()

    def copy(number: int) -> bytes:
        return first.replace(b"[0]", b"[%d]" % number).replace(jid, b"%024x" % number)

    backlog.add("ZADD", "dead", ((died_s - count + number, copy(number)) for number in range(count)))
    backlog.with_failover(lambda: backlog.trial.run("ruby", PROGRAM, str(count)))
    left = [json.loads(job)["args"][0] for job in client.zrange("dead", 0, -1)]
    assert left == list(range(count + 1 - KEPT, count + 1))
