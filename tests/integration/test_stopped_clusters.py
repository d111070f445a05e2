"""A cluster of any release opens after a stop of all nodes. Only the release before runs beside this one.

`stopped_cluster.py` and `stopped_move.py` in `tests/fixtures/` have run the releases, and made the archives.
"""

import json
import shutil
import signal
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

from respraft.compat import FEATURE_LEVEL, LIVE_LEVEL_MIN, TOO_OLD
from respraft.exit_codes import EXIT_WRONG
from respraft.version import VERSION
from tests.fixtures.record import send, unpacked
from tests.fixtures.stopped_cluster import END, STOPPED, entries_of
from tests.fixtures.stopped_move import MOVES, map_of, two_groups
from tests.integration.cluster import REPOSITORY, Cluster, ClusterFactory
from tests.integration.commands import address, done, in_process
from tests.integration.defects import plant
from tests.integration.eventually import eventually
from tests.integration.releases import (
    COMMITS,
    COMPARING,
    FIRST,
    PREVIOUS,
    assert_same_rows,
    code_of,
    contents,
    previous_code,
)

CRASH_IN_THE_TAIL: Final = """
import os
from respraft.commands.registry import lookup

def append(ctx, args, sound=lookup(b"APPEND").function):
    if args[2] == b"tail ":
        os.kill(os.getpid(), 9)
    return sound(ctx, args)

object.__setattr__(lookup(b"APPEND"), "function", append)
"""


def names_in(directory: Path) -> list[str]:
    return sorted(path.name.removesuffix(".tar.xz") for path in directory.glob("*.tar.xz"))


class Stopped(NamedTuple):
    """The nodes of an archive, which do not run yet, and the keys that they may have."""

    cluster: Cluster
    leader: int
    follower: int
    behind: int
    acknowledged: dict[str, Any]
    with_tail: dict[str, Any]


def stopped(name: str, make_cluster: ClusterFactory, directory: Path) -> Stopped:
    """The nodes have other ports than in the recording, and learn these from `cluster.members`."""

    def read(file: str) -> Any:
        return json.loads((archive / file).read_text())

    archive, cluster = unpacked(name, directory, STOPPED), make_cluster(settings=COMPARING)
    for node_id, node in cluster.nodes.items():
        shutil.copytree(archive / f"node-{node_id}", node.data)
    keys = {"acknowledged": read("acknowledged.json"), "with_tail": read("with-tail.json")}
    return Stopped(cluster, **read("roles.json"), **keys)


def assert_opens(
    cluster: Cluster, two: tuple[int, int], expected: dict[str, Any], level: int = LIVE_LEVEL_MIN
) -> None:
    """Start two nodes, which serve at this level, and then the third."""
    cluster.start(*two)
    assert [cluster.status(each)["feature_level"] for each in two] == [level] * 2
    with cluster.client(two[1]) as client:
        assert client.set("new", "value")  # It also waits for a long entry in front of it.
    expected = expected | {"0 b'new'": ["string", -1, "b'value'"]}
    for node_id in two:
        assert contents(cluster, node_id, databases=1) == expected
    [third] = cluster.others(*two)
    assert contents(cluster.start(third), third, databases=1) == expected
    cluster.wait_for_features()
    assert_same_rows(cluster)


def test_each_release_has_an_archive() -> None:
    assert {FIRST, *COMMITS} <= {*names_in(STOPPED)}


