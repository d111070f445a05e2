"""This version opens all that earlier releases have written, and shows every key as they did.

`record.py` and `release.py` in `tests/fixtures/` have run these releases, and made the archives.
"""

import json
import shutil
from pathlib import Path
from typing import Any, Final
from unittest.mock import ANY

import pytest
import redis

from respraft.config.loader import load
from respraft.version import VERSION
from tests.fixtures.record import LIBRARY, WRITTEN, run_respraft, send, shown, unpacked
from tests.fixtures.release import (
    MOVED_KEY,
    REDIS_CONF,
    flushes_in,
    record_proxied,
    record_swapped,
    shown_after_swap,
    shown_groups,
    shown_with_records,
    shown_with_scores,
)
from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import done, refused
from tests.integration.defects import plant
from tests.integration.groups import Sharded
from tests.integration.ports import free_ports
from tests.integration.releases import COMMITS, FIRST, PREVIOUS, contents, open_cluster, plain_client
from tests.integration.swapping.instance import REDIS, Instance

MISREADING: Final = ("0.1.0", "0.2.0")
"""The releases that use a directory of the first release without converting its large strings."""

VERSIONS: Final = sorted(path.name.removesuffix(".tar.xz") for path in WRITTEN.glob("*.*.*.tar.xz"))
"""The archives from 0.4.0 on. Earlier ones have the name of their commit."""

RELEASES: Final = [*[commit for release, commit in COMMITS.items() if release not in VERSIONS], *VERSIONS]

LATER: Final = [*RELEASES, *[f"{FIRST}-{COMMITS[release]}" for release in MISREADING]]


def assert_shows(cluster: Cluster, path: Path, *, strings_only: bool = False) -> None:
    expected: dict[str, Any] = json.loads(path.read_text())
    found = shown(cluster, strings_only=strings_only)
    for each in (found, expected):
        if "users" in each:  # Redis 7.4 shows this flag for each user that lacks the opposite one.
            each["users"] = each["users"].replace(" sanitize-payload", "")
    assert found == expected
    for database in range(16):
        with plain_client(cluster, database=database) as client:
            count = sum(key.startswith(f"{database} ") for key in expected)
            assert client.dbsize() == len(client.keys()) == count


@pytest.mark.parametrize("name", [FIRST, *LATER])
def test_a_data_directory_has_every_key_also_after_a_crash_and_a_restart(name: str, tmp_path: Path) -> None:
    archive = unpacked(name, tmp_path)
    with open_cluster(tmp_path, REPOSITORY) as cluster:
        shutil.copytree(archive / "data", cluster.nodes[1].data)
        for end in (cluster.kill, cluster.stop, cluster.kill):
            assert_shows(cluster.start(), archive / "data.json", strings_only=name == FIRST)
            end(1)


@pytest.mark.parametrize("name", LATER)
def test_a_backup_has_every_key(name: str, tmp_path: Path) -> None:
    archive = unpacked(name, tmp_path)
    run_respraft(REPOSITORY, "verify", archive / "backup")
    with open_cluster(tmp_path, REPOSITORY) as cluster:
        configuration = cluster.nodes[1].directory / "respraft.toml"
        run_respraft(REPOSITORY, "restore", archive / "backup", "--config", configuration)
        assert_shows(cluster.start(), archive / "backup.json")


@pytest.mark.parametrize("name", VERSIONS)
def test_the_groups_of_a_sharded_cluster_have_their_slots_and_keys(name: str, tmp_path: Path) -> None:
    archive = unpacked(name, tmp_path) / "sharded"
    with Sharded(tmp_path, nodes=1) as groups:
        for number, group in groups.groups.items():
            shutil.copytree(archive / f"group-{number}", group.nodes[1].data)
        # The map has the ports of the recording.
        run_respraft(REPOSITORY, "shard", "repair", *groups.start().addresses())
        assert shown_groups(groups) == json.loads((archive / "data.json").read_text())
        with groups[1].client(1) as source, pytest.raises(redis.exceptions.MovedError):
            source.get(MOVED_KEY)
        with groups[2].client(1) as target:
            target.set(f"{MOVED_KEY}:new", "")
            revisions = [target.execute_command("RAFT.REVISION", key) for key in target.scan_iter()]
            assert target.execute_command("RAFT.REVISION", f"{MOVED_KEY}:new") == max(revisions)


@pytest.mark.parametrize("name", VERSIONS)
def test_a_backup_of_a_sharded_cluster_has_its_slots_and_keys(name: str, tmp_path: Path) -> None:
    archive = unpacked(name, tmp_path) / "sharded"
    run_respraft(REPOSITORY, "verify", archive / "backup")
    with Sharded(tmp_path, nodes=1) as groups:
        for number, group in groups.groups.items():
            part, home = archive / "backup" / f"group-{number}.backup", group.nodes[1].directory
            run_respraft(REPOSITORY, "restore", part, "--config", home / "respraft.toml")
        run_respraft(REPOSITORY, "shard", "repair", *groups.start().addresses())
        assert shown_groups(groups) == json.loads((archive / "backup.json").read_text())


