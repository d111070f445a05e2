"""Run the steps of docs/kubernetes.md against a real API server and its controllers, with real nodes.

A client writes meanwhile. No pod may be stopped that the quorum needs, and no acknowledged write may be lost.
"""

import argparse
import shutil
import subprocess
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import yaml

from respraft.compat import FEATURE_LEVEL, LIVE_LEVEL_MIN
from tests.integration.pods import MANIFEST
from tests.integration.releases import PREVIOUS
from tests.systems import restores
from tests.systems.control_plane import ControlPlane
from tests.systems.installation import HELM, ROLL, Installation

PROGRAMS: Final = (
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kubectl",
    "helm",
    "openssl",
    "rclone",
)
WATCH_S: Final = 15
"""For so long, a rollout that must wait is given the chance to stop a healthy pod."""


def life(it: Installation) -> str:
    """Install with TLS and backups, grow, upgrade with a pod down, shrink, and take back a bad change."""
    it.run(
        f"{HELM} --set tls.secret=tls,tls.peer=required,tls.client=optional,spread.zones=required "
        "--set backup.claim=backups,backup.archive=true"
    )
    it.settle(3)
    it.run(f"{HELM} --set nodes=5")
    it.settle(5)
    _upgrade_with_a_pod_down(it, "second", 5)

    it.run(f"{HELM} --set nodes=3", refusal="still serves")
    for pod in ("respraft-4", "respraft-3"):
        it.respraft(
            "respraft-0", f"member remove {it.address('respraft-0')} {it.ask(pod, 'RAFT.STATUS')['node_id']}"
        )
    it.settle(3)
    it.run(f"{HELM} --set nodes=3")
    it.run("kubectl wait --for=delete pod/respraft-3 pod/respraft-4 --timeout=5m")

    it.run(f"{HELM} --set env.RESPRAFT_CLIENT_MAX_CLIENTS=many")
    rolling = it.start(ROLL)
    it.until(lambda: "'many'" in it.kubelet.sets["respraft"].log_text(1), "the first pod fails")
    it.run("helm rollback respraft")
    it.finish(rolling)
    _upgrade_with_a_pod_down(it, "third", 3)
    assert list(it.kubelet.find("respraft-0")[1].directory.glob("backups/**/*.backup"))
    return it.verdict()


def _upgrade_with_a_pod_down(it: Installation, tag: str, pods: int) -> None:
    before = len(it.kubelet.stopped)
    it.take_down("respraft-1")
    it.run(f"{HELM} --set image=respraft:{tag}")
    rolling = it.start(ROLL)
    with suppress(subprocess.TimeoutExpired):
        rolling.wait(WATCH_S)
    assert len(it.kubelet.stopped) == before, "a healthy pod was stopped"
    it.kubelet.down.clear()
    it.finish(rolling)
    assert len(it.kubelet.stopped) >= before + pods - 1


def adoption(it: Installation) -> str:
    """Helm takes over from the released manifest. Upgrade with the level held, go back, upgrade, confirm."""
    it.apply(it.released())
    it.settle(3)
    it.until(lambda: it.levels() == {LIVE_LEVEL_MIN}, "the level is that of the release")
    it.run(f"{HELM} --set featureLevelMax={LIVE_LEVEL_MIN} --take-ownership --server-side=false")
    for image in ("respraft", f"respraft:{PREVIOUS}", "respraft"):
        it.run(f"{HELM} --set image={image}")
        it.run(ROLL)
        assert it.levels() == {LIVE_LEVEL_MIN}
    it.respraft("respraft-0", f"member confirm-upgrade {it.address('respraft-0')}")
    it.until(lambda: it.levels() == {FEATURE_LEVEL}, "the level rises")
    return it.verdict()


def scaled(it: Installation) -> str:
    """The operator has used `kubectl scale`, and forgets that at the upgrade."""
    it.apply(it.released())
    it.settle(3)
    it.run("kubectl scale statefulset respraft --replicas=5")
    it.settle(5)
    it.run(f"{HELM} --take-ownership", refusal="still serves")
    it.apply(MANIFEST.read_text())
    it.run(ROLL, refusal="3 pods but 5 voters")
    it.apply(MANIFEST.read_text().replace("replicas: 3", "replicas: 5"))
    it.run(ROLL)
    it.until(lambda: it.levels() == {FEATURE_LEVEL}, "the level rises")
    return it.verdict()


def sharded(it: Installation) -> str:
    """Helm takes over two groups of the release before. Upgrade with the level held, and go back."""
    it.writes = False  # `shard create` needs empty groups.
    resources = yaml.safe_load_all(it.released("kubernetes-sharded.yaml"))
    it.apply(yaml.safe_dump_all(each for each in resources if "-g3" not in each["metadata"]["name"]))
    it.settle(3, groups=2)
    it.respraft("respraft-g1-0", f"shard create {it.address('respraft-g1-0')} {it.address('respraft-g2-0')}")
    it.writes = True
    it.run(f"{HELM} --set groups=2,featureLevelMax={LIVE_LEVEL_MIN} --take-ownership --server-side=false")
    it.run(f"{ROLL}-sharded")
    it.run(f"{HELM} --set image=respraft:{PREVIOUS}")
    it.run(f"{ROLL}-sharded")
    it.run(f"{HELM} --set groups=1", refusal="still serves")
    return it.verdict()


def control(it: Installation) -> str:
    """Show that this program notices a lost quorum."""
    it.apply(MANIFEST.read_text())
    it.settle(3)
    it.take_down("respraft-1")
    it.run("kubectl delete pod respraft-2 --wait=false")
    it.until(lambda: it.kubelet.losses, "the quorum is lost")
    return "the deletion of a second pod loses the quorum, as expected"


SCENARIOS: Final = {
    **{each.__name__: each for each in (life, adoption, scaled, sharded, control)},
    "restore": restores.accident,
    "restore-sharded": restores.lost_volumes,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    names = parser.parse_args().only
    if missing := [each for each in PROGRAMS if not shutil.which(each)]:
        parser.error(
            f"put these on PATH: {', '.join(missing)}. "
            "conda-forge has them in kubernetes-server, kubernetes-client, kubernetes-helm, etcd, "
            "openssl and rclone"
        )
    directory = Path(tempfile.mkdtemp(prefix="respraft-kubernetes-"))
    print(f"After a failure, the logs stay in {directory}.", flush=True)
    with ExitStack() as undo:
        plane = ControlPlane(directory, undo)
        for name in names:
            start = time.monotonic()
            with ExitStack() as own:
                result = SCENARIOS[name](Installation(plane, name, own))
            print(f"{name}: {result} ({time.monotonic() - start:.0f} s)", flush=True)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
