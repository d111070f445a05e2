"""A real Kubernetes API server with its controllers, on loopback."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

TIMEOUT_S: Final = 300


class ControlPlane:
    """It runs until `undo` closes. With `environment`, kubectl and helm know no other cluster."""

    def __init__(self, directory: Path, undo: ExitStack) -> None:
        self.directory, self._undo = directory, undo
        store, peer, self._port = free_ports(3)
        self._token = secrets.token_hex()
        self.certificate, self.key = directory / "tls.crt", directory / "tls.key"
        command = (
            "openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=test -keyout tls.key -out tls.crt "
            f"-addext subjectAltName=IP:{LOOPBACK} -addext keyUsage=digitalSignature,keyCertSign"
        )
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
        self._tls = ssl.create_default_context(cafile=self.certificate)
        (directory / "tokens").write_text(f"{self._token},admin,1,system:masters\n")
        url, etcd = f"https://{LOOPBACK}:{self._port}", f"http://{LOOPBACK}:{store}"
        config = {
            "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": "tls.crt"}}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (directory / "config").write_text(json.dumps(config))
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "KUBECONFIG": str(directory / "config"),
        }
        self._start(
            f"etcd --listen-client-urls {etcd} --advertise-client-urls {etcd} "
            f"--listen-peer-urls http://{LOOPBACK}:{peer}"
        )
        self._start(
            f"kube-apiserver --etcd-servers {etcd} --bind-address {LOOPBACK} --advertise-address {LOOPBACK} "
            f"--endpoint-reconciler-type none --secure-port {self._port} --token-auth-file tokens "
            "--tls-cert-file tls.crt --tls-private-key-file tls.key --authorization-mode RBAC "
            "--service-account-key-file tls.key --service-account-signing-key-file tls.key "
            f"--service-account-issuer {url} --service-cluster-ip-range 10.96.0.0/24"
        )
        eventually(self._is_ready, TIMEOUT_S, what="the API server starts")
        self._start(
            "kube-controller-manager --kubeconfig config --secure-port 0 --leader-elect=false "
            "--controllers statefulset,serviceaccount,disruption,garbagecollector,"
            "deployment,replicaset,job,pvc-protection"
        )

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Call the API for a path below /api/v1/namespaces. Return None if the object is gone or replaced."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        connection = http.client.HTTPSConnection(LOOPBACK, self._port, context=self._tls, timeout=TIMEOUT_S)
        try:
            connection.request(
                method, f"/api/v1/namespaces{path}", json.dumps(body) if body else None, headers
            )
            reply = connection.getresponse()
            text = reply.read()
        finally:
            connection.close()
        if reply.status in (404, 409):
            return None
        if reply.status >= 300:
            raise OSError(f"{method} {path}: {text!r}")
        return json.loads(text)

    def _is_ready(self) -> bool:
        words = ["kubectl", "get", "--raw", "/readyz"]
        return subprocess.run(words, env=self.environment, capture_output=True).returncode == 0

    def _start(self, command: str) -> None:
        words = command.split()
        with (self.directory / f"{words[0]}.log").open("wb") as log:
            process = subprocess.Popen(
                words, cwd=self.directory, env=self.environment, stdout=log, stderr=log
            )
        self._undo.callback(process.wait)
        self._undo.callback(process.kill)
