"""Clones, rollbacks and missing mounts turn `status` red and lose nothing. Ordinary acts leave it green."""

import re
import shutil

import pytest

from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.monitoring.verdicts import accept_data_disk, status
from tests.integration.object_store import BUCKET, running_store
from tests.integration.test_backup import config
from tests.integration.test_point_in_time import (
    archiving,
    document,
    keys_in,
    run,
    state_in,
    without_branches,
)


def names(cluster):
    return {each["name"] for each in status(cluster, cluster.living()[0])["details"]}


def wait_for(cluster, name):
    eventually(lambda: name in names(cluster), what=name)


def histories(place):
    return document("backups", place).get("histories", [])


def save(cluster, place, key):
    """Write a key, and return the history that gets it."""
    with cluster.client(cluster.living()[0]) as client:
        client.set(key, f"value of {key}")
    index = cluster.status(cluster.living()[0])["applied_index"]

    def history():
        own = {re.search(r'"history":"(\w+)"', file.read_text())[1] for file in memories(cluster)}
        spans = [span for each in histories(place) if {each["history"]} == own for span in each["spans"]]
        return spans and spans[-1]["last_index"] >= index and own.pop()

    return eventually(history, what=f"{key} is saved")


def memories(cluster):
    return [file for each in cluster.living() for file in cluster.nodes[each].data.glob("witness.json")]


def is_green(cluster):
    """A busy host may have other findings, such as a slow disk. Tests have only one disk."""
    found = names(cluster)
    return "restorable" in found and not any(
        re.match("backups_(?!shared|on_data_disk)|archive_gap|started", n) for n in found
    )


def answer(cluster):
    """Run the command that `status` names."""

    def command():
        """It lacks the address while `status` cannot reach the announced one."""
        found = status(cluster, cluster.living()[0])["details"]
        text = " ".join(each["text"] for each in found if each["name"] != "backups_on_data_disk")
        return re.search(r"`respraft (member accept-backups 127.0.0.1:\d+)`", text)

    words = eventually(command)[1].split()

    def is_accepted():
        """A node that has just started shows its stored conflict before it takes an answer."""
        ended = in_process(*words)
        assert ended.returncode == 0 or "has not compared its backups yet" in ended.stderr, ended
        return ended.returncode == 0

    eventually(is_accepted)
    eventually(lambda: is_green(cluster), what="the findings end")


def copy_disks(cluster, target):
    for node in cluster.nodes.values():
        shutil.copytree(node.data, target / node.directory.name)
    return target


def put_disks(cluster, source):
    for node in cluster.nodes.values():
        shutil.rmtree(node.data, ignore_errors=True)
        shutil.copytree(source / node.directory.name, node.data)


def restored(place, target, *options):
    run("restore", place, "--dir", target, "--even-if-running", *options)
    return keys_in(target)


def set_directory(cluster, old, new):
    for node_id in cluster.nodes:
        path = config(cluster, node_id)
        path.write_text(path.read_text().replace(f'"{old}"', f'"{new}"'))


def test_a_clone_of_a_running_idle_node_leaves_it_its_history_and_its_backups(tmp_path):
    place = tmp_path / "saved"
    hasty = archiving(place, archive=False, interval_s=1, keep=1)
    with (
        Cluster(tmp_path / "live", nodes=1, settings=archiving(place, archive=False)).start() as live,
        Cluster(tmp_path / "clone", nodes=1, settings=hasty) as clone,
    ):
        wait_for(live, "restorable")
        [backup], [trunk] = place.glob("*.backup"), histories(place)
        live.pause(1)
        put_disks(clone, copy_disks(live, tmp_path / "image"))
        live.resume(1)
        branch = save(clone.start(), place, "test")
        for each in (live, clone):
            wait_for(each, "backups_branched")
        eventually(lambda: len(list(place.glob(f"*{branch}.backup"))) >= 3, what="nothing is deleted")
        first = min(place.glob(f"*{branch}.backup"))
        answer(clone)
        eventually(lambda: not first.exists(), what="the clone prunes its own backups")
        assert "backups_branched" in names(live) and not status(live, 1)["healthy"]
        answer(live)
        assert any(trunk["history"] in note for note in status(live, 1)["notes"])
    assert backup.exists()
    assert f":{live.nodes[1].peer_port}" in run("restore", place, "--dir", tmp_path / "new", code=2)
    assert restored(place, tmp_path / "real", "--history", trunk["history"]) == set()
    assert restored(place, tmp_path / "test", "--history", branch) == {"test"}


