"""The command of a pod while the chart has `restore.from`. tests/systems/restores.py runs restore.sh too."""

from pathlib import Path

import pytest

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.pods import MANIFEST, Pods
from tests.integration.ports import LOOPBACK
from tools.deployment import rendered

pytestmark = pytest.mark.requires_tool("helm")


def test_a_pod_restores_on_request_and_beside_its_data(tmp_path: Path) -> None:
    manifest = rendered("backup.claim=own,restore.from=/backups/a b.backup")
    with Pods(tmp_path / "pods", manifest) as pods, Cluster(tmp_path / "old", nodes=1) as old:
        state = pods.nodes[1].directory / "tmp/state"

        def request() -> str:
            state.write_text("requested")
            eventually(lambda: state.read_text().strip() in ("restored", "failed"), what="the restore ends")
            return state.read_text().strip()

        pods.launch(1)
        old.start(1)
        eventually(lambda: state.exists() and state.read_text() == "waiting\n", what="the pod waits")
        assert request() == "failed"

        with old.client(1) as client:
            client.set("k", "v")
        pods.execute(1, f"respraft backup {LOOPBACK}:{old.nodes[1].client_port} '/backups/a b.backup'")
        assert request() == "restored"
        assert [each.name for each in pods.nodes[1].data.iterdir()] == ["restored"]
        assert pods.stop(1) == 0

        pods.execute(1, "mv /data/restored /data/node")
        pods.manifest = MANIFEST.read_text()
        pods.start(1)
        with pods.client(1) as client:
            assert client.get("k") == b"v"
