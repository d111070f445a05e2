"""An import names what an application would miss in the cluster."""

import pytest

from tests.integration.commands import address, respraft
from tests.integration.redis import redis_server
from tests.integration.test_exact_import import AT_ONCE, url


@pytest.mark.requires_tool("redis-server")
def test_it_warns_of_a_source_that_evicts_even_if_config_is_forbidden(make_cluster, tmp_path):
    place = address(make_cluster(nodes=1).start(), 1)
    with redis_server(tmp_path / "redis", *AT_ONCE, "--rename-command", "CONFIG", "HIDDEN") as source:
        for limit, policy, evicts in (
            ("1gb", "volatile-lru", True),
            (0, "allkeys-lru", False),
            ("1gb", "noeviction", False),
        ):
            source.execute_command("HIDDEN", "SET", "maxmemory", limit, "maxmemory-policy", policy)
            ended = respraft("import", "--until-equal", url(source), place)
            assert (ended.returncode, "evicts keys" in ended.stderr) == (0, evicts)
