"""A copy of the sources, and its Compose project, with a name, tags, ports and secrets of its own."""

import itertools
import json
import os
import re
import secrets
import subprocess
import urllib.parse
import urllib.request
from contextlib import ExitStack, suppress
from datetime import datetime
from pathlib import Path
from typing import Final

import redis
import yaml
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.ports import free_ports
from tests.systems.engines import Docker, run

NODES: Final = ("node-1", "node-2", "node-3")
PATIENCE_S: Final = 120


def fetch(port: int, path: str) -> str:
    """Return a page of a published port, or nothing if that fails."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with suppress(OSError), direct.open(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
        return response.read().decode()
    return ""


def ask(port: int, password: str, *command):
    """Return the reply of a published port, or None if there is none. The command is not repeated."""
    options = {"password": password, "socket_timeout": 20, "retry": Retry(NoBackoff(), 0)}
    with suppress(redis.RedisError), redis.Redis("127.0.0.1", port, **options) as client:
        return client.execute_command(*command)
    return None


def copy_sources(directory: Path) -> None:
    """Put the files of this tree there, as `git pull` would. Those that git ignores are left out."""
    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=REPOSITORY)
    present = [name for name in names.split("\0") if (REPOSITORY / name).is_file()]
    run("cp", "--parents", "--remove-destination", "--no-preserve=mode", *present, directory, cwd=REPOSITORY)


class Project:
    """The Compose files stay as they are. Another file replaces what could meet the user's own things."""

    def __init__(self, engine: Docker, directory: Path, mode: str, undo: ExitStack) -> None:
        self.engine, self.directory, self.mode, self._undo = engine, directory, mode, undo
        self.name = f"respraft-test-{secrets.token_hex(4)}"
        self.image = self.tag("latest")
        ports = iter(free_ports(8))
        self.client_ports = {node: next(ports) for node in NODES}
        self.http_ports = {node: next(ports) for node in NODES}
        self.prometheus_port, self.grafana_port = ports
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("COMPOSE_", "RESPRAFT_"))}
        self._environment = inherited | {"COMPOSE_PROJECT_NAME": self.name, "RESPRAFT_COMPILE": mode}
        directory.mkdir()
        copy_sources(directory)
        self._write_override()
        assert 'published: "7001"' not in self.compose("config"), "this needs Docker Compose 2.24.4 or later"
        undo.callback(self._remove)

    def tag(self, version: str = "") -> str:
        """Return a tag that is removed at the end."""
        tag = f"{self.name}:{version or secrets.token_hex(4)}"
        self._undo.callback(self.engine, "rmi", "--no-prune", tag, check=False)
        return tag

    def shell(self, script: str, **options) -> str:
        """Run commands of the manual."""
        script = script.replace("conf/compose.sh", "conf/compose.sh -f conf/test.yaml")
        script = re.sub(r"(?<= )respraft(?=:| respraft:|$)", self.name, script, flags=re.MULTILINE)
        assert not re.search(r"docker tag.* respraft(?!-test-)", script), "it would touch the user's image"
        script = script.replace("docker tag", f"{' '.join(self.engine.client)} tag")
        options = {"cwd": self.directory, "stdin": subprocess.DEVNULL, "timeout": 3600} | options
        return run("sh", "-ec", script, env=self._environment, **options)

    def compose(self, words: str, **options) -> str:
        return self.shell(f"sh conf/compose.sh {words}", **options)

    def build(self, tag: str, *options: str) -> None:
        self.engine.build(self.directory, f"--build-arg=RESPRAFT_COMPILE={self.mode}", "--tag", tag, *options)

    def prepare_build(self) -> None:
        self.engine.before_compose_builds(self.directory, f"--build-arg=RESPRAFT_COMPILE={self.mode}")

    @property
    def password(self) -> str:
        return (self.directory / "conf/secrets/client_password").read_text().strip()

    def ask(self, node: str, *command):
        return ask(self.client_ports[node], self.password, *command)

    def query(self, expression: str) -> list[float]:
        """Return the values that Prometheus has for an expression."""
        page = fetch(self.prometheus_port, f"/api/v1/query?{urllib.parse.urlencode({'query': expression})}")
        return [float(each["value"][1]) for each in json.loads(page)["data"]["result"]] if page else []

    def container(self, service: str) -> str:
        return f"{self.name}-{service}-1"

    def lives(self) -> dict[str, tuple[str, str]]:
        """Return what changes if a node or the proxy is replaced or restarted."""
        found = {service: self.engine.inspect(self.container(service)) for service in (*NODES, "proxy")}
        return {service: (each["Id"], each["State"]["StartedAt"]) for service, each in found.items()}

    def log(self, service: str, *options: str) -> list[str]:
        words = [*self.engine.client, "logs", *options, self.container(service)]
        return subprocess.check_output(words, stderr=subprocess.STDOUT, text=True).splitlines()

    def counts(self) -> list[int]:
        """Return the replies that the application has got."""
        return [int(each) for each in re.findall(r"\(integer\) (\d+)", "\n".join(self.log("application")))]

    def longest_pause_s(self) -> float:
        """Return the longest time between two lines of the application."""
        lines = self.log("application", "--timestamps")
        times = [datetime.fromisoformat(line.split()[0]).timestamp() for line in lines if line]
        return max(after - before for before, after in itertools.pairwise(times))

    def wait_until_it_counts(self) -> None:
        before = len(self.counts())
        eventually(lambda: len(self.counts()) > before + 1, PATIENCE_S, what="the application counts")

    def wait_until_all_are_ready(self) -> None:
        for node, port in self.http_ports.items():
            eventually(lambda port=port: fetch(port, "/readyz"), PATIENCE_S, what=f"{node} is ready")

    def _write_override(self) -> None:
        def published(*pairs: tuple[int, int]) -> str:
            return "!override " + json.dumps([f"127.0.0.1:{outer}:{inner}" for outer, inner in pairs])

        # The application counts fifty times as fast, so that a command is under way at each fault.
        services = yaml.safe_load((self.directory / "conf/compose-proxy.yaml").read_text())["services"]
        command = [word.replace("-i 1 ", "-i 0.02 ") for word in services["application"]["command"]]
        # A tmpfs takes the place of the anonymous volumes, which Compose would lose track of.
        lines = [
            f"proxy: {{image: '{self.image}', tmpfs: [/data]}}",
            f"application: {{command: {json.dumps(command)}, tmpfs: [/data]}}",
            f"prometheus: {{ports: {published((self.prometheus_port, 9090))}}}",
            f"grafana: {{ports: {published((self.grafana_port, 3000))}}}"
            if self.engine.has_registry
            else "grafana: {profiles: !override [never]}",
        ]
        for node, port in self.client_ports.items():
            ports = published((port, 7001), (self.http_ports[node], 7201))
            announce = f"[RESPRAFT_CLIENT_ANNOUNCE=127.0.0.1:{port}]"
            lines.append(f"{node}: {{image: '{self.image}', ports: {ports}, environment: {announce}}}")
        (self.directory / "conf/test.yaml").write_text("\n  ".join(["services:", *lines]))

    def _remove(self) -> None:
        (self.directory / "compose.log").write_text(self.compose("logs --no-color", check=False))
        self.compose("down --volumes --timeout 0")
