"""The typed parsers of Java's drivers accept the administrative replies of a follower."""

from pathlib import Path
from typing import Final

import pytest
import redis

from tests.compat.applications.languages import java
from tests.compat.applications.languages.damage import noted
from tests.compat.applications.trial import Trial
from tests.integration.ports import LOOPBACK
from tests.integration.redis import redis_server

LIBRARIES: Final = ("jedis-resp2", "jedis-resp3", "lettuce", "redisson", "spring")
REFERENCE: Final = "redis-server-7.4"

pytestmark = [java.NEEDS_JAVA, pytest.mark.parametrize("library", LIBRARIES)]


def _fill(client: redis.Redis) -> None:
    """Give each list an entry, because any parser accepts an empty one."""
    client.config_set("slowlog-log-slower-than", 0)
    client.xadd("stream", {"field": "value"})
    client.xgroup_create("stream", "group", "0")
    client.xreadgroup("group", "consumer", {"stream": ">"})
    client.function_load("#!lua name=library\nredis.register_function('one', function() return 1 end)")
    client.fcall("one", 0)
    with pytest.raises(redis.AuthenticationError):
        client.auth("wrong", "nobody")


def _errors(trial: Trial, client: redis.Redis, library: str, mode: str) -> list[str]:
    address = f"{LOOPBACK}:{client.info('server')['tcp_port']}"
    notes = trial.run(*java.program("AdminReplies", trial.directory), library, mode, address)
    assert noted(notes, "parsed"), notes
    return noted(notes, "error")


@pytest.mark.parametrize("mode", ["node", "sentinel", "cluster"])
def test_a_library_parses_the_replies_of_a_follower(trial: Trial, library: str, mode: str) -> None:
    with trial.cluster.client(trial.node) as client, trial.cluster.client(trial.cluster.leader()) as leader:
        _fill(client)
        leader.set("key", "value")  # This entry of the follower's SLOWLOG has no local client.
        assert client.get("key") == b"value"
        assert not (errors := _errors(trial, client, library, mode)), "\n".join(errors)


@pytest.mark.requires_tool(REFERENCE)
def test_the_same_calls_succeed_on_redis(trial: Trial, tmp_path: Path, library: str) -> None:
    with redis_server(tmp_path / "redis", "--bind", LOOPBACK, program=REFERENCE) as client:
        _fill(client)
        assert not (errors := _errors(trial, client, library, "node")), "\n".join(errors)
