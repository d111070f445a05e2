"""`make containers`: build both images, and run the Compose files with the commands of the manual."""

import argparse
import itertools
import os
import re
import shutil
import signal
import sys
import tempfile
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from redis.cluster import RedisCluster

from respraft import manual
from respraft.compat import FEATURE_LEVEL
from respraft.monitoring.finding_log import PASSING_S
from respraft.version import VERSION
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.ports import free_ports
from tests.integration.releases import COMMITS, PREVIOUS
from tests.systems import engines
from tests.systems.compose_project import NODES, PATIENCE_S, Project, ask, copy_sources, fetch
from tests.systems.engines import run

STARTED: Final = time.monotonic()
PASSWORD: Final = os.urandom(16).hex()

EDITED: Final = (
    *("conf/compose.yaml", "conf/compose-proxy.yaml", "conf/containers/node-1.toml", "conf/alerts.yml"),
    *("conf/prometheus.yml", "constraints.txt", "README.md", "docs/install.md", "NOTICE"),
)
"""Files of the build context that are not source."""


def step(text: str) -> None:
    print(f"{time.monotonic() - STARTED:4.0f} s  {text}")


def images(it: Project) -> None:
    """Each image alone, with a read-only root and little memory."""
    step("build both images")
    it.build(it.image)
    it.build(stand_in := it.tag(), "--target=redis")
    version = it.engine("run", "--rm", it.image, "--version")
    assert ("interpreted" if it.mode == "0" else "compiled") in version, version
    step(version.strip())
    page = it.engine("run", "--rm", it.image, "docs", "conf/alerts.yml")
    assert page == (REPOSITORY / "conf/alerts.yml").read_text()

    step("one node")
    _alone(it, 7001, "--env", f"RESPRAFT_CLIENT_REQUIREPASS={PASSWORD}", it.image)
    step("one node in place of Redis")
    _alone(it, 6379, stand_in, "redis-server", "--appendonly", "yes", "--requirepass", PASSWORD)

    step("a proxy that is stopped at once")
    with _running(it, it.image, "proxy", "127.0.0.1:7001"):
        pass

    step("an edit outside the source does not compile again")
    before = _time_of_compiling(it)
    _edit(it)
    assert _time_of_compiling(it) == before
    it.build(edited := it.tag())
    assert it.engine("run", "--rm", edited, "docs", "conf/alerts.yml") == page + "# edited\n"


@contextmanager
def _running(it: Project, *arguments: str) -> Iterator[None]:
    """Run a container, and check that it then stops by itself, before the engine kills it."""
    engine, name = it.engine, it.container("alone")
    try:
        engine("run", "--detach", "--name", name, *arguments)
        yield
        engine("stop", name)
        assert engine.inspect(name)["State"]["ExitCode"] == 0, it.log("alone")
    finally:
        engine("rm", "--force", "--volumes", name, check=False)


def _alone(it: Project, inner: int, *arguments: str) -> None:
    """A write outlasts its container, and a stop works at any point of the start."""
    engine, name, (port, http_port) = it.engine, it.container("alone"), free_ports(2)
    options = ("--read-only", "--memory", "512m", "--cpus", "1", "--volume", f"{name}:/data")
    published = ("--publish", f"127.0.0.1:{port}:{inner}", "--publish", f"127.0.0.1:{http_port}:7201")
    container = partial(_running, it, *options, *published, *arguments)
    try:
        with container():
            eventually(lambda: ask(port, PASSWORD, "SET", "a", "1"), PATIENCE_S)
            _settled(partial(engine, "exec", name, "respraft", "status"))
            if inner == 7001:
                assert "\nrespraft_is_leader 1" in fetch(http_port, "/metrics")
                eventually(lambda: engine.inspect(name)["State"]["Health"]["Status"] == "healthy")
                _assert_no_warning(it.log("alone"))
        for is_late in (False, True):
            with container():
                if is_late:
                    eventually(lambda: it.log("alone"))
        with container():
            assert eventually(lambda: ask(port, PASSWORD, "GET", "a"), PATIENCE_S) == b"1"
    finally:
        engine("volume", "rm", name, check=False)


