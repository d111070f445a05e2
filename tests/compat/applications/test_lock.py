"""redis-py's Lock, which releases with a script. The clients are on different nodes."""

from redis import Redis

from tests.compat.applications.trial import Trial
from tests.compat.applications.turns import take_turns


def test_one_client_at_a_time_has_the_lock(trial: Trial) -> None:
    nodes = [Redis.from_url(url) for url in trial.urls[:2]]
    take_turns(trial, lambda client: nodes[client % 2].lock("lock", timeout=60, sleep=0.01))
    assert not nodes[0].exists("lock")
    for node in nodes:
        node.close()