def test_a_clone_on_which_the_upgrade_is_rehearsed_leaves_the_history_alone(tmp_path):
    place = tmp_path / "saved"
    with (
        without_branches(tmp_path / "live", place).start() as live,
        Cluster(tmp_path / "clone", nodes=1, settings=archiving(place)) as clone,
    ):
        eventually(lambda: any(place.glob("*.backup")))
        [trunk] = histories(place)
        live.stop(1)
        put_disks(clone, copy_disks(live, tmp_path / "image"))
        wait_for(clone.start(), "backups_branched")
        assert save(clone, place, "test") != trunk["history"]


def test_all_members_share_one_branch_after_a_rollback_also_an_absent_one_and_a_new_one(tmp_path):
    place = tmp_path / "saved"
    with Cluster(tmp_path, settings=archiving(place)).start() as cluster:
        trunk, origin = save(cluster, place, "old"), cluster.status(1)["origin"]
        cluster.kill(1, 2, 3)
        snapshots = copy_disks(cluster, tmp_path / "snapshots")
        save(cluster.start(), place, "lost")
        cluster.kill(1, 2, 3)
        files = {file: file.read_bytes() for file in place.rglob("*") if file.is_file()}
        put_disks(cluster, snapshots)
        wait_for(cluster.start(1, 2), "backups_branched")
        branch = save(cluster, place, "new")
        cluster.kill(1, 2)
        assert "backups_branched" in names(cluster.start(1, 2))
        answer(cluster)
        assert save(cluster.start(3), place, "new") == branch
        cluster.kill(2)
        cluster.wipe(2)
        run("repair", "--rejoin", "--config", config(cluster, 2))
        cluster.start(2)
        eventually(lambda: any(place.glob(f"*-node-4-*{branch}.backup")) and is_green(cluster))
        assert cluster.status(1)["origin"] == origin
    assert all(file.read_bytes() == content for file, content in files.items())
    assert {each["history"]: each["branch_of"] for each in histories(place)} == {trunk: None, branch: trunk}
    assert restored(place, tmp_path / "before", "--history", trunk) == {"old", "lost"}
    assert restored(place, tmp_path / "after", "--history", branch) == {"old", "new"}


def test_a_restore_joins_the_groups_of_one_side_of_a_rollback(tmp_path):
    place = tmp_path / "saved"

    def write(word):
        saved = [save(groups[number], place, groups.key_of(number, word)) for number in (1, 2)]
        save(groups[1], place, groups.key_of(1, "later")), save(groups[2], place, groups.key_of(2, "later"))
        eventually(lambda: saved[0] in [each["history"] for each in document("backups", place)["all_groups"]])
        groups[1].kill(1), groups[2].kill(1)
        return saved[0]

    with Sharded(tmp_path, nodes=1, settings=archiving(place)) as groups:
        groups.start().create()
        write("old")
        snapshots = {number: copy_disks(groups[number], tmp_path / f"disk-{number}") for number in (1, 2)}
        groups.start()
        sides = {"lost": write("lost")}
        for number in (1, 2):
            put_disks(groups[number], snapshots[number])
        groups.start()
        for number in (1, 2):
            wait_for(groups[number], "backups_branched")
        sides["new"] = write("new")
    for word, history in sides.items():
        run("restore", place, "--dir", tmp_path / word, "--history", history)
        for number in (1, 2):
            rows = b"".join(state_in(tmp_path / word / f"group-{number}/state/2")[1].values())
            assert set(re.findall(rb"value of (old|lost|new)", rows)) == {b"old", word.encode()}
    run("verify", place)