@pytest.mark.parametrize("name", names_in(STOPPED))
def test_the_uncommitted_tail_keeps_the_meaning_of_its_release(
    name: str, make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    old = stopped(name, make_cluster, tmp_path)
    level = FEATURE_LEVEL if name == VERSION else LIVE_LEVEL_MIN
    assert_opens(old.cluster, (old.leader, old.behind), old.with_tail, level)


@pytest.mark.parametrize("name", [FIRST, f"{FIRST}-0.2.0", "0.4.0", PREVIOUS])
def test_the_tail_of_the_node_that_starts_last_is_discarded(
    name: str, make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    old = stopped(name, make_cluster, tmp_path)
    assert_opens(old.cluster, (old.follower, old.behind), old.acknowledged)


def test_an_entry_that_crashes_nodes_in_front_of_the_raise_can_be_skipped(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    """At level 4, no leader decides about such an entry."""
    old = stopped("0.4.0", make_cluster, tmp_path)
    cluster, two = old.cluster, (old.leader, old.behind)
    [tail] = [each for each in entries_of(cluster.nodes[old.leader].data) if END.encode() in each.payload]
    with pytest.MonkeyPatch.context() as patch:
        plant(tmp_path, patch, CRASH_IN_THE_TAIL)
        for node_id in two:
            cluster.launch(node_id)
    assert cluster.wait(old.leader) == -signal.SIGKILL
    cluster.close()
    for node_id in two:
        file = cluster.nodes[node_id].directory / "respraft.toml"
        ended = in_process("skip", "--config", file, "--index", tail.index, "--term", tail.term, "--yes")
        assert ended.returncode == 0, ended.stderr
    assert_opens(cluster, two, old.acknowledged)


@pytest.mark.parametrize("name", names_in(MOVES))
def test_the_moves_of_a_stopped_sharded_cluster_end_with_all_keys(name: str, tmp_path: Path) -> None:
    archive = unpacked(name, tmp_path, MOVES)
    with two_groups(tmp_path) as groups:
        for number, group in groups.groups.items():
            shutil.copytree(archive / f"group-{number}", group.nodes[1].data)
        groups.start()
        eventually(
            lambda: (
                not any(
                    each["move"] or each["plan"]["ranges"] for each in map(map_of, groups.groups.values())
                )
            )
        )
        source, target = (contents(groups[number], databases=1) for number in (1, 2))
    expected = json.loads((archive / "keys.json").read_text())
    assert target and sorted([*source, *target]) == sorted(expected)
    for key, (kind, time_ms, value) in (source | target).items():
        old_kind, old_ms, old_value = expected[key]
        assert (kind, value) == (old_kind, old_value)
        assert time_ms >= old_ms > 0 or time_ms == old_ms, "a move may only lengthen a TTL"


def running(cluster: Cluster, code: Path, *node_ids: int) -> Cluster:
    """Give these nodes, or all, other code for their next start."""
    for node_id in node_ids or cluster.nodes:
        cluster.nodes[node_id].code = code
    return cluster


@pytest.mark.release
def test_a_node_of_an_older_release_is_refused_until_all_nodes_are_stopped(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = running(make_cluster(), code_of(COMMITS["0.7.0"], tmp_path)).start()
    send(cluster, [("SET", "key", "before")])
    assert cluster.stop(3) == 0
    running(cluster, REPOSITORY, 3).launch(3)
    eventually(lambda: TOO_OLD in cluster.log_text(3))
    send(cluster, [("APPEND", "key", " and meanwhile")])
    assert cluster.http(3, "/readyz")[0] == 503
    assert [cluster.status(each)["feature_level"] for each in (1, 2)] == [7, 7]
    cluster.kill(1, 2)
    running(cluster, REPOSITORY).start().wait_for_features()
    for node_id in cluster.nodes:
        assert contents(cluster, node_id, databases=1) == {
            "0 b'key'": ["string", -1, "b'before and meanwhile'"]
        }


def files_in(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_cluster_that_is_held_at_an_older_level_keeps_its_way_back_until_it_is_confirmed(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    previous = previous_code(tmp_path)
    cluster = make_cluster(nodes=1, settings={"cluster": {"feature_level_max": LIVE_LEVEL_MIN - 1}})
    node = cluster.nodes[1]
    send(running(cluster, previous).start(), [("SET", "key", "value")])
    for end in (cluster.kill, cluster.stop):  # After the kill, only the log has the level.
        end(1)
        before, printed = files_in(node.data), len(cluster.log_text(1))
        running(cluster, REPOSITORY).launch(1)
        assert cluster.wait(1) == EXIT_WRONG
        assert "Confirm first" in cluster.log_text(1)[printed:]
        assert files_in(node.data) == before
        assert running(cluster, previous).start().status(1)["feature_level"] == LIVE_LEVEL_MIN - 1

    done("member", "confirm-upgrade", address(cluster, 1))
    cluster.kill(1)
    running(cluster, REPOSITORY).start()  # The hold is left over.
    send(cluster, [("APPEND", "key", "!")])
    assert contents(cluster, databases=1) == {"0 b'key'": ["string", -1, "b'value!'"]}
    assert cluster.status(1)["feature_level"] == LIVE_LEVEL_MIN
