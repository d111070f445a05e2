"""The chart or a manifest in a namespace of its own, as its operator sees it."""

import itertools
import shlex
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from typing import Any, Final

import redis

from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.pods import SECRETS
from tests.integration.ports import LOOPBACK
from tests.integration.releases import PREVIOUS, previous_code
from tests.systems.control_plane import TIMEOUT_S, ControlPlane
from tests.systems.kubelet import Kubelet

HELM: Final = "helm upgrade --install respraft conf/helm --reuse-values"
ROLL: Final = "sh conf/helm/roll.sh respraft"


class Installation:
    """A namespace with its kubelet, and a client that writes."""

    def __init__(self, plane: ControlPlane, name: str, undo: ExitStack) -> None:
        self.plane, self._name, self.undo = plane, name, undo
        self.directory = plane.directory / name
        self.directory.mkdir()
        labels = {"pod-security.kubernetes.io/enforce": "restricted"} if name in ("life", "restore") else {}
        plane.request("POST", "", {"metadata": {"name": name, "labels": labels}})
        self.secret("respraft", SECRETS)
        certificate = plane.certificate.read_text()
        self.secret("tls", {"tls.crt": certificate, "ca.crt": certificate, "tls.key": plane.key.read_text()})
        self.kubelet = Kubelet(plane, name, self.directory)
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

    def start(self, command: str, *, quiet: bool = False) -> subprocess.Popen[str]:
        if not quiet:
            print(f"  $ {command}", flush=True)
        environment = self.plane.environment
        words = shlex.split(command)
        words.insert(words.index("--") if "--" in words else len(words), f"--namespace={self._name}")
        process = subprocess.Popen(
            words,
            cwd=REPOSITORY,
            env={**environment, "PATH": f"{self.directory}:{environment['PATH']}"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.undo.callback(process.kill)
        return process

    def finish(self, process: subprocess.Popen[str], refusal: str = "") -> str:
        self.until(lambda: process.poll() is not None, "the command ends")
        output = process.communicate()[0]
        assert bool(process.returncode) == bool(refusal) and refusal in output, output
        return output

    def run(self, command: str, refusal: str = "") -> str:
        return self.finish(self.start(command), refusal)

    def apply(self, manifest: str) -> None:
        path = self.directory / "manifest.yaml"
        path.write_text(manifest)
        self.run(f"kubectl apply --validate=strict -f {shlex.quote(str(path))}")

    def released(self, name: str = "kubernetes.yaml") -> str:
        """Return a manifest of the release before, with its image."""
        text = (previous_code(self.directory, ("conf",)) / "conf" / name).read_text()
        return text.replace('image: "respraft"', f'image: "respraft:{PREVIOUS}"')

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
