"""BullMQ: each bulk operation is one script, and a flow is one transaction of scripts."""

import json
from collections.abc import Callable, Iterable
from typing import Final

import pytest

from tests.compat.applications.backlogs.backlog import Backlog
from tests.compat.applications.trial import NODE_SOURCES

PREFIX: Final = "bull:jobs:"

Step = Callable[..., list[str]]


@pytest.fixture
def step(backlog: Backlog, node_path: str) -> Step:
    """Runs a step of `node/bullmq_backlog.js`, and returns its notes."""

    def run(name: str, count: int = 0) -> list[str]:
        environment = {"NODE_PATH": node_path, "STEP": name, "COUNT": str(count)}
        program = str(NODE_SOURCES / "bullmq_backlog.js")
        return backlog.trial.run("node", program, backlog.trial.url, environment=environment)

    return run


def keys(ids: Iterable[object]) -> list[str]:
    return [f"{PREFIX}{each}" for each in ids]


def copy_first_job(backlog: Backlog, count: int) -> range:
    """Copy job 1 until there are so many. Return the ids of all."""
    ids = range(1, count + 1)
    backlog.copy_hash(f"{PREFIX}1", keys(ids[1:]))
    backlog.client.set(f"{PREFIX}id", count)
    return ids


def plant_completed(backlog: Backlog, step: Step, count: int) -> range:
    step("complete")
    ids = copy_first_job(backlog, count)
    backlog.add("ZADD", f"{PREFIX}completed", ((each, each) for each in ids))
    return ids


def test_each_stalled_job_is_recovered_once(backlog: Backlog, step: Step) -> None:
    client = backlog.client
    step("take")
    ids = copy_first_job(backlog, 5000 * backlog.scale)
    backlog.add("LPUSH", f"{PREFIX}active", ids[1:])
    assert client.delete(f"{PREFIX}1:lock")
    assert sorted(map(int, backlog.with_failover(lambda: step("recover")))) == list(ids)
    assert sorted(map(int, client.lrange(f"{PREFIX}wait", 0, -1))) == list(ids)
    assert client.llen(f"{PREFIX}active") == 0
    assert set(backlog.pipeline(("HGET", key, "stc") for key in keys(ids))) == {b"1"}


def test_drain_removes_all_waiting_jobs(backlog: Backlog, step: Step) -> None:
    step("add")
    ids = copy_first_job(backlog, 10_000 * backlog.scale)
    backlog.add("LPUSH", f"{PREFIX}wait", ids[1:])
    backlog.with_failover(lambda: step("drain"))
    assert backlog.count_existing(keys(["wait", *ids])) == 0


def test_clean_removes_each_completed_job_once(backlog: Backlog, step: Step) -> None:
    ids = plant_completed(backlog, step, 10_000 * backlog.scale)
    assert sorted(map(int, backlog.with_failover(lambda: step("clean")))) == list(ids)
    assert backlog.count_existing(keys(["completed", *ids])) == 0


def test_a_flow_adds_each_child_once(backlog: Backlog, step: Step) -> None:
    count, client = 5000 * backlog.scale, backlog.client
    parent, *children = backlog.with_failover(lambda: step("flow", count))
    assert [each.decode() for each in client.lrange(f"{PREFIX}wait", 0, -1)] == children[::-1]
    assert {each.decode() for each in client.smembers(f"{PREFIX}{parent}:dependencies")} == {*keys(children)}
    assert client.zrange(f"{PREFIX}waiting-children", 0, -1) == [parent.encode()]
    data = backlog.pipeline(("HGET", key, "data") for key in keys(children))
    assert [json.loads(each)["number"] for each in data] == list(range(count))


def test_remove_on_complete_leaves_the_newest_jobs(backlog: Backlog, step: Step) -> None:
    count, kept = 20_000 * backlog.scale, 100
    ids = [*plant_completed(backlog, step, count), count + 1]
    assert backlog.with_failover(lambda: step("complete", kept)) == [str(count + 1)]
    assert list(map(int, backlog.client.zrange(f"{PREFIX}completed", 0, -1))) == ids[-kept:]
    assert backlog.count_existing(keys(ids[-kept:])) == kept
    assert backlog.count_existing(keys(["active", *ids[:-kept]])) == 0