def _edit(it: Project) -> None:
    for name in EDITED:
        with (it.directory / name).open("a") as file:
            file.write("# edited\n")


def _time_of_compiling(it: Project) -> str:
    """Build the first stage, and return when its wheel was made."""
    it.build(tag := it.tag(), "--target=build")
    return it.engine("run", "--rm", tag, "sh", "-c", "stat -c %y /wheel/*.whl")


def _settled(status: Callable[[], str]) -> str:
    """Return what `respraft status` says when it exits with 0. A start may cause findings for a moment."""

    def attempt() -> str | None:
        try:
            return status()
        except AssertionError as error:
            step(f"not settled yet: {error}")
            return None

    text = eventually(attempt, PASSING_S, what="`respraft status` exits with 0")
    assert "The cluster works." in text, text
    return text


def _assert_no_warning(lines: list[str]) -> None:
    assert any(" INFO " in line for line in lines), lines
    warnings = [line for line in lines if re.search(r"(?i)\b(warn|warning|error|critical|traceback)\b", line)]
    assert not warnings, "\n".join(warnings)


def _provide_other_images(it: Project) -> None:
    if not it.engine.has_registry:
        files = "".join(each.read_text() for each in (it.directory / "conf").glob("compose*.yaml"))
        [redis], [prometheus] = (
            re.findall(rf"image: ({each}:\S+)", files) for each in ("redis", "prom/\\w+")
        )
        it.build(redis, "--target=redis")
        it.engine("tag", "prometheus", prometheus)


def compose(it: Project) -> None:
    """The README's command, and what happens to containers later."""
    _provide_other_images(it)
    it.prepare_build()
    [command] = re.findall(
        r"(?m)^RESPRAFT_COMPILE=0 (sh conf/compose.sh up[^#\n]*)", manual.text_of("README.md")
    )
    step(command := command.strip())
    run("chmod", "-R", "go=", it.directory / "conf", it.directory / "grafana")  # As after umask 077.
    it.shell(command)
    it.wait_until_it_counts()
    it.wait_until_all_are_ready()
    with RedisCluster("127.0.0.1", it.client_ports["node-2"], password=it.password) as client:
        client.set("hello", "world")
    eventually(lambda: it.query("sum(up)") == [3], PATIENCE_S, what="Prometheus scrapes three nodes")
    assert "RespraftNoLeader" in fetch(it.prometheus_port, "/api/v1/rules")
    if it.engine.has_registry:
        eventually(lambda: fetch(it.grafana_port, "/api/dashboards/uid/respraft"), PATIENCE_S, what="Grafana")
    for node in NODES:
        _settled(partial(it.compose, f"exec -T {node} respraft status"))
    for service in (*NODES, "proxy"):
        _assert_no_warning(it.log(service))

    step("kill the leader, and start it")
    [leader] = [node for node in NODES if "\nrespraft_is_leader 1" in fetch(it.http_ports[node], "/metrics")]
    other = next(node for node in NODES if node != leader)
    it.compose(f"kill {leader}")
    it.wait_until_it_counts()
    eventually(lambda: it.query("sum(up)") == [2], PATIENCE_S, what="Prometheus misses the node")
    time.sleep(15)  # So long, the others look up its name in vain.
    status = it.compose(f"exec -T {other} respraft status", check=False)
    assert "[node_" in status and "dns_failing" not in status, status
    assert it.query("sum(respraft_host_problem)") == [0]
    it.compose(f"start {leader}")
    it.wait_until_all_are_ready()

    step("edit the files, and recreate a node")
    _edit(it)
    built = it.engine.inspect(it.image)["Id"]
    if it.engine.keeps_unchanged_services:
        with _replacing(it):
            it.shell(command)
    for node in ("node-2", "node-1"):
        with _replacing(it, node):
            it.compose(f"up -d --force-recreate {node}")
        it.wait_until_all_are_ready()
    assert it.engine.inspect(it.image)["Id"] == built, "`up` has built the image again"

    step("lose a volume")
    it.compose("rm --stop --force node-1")
    it.engine("volume", "rm", f"{it.name}_node-1")
    it.compose("up -d node-1")
    it.wait_until_all_are_ready()
    assert it.ask("node-1", "GET", "hello") == b"world"
    eventually(
        lambda: it.query("min(respraft_voters)") == [3] and _works(it), PATIENCE_S, what="three voters"
    )
    counted = _assert_exact(it)

    step("the secrets of running nodes are not replaced")
    refusal = it.shell("mv conf/secrets kept; sh conf/compose.sh up -d 2>&1 || mv -T kept conf/secrets")
    assert "Copy conf/secrets" in refusal

    step("down and up")
    before = time.time()
    it.compose("stop proxy")
    assert it.engine.inspect(it.container("proxy"))["State"]["ExitCode"] == 0, "the proxy was killed"
    it.compose("down")
    it.shell(command)
    it.wait_until_it_counts()
    it.wait_until_all_are_ready()
    assert it.counts()[0] > counted
    assert [it.ask(node, "GET", "hello") for node in NODES] == [b"world"] * 3
    eventually(lambda: it.query(f"up @ {before}"), what="Prometheus has kept its samples")


