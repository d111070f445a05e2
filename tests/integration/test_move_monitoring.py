"""A real Prometheus and a real browser show a move whose target hangs, and then dies."""

from functools import partial

import pytest
import redis

from respraft.keyspace.slots import slot_of
from tests.integration.eventually import eventually
from tests.integration.groups import Stoppable
from tests.integration.ports import LOOPBACK
from tests.integration.prometheus import prometheus
from tests.integration.test_alerts import has_data
from tests.integration.test_status_page import page_text
from tests.project.test_grafana import expressions_of_the_alerts, panels, queries

KEY, SLOT = "b", slot_of(b"b")
PLAN = f'{{"ranges": [{{"first": {SLOT}, "last": {SLOT + 999}, "group": 2}}], "skipped": [77]}}'


@pytest.mark.requires_tool("prometheus")
@pytest.mark.requires_tool("chromium")
def test_a_stuck_move_is_shown_and_counted_until_it_ends(tmp_path):
    with (
        Stoppable(tmp_path, settings={"client": {"park_ms": 200}}) as groups,
        prometheus(groups.start().create(), tmp_path / "prometheus") as monitor,
        groups[1].client(1) as client,
    ):
        client.sadd(KEY, *range(40_000))  # Many pieces, so that the target can stop between two.
        groups.pause_in_move(2, PLAN)
        with pytest.raises(redis.exceptions.TryAgainError):
            client.sadd(KEY, "late")
        with pytest.raises(redis.exceptions.MovedError):
            client.get(groups.key_of(2))
        for outcome in ("moved", "waited", "tryagain"):
            counted = f'respraft_shard_commands_total{{outcome="{outcome}"}} 1.0'
            assert counted in groups[1].http(1, "/metrics")[1]
            client.config_resetstat()

        groups[2].kill(1)
        labels = f'group="1", source="1", target="2", phase="cancelled", slots="{SLOT}-{SLOT}"'
        eventually(lambda: monitor.query(f"respraft_shard_move_age_seconds{{{labels}}}"))
        for expression in [*queries(panels("timeseries")), *expressions_of_the_alerts()]:
            if "_shard_" in expression:
                eventually(partial(has_data, monitor, expression), what=f"data for {expression}")
        eventually(lambda: monitor.firing("RespraftQuorumLost", group="2"))
        assert not monitor.firing("RespraftQuorumLost", group="1")
        assert monitor.firing("RespraftGroupSilent", group="1", of_group="2")

        eventually(lambda: '"obstacle":""' not in groups[1].http(1, "/status.json")[1])
        text = page_text(f"http://{LOOPBACK}:{groups[1].nodes[1].http_port}/", tmp_path / "profile")
        assert "Group 1 8,192 Group 2 8,192 0 16,383" in text
        assert f"Slot {SLOT} moves from group 1 to group 2: cancelled" in text
        assert "Group 1 gives slots to group 2: 1,000 of 1,000 left." in text
        assert f"The moves wait: group 2: {LOOPBACK}:{groups[2].nodes[1].advertised_port}" in text
        assert "--max-pause : 77." in text

        client.unlink(KEY)
        groups[2].start()
        eventually(lambda: "respraft_shard_planned_slots 0.0" in groups[1].http(1, "/metrics")[1])
        eventually(lambda: "respraft_shard_move_age_seconds{" not in groups[1].http(1, "/metrics")[1])
        for outcome in ("given", "cancelled"):
            assert (
                f'respraft_shard_moves_total{{outcome="{outcome}"}} 0.0'
                not in groups[1].http(1, "/metrics")[1]
            )
