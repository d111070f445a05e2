"""Compacted entries count as writes, unless a note of the same log says that they had none."""

import random
from types import SimpleNamespace

import pytest

from respraft.bootstrap import writes
from respraft.bootstrap.writes import READ_BYTES, UNWRITTEN_NOTE, has_writes, note_compaction
from respraft.raft.message import KIND_NORMAL, Entry, HardState, SnapshotPoint
from respraft.replica.payload import PACKED_BYTES_MAX, Body
from respraft.storage.log import open_log

SET, PUBLISH = [b"SET", b"k", b"v"], [b"PUBLISH", b"c", b"m"]


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(writes, "founded_alone", lambda _node: True)
    log = open_log(tmp_path, 1, "cluster")
    yield SimpleNamespace(log_store=log, config=SimpleNamespace(node=SimpleNamespace(data_dir=tmp_path)))
    log.close()


def append(node, *commands):
    for command in commands:
        index = node.log_store.last_index() + 1
        payload = Body([command], [0], PACKED_BYTES_MAX).payload(1, index)
        node.log_store.append(HardState(1, 1, index), [Entry(index, 1, 0, KIND_NORMAL, payload)])


def compact(node, last, *, notes=True):
    if notes:
        note_compaction(node, node.log_store.base(), last)
    node.log_store.append(node.log_store.hard_state(), [], first_index=last + 1)


@pytest.mark.parametrize("place", range(4))
def test_no_compaction_hides_a_write_or_invents_one(node, place):
    append(node, *[SET if each == place else PUBLISH for each in range(3)])
    for last in (1, 2, 3):
        compact(node, last)
        assert has_writes(node) == (place < 3)


def test_a_compaction_by_an_older_release_counts_as_a_write_for_good(node):
    append(node, PUBLISH, SET, PUBLISH)
    compact(node, 1)
    compact(node, 2, notes=False)
    assert has_writes(node)
    compact(node, 3)
    assert has_writes(node)


@pytest.mark.parametrize("noted", [SnapshotPoint(1, 1, 777), SnapshotPoint(50, 1, 0)])
def test_the_note_of_another_log_or_of_a_later_disk_hides_no_write(node, tmp_path, noted):
    UNWRITTEN_NOTE.write(tmp_path, [SnapshotPoint(), noted])
    append(node, SET)
    assert has_writes(node)
    compact(node, 1, notes=False)
    assert has_writes(node)


def test_a_crash_between_the_note_and_its_compaction_invents_no_write(node):
    append(node, PUBLISH, PUBLISH, PUBLISH)
    compact(node, 1)
    note_compaction(node, node.log_store.base(), 2)
    assert not has_writes(node)
    compact(node, 3)
    assert not has_writes(node)


@pytest.mark.parametrize("user", [b"default", b"Default", b"ada"])
def test_only_the_user_default_is_no_write(node, user):
    append(node, [b"acl", b"setuser", user, b"on"])
    assert has_writes(node) == (user != b"default")


def test_what_is_too_long_for_one_read_counts_as_a_write(node):
    append(node, PUBLISH, [b"PUBLISH", b"c", random.Random(1).randbytes(READ_BYTES)], SET)
    compact(node, 3)
    assert has_writes(node)