def _works(it: Project) -> bool:
    return "The cluster works" in it.compose("exec -T node-1 respraft status", check=False)


@contextmanager
def _replacing(it: Project, *services: str) -> Iterator[None]:
    """Check that exactly these services are replaced or restarted meanwhile."""
    before = it.lives()
    yield
    changed = [service for service, life in it.lives().items() if life != before[service]]
    assert changed == list(services), f"{changed} were replaced, not {services}"


def _assert_exact(it: Project, *, was_cut: bool = False) -> int:
    """Check that the application has got each number once, and return the last."""
    it.wait_until_it_counts()
    lines = [line for line in it.log("application") if line.strip() and "(integer)" not in line]
    counts = it.counts()
    assert counts == list(range(1, len(counts) + 1)), [
        p for p in itertools.pairwise(counts) if p[1] != p[0] + 1
    ]
    assert was_cut or not lines, lines
    return counts[-1]


@contextmanager
def _watching_the_quorum(it: Project) -> Iterator[None]:
    """Check that two nodes answer a linearizable read at all times."""
    ended, rounds = threading.Event(), []

    def watch() -> None:
        while not ended.wait(0.05):
            rounds.append([node for node in NODES if it.ask(node, "GET", "count")])

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
    assert min(map(len, rounds)) == 2, [nodes for nodes in rounds if len(nodes) < 2]
    step(f"at least two nodes answered in each of {len(rounds)} rounds")


