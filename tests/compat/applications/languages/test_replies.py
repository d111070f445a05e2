"""The typed parsers of drivers accept the administrative replies of a follower.

A program gets an address and the version of RESP. For each reply it prints the command, a tab, and `ok` or
the error.
"""

import subprocess

import pytest
import redis

from tests.compat.applications.languages import go, rust
from tests.integration.ports import LOOPBACK


def fill(client):
    """Give each list an entry, because an empty one tests no parser."""
    client.config_set("slowlog-log-slower-than", 0)
    client.xadd("stream", {"field": "value"})
    client.xgroup_create("stream", "group", 0)
    client.xreadgroup("group", "consumer", {"stream": ">"})
    client.function_load("#!lua name=library\nredis.register_function('one', function() return 1 end)")
    with pytest.raises(redis.AuthenticationError):
        client.auth("wrong", "nobody")
    assert client.acl_log()
    assert client.slowlog_len()


@pytest.mark.parametrize("protocol", ["2", "3"])
@pytest.mark.parametrize(
    "language",
    [
        pytest.param(go, id="golang", marks=pytest.mark.requires_tool("go")),
        pytest.param(rust, id="cargo", marks=pytest.mark.requires_tool("cargo")),
    ],
)
def test_a_driver_parses_each_reply(trial, language, protocol):
    with trial.cluster.client(trial.node) as client:
        fill(client)
    with trial.cluster.client(trial.cluster.leader()) as client:
        client.set("key", "value")  # The follower's SLOWLOG gets an entry of another node's client.
    command = language.executable("replies"), f"{LOOPBACK}:{trial.port}", protocol
    lines = subprocess.check_output(command, text=True).splitlines()
    assert lines
    assert not (errors := [line for line in lines if not line.endswith("\tok")]), "\n".join(errors)