@pytest.mark.parametrize("name", [name for name in VERSIONS if name != "0.4.0"])
def test_archived_entries_are_found_and_replayed(name: str, tmp_path: Path) -> None:
    archive = unpacked(name, tmp_path) / "archived"
    [flush] = flushes_in(archive / "place")
    with Cluster(tmp_path, nodes=1) as cluster:
        options = "--before", flush["before"], "--config", cluster.nodes[1].directory / "respraft.toml"
        run_respraft(REPOSITORY, "restore", archive / "place", *options)
        assert shown_with_scores(cluster.start()) == json.loads((archive / "data.json").read_text())


@pytest.mark.parametrize("part", ["archive", "archive/*", "archive/*/*"])
def test_a_restore_does_not_leave_out_an_archive_that_it_cannot_reach(part: str, tmp_path: Path) -> None:
    place = unpacked("0.7.0", tmp_path) / "archived" / "place"
    [folder] = place.glob(part)
    shutil.rmtree(folder)
    folder.symlink_to("x" * 300)  # `stat` fails, as behind a closed directory or on a broken mount.
    assert "File name too long" in refused("restore", place, "--dir", tmp_path / "data")
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("name", sorted({*VERSIONS, VERSION} - {"0.4.0", "0.5.0"}))
def test_the_writes_and_records_of_proxied_connections_are_kept(name: str, tmp_path: Path) -> None:
    if name in VERSIONS:
        archive = unpacked(name, tmp_path) / "proxied"
    else:  # Until its release, this version has no archive.
        record_proxied(archive := tmp_path / "proxied", tmp_path / "proxying")
    with Cluster(tmp_path, nodes=1) as cluster:
        shutil.copytree(archive / "data", cluster.nodes[1].data)
        assert shown_with_records(cluster.start()) == json.loads((archive / "data.json").read_text())


@pytest.mark.requires_tool(REDIS)
@pytest.mark.parametrize("name", sorted({*VERSIONS, VERSION} - {"0.4.0", "0.5.0", "0.6.0"}))
def test_a_node_that_has_replaced_a_redis_keeps_its_data_and_its_way_back(name: str, tmp_path: Path) -> None:
    if name in VERSIONS:
        archive = unpacked(name, tmp_path) / "swapped"
    else:
        record_swapped(archive := tmp_path / "swapped", tmp_path / "swapping")
    node = Instance(archive / "data", REDIS_CONF)
    try:
        assert shown_after_swap(node.start()) == json.loads((archive / "data.json").read_text())
        assert node.stop() == 0
        assert node.start_redis().ask("GET tail") == b"3", node.log
    finally:
        node.kill()


def test_an_export_has_the_large_strings_of_the_first_release(tmp_path: Path) -> None:
    archive = unpacked(LATER[-1], tmp_path)
    run_respraft(REPOSITORY, "export", archive / "backup", tmp_path / "dump.rdb")
    with open_cluster(tmp_path, REPOSITORY) as cluster:
        address = f"127.0.0.1:{cluster.start().nodes[1].client_port}"
        run_respraft(REPOSITORY, "import", tmp_path / "dump.rdb", address)
        found = shown(cluster, strings_only=True)
    expected = json.loads((archive / "backup.json").read_text())
    strings = {key: value for key, value in expected.items() if key[0].isdigit() and value[0] == "string"}
    assert {key: found.get(key) for key in strings} == strings


@pytest.mark.parametrize("name", [pytest.param(FIRST, marks=pytest.mark.quick), *LATER])
def test_a_directory_of_the_library_has_its_state(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = unpacked(name, tmp_path)
    plant(tmp_path, monkeypatch, LIBRARY)  # It takes the arguments, and exits before `main`.
    printed = done(archive / "library", *free_ports(1))
    assert json.loads(printed) == json.loads((archive / "library.json").read_text())


@pytest.mark.quick
def test_the_example_configuration_of_the_release_before_loads(tmp_path: Path) -> None:
    warnings = load(unpacked(PREVIOUS, tmp_path) / "respraft.toml").warnings
    assert [warning.split()[0] for warning in warnings] == ["cluster.group_wait_ms"]


def test_data_from_before_sharding_is_spread_over_two_groups(tmp_path: Path) -> None:
    archive = unpacked(COMMITS["0.3.0"], tmp_path)
    with Sharded(tmp_path, nodes=1) as groups:
        shutil.copytree(archive / "data", groups[1].nodes[1].data)
        first, second = groups.start().addresses()
        for database in range(1, 16):
            send(groups[1], [("FLUSHDB",)], database)
        expected = contents(groups[1], databases=1)
        for words in (("enable", first), ("add", first, second), ("rebalance", f"{first},{second}")):
            run_respraft(REPOSITORY, "shard", *words)
        parts = [contents(groups[number], databases=1) for number in (1, 2)]
    found = parts[0] | parts[1]
    assert all(parts) and found.keys() == expected.keys()
    for key, (kind, expire_ms, value) in expected.items():  # A move goes by the clocks of both groups.
        is_shifted = key in parts[1] and kind == "hash"
        assert found[key] == [kind, pytest.approx(expire_ms, abs=1000), ANY if is_shifted else value], key
