"""Records the scripts that real clients run, with MONITOR of a redis-server."""

import os
import random
import re
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Final

import redis

from benchmarks.applications import LIMITER
from benchmarks.replay.player import Recording
from tests.compat.applications import node_packages
from tests.integration.ports import LOOPBACK

BACKLOG: Final = 500
LIMITED_USERS: Final = 1000

_WORD: Final = re.compile(rb'"((?:[^"\\]|\\.)*+)"')
_TIMEOUT_S: Final = 120


def jobs(port: int, count: int) -> Recording:
    """Record jobs of BullMQ. Each is two scripts: one adds it, one completes it and takes the next."""
    words = ["node", *map(str, (Path(__file__).with_name("jobs.js"), port, 2 * count + BACKLOG, BACKLOG))]
    environment = {**os.environ, "NODE_PATH": node_packages.install()}
    start_ms, commands = _record(
        port, lambda: subprocess.run(words, env=environment, check=True, timeout=_TIMEOUT_S)
    )
    return Recording(start_ms, commands[: -2 * count], commands[-2 * count :], count)


def jobs_with_acl(port: int, count: int) -> Recording:
    """Do the same for a user who may use only the keys of the queue."""
    recording = jobs(port, count)
    rules = b"ACL SETUSER default resetkeys ~bull:* +@all -@dangerous".split()
    return recording._replace(warm_up=[*recording.warm_up, rules])


def limiter(port: int, count: int) -> Recording:
    """Record calls of the rate limiter of `make bench`."""

    def send() -> None:
        draw = random.Random(7)
        with redis.Redis(LOOPBACK, port) as client:
            sha = client.script_load(LIMITER)
            for _ in range(2 * count):
                client.evalsha(sha, 1, f"key:{draw.randrange(LIMITED_USERS):012}", 100, 3_600_000)

    start_ms, commands = _record(port, send)
    return Recording(start_ms, commands[:-count], commands[-count:], count)


def _record(port: int, send: Callable[[], object]) -> tuple[int, list[list[bytes]]]:
    """Return when `send` began, and its commands, except those that concern only a connection."""
    commands = []
    with socket.create_connection((LOOPBACK, port), _TIMEOUT_S) as link, link.makefile("rb") as lines:
        link.sendall(b"MONITOR\r\n")
        lines.readline()
        send()
        link.sendall(b"QUIT\r\n")
        shown = [line for line in lines if re.match(rb"\+[\d.]+ \[\d+ (?!lua)", line)]
    for line in shown:
        args = [word.decode("unicode_escape").encode("latin-1") for word in _WORD.findall(line)]
        if args[0].upper() not in (b"HELLO", b"CLIENT", b"INFO", b"QUIT"):
            commands.append(args)
    return round(1000 * float(shown[0].split()[0])), commands
