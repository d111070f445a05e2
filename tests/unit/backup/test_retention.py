"""Which scheduled backups and archived entries stay, and which times they cover."""

import os
from datetime import UTC, datetime

import pytest

from respraft.backup import log_archive
from respraft.backup.archive import BadBackup
from respraft.backup.log_archive import NodeArchive, Segment
from respraft.backup.paths import backup_path
from respraft.backup.points import Stamp
from respraft.backup.reader import Reader
from respraft.raft.message import Entry
from tests.unit.backup.saving import Node, mark, share, stamp


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path / "group-1")


def test_the_newest_backups_stay_whatever_the_clock_said(node):
    for index, year in ((0, 2998), (1, 2999), (2, 2026), (3, 2001)):
        node.save(index, year)
    assert node.left(4) == [0, 1, 2, 3]
    assert node.left(2) == [2, 3]


def test_odd_files_neither_count_nor_stop_anything(node, tmp_path):
    node.save(1)
    names = [
        tmp_path / f"group-1/orders-node-1-2999-{month:02}-01T03-00-00Z.backup" for month in range(9, 14)
    ]
    names[0].mkdir()
    os.mkfifo(names[1])
    names[2].symlink_to("nowhere")
    names[3].touch()
    names[4].write_text("no backup, and no date")
    unfinished = names[3].with_suffix(".backup.partial")
    unfinished.touch()
    assert node.left(1) == [1]
    assert not unfinished.exists()


def test_clusters_of_one_name_write_their_backups_side_by_side(tmp_path):
    first, second = (Node(tmp_path, origin, names_history=True) for origin in (1, 2))
    with first.own.new_file(datetime(2026, 5, 1, tzinfo=UTC)).create():
        second.save(1)
        assert second.left(1) == [1]
    assert len(list(tmp_path.glob("*.backup"))) == 2


def test_a_file_with_the_name_of_the_archive_stops_neither_retention_nor_a_restore(node, tmp_path):
    node.save(1)
    (tmp_path / "group-1/archive").touch()
    assert node.left(1) == [1]
    assert Reader(backup_path(tmp_path)).catalog.histories


def test_entries_from_before_and_after_disks_were_set_back_are_never_joined(node, tmp_path):
    node.log(1, 3)
    node.log(3, 5)
    # Node 2 was down from entry 1 on, so it does not notice that entries 4 and 5 were logged twice.
    entries = [Entry(index, 1, 1000 * index + 9000 * (index > 3), 0, b"") for index in range(2, 8)]
    other = NodeArchive(backup_path(tmp_path), node.own.history, 2)
    other.append(Segment(stamp(1), Stamp.of(entries[-1]), 16_000, 0), entries, 0)
    [log] = Reader(backup_path(tmp_path)).logs.values()
    assert list(log.entries_after(stamp(1))) == [entries]
    with pytest.raises(BadBackup, match="does not continue entry 5"):
        list(log.entries_after(stamp(5)))
    parts = log.entries_after(stamp(1), towards=stamp(5))
    assert list(map(Stamp.of, next(parts) + next(parts))) == list(map(stamp, range(2, 6)))


def test_another_copy_replaces_one_that_the_disk_cannot_read(node, tmp_path):
    node.log(1, 3)
    [sound] = tmp_path.rglob("*.entries")
    bad = tmp_path / sound.relative_to(tmp_path / "group-1")
    bad.parent.mkdir(parents=True)
    bad.symlink_to("/proc/self/mem")  # Reading its first byte gives EIO.
    [log] = Reader(backup_path(tmp_path)).logs.values()
    assert len(next(log.entries_after(stamp(1)))) == 2


@pytest.mark.parametrize(
    ("suffix", "is_noted", "keep", "oldest"),
    [
        (".cold", False, 3, 1),
        (".cold", False, 1, 1),
        (".cold", True, 3, 1),
        (".cold", True, 1, 8),
        (".locked", True, 1, 1),
    ],
)
def test_a_backup_that_stays_keeps_its_archive(tmp_path, suffix, is_noted, keep, oldest):
    node = Node(tmp_path, names_history=True)
    first, _, _ = node.save(1), node.save(5), node.save(9)
    for after in range(1, 10):
        node.log(after, after + 1)
    if is_noted:
        node.left(3)
    mark(first, suffix)
    restarted = Node(tmp_path, names_history=True).own
    warnings = restarted.prune(restarted.look(int), keep, int)
    [span] = Reader(backup_path(tmp_path)).whole_catalog().histories[restarted.history].spans
    assert (span.after, first.is_file()) == (stamp(oldest), oldest == 1)
    assert (first.name in str(warnings)) == (suffix == ".locked" or not is_noted)


