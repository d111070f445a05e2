"""A program that was written against the release before keeps working: all that it has offered is here."""

import ast
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import pytest
import redis

from tests.fixtures.make import FIXTURES
from tests.fixtures.record import run_respraft
from tests.integration.cluster import PATIENT, REPOSITORY, Cluster
from tests.integration.commands import address
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_base
from tests.integration.releases import previous_code, python_of

ROUTES: Final = ("/", "/status.json", "/login", "/metrics", "/livez", "/readyz", "/servez")


def declared(code: Path) -> set[str]:
    """Return the subcommands, flags, settings, names of the library and alerts of a release."""
    script = (FIXTURES / "interface.py").read_bytes()
    ended = python_of(code, "-", input=script, stdout=subprocess.PIPE, check=True)
    return {*json.loads(ended.stdout), *re.findall(r"alert: \w+", (code / "conf/alerts.yml").read_text())}


def needs_less(line: str, present: set[str]) -> bool:
    """Tell whether a line lists the required arguments of a function that now requires only some of them."""
    name, word, before = line.partition(" needs ")
    now = [each.removeprefix(name + word) for each in present if word and each.startswith(name + word)]
    return any({*ast.literal_eval(each)} <= {*ast.literal_eval(before)} for each in now)


def fields(name: str, value: object) -> Iterator[str]:
    """Yield the path of each field of a document."""
    yield name
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from fields(f"{name}.{key}", inner)
    elif isinstance(value, list):
        for inner in value:
            yield from fields(name, inner)


def served(code: Path, directory: Path) -> set[str]:
    """Return the commands, routes, metrics and fields that the leader of a cluster shows."""
    with Cluster(directory, nodes=2, settings=PATIENT) as cluster:
        for node in cluster.nodes.values():
            node.code = code
        leader = cluster.start().leader()
        with cluster.client(leader, decode_responses=True) as client:
            client.set("key", "value")
            found = {f"command {name}" for name in client.command_list()}
            found.update(fields("CONFIG", client.config_get()), fields("INFO", client.info()))
        found.update(fields("RAFT.STATUS", cluster.status(leader)))
        found.update(f"GET {route} {cluster.http(leader, route)[0]}" for route in ROUTES)
        found.update(fields("status.json", json.loads(cluster.http(leader, "/status.json")[1])))
        for words in (["member", "list"], ["bigkeys"]):
            printed = run_respraft(code, *words, address(cluster, leader), "--json")
            found.update(fields(words[0], json.loads(printed)))
        metrics = cluster.http(leader, "/metrics")[1]
    found.update(re.findall(r"^# TYPE .*", metrics, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+){(.*)}", metrics, re.MULTILINE):
        found.update(f"{name} by {label}" for label in re.findall(r'(\w+)="', labels))
    return found


@pytest.mark.interpreted("it reads the signatures of the sources")
def test_the_flags_settings_library_and_alerts_of_the_release_before_exist(tmp_path: Path) -> None:
    old, present = declared(previous_code(tmp_path)), declared(REPOSITORY)
    assert {"respraft server --node-id VALUE", "respraft.Node.write", "alert: RespraftNoLeader"} <= old
    assert sorted(line for line in old - present if not needs_less(line, present)) == []


def test_the_commands_routes_metrics_and_fields_of_the_release_before_exist(tmp_path: Path) -> None:
    old = served(previous_code(tmp_path), tmp_path / "old")
    assert {"GET /readyz 200", "INFO.redis_version", "respraft_peer_connected by peer"} <= old
    assert sorted(old - served(REPOSITORY, tmp_path / "present")) == []


def test_the_examples_of_the_release_before_run(tmp_path: Path) -> None:
    home = previous_code(tmp_path, ("examples",))
    environment = {**os.environ, "PYTHONPATH": f"{home}:{REPOSITORY}"}
    counter_port, board_port = free_base(range(4)), free_base([0, 1, 2, 100, 101, 102])

    def started(*words: object) -> subprocess.Popen[str]:
        command, pipe = [sys.executable, *map(str, words)], subprocess.PIPE
        process = subprocess.Popen(command, cwd=home, env=environment, stdin=pipe, stdout=pipe, text=True)
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    def counted() -> bool:
        print(5, file=counters[0].stdin, flush=True)
        line = counters[0].stdout.readline()
        assert line, "the counter has ended"
        return line.strip().isdigit()

    def points() -> int | None:
        with suppress(redis.RedisError), redis.Redis(LOOPBACK, board_port) as client:
            return client.execute_command("BOARD.ADD", "chess", "ada", 30)
        return None

    with ExitStack() as stack, Cluster(tmp_path, nodes=1, settings=PATIENT) as cluster:
        port = cluster.start().nodes[1].client_port
        assert started("examples/payments.py", port).stdout.read().endswith("balance: -50\n")
        assert started("examples/clients/redis_py.py", address(cluster, 1)).stdout.readline() == "1\n"
    with ExitStack() as stack:
        program = "from examples.counter import main; main({}, {})"
        counters = [started("-c", program.format(node_id, counter_port)) for node_id in (1, 2, 3)]
        started("-c", f"import asyncio, examples.leaderboard as board; asyncio.run(board.main({board_port}))")
        eventually(counted)
        eventually(points)
