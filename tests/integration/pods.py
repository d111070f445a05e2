"""A StatefulSet of conf/kubernetes.yaml or conf/kubernetes-sharded.yaml as plain processes.

Each pod runs the command of the manifest in a shell, with its environment and its ConfigMap. Mount points
become directories, and the name and port of a pod become a port on loopback.
"""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import redis
import yaml

from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.ports import LOOPBACK

MANIFEST: Final = REPOSITORY / "conf/kubernetes.yaml"
SECRETS: Final = {"client_password": "the password", "cluster_secret": "the secret of the pods"}
MOUNTS: Final = ("data", "config", "secrets", "tmp", "tls", "backups", "bucket-ca")
INJECTED: Final = {
    "RESPRAFT_PORT": "tcp://127.0.0.1:7001",
    "RESPRAFT_PORT_7001_TCP_ADDR": "127.0.0.1",
    "RESPRAFT_SERVICE_HOST": "127.0.0.1",
    "RESPRAFT_SERVICE_PORT": "7001",
}
"""What the service `respraft` adds to the environment, unless a pod has `enableServiceLinks: false`."""


class Pods(Cluster):
    """Five pods, by their ordinal plus 1. Nothing runs before `launch`. `data` of a node is its volume."""

    def __init__(self, directory: Path, manifest: str = "", name: str = "respraft") -> None:
        super().__init__(directory, nodes=5)
        self.manifest = manifest or MANIFEST.read_text()
        self._name = name
        self._programs = directory / "bin"
        self._programs.mkdir()
        for each, words in (("respraft", "-m respraft"), ("python", "")):
            program = self._programs / each
            program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} {words} "$@"\n')
            program.chmod(0o700)

    def launch(self, node_id: int) -> None:
        resources = {
            (each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(self.manifest)
        }
        pod = resources["StatefulSet", self._name]["spec"]["template"]["spec"]
        [settings] = [each["configMap"]["name"] for each in pod["volumes"] if "configMap" in each]
        self.run(node_id, pod, {"secrets": SECRETS, "config": resources["ConfigMap", settings]["data"]})

    def run(self, node_id: int, pod: dict[str, Any], files: dict[str, dict[str, str]]) -> None:
        """Start the container of a pod's `spec`. `files` has the texts in each volume."""
        node = self.nodes[node_id]
        assert not node.alive, f"pod {node_id} runs already"
        [container] = pod["containers"]
        for mount in container["volumeMounts"]:
            volume = node.directory / mount["mountPath"][1:]
            volume.mkdir(parents=True, exist_ok=True)
            for name, text in files.get(mount["name"], {}).items():
                (volume / name).write_text(self._local(node_id, text) if name.endswith(".toml") else text)
        words = [self._local(node_id, word) for word in (*container["command"], *container.get("args", ()))]
        self._container = container
        with node.output.open("ab") as output:
            node.process = subprocess.Popen(
                words,
                cwd=node.code,
                env=self._environment(node_id),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    def execute(self, node_id: int, command: str) -> str:
        """Run a command as `kubectl exec` does, and return its output."""
        words, environment = ["sh", "-c", self._local(node_id, command)], self._environment(node_id)
        done = subprocess.run(words, cwd=REPOSITORY, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def client(self, node_id: int, **options: Any) -> redis.Redis:
        return super().client(node_id, password=SECRETS["client_password"], **options)

    def _environment(self, node_id: int) -> dict[str, str]:
        return {**os.environ, **self.variables(node_id)}

    def variables(self, node_id: int) -> dict[str, str]:
        name = f"{self._name}-{node_id - 1}"
        own = {"HOSTNAME": name}
        for each in self._container.get("env", ()):
            if "valueFrom" in each:
                own[each["name"]] = {"metadata.name": name}[each["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda found: own[found[1]], each.get("value", ""))
                own[each["name"]] = self._local(node_id, value)
        if "RESPRAFT_NODE_DRAIN_MS" in own:
            own["RESPRAFT_NODE_DRAIN_MS"] = "100"  # No load balancer has to notice a stop.
        return {**INJECTED, **own, "PATH": f"{self._programs}:{os.environ['PATH']}"}

    def places(self, node_id: int) -> dict[str, str]:
        """Return what stands for the paths and addresses that a pod sees."""
        home = self.nodes[node_id].directory
        places = {f"/{each}/": f"{home}/{each}/" for each in MOUNTS}
        for number, node in self.nodes.items():
            hosts = [f"{self._name}-{number - 1}.{self._name}-nodes"]
            hosts += ["*", "0.0.0.0", LOOPBACK] if number == node_id else []
            for port, real in {7001: node.client_port, 7101: node.peer_port, 7201: node.http_port}.items():
                places |= {f"{host}:{port}": f"{LOOPBACK}:{real}" for host in hosts}
        everyone = ", ".join(f'"{LOOPBACK}:{node.client_port}"' for node in self.nodes.values())
        return {**places, f'"{self._name}-nodes:7001"': everyone}

    def _local(self, node_id: int, text: str) -> str:
        places = self.places(node_id)
        return re.sub("|".join(map(re.escape, places)), lambda found: places[found[0]], text)