def test_a_burst_of_extra_backups_deletes_no_regular_one(node):
    for index in range(1, 8):
        node.save(index, is_extra=index > 2)
    assert node.left(2) == [1, 2, 6, 7]
    node.save(8)
    node.save(9)
    assert node.left(2) == [8, 9]


@pytest.mark.parametrize("before", [None, share(1, (0, 16383, 0))], ids=["not sharded", "sharded"])
def test_the_last_copy_of_a_slot_stays_until_its_new_group_has_saved_it(node, tmp_path, before):
    target = Node(tmp_path / "group-2", origin=2)
    target.save(1)
    node.save(1, share=before)
    node.save(2, share=before)
    node.save(3, share=share(1, (0, 99, 0)))
    assert node.left(1) == [2, 3]
    target.save(2, share=share(2, (100, 16382, 1)))
    assert node.left(1) == [2, 3]
    target.save(3, share=share(2, (100, 16383, 1)))
    assert node.left(1) == [3]


def test_archived_entries_go_with_the_backup_in_front_of_them(node, tmp_path, monkeypatch):
    monkeypatch.setattr(log_archive, "FOLDER_FILES", 2)
    for after in range(1, 21, 2):
        node.log(after, after + 2)
    node.save(1)
    node.save(12)
    assert node.left(1) == [12]
    reader = Reader(backup_path(tmp_path))
    [history], [log] = reader.whole_catalog().histories.values(), reader.logs.values()
    assert [(span.after, span.last) for span in history.logged] == [(stamp(11), stamp(21))]
    assert len(list(tmp_path.glob("*/archive/*/node-1/*"))) == 3
    for after in range(12, 22):
        assert [e.index for part in log.entries_after(stamp(after)) for e in part] == [*range(after + 1, 22)]


@pytest.mark.parametrize(
    ("offsets", "unix_ms", "log_ms"),
    [
        ((10**9, 0), 25_000, 25_000),  # The clocks were far ahead for a while.
        ((-(10**9), 0), 5000, 5000),
        ((-3000, -3000), 9000, 9000),  # They have shown it twice.
        ((-3000, -3000), 11_000, 14_000),
        ((5000, 5000), 12_000, 10_000),  # They have jumped over it.
        ((5000, 5000), 35_001, None),
        ((0, 0), 1000, None),
    ],
)
def test_a_time_is_found_across_steps_of_the_clocks(node, tmp_path, offsets, unix_ms, log_ms):
    node.save(1)
    node.log(1, 10, offsets[0])
    node.log(10, 20, offsets[1])
    node.log(20, 30, offsets[1])
    [span] = Reader(backup_path(tmp_path)).whole_catalog().histories[node.own.history].spans
    assert min(span.log_times(unix_ms), default=None) == log_ms


def test_names_have_the_history_once_another_cluster_with_the_same_name_goes_on(tmp_path):
    one, other = Node(tmp_path, 1), Node(tmp_path, 2)
    other.save(1), one.save(1)
    assert one.left(2) == [1] and not one.own.is_shared
    other.save(2)
    assert one.left(2) == [1] and one.own.is_shared
    assert one.save(2).name.endswith(f"Z.{one.own.history}.backup")
    assert (Node(tmp_path, 1).left(1), other.left(2)) == ([2], [1, 2])


def test_a_copy_prunes_only_its_own_backups_and_leaves_the_archive_whole(tmp_path):
    Node(tmp_path, names_history=True).run(100, 200, 300, 400, 500, keep=9)[0].write_bytes(b"damaged")
    node = Node(tmp_path, names_history=True)
    before = set(tmp_path.rglob("*"))
    assert node.left(1, stamp(300)) == [200, 500]
    assert [each.suffix for each in before - set(tmp_path.rglob("*"))] == [".backup"] * 2


def test_a_copy_prunes_the_archive_in_a_directory_of_its_own(tmp_path):
    node = Node(tmp_path, names_history=True)
    node.run(300, 400, 500, keep=9)
    assert node.left(1, stamp(300)) == [500]
    assert min(segment.last for segment, _ in node.archive.segments()) == stamp(500)


def test_a_restored_copy_leaves_a_damaged_backup_that_may_be_of_its_original(tmp_path):
    damaged, _ = Node(tmp_path).run(100, 200, archive=False)
    damaged.write_bytes(b"damaged")
    Node(tmp_path, origin=2).run(300, 400, keep=1, archive=False)
    assert damaged.is_file()
