"""A virtual machine in QEMU. It is emulated, so the host needs no KVM. It can reach no network."""

import socket
import subprocess
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.systems.guest_image import CLIENT_PORT, PASSWORD, ROOT, SHELL_PORT

PATIENCE_S = 600
PROBE_S = 30
"""Each probe starts a unit in the guest. On a busy host, frequent ones would keep it from booting."""

_KERNEL = "root=/dev/vda rw console=ttyS0 net.ifnames=0 quiet mitigations=off norandmaps fsck.mode=skip"
_STATUS = "exit status of the script: "


class Guest:
    def __init__(self, disk: Path) -> None:
        self._disk = disk
        self._shell_port, self._client_port = free_ports(2)
        self._qemu: subprocess.Popen[bytes] | None = None

    def boot(self) -> None:
        """Switch the power on, and wait until scripts run."""
        ports = {self._shell_port: SHELL_PORT, self._client_port: CLIENT_PORT}
        forwards = ",".join(f"hostfwd=tcp:{LOOPBACK}:{outer}-:{inner}" for outer, inner in ports.items())
        self._qemu = subprocess.Popen(
            [
                *("qemu-system-x86_64", "-accel", "tcg", "-cpu", "qemu64", "-m", "2048", "-nodefaults"),
                *("-display", "none", "-serial", f"file:{ROOT.with_name('console.log')}"),
                *("-kernel", ROOT / "vmlinuz", "-initrd", ROOT / "initrd.img", "-append", _KERNEL),
                *("-drive", f"file={self._disk},format=raw,if=virtio,cache=unsafe"),
                *("-netdev", f"user,id=n,restrict=on,{forwards}"),
                *("-device", "virtio-net-pci,netdev=n,romfile=", "-device", "virtio-rng-pci"),
            ]
        )
        eventually(self._answers, PATIENCE_S, what="the boot; see build/guest/console.log")

    def _answers(self) -> bool:
        assert self._qemu.poll() is None, "QEMU has ended"
        try:
            self.run("true", timeout_s=PROBE_S)  # A forwarded port accepts before the guest listens.
        except OSError:
            return False
        return True

    def cut_power(self) -> None:
        """The guest loses its page cache. What it has sent to its drive stays."""
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()

    def run(self, script: str, *, status: int = 0, timeout_s: float = PATIENCE_S) -> str:
        """Run a script as root, check its exit status, and return its output."""
        with socket.create_connection((LOOPBACK, self._shell_port), timeout_s) as shell:
            shell.sendall(f"(set -e\n{script}\n) </dev/null 2>&1; echo {_STATUS}$?\n".encode())
            output = ""
            with shell.makefile(encoding="utf-8") as lines:
                for line in lines:
                    text, _, code = line.partition(_STATUS)
                    output += text
                    if code:
                        assert int(code) == status, f"{script}\nhas ended with {code}{output}"
                        return output.strip()
        raise ConnectionError("the guest has closed its shell")

    def client(self) -> redis.Redis:
        """Return a client of the node, which repeats no command."""
        once = Retry(NoBackoff(), 0)
        return redis.Redis(
            LOOPBACK, self._client_port, password=PASSWORD, socket_timeout=PATIENCE_S, retry=once
        )