def test_a_missing_mount_is_reported_at_each_boot_until_it_is_back_or_given_up(tmp_path):
    place, disk, below = tmp_path / "saved", tmp_path / "disk", tmp_path / "below"
    with Cluster(tmp_path, nodes=1, settings=archiving(place)).start() as cluster:
        history = save(cluster, place, "a")
        # The node remembers a backup at its next comparison, and can miss only one that it remembers.
        eventually(lambda: re.search(r'"backup":"[^"]', memories(cluster)[0].read_text()))
        cluster.stop(1)
        place.rename(disk)
        save(cluster.start(), place, "b")
        cluster.stop(1)
        wait_for(cluster.start(), "backups_missing")
        eventually(lambda: re.search(r'"backups_missing".* 1', cluster.http(1, "/metrics")[1]))
        cluster.pause(1)
        place.rename(below), disk.rename(place)
        cluster.resume(1)
        assert save(cluster, place, "c") == history
        eventually(lambda: is_green(cluster))
        cluster.stop(1)
        run("verify", place)
        assert restored(place, tmp_path / "new") == {"a", "b", "c"}
        place.rename(disk), below.rename(place)
        wait_for(cluster.start(), "backups_missing")
        answer(cluster)


def test_the_same_command_answers_an_empty_start(tmp_path):
    place = accept_data_disk(tmp_path / "saved")
    with Cluster(tmp_path, nodes=1, settings=archiving(place)).start() as cluster:
        save(cluster, place, "a")
        assert "Nothing was changed" in run("member", "accept-backups", address(cluster, 1))
        cluster.kill(1)
        cluster.wipe(1)
        wait_for(cluster.start(), "started_empty")
        answer(cluster)
    assert not any(place.glob("started-empty-*"))


@pytest.mark.parametrize("is_restored", [True, False], ids=["a restore", "an empty start"])
def test_the_return_of_old_disks_is_a_rollback_unless_it_undoes_an_empty_start(tmp_path, is_restored):
    place = tmp_path / "saved"
    with Cluster(tmp_path, nodes=1, settings=archiving(place)).start() as cluster:
        wait_for(cluster, "restorable")
        history = save(cluster, place, "a")
        cluster.stop(1)
        old = copy_disks(cluster, tmp_path / "old")
        cluster.wipe(1)
        if is_restored:
            run("restore", place, "--config", config(cluster, 1))
        save(cluster.start(), place, "b")
        cluster.stop(1)
        put_disks(cluster, old)
        assert save(cluster.start(), place, "c") == history
        assert ("backups_branched" in names(cluster)) == is_restored
        if is_restored:
            answer(cluster)


@pytest.mark.requires_tool("rclone")
def test_an_upgrade_and_moves_keep_the_history_and_only_new_ports_need_an_answer(tmp_path):
    place, moved, bucket = tmp_path / "saved", tmp_path / "moved", f"{BUCKET}/saved"
    with running_store(tmp_path / "store"), without_branches(tmp_path, place).start() as cluster:
        eventually(lambda: any(place.rglob("*.entries")))
        cluster.stop(1)
        cluster.nodes[1].code = REPOSITORY
        history = save(cluster.start(), place, "upgraded")
        cluster.kill(1)
        put_disks(cluster, copy_disks(cluster, tmp_path / "volume"))
        cluster.move(1)
        assert save(cluster.start(), place, "rescheduled") == history
        wait_for(cluster, "backups_inherited")
        run("member", "accept-backups", address(cluster, 1))
        cluster.stop(1)
        shutil.copytree(place, moved, ignore=shutil.ignore_patterns(".*"))
        for old, new in ((place, moved), (moved, bucket)):
            set_directory(cluster, old, new)
            assert save(cluster.start(), new, "moved") == history
            eventually(lambda: is_green(cluster))
            cluster.stop(1)
            run("verify", new)
        cluster.wipe(1)
        run("restore", bucket, "--config", config(cluster, 1))
        assert keys_in(cluster.nodes[1].data) == {"upgraded", "rescheduled", "moved"}
        save(cluster.start(), bucket, "restored")
        eventually(lambda: is_green(cluster))
        lines = [each for each in cluster.log_text(1).splitlines() if "accept-backups" in each]
        assert all(each.endswith(("[backups_inherited]", "[backups_on_data_disk]")) for each in lines)
