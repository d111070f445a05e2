"""A recording has what the client has sent, and its replay gives one result or none."""

import pytest

from benchmarks.applications import LIMITER
from benchmarks.replay import recording
from benchmarks.replay.player import Recording, play
from respraft.resp.errors import ReplyError
from tests.integration.redis import redis_server


@pytest.mark.requires_tool("redis-server")
def test_a_recording_of_the_limiter_replays_alike_each_time(tmp_path):
    with redis_server(tmp_path / "redis") as client:
        recorded = recording.limiter(client.get_connection_kwargs()["port"], 30)
    assert recorded.warm_up[0] == [b"SCRIPT", b"LOAD", LIMITER.encode()]
    assert [args[0] for args in recorded.measured] == [b"EVALSHA"] * 30
    shorter = recorded._replace(measured=recorded.measured[1:])
    assert play(recorded, tmp_path / "a") == play(recorded, tmp_path / "b") != play(shorter, tmp_path / "c")


def test_an_error_gives_no_figure(tmp_path):
    with pytest.raises(ReplyError, match="No matching script"):
        play(Recording(1, [], [[b"EVALSHA", b"0" * 40, b"0"]], 1), tmp_path)
