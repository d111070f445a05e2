"""Run the steps of docs/kubernetes.md against a real API server and its controllers, with real nodes.

A client writes meanwhile. No pod may be stopped that the quorum needs, and no acknowledged write may be lost.
"""

import argparse
import itertools
import shlex
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import redis
import yaml

from respraft.compat import FEATURE_LEVEL
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.pods import MANIFEST, SECRETS
from tests.integration.ports import LOOPBACK
from tests.integration.releases import COMMITS, code_of
from tests.systems.control_plane import TIMEOUT_S, ControlPlane
from tests.systems.kubelet import Kubelet

PROGRAMS: Final = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm", "openssl")
HELM: Final = "helm upgrade --install respraft conf/helm --reuse-values"
ROLL: Final = "sh conf/helm/roll.sh respraft"
WATCH_S: Final = 15
"""For so long, a rollout that must wait is given the chance to stop a healthy pod."""


class Installation:
    """A namespace with its kubelet, and a client that writes."""

    def __init__(self, plane: ControlPlane, name: str, undo: ExitStack) -> None:
        self.plane, self._name, self._undo = plane, name, undo
        self._directory = plane.directory / name
        self._directory.mkdir()
        labels = {"pod-security.kubernetes.io/enforce": "restricted"} if name == "life" else {}
        plane.request("POST", "", {"metadata": {"name": name, "labels": labels}})
        self.secret("respraft", SECRETS)
        self.kubelet = Kubelet(plane, name, self._directory)
        undo.callback(self.kubelet.close)
        self._numbers = itertools.count()
        self._written: list[tuple[int, float]] = []
        self.writes = True
        self._ended = threading.Event()
        pool = undo.enter_context(ThreadPoolExecutor())
        undo.callback(self._ended.set)
        self._loops = [pool.submit(self._repeat, each) for each in (self.kubelet.step, self._write)]

    def secret(self, name: str, texts: dict[str, str]) -> None:
        self.plane.request(
            "POST", f"/{self._name}/secrets", {"metadata": {"name": name}, "stringData": texts}
        )

    def start(self, command: str) -> subprocess.Popen[str]:
        print(f"  $ {command}", flush=True)
        environment = self.plane.environment
        process = subprocess.Popen(
            [*shlex.split(command), "--namespace", self._name],
            cwd=REPOSITORY,
            env={**environment, "PATH": f"{self._directory}:{environment['PATH']}"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._undo.callback(process.kill)
        return process

    def finish(self, process: subprocess.Popen[str], refusal: str = "") -> None:
        self.until(lambda: process.poll() is not None, "the command ends")
        output = process.communicate()[0]
        assert bool(process.returncode) == bool(refusal) and refusal in output, output

    def run(self, command: str, refusal: str = "") -> None:
        self.finish(self.start(command), refusal)

    def apply(self, manifest: str) -> None:
        path = self._directory / "manifest.yaml"
        path.write_text(manifest)
        self.run(f"kubectl apply --validate=strict -f {shlex.quote(str(path))}")

    def released(self, version: str, name: str = "kubernetes.yaml") -> str:
        text = (code_of(COMMITS[version], self._directory, ("conf",)) / "conf" / name).read_text()
        return text.replace("image: respraft", f"image: respraft:{version}")

    def until(self, condition: Callable[[], object], what: str) -> None:
        # A loop ends only by an error, which `result` raises.
        eventually(
            lambda: any(each.done() and each.result() for each in self._loops) or condition(),
            TIMEOUT_S,
            what=what,
        )

    def settle(self, pods: int, groups: int = 1) -> None:
        """Wait until so many pods of each group are ready, and they are all voters."""
        self.until(lambda: len(self.kubelet.ready) == pods * groups, f"{pods} pods are ready")
        self.until(lambda: all(self.kubelet.voters(each) == pods for each in self.kubelet.ready), "they vote")

    def take_down(self, pod: str) -> None:
        self.kubelet.down.add(pod)
        self.until(lambda: pod not in self.kubelet.ready, "the pod is down")

    def ask(self, pod: str, *words: object) -> Any:
        pods, node = self.kubelet.find(pod)
        with pods.client(node.node_id, protocol=3, decode_responses=True) as client:
            return client.execute_command(*words)

    def address(self, pod: str) -> str:
        return f"{LOOPBACK}:{self.kubelet.find(pod)[1].client_port}"

    def respraft(self, pod: str, words: str) -> None:
        print(f"  $ respraft {words}", flush=True)
        pods, node = self.kubelet.find(pod)
        pods.execute(node.node_id, f"respraft {words} --password-file /secrets/client_password")

    def levels(self) -> set[int]:
        return {self.ask(pod, "RAFT.STATUS")["feature_level"] for pod in self.kubelet.ready}

    def verdict(self) -> str:
        assert not self.kubelet.losses, f"the quorum was lost with {self.kubelet.losses}"
        numbers, times = zip(*self._written.copy(), strict=True)
        for pod in self._first_group():
            assert all(self.ask(pod, "SMISMEMBER", "b", *numbers)), f"{pod} lacks writes"
        pause = max(later - earlier for earlier, later in itertools.pairwise(times))
        return (
            f"{len(self.kubelet.stopped)} ready pods stopped, quorum kept, "
            f"all {len(numbers)} acknowledged writes found, longest pause {pause:.1f} s"
        )

    def _first_group(self) -> list[str]:
        """Return the ready pods that have the key `b`."""
        return sorted(pod for pod in self.kubelet.ready if "-g2-" not in pod)

    def _write(self) -> None:
        number = next(self._numbers)
        if self.writes and (ready := self._first_group()):
            with suppress(redis.RedisError):
                self.ask(ready[number % len(ready)], "SADD", "b", number)
                self._written.append((number, time.monotonic()))

    def _repeat(self, step: Callable[[], None]) -> None:
        while not self._ended.wait(0.25):
            step()


def life(it: Installation) -> str:
    """Install with TLS and backups, grow, upgrade with a pod down, shrink, and take back a bad change."""
    certificate = it.plane.certificate.read_text()
    it.secret("tls", {"tls.crt": certificate, "ca.crt": certificate, "tls.key": it.plane.key.read_text()})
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
    """Helm takes over from the manifest of 0.4.0. Upgrade with the level held, go back, upgrade, confirm."""
    it.apply(it.released("0.4.0"))
    it.settle(3)
    it.until(lambda: it.levels() == {4}, "the level is that of the release")
    it.run(f"{HELM} --set featureLevelMax=4 --take-ownership --server-side=false")
    for image in ("respraft", "respraft:0.4.0", "respraft"):
        it.run(f"{HELM} --set image={image}")
        it.run(ROLL)
        assert it.levels() == {4}
    it.respraft("respraft-0", f"member confirm-upgrade {it.address('respraft-0')}")
    it.until(lambda: it.levels() == {FEATURE_LEVEL}, "the level rises")
    return it.verdict()


def scaled(it: Installation) -> str:
    """The operator of 0.4.0 has used `kubectl scale`, and forgets that at the upgrade."""
    it.apply(it.released("0.4.0"))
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


def in_place(version: str, it: Installation) -> str:
    """Apply the plain manifest over that of a release."""
    it.apply(it.released(version))
    it.settle(3)
    it.apply(MANIFEST.read_text())
    it.run(ROLL)
    it.until(lambda: it.levels() == {FEATURE_LEVEL}, "the level rises")
    return it.verdict()


def sharded(it: Installation) -> str:
    """Helm takes over two groups of 0.4.0. Upgrade with the level held, and go back."""
    it.writes = False  # `shard create` needs empty groups.
    resources = yaml.safe_load_all(it.released("0.4.0", "kubernetes-sharded.yaml"))
    it.apply(yaml.safe_dump_all(each for each in resources if "-g3" not in each["metadata"]["name"]))
    it.settle(3, groups=2)
    it.respraft("respraft-g1-0", f"shard create {it.address('respraft-g1-0')} {it.address('respraft-g2-0')}")
    it.writes = True
    it.run(f"{HELM} --set groups=2,featureLevelMax=4 --take-ownership --server-side=false")
    it.run(f"{ROLL}-sharded")
    it.run(f"{HELM} --set image=respraft:0.4.0,readinessPath=/readyz")
    it.run(f"{ROLL}-sharded")
    it.run(f"{HELM} --set groups=1", refusal="still serves")
    return it.verdict()


def control(it: Installation) -> str:
    """Show that this program notices a lost quorum."""
    it.apply(it.released("0.4.0"))
    it.settle(3)
    it.take_down("respraft-1")
    it.run("kubectl delete pod respraft-2 --wait=false")
    it.until(lambda: it.kubelet.losses, "the quorum is lost")
    return "the deletion of a second pod loses the quorum, as expected"


SCENARIOS: Final = {
    **{each.__name__: each for each in (life, adoption, scaled, sharded, control)},
    "from-030": partial(in_place, "0.3.0"),
    "from-020": partial(in_place, "0.2.0"),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    names = parser.parse_args().only
    if missing := [each for each in PROGRAMS if not shutil.which(each)]:
        parser.error(
            f"put these on PATH: {', '.join(missing)}. "
            "conda-forge has them in kubernetes-server, kubernetes-client, kubernetes-helm, etcd and openssl"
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
