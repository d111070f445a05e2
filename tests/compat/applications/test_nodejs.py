"""Applications on Node.js: the leader dies while they work.

The programs are in `node/`. They are clients of the two nodes that survive.
"""

import pytest

from tests.compat.applications.counting import count_on
from tests.compat.applications.trial import NODE_SOURCES, Trial
from tests.integration.cluster import REPOSITORY


def work(trial: Trial, node_path: str, program: str, notes: int, **environment: str) -> list[str]:
    """Run a program until it has written so many notes, and kill the leader after some. Return the notes."""
    trial.start(
        "node",
        str(NODE_SOURCES / program),
        *trial.urls[:2],
        environment={"NODE_PATH": node_path, **environment},
    )
    trial.wait_for_notes(10)
    trial.kill_leader()
    trial.wait_for_notes(notes)
    return trial.notes()


@pytest.mark.parametrize(("program", "jobs"), [("bullmq.js", 1450), ("bull.js", 260), ("beequeue.js", 200)])
def test_each_job_is_done_once(trial: Trial, node_path: str, program: str, jobs: int) -> None:
    assert sorted(map(int, work(trial, node_path, program, jobs))) == list(range(jobs))


@pytest.mark.parametrize("adapter", ["redis-adapter", "redis-adapter, sharded", "redis-streams-adapter"])
def test_each_browser_gets_each_message_once(trial: Trial, node_path: str, adapter: str) -> None:
    browsers, messages = 4, 200
    notes = work(trial, node_path, "socketio.js", browsers * messages, ADAPTER=adapter)
    for browser in range(browsers):
        # A server sends its own messages to its browsers first, also with Redis. So their order differs.
        got = [int(note.split()[1]) for note in notes if note.startswith(f"{browser} ")]
        assert sorted(got) == list(range(messages))


def test_each_visit_sees_the_one_before(trial: Trial, node_path: str) -> None:
    visits = 200
    assert work(trial, node_path, "sessions.js", visits) == [str(visit + 1) for visit in range(visits)]


def test_no_more_requests_pass_than_are_allowed(trial: Trial, node_path: str) -> None:
    allowed = 300
    assert work(trial, node_path, "limiter.js", allowed + 1) == [*map(str, range(allowed)), "end"]


@pytest.mark.parametrize("client", ["ioredis", "ioredis, Cluster", "node-redis"])
def test_a_client_goes_on_when_the_leader_dies(trial: Trial, node_path: str, client: str) -> None:
    count_on(trial, ["node", str(NODE_SOURCES / "drivers.js")], {"NODE_PATH": node_path, "CLIENT": client})


@pytest.mark.parametrize("example", ["ioredis.js", "node_redis.js", "node_redis_cluster.js"])
def test_a_client_asks_for_the_next_leader(trial: Trial, node_path: str, example: str) -> None:
    count_on(trial, ["node", str(REPOSITORY / "examples" / "clients" / example)], {"NODE_PATH": node_path})
