"""A copy that starts while its original is down deletes none of its backups, until the operator answers."""

import pytest

from tests.integration.cluster import Cluster
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.monitoring.verdicts import accept_data_disk
from tests.integration.releases import COMMITS, code_of
from tests.integration.restores.test_accidents import answer, copy_disks, names, put_disks, wait_for
from tests.integration.test_point_in_time import archiving, run


def backups(place):
    return set(place.glob("*.backup"))


def files(place):
    return {each for each in place.rglob("*") if each.is_file() and each.suffix != ".partial"}


def wait_for_pruning(place, spared=frozenset()):
    first = eventually(lambda: backups(place) - spared)
    eventually(lambda: first - backups(place), what="a backup is pruned")


@pytest.mark.parametrize(
    ("nodes", "release"),
    [(1, ""), *[pytest.param(*each, marks=pytest.mark.slow) for each in [(3, ""), (1, "0.7.0")]]],
)
def test_a_copy_prunes_only_its_own_backups_until_the_answer(tmp_path, nodes, release):
    place = tmp_path / "saved"
    settings = archiving(place, interval_s=1, keep=1)
    with (
        Cluster(tmp_path / "live", nodes=nodes, settings=settings) as live,
        Cluster(tmp_path / "copy", nodes=nodes, settings=settings) as copy,
    ):
        if release:
            live.nodes[1].code = code_of(COMMITS[release], tmp_path)
        live.start()
        eventually(lambda: all(any(place.glob(f"*-node-{each}-*.backup")) for each in live.nodes))
        live.kill(*live.nodes)
        put_disks(copy, copy_disks(live, tmp_path / "image"))
        inherited = files(place)
        wait_for(copy.start(), "backups_inherited")
        wait_for_pruning(place, inherited)
        copy.kill(*copy.nodes)
        written = backups(place) - inherited
        copy.start()
        eventually(lambda: not written & backups(place), what="it knows its backups after a restart")
        assert inherited <= files(place)
        answer(copy)
        eventually(lambda: not inherited & backups(place), what="the answer lets it prune")
        copy.kill(*copy.nodes)
        wait_for(copy.start(), "restorable")
        assert "backups_inherited" not in names(copy)


def test_a_copy_with_a_directory_of_its_own_prunes_and_needs_no_answer(tmp_path):
    place, own = tmp_path / "saved", accept_data_disk(tmp_path / "own")
    with (
        Cluster(tmp_path / "live", nodes=1, settings=archiving(place)).start() as live,
        Cluster(tmp_path / "copy", nodes=1, settings=archiving(own, interval_s=1, keep=1)) as copy,
    ):
        wait_for(live, "restorable")
        live.stop(1)
        put_disks(copy, copy_disks(live, tmp_path / "image"))
        copy.start()
        wait_for_pruning(own)
        assert "backups_inherited" not in names(copy) and "accept-backups" not in copy.log_text(1)


def test_a_copy_does_not_take_a_backup_for_its_own_because_a_mount_brings_the_same_name(tmp_path):
    place, disk = tmp_path / "saved", tmp_path / "disk"
    settings = archiving(place, archive=False)
    with (
        Cluster(tmp_path / "live", nodes=1, settings=settings).start() as live,
        Cluster(tmp_path / "copy", nodes=1, settings=settings) as copy,
    ):
        wait_for(live, "restorable")
        live.stop(1)
        put_disks(copy, copy_disks(live, tmp_path / "image"))
        place.rename(disk)
        wait_for(copy.start(), "restorable")
        copy.pause(1)
        [own], [inherited] = backups(place), backups(disk)
        inherited.rename(disk / own.name)
        place.rename(tmp_path / "below"), disk.rename(place)
        copy.resume(1)
        wait_for(copy, "backups_inherited")


def test_the_answer_ends_the_alarm_of_verify_although_no_node_misses_the_backup(tmp_path):
    place = tmp_path / "saved"
    settings = archiving(place, archive=False, interval_s=1, keep=1000)
    with Cluster(tmp_path, nodes=1, settings=settings).start() as cluster, cluster.client(1) as client:
        eventually(lambda: client.incr("orders") and len(backups(place)) >= 5)
        _, first, second, *_ = sorted(backups(place))
        second.unlink()
        assert "accept-backups" in run("verify", place, code=2)
        run("member", "accept-backups", address(cluster, 1))
        eventually(lambda: in_process("verify", place).returncode == 0)  # A stalled host has stopped backups.
        first.unlink()
        run("verify", place, code=2)