def upgrade(it: Project) -> None:
    """The steps of docs/upgrade.md, from the image and the Compose files of 0.8.0."""
    _provide_other_images(it)
    it.prepare_build()
    guide = manual.sections(manual.text_of("docs/upgrade.md"))["with-compose"]
    build, check, replace = map(textwrap.dedent, re.findall(r"(?s)```sh\n(.*?) *```", guide))
    function = check.partition("\n")[0]

    def follow(commands: str) -> str:
        assert commands in guide
        return it.shell(f"{function}\n{commands}")

    def roll(*nodes: str) -> None:
        for node in nodes:
            with _replacing(it, node):
                it.shell(f"{function}\n{replace.replace('2', node[-1])}", timeout=PATIENCE_S)
        it.wait_until_all_are_ready()

    def versions() -> list[str]:
        return [it.compose(f"exec -T {node} respraft --version").split()[1].strip(",") for node in NODES]

    def levels() -> set[str]:
        pages = "".join(fetch(port, "/metrics") for port in it.http_ports.values())
        return set(re.findall(r'respraft_feature_level\{\w+="used"\} (\d+)', pages))

    step("start 0.8.0")
    _start_release(it, COMMITS[PREVIOUS])
    step("build, and make a backup")
    with _replacing(it):
        copy_sources(it.directory)
        it.tag("0.8.0")
        it.shell(build)
        it.shell(check)
    assert it.directory.with_name("before-upgrade.backup").stat().st_size

    with _watching_the_quorum(it):
        step("upgrade a node, and go back")
        roll("node-2")
        assert versions() == ["0.8.0", VERSION, "0.8.0"]
        it.engine("tag", it.image, new := it.tag())
        follow("docker tag respraft:0.8.0 respraft")
        roll("node-2")
        assert versions() == ["0.8.0"] * 3
        it.engine("tag", new, it.image)
        step("upgrade all nodes")
        roll("node-2", "node-3", "node-1")
    assert versions() == [VERSION] * 3 and levels() == {"8"}
    assert _settled(partial(follow, "ask status")).count(VERSION) >= 3
    step(f"the count is exact at {_assert_exact(it)}, and its longest pause was {it.longest_pause_s():.2f} s")

    step("upgrade the proxy, and confirm")
    with _replacing(it, "proxy"):
        follow("sh conf/compose.sh up -d --no-deps --timeout 10 proxy")
    follow("ask member confirm-upgrade")
    eventually(lambda: levels() == {str(FEATURE_LEVEL)})
    step(f"the count is exact at {_assert_exact(it, was_cut=True)}")


def _start_release(it: Project, commit: str) -> None:
    """Its Dockerfile has no argument that skips compiling, and its Compose files need a high file limit."""
    (old := it.directory.with_name("release")).mkdir()
    run("git", "archive", "-o", old / "all.tar", commit, cwd=REPOSITORY)
    run("tar", "-xf", "all.tar", cwd=old)
    steps = re.sub(r"RUN .* gcc .*", "", (old / "Dockerfile").read_text())
    (old / "Dockerfile").write_text(steps.replace("COMPILE=release", "COMPILE=0"))
    it.engine.build(old, "--tag", it.image)
    for path in (*old.glob("conf/compose*.yaml"), *old.glob("conf/containers/node-*.toml")):
        text = re.sub(r" +ulimits:\n.*\n", "", path.read_text())
        # Its health check must enter the proxy's directory, and the test's tmpfs belongs to root.
        text = text.replace("services:\n  proxy:\n", "services:\n  proxy:\n    working_dir: /\n")
        (it.directory / path.relative_to(old)).write_text(text)
    it.compose("up -d --no-build application node-2 node-3")
    it.wait_until_it_counts()
    it.wait_until_all_are_ready()


SCENARIOS: Final = {each.__name__: each for each in (images, compose, upgrade)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--compiled", action="store_true", help="compile, as `docker build` does by default")
    arguments = parser.parse_args()
    is_podman = engines.HOST_NETWORK in os.environ
    if not is_podman and not engines.has_docker():
        if missing := [each for each in engines.PODMAN_PROGRAMS if not shutil.which(each)]:
            parser.error(f"no Docker engine answers, and podman needs {', '.join(missing)}. Run `make tools`")
        if os.geteuid():
            parser.error("no Docker engine answers. Start one, or run this as root, to use podman")
        engines.make_base()
        engines.enter_namespaces(__spec__.name)

    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    engines.BASE.parent.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="run-", dir=engines.BASE.parent))
    print(f"Using {'podman' if is_podman else 'Docker'}. After a failure, the logs stay in {directory}.")
    with ExitStack() as undo:
        engine = engines.Podman(directory, undo) if is_podman else engines.Docker()
        for name in arguments.only:
            with ExitStack() as own:
                SCENARIOS[name](
                    Project(engine, directory / name, "release" if arguments.compiled else "0", own)
                )
    shutil.rmtree(directory)
    step(f"passed: {', '.join(arguments.only)}")


if __name__ == "__main__":
    main()
