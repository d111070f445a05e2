"""A container engine: the host's Docker, or else a podman of our own, which needs no registry."""

import json
import os
import resource
import shutil
import subprocess
import sys
import threading
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.systems.guest_image import install_debian

BASE: Final = REPOSITORY / "build/containers/base.tar"
"""The stand-in for the base image. Delete it to build it again."""

HOST_NETWORK: Final = "RESPRAFT_TEST_HOST_NETWORK"
"""Set within our namespaces: a descriptor of the host's network, which only builds use."""

PODMAN_PROGRAMS: Final = ("podman", "runc", "catatonit", "iptables", "ip", "mmdebstrap", "prometheus")


def run(*words, check=True, **options) -> str:
    """Run a program, and return its standard output. If it fails, raise with all that it has said."""
    done = subprocess.run(words, capture_output=True, text=True, errors="replace", **options)
    assert not (check and done.returncode), (
        f"{words} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    )
    return done.stdout


def has_docker() -> bool:
    """Return whether a Docker engine answers. Its client alone does not count."""
    words = ["docker", "version", "--format", "{{.Server.Version}}"]
    return bool(shutil.which("docker")) and not subprocess.run(words, capture_output=True).returncode


class Docker:
    """The engine may have the user's containers, images and volumes. So everything is removed by its name."""

    has_registry = True
    keeps_unchanged_services = True
    client = ("docker",)

    def __call__(self, *words, **options) -> str:
        return run(*self.client, *words, **options)

    def inspect(self, name: str) -> dict:
        return json.loads(self("inspect", name))[0]

    def build(self, context: Path, *options: str) -> None:
        self("build", "--force-rm", *options, context)

    def before_compose_builds(self, context: Path, *options: str) -> None:
        """Docker's builds reach the network."""


class Podman(Docker):
    """Its store, its bridges and its published ports exist only for this process. See `enter_namespaces`."""

    has_registry = False
    keeps_unchanged_services = False
    """With podman 4.3, Compose replaces each running service that `up` names."""

    def __init__(self, directory: Path, undo: ExitStack) -> None:
        self._directory = directory
        for path in ("/run/containers", "/run/netns", "/run/runc", "/dev/shm"):
            run("mount", "--mkdir", "-t", "tmpfs", "none", path)
        # The store goes away with the run, also after a failure.
        (store := directory / "store").mkdir()
        undo.callback(eventually, lambda: _remove_store(store), what="the store is removed")
        run("ip", "link", "set", "lo", "up")
        self._configure()
        self.client = ("podman", "--url", os.environ["DOCKER_HOST"])
        with (directory / "engine.log").open("w") as log:
            words = ["podman", "system", "service", "--time", "0", os.environ["DOCKER_HOST"]]
            # In a session of its own, it outlasts Ctrl-C, and can still remove the containers.
            service = undo.enter_context(subprocess.Popen(words, stderr=log, start_new_session=True))
        undo.callback(service.terminate)
        eventually(lambda: "Server" in self("version", check=False))
        self._import_base()
        self._ended = threading.Event()
        (checks := threading.Thread(target=self._check_health, daemon=True)).start()
        undo.callback(checks.join)
        undo.callback(self._ended.set)

    def build(self, context: Path, *options: str, **more) -> None:
        words = ("podman", "build", "--pull-never", "--format", "docker", "--layers", "--network", "host")
        _in_host_network(*words, *options, context, **more)

    def before_compose_builds(self, context: Path, *options: str) -> None:
        """Fill the cache, because the service has no network for apt and pip."""
        self.build(context, *options)

    def _configure(self) -> None:
        here = self._directory
        # Without CAP_SYS_RESOURCE, no limit may be above the present one.
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        # Debian 12's crun does not support hybrid cgroups.
        (here / "containers.conf").write_text(f"""
            [containers]
            default_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]
            log_driver = "k8s-file"
            [engine]
            runtime = "runc"
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            tmp_dir = "/run/containers/libpod"
            compat_api_enforce_docker_hub = false
            [network]
            network_backend = "netavark"
            network_config_dir = "{here}/networks"
        """)
        (here / "storage.conf").write_text(f"""
            [storage]
            driver = "overlay"
            graphroot = "{here}/store"
            runroot = "/run/containers/storage"
        """)
        (here / "config.json").write_text("{}")
        os.environ.pop("DOCKER_CONTEXT", None)
        os.environ.update(
            CONTAINERS_CONF=str(here / "containers.conf"),
            CONTAINERS_STORAGE_CONF=str(here / "storage.conf"),
            DOCKER_CONFIG=str(here),
            DOCKER_HOST="unix:///run/containers/api.sock",
            DOCKER_BUILDKIT="0",
        )

    def _import_base(self) -> None:
        settings = ("ENV LANG=C.UTF-8", "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin")
        run("podman", "import", *(f"--change={each}" for each in settings), BASE, "python:3.14-slim")
        (context := self._directory / "prometheus").mkdir()
        shutil.copy(shutil.which("prometheus"), context)
        (context / "Dockerfile").write_text("""
            FROM python:3.14-slim
            COPY prometheus /usr/local/bin/
            RUN install --directory --owner=nobody /prometheus
            USER nobody
            WORKDIR /prometheus
            CMD ["prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=."]
        """)
        self.build(context, "--tag", "prometheus")

    def _check_health(self) -> None:
        """Podman leaves health checks to the timers of systemd."""
        while not self._ended.wait(2):
            for name in self("ps", "--quiet", "--filter", "health=starting", check=False).split():
                self("healthcheck", "run", name, check=False)


def _remove_store(store: Path) -> bool:
    """Each process of podman mounts it, also one that still cleans up after a container."""
    run("sh", "-c", 'umount --recursive "$0/overlay"; rm -rf "$0"', store, check=False)
    return not store.exists()


def _in_host_network(*words, **options) -> None:
    descriptor = int(os.environ[HOST_NETWORK])
    run("nsenter", f"--net=/proc/self/fd/{descriptor}", *words, pass_fds=[descriptor], **options)


def make_base() -> None:
    """Make a stand-in for `python:3.14-slim` of the host's Debian, unless it is there."""
    if BASE.exists():
        return
    BASE.parent.mkdir(parents=True, exist_ok=True)
    partial = BASE.with_name("partial.tar")
    # pip trusts the host's authorities, which a mirror of the package index may need.
    finish = """
        cp /etc/ssl/certs/ca-certificates.crt "$1/etc/authorities.crt"
        printf '[global]\\ncert = /etc/authorities.crt\\n' > "$1/etc/pip.conf"
    """
    install_debian(
        partial, "apt passwd ca-certificates python3-venv python3-dev", f"--customize-hook=set -e; {finish}"
    )
    partial.rename(BASE)


def enter_namespaces(module: str) -> None:
    """Start this program again with its own mounts, network and processes. All of them end with it."""
    network = os.open("/proc/self/ns/net", os.O_RDONLY)
    os.set_inheritable(network, True)
    os.environ[HOST_NETWORK] = str(network)
    namespaces = ("--mount", "--net", "--pid", "--kill-child", "--mount-proc")
    # The shell is the first process, and reaps orphans.
    first = ("sh", "-c", 'trap : INT; "$@"; exit', "sh", sys.executable, "-m", module, *sys.argv[1:])
    os.execvp("unshare", ["unshare", *namespaces, *first])
