"""The code of earlier releases, clusters that run it, and all that a client can read from a node."""

import fcntl
import hashlib
import io
import os
import re
import subprocess
import sys
import tempfile
import zipfile
from functools import cache
from pathlib import Path
from typing import Any, Final

import pytest
import redis

from respraft.compat import OLDEST_LIVE_RELEASE
from tests.integration.cluster import PATIENT, REPOSITORY, SECRET, Cluster
from tests.integration.eventually import eventually
from tests.integration.forked import environment_for

FIRST: Final = "e3e9476"
"""The commit of the first release, which has no version of its own."""

COMMITS: Final = {
    "0.1.0": "0cee515",
    "0.2.0": "7a59877",
    "0.3.0": "98a28ed8",
    "0.4.0": "ee27dcd4",
    "0.5.0": "8a5b4b62",
    "0.6.0": "651b4ae9",
    "0.7.0": "8b528f84",
    "0.8.0": "06fef994",
}
"""The commits of the other releases."""

PREVIOUS: Final = OLDEST_LIVE_RELEASE
"""The release before this one. No other one runs beside it."""

COMPARING: Final = {"storage": {"compare_interval_s": 1}}
"""The settings for `assert_same_rows`."""

_READS: Final = {
    b"string": "GET",
    b"hash": "HGETALL",
    b"list": "LRANGE 0 -1",
    b"set": "SMEMBERS",
    b"zset": "ZRANGE 0 -1 WITHSCORES",
    b"stream": "XRANGE - +",
    b"ReJSON-RL": "JSON.GET",
}


def previous_code(directory: Path, parts: tuple[str, ...] = ("respraft", "conf")) -> Path:
    """Return `code_of` the release before this one."""
    return code_of(COMMITS[PREVIOUS], directory, parts)


def code_of(commit: str, directory: Path, parts: tuple[str, ...] = ("respraft", "conf")) -> Path:
    """Return a directory with links to parts of a commit, which nobody may change.

    Without that commit, the test is skipped. With RESPRAFT_REQUIRE_TOOLS=1, as in CI, it fails.
    """
    home = directory / commit
    home.mkdir(parents=True, exist_ok=True)
    for part in parts:
        if not (home / part).exists():
            (home / part).symlink_to(_unpacked(commit, part))
    return home


def python_of(code: Path, *words: object, **options: Any) -> subprocess.CompletedProcess[Any]:
    """Run Python with the respraft in `code`. Its directory alone would not win against compiled modules."""
    command = [sys.executable, *map(str, words)]
    return subprocess.run(command, cwd=code, env=environment_for(code, {}), **options)


@cache
def _unpacked(commit: str, part: str) -> Path:
    """All test processes share these files, so that Python compiles each release only once."""
    words = ["git", "archive", "--format=zip", commit, part]
    try:
        zipped = subprocess.run(words, cwd=REPOSITORY, capture_output=True, check=True).stdout
    except OSError, subprocess.CalledProcessError:
        reason = f"needs git and a clone with commit {commit}. In a shallow one, run `git fetch --unshallow`"
        if os.environ.get("RESPRAFT_REQUIRE_TOOLS") == "1":
            pytest.fail(reason, pytrace=False)
        pytest.skip(reason)
    shared = REPOSITORY / "build/releases" / commit
    shared.mkdir(parents=True, exist_ok=True)
    with (shared / "lock").open("w") as lock, tempfile.TemporaryDirectory(dir=shared) as scratch:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (shared / part).exists():
            with zipfile.ZipFile(io.BytesIO(zipped)) as archive:
                archive.extractall(scratch)
            Path(scratch, part).rename(shared / part)
    return shared / part


def open_cluster(directory: Path, code: Path, nodes: int = 1) -> Cluster:
    """Return a cluster that all releases can run: the first one knows no cluster secret."""
    cluster = Cluster(directory, nodes=nodes, settings=PATIENT)
    for node in cluster.nodes.values():
        node.code = code
        path = node.directory / "respraft.toml"
        path.write_text(path.read_text().replace(f'secret = "{SECRET}"\n', ""))
    return cluster


def plain_client(cluster: Cluster, node_id: int = 1, database: int = 0) -> redis.Redis:
    """Return a client that leaves replies as they come."""
    client = cluster.client(node_id, db=database, protocol=2)
    client.response_callbacks.clear()
    return client


def contents(cluster: Cluster, node_id: int = 1, databases: int = 16) -> dict[str, list[Any]]:
    """Return type, expire time and value of every key, by database and key."""
    found = {}
    for database in range(databases):
        with plain_client(cluster, node_id, database) as client:
            keys = sorted(client.keys())
            kinds = _ask_all(client, [("TYPE", key) for key in keys])
            typed = {key: kind for key, kind in zip(keys, kinds, strict=True) if kind != b"none"}
            values = _ask_all(client, [_read_of(key, kind) for key, kind in typed.items()])
            times = _ask_all(client, [("PEXPIRETIME", key) for key in typed])
            for (key, kind), value, time_ms in zip(typed.items(), values, times, strict=True):
                whole = _completed(client, key, kind, value)
                found[f"{database} {key!r}"] = [kind.decode(), time_ms, brief(whole)]
    return found


def assert_same_rows(cluster: Cluster) -> None:
    """Wait until each node has compared its rows with the others' once more. None may ever have differed."""

    def count(node_id: int) -> float:
        page = cluster.http(node_id, "/metrics")[1]
        outcomes = dict(
            re.findall(r'^respraft_state_comparisons_total{outcome="(\w+)"} (\S+)', page, re.MULTILINE)
        )
        same = float(outcomes.pop("same", 0))
        assert not any(map(float, outcomes.values())), f"node {node_id}: {outcomes}"
        return same

    before = {node_id: count(node_id) for node_id in cluster.nodes}
    eventually(lambda: all(count(node_id) > before[node_id] for node_id in cluster.nodes))


def brief(value: object) -> str:
    """Return the text of a value; of a long one the beginning, the length and a hash."""
    text = repr(value)
    if len(text) <= 100:
        return text
    return f"{text[:30]}... {len(text)} {hashlib.sha256(text.encode()).hexdigest()[:20]}"


def _ask_all(client: redis.Redis, commands: list[tuple[Any, ...]]) -> list[Any]:
    with client.pipeline(transaction=False) as pipeline:
        for words in commands:
            pipeline.execute_command(*words)
        return list(pipeline.execute())


def _read_of(key: bytes, kind: bytes) -> tuple[Any, ...]:
    name, *words = _READS[kind].split()
    return name, key, *words


def _completed(client: redis.Redis, key: bytes, kind: bytes, value: Any) -> Any:
    """Return the reply to `_read_of` in a fixed order, with what that command does not show."""
    ask = client.execute_command
    if kind == b"set":
        return sorted(value)
    if kind == b"hash":
        fields = value[::2]
        expire_times = ask("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
        return sorted(zip(fields, value[1::2], expire_times, strict=True))
    if kind == b"stream":
        groups = ask("XINFO", "GROUPS", key)
        return value, groups, [ask("XPENDING", key, group[1]) for group in groups]
    return value
