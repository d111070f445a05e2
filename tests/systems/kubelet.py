"""A stand-in for the scheduler and the kubelet: it runs the pods of a namespace as processes on loopback.

The image `respraft:0.4.0` is that release. Any other is these sources.
"""

import base64
import re
import shutil
import sys
import time
from pathlib import Path
from typing import Any, Final

from tests.integration.cluster import REPOSITORY, NodeProcess
from tests.integration.pods import Pods
from tests.integration.releases import COMMITS, code_of
from tests.systems.control_plane import ControlPlane

_KUBECTL: Final = """\
#!/bin/sh
# `kubectl exec POD ... -- python -c CODE` needs a real kubelet. Here the code gets the pod's HTTP port.
[ "$1" = exec ] || exec "{kubectl}" "$@"
for code; do :; done
exec "{python}" -c "$(printf %s "$code" | sed "s/7201/$(cat "{directory}/$2.port")/")"
"""


class Kubelet:
    """Call `step` again and again. With `directory` on PATH, the `kubectl exec` of roll.sh works."""

    def __init__(self, plane: ControlPlane, namespace: str, directory: Path) -> None:
        self._plane, self._namespace, self._directory = plane, namespace, directory
        self.sets: dict[str, Pods] = {}
        self.ready: set[str] = set()
        self.down: set[str] = set()
        """Pods that are killed, and do not start."""
        self.stopped: list[str] = []
        """Pods that Kubernetes has stopped while they were ready."""
        self.losses: list[str] = []
        """Those of them that left no quorum of ready pods."""
        self._started: set[str] = set()
        self._ending: set[str] = set()
        program = directory / "kubectl"
        program.write_text(
            _KUBECTL.format(kubectl=shutil.which("kubectl"), python=sys.executable, directory=directory)
        )
        program.chmod(0o700)

    def step(self) -> None:
        for pod in self._request("GET", "pods")["items"]:
            self._tend(pod)

    def close(self) -> None:
        for pods in self.sets.values():
            pods.close()

    def find(self, name: str) -> tuple[Pods, NodeProcess]:
        of_set, _, ordinal = name.rpartition("-")
        if of_set not in self.sets:
            self.sets[of_set] = Pods(self._directory / of_set, name=of_set)
        return self.sets[of_set], self.sets[of_set].nodes[int(ordinal) + 1]

    def voters(self, name: str) -> int:
        return int(re.findall(r"^respraft_voters (\d+)", self._get(name, "/metrics"), re.MULTILINE)[0])

    def _tend(self, pod: dict[str, Any]) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        pods, node = self.find(name)
        if not pod["spec"].get("nodeName"):
            self._request(
                "POST", f"pods/{name}/binding", {"metadata": {"name": name}, "target": {"name": name}}
            )
            return
        if "deletionTimestamp" in pod["metadata"]:
            if not node.alive:
                self._request(
                    "DELETE", f"pods/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                )
            elif uid not in self._ending:
                self._ending.add(uid)
                self._stop(name)
        elif name in self.down:
            self._started.discard(uid)
            if node.alive:
                pods.kill(node.node_id)
        elif uid not in self._started:
            self._started.add(uid)
            self._start(name, pod["spec"])
        probe = pod["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"]
        self._report(pod, ready=node.alive and uid not in self._ending and bool(self._get(name, probe)))

    def _start(self, name: str, spec: dict[str, Any]) -> None:
        pods, node = self.find(name)
        node.code = REPOSITORY
        if commit := COMMITS.get(spec["containers"][0]["image"].partition(":")[2]):
            node.code = self._plane.directory / commit
            if not node.code.exists():
                code_of(commit, self._plane.directory)
        files = {}
        for volume in spec["volumes"]:
            if "configMap" in volume:
                files[volume["name"]] = self._request("GET", f"configmaps/{volume['configMap']['name']}")[
                    "data"
                ]
            elif "secret" in volume:
                data = self._request("GET", f"secrets/{volume['secret']['secretName']}")["data"]
                files[volume["name"]] = {key: base64.b64decode(text).decode() for key, text in data.items()}
        (self._directory / f"{name}.port").write_text(str(node.http_port))
        pods.run(node.node_id, spec, files)

    def _stop(self, name: str) -> None:
        pods, node = self.find(name)
        if name in self.ready:
            self.stopped.append(name)
            left = sum(self.find(other)[0] is pods for other in self.ready - {name})
            if left <= self.voters(name) // 2:
                self.losses.append(name)
        node.process.terminate()

    def _report(self, pod: dict[str, Any], *, ready: bool) -> None:
        name = pod["metadata"]["name"]
        conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
        if conditions.get("Ready") != str(ready):
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": now}
            change = {
                "metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]},
                "status": {"phase": "Running", "conditions": [condition]},
            }
            self._request("PATCH", f"pods/{name}/status", change)
        self.ready = self.ready | {name} if ready else self.ready - {name}  # Other threads read it.

    def _get(self, name: str, path: str) -> str:
        pods, node = self.find(name)
        try:
            status, text = pods.http(node.node_id, path)
        except OSError:
            return ""
        return text if status == 200 else ""

    def _request(self, method: str, path: str, body: object = None) -> Any:
        return self._plane.request(method, f"/{self._namespace}/{path}", body)
