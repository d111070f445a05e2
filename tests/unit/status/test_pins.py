"""How much space checkpoints pin, and which of them a short disk ends."""

import os

import pytest

from respraft.status.pins import Pin, make_room
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_files import pinned_bytes

MIB = 1 << 20


def create(size, first, *links):
    for path in (first, *links):
        path.parent.mkdir(parents=True, exist_ok=True)
    first.touch()
    os.truncate(first, size)
    for path in links:
        path.hardlink_to(first)


def test_a_file_counts_once_and_only_if_the_state_has_dropped_it(tmp_path):
    state, sent, worker = tmp_path / "state/2", tmp_path / "checkpoint/1", tmp_path / "worker/1/state"
    create(1, state / "1.sst", sent / "1.sst")
    create(10, sent / "2.sst", worker / "2.sst")
    create(100, worker / "3.blob")
    create(1000, state / "2.sst")  # An installed snapshot may have the same names.
    assert pinned_bytes([*StateDirectories(tmp_path).checkpoints(), tmp_path / "gone"], state) == 110


@pytest.mark.parametrize(
    ("room", "expected"), [(1024, []), (1000, [2000]), (150, [50, 2000]), (-1, [50, 2000])]
)
def test_work_is_ended_only_if_it_pins_space_that_is_short(tmp_path, room, expected):
    ended, pins = [], []
    for size in (1, 50, 2000):
        create(size * MIB, tmp_path / f"{size}/1.sst")
        pins.append(Pin(tmp_path / str(size), lambda _reason, size=size: ended.append(size)))
    make_room(pins, tmp_path / "state", room * MIB)
    assert ended == expected
