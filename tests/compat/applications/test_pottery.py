"""Pottery: the Redlock algorithm. respraft has a majority of its own, so one node is all that it needs."""

from pottery import Redlock
from redis import Redis

from tests.compat.applications.trial import Trial
from tests.compat.applications.turns import take_turns


def test_one_client_at_a_time_has_the_lock(trial: Trial) -> None:
    nodes = [Redis.from_url(url) for url in trial.urls[:2]]
    take_turns(trial, lambda client: Redlock(key="lock", masters={nodes[client % 2]}, auto_release_time=60))
    for node in nodes:
        node.close()
