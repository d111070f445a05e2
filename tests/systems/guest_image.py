"""The disk of a virtual machine with Debian, systemd and this tree's respraft.

The system comes from the host's sources of apt, and stays in build/guest. Delete that to build it again.
respraft is installed at each run, from wheels that the host's pip fetches.
"""

import re
import secrets
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from respraft.version import PYTHONS
from tests.integration.cluster import REPOSITORY

CACHE = REPOSITORY / "build" / "guest"
ROOT = CACHE / "root"
PACKAGES = "systemd-sysv udev dbus procps passwd mount zstd linux-image-cloud-amd64"

SHELL_PORT = 2000
CLIENT_PORT = 7001
PASSWORD = secrets.token_hex(16)

_FILES = {
    "etc/systemd/network/eth0.network": "[Match]\nName=eth0\n"
    "[Network]\nAddress=10.0.2.15/24\nLinkLocalAddressing=no\n",
    "etc/systemd/system/shell.socket": f"[Socket]\nListenStream={SHELL_PORT}\nAccept=yes\n"
    "[Install]\nWantedBy=sockets.target\n",
    "etc/systemd/system/shell@.service": "[Service]\nExecStart=-/bin/sh\nStandardInput=socket\n",
    "src/client_password": PASSWORD,
    "src/cluster_secret": secrets.token_hex(32),
    "src/respraft.toml": f"""
[node]
data_dir = "/var/lib/respraft"
[client]
listen = "0.0.0.0:{CLIENT_PORT}"
requirepass_file = "/etc/respraft/client_password"
""",
}


def run(*words: str | Path) -> str:
    """Run a program on the host, and return its output."""
    return subprocess.check_output(words, text=True)


def install_debian(target: Path, packages: str, *options: str) -> None:
    """Install the host's release of Debian in a new directory or tar file, with Python in /usr/local."""
    line = "deb $(REPO_URI) $(RELEASE) $(COMPONENT)"
    wanted = ("Created-By: Packages", "Origin: Debian", "Component: main")
    sources = sorted(set(run("apt-get", "indextargets", "--format", line, *wanted).splitlines()))
    if not sources:
        sys.exit("apt knows no packages of Debian. Run `apt-get update` on a host with Debian.")
    proxies = run("apt-config", "dump", "--no-empty", "Acquire::http", "Acquire::https").splitlines()
    with tempfile.TemporaryDirectory() as scratch:
        python = f"{scratch}/local"  # Debian's is too old.
        run(
            *("micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"),
            *("--prefix", python, "--relocate-prefix", "/usr/local", f"python={PYTHONS[-1]}"),
        )
        run(
            *("unshare", "--mount"),  # No mount stays behind if it is interrupted.
            *("mmdebstrap", "--variant=essential", f"--include={packages}", "--dpkgopt=force-unsafe-io"),
            *(f"--aptopt={option}" for option in proxies),
            f'--customize-hook=rm -f "$1/usr/local/man" && cp -a {python} "$1/usr"',
            *(*options, "", target, *sources),
        )


def bootstrap() -> None:
    """Install Debian in ROOT, unless it is there."""
    if ROOT.exists():
        return
    partial = CACHE / "root.partial"
    shutil.rmtree(partial, ignore_errors=True)
    CACHE.mkdir(parents=True, exist_ok=True)
    install_debian(partial, PACKAGES)
    partial.rename(ROOT)


def make_disk(directory: Path) -> Path:
    """Return a new disk, on which the steps at the top of the unit have run, up to its start."""
    bootstrap()
    root, disk = directory / "root", directory / "disk.img"
    run("cp", "-a", ROOT, root)
    (root / "src").mkdir()
    needed = re.findall(r"^!(.+)", (REPOSITORY / ".dockerignore").read_text(), re.MULTILINE)
    paths = [path.relative_to(REPOSITORY) for pattern in needed for path in REPOSITORY.glob(pattern)]
    subprocess.run(["cp", "-r", "--parents", *paths, root / "src"], cwd=REPOSITORY, check=True)
    for name, text in _FILES.items():
        (root / name).write_text(text)
    run(
        *(sys.executable, "-m", "pip", "download", "--only-binary=:all:"),
        *("--dest", root / "wheels", "-r", REPOSITORY / "constraints.txt", "setuptools"),
    )
    head = (REPOSITORY / "conf/respraft.service").read_text().partition("[Unit]")[0]
    steps = "\n".join(re.findall(r"^#   (.+)", head, re.MULTILINE)).partition("\nsystemctl")[0]
    script = f"""
        export PATH PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels RESPRAFT_COMPILE=0
        cd /src
        python3 -m venv /tmp/builder
        /tmp/builder/bin/pip wheel --no-deps .
        {steps}
        systemctl --quiet enable shell.socket systemd-networkd
        systemctl --quiet mask getty.target timers.target
    """
    run("chroot", root, "env", "-i", "sh", "-ec", script)
    run("mke2fs", "-q", "-t", "ext4", "-d", root, disk, "8G")
    shutil.rmtree(root)
    return disk
