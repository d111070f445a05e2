"""A real S3 server on loopback. The endpoint and the keys are always set, so no metadata address is asked."""

import os
import socket
import subprocess
from contextlib import contextmanager

import pytest

from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

BUCKET = "s3://bucket"
ACCESS_KEY, SECRET_KEY = "ACCESSKEYOFTHETESTS", "secret-key-of-the-tests"


class ObjectStore:
    def __init__(self, directory):
        self.bucket = directory / "bucket"
        self.bucket.mkdir(parents=True)
        [self.port] = free_ports(1)

    def start(self):
        def listens():
            with socket.socket() as probe:
                return not probe.connect_ex((LOOPBACK, self.port))

        words = [f"--addr={LOOPBACK}:{self.port}", f"--auth-key={ACCESS_KEY},{SECRET_KEY}", "--config="]
        self._process = subprocess.Popen(
            ["rclone", "serve", "s3", self.bucket.parent, *words], stderr=subprocess.DEVNULL
        )
        eventually(listens)

    def stop(self):
        self._process.kill()
        self._process.wait()


@contextmanager
def running_store(directory):
    """Yield a store. This process and its new children have its variables."""
    store = ObjectStore(directory)
    with variables_of(store.port):
        try:
            store.start()
            yield store
        finally:
            store.stop()


@contextmanager
def variables_of(port):
    """Point this process and its new children to a server on loopback."""
    with pytest.MonkeyPatch.context() as patch:
        for name in [
            name for name in os.environ if name.startswith("AWS_") or name.upper().endswith("_PROXY")
        ]:
            patch.delenv(name)
        patch.setenv("AWS_ENDPOINT_URL", f"http://{LOOPBACK}:{port}")
        patch.setenv("AWS_METADATA_ENDPOINT", f"http://{LOOPBACK}:{port}")
        patch.setenv("AWS_ACCESS_KEY_ID", ACCESS_KEY)
        patch.setenv("AWS_SECRET_ACCESS_KEY", SECRET_KEY)
        yield
