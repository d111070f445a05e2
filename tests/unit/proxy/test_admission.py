"""From which feature level on a node takes the links of proxies."""

from unittest.mock import Mock

import pytest

from respraft.compat import FEATURE_LEVEL, LIVE_LEVEL_MIN, at_level
from respraft.server.clients.proxies import Proxies


@pytest.mark.parametrize("level", range(1, FEATURE_LEVEL + 1))
def test_a_node_lets_proxies_wait_until_its_cluster_has_a_live_level(level):
    replica = Mock(compat=at_level(level), leader=1)
    replica.health.configure_mock(waited_ms=0)
    replica.membership.configure_mock(refused="")
    replica.readiness.configure_mock(is_ready=True)
    proxies = Proxies(
        replica,
        Mock(proxy_obstacle=str, slots=None),
        Mock(),
        node_id=lambda: 1,
        is_lone_founder=bool,
        peer_port=0,
        will_be_sharded=False,
        has_automatic_timers=True,
        call_soon=Mock(),
        call_later=Mock(),
    )
    status = proxies.status(bytes(16), is_open=False, at_sentinel=False)
    assert proxies.takes_links == status.is_ready == bool(status.leader) == (level >= LIVE_LEVEL_MIN)
    assert not status.refusal  # That would stop a proxy which is just starting.
