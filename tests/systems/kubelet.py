"""A stand-in for the scheduler and the kubelet: it runs the pods of a namespace as processes on loopback.

An image like `respraft:0.8.0` is that release. Any other is these sources.
"""

import base64
import json
import os
import re
import shutil
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tests.integration.cluster import REPOSITORY, NodeProcess
from tests.integration.pods import Pods
from tests.integration.releases import COMMITS, code_of
from tests.systems import kubectl_exec
from tests.systems.control_plane import ControlPlane

_KUBECTL: Final = """\
#!/bin/sh
[ "$1" = exec ] || exec "{kubectl}" "$@"
exec "{python}" -IS "{script}" "{directory}" "$@"
"""


class Kubelet:
    """Call `step` again and again. With `directory` on PATH, `kubectl exec` works."""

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
        self._owners: dict[Path, str] = {}  # The uid of the pod or the claim that has a volume.
        program = directory / "kubectl"
        program.write_text(
            _KUBECTL.format(
                kubectl=shutil.which("kubectl"),
                python=sys.executable,
                script=kubectl_exec.__file__,
                directory=directory,
            )
        )
        program.chmod(0o700)

    def step(self) -> None:
        for pod in self._request("GET", "pods")["items"]:
            self._tend(pod)

    def close(self) -> None:
        for pods in self.sets.values():
            for node in pods.nodes.values():
                _kill(node)
            pods.close()

    def find(self, name: str) -> tuple[Pods, NodeProcess]:
        of_set, _, ordinal = name.rpartition("-")
        if not ordinal.isdigit():
            of_set, ordinal = name, "0"
        if of_set not in self.sets:
            self.sets[of_set] = Pods(self._directory / of_set, name=of_set)
        return self.sets[of_set], self.sets[of_set].nodes[int(ordinal) + 1]

    def voters(self, name: str) -> int:
        return int(re.findall(r"^respraft_voters (\d+)", self._get(name, "/metrics"), re.MULTILINE)[0])

    def _tend(self, pod: dict[str, Any]) -> None:
        metadata, spec = pod["metadata"], pod["spec"]
        path, uid = f"pods/{metadata['name']}", metadata["uid"]
        name = spec.get("hostname") or metadata["labels"]["app"]  # Only a StatefulSet has stable names.
        node = self.find(name)[1]
        if not spec.get("nodeName"):
            if not self._mount(node, pod):
                return
            self._request(
                "POST", f"{path}/binding", {"metadata": {"name": metadata["name"]}, "target": {"name": name}}
            )
            return
        if not node.alive:
            (self._directory / f"{name}.json").unlink(missing_ok=True)
        if "deletionTimestamp" in metadata:
            if not node.alive:
                self._request("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
            elif uid not in self._ending:
                self._ending.add(uid)
                self._stop(name, metadata["labels"])
        elif name in self.down:
            self._started.discard(uid)
            _kill(node)
        elif uid not in self._started:
            self._started.add(uid)
            self._start(name, spec)
        if probe := spec["containers"][0].get("readinessProbe"):
            path = probe["httpGet"]["path"]
            self._report(pod, ready=node.alive and uid not in self._ending and bool(self._get(name, path)))

    def _mount(self, node: NodeProcess, pod: dict[str, Any]) -> bool:
        """Empty the volumes that are new. Return False while the pod must wait for its claim."""
        owners = {node.directory / "tmp": pod["metadata"]["uid"]}
        for volume in pod["spec"]["volumes"]:
            if volume["name"] == "data":
                claim = self._request(
                    "GET", f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}"
                )
                if claim is None or "deletionTimestamp" in claim["metadata"]:
                    return False
                owners[node.data] = claim["metadata"]["uid"]
            elif volume["name"] == "backups" and not (node.directory / "backups").exists():
                (self._directory / "backups").mkdir(exist_ok=True)
                (node.directory / "backups").symlink_to(self._directory / "backups")
        for path, owner in owners.items():
            if self._owners.get(path, owner) != owner:
                shutil.rmtree(path, ignore_errors=True)
        self._owners |= owners
        return True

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
                files[volume["name"]] = self._secret(volume["secret"]["secretName"])
        [container] = spec["containers"]
        for source in container.get("envFrom", ()):
            texts = self._secret(source["secretRef"]["name"])
            container["env"][:0] = [{"name": key, "value": text} for key, text in texts.items()]
        pods.run(node.node_id, spec, files)
        view = {"places": pods.places(node.node_id), "environment": pods.variables(node.node_id)}
        (self._directory / f"{name}.json").write_text(json.dumps(view))

    def _secret(self, name: str) -> dict[str, str]:
        data = self._request("GET", f"secrets/{name}")["data"]
        return {key: base64.b64decode(text).decode() for key, text in data.items()}

    def _stop(self, name: str, labels: dict[str, str]) -> None:
        pods, node = self.find(name)
        if name in self.ready:
            self.stopped.append(name)
            left = sum(self.find(other)[0] is pods for other in self.ready - {name})
            if left <= self.voters(name) // 2:
                self.losses.append(name)
        if "restoring" in labels:
            _kill(node)  # The end of a container's first process also ends the restore.
        else:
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


def _kill(node: NodeProcess) -> None:
    """End all processes of a container."""
    if node.alive:
        with suppress(ProcessLookupError):
            os.killpg(node.process.pid, signal.SIGKILL)
        node.process.wait()
