"""Ends backups and snapshot transfers whose checkpoints keep disk space that the node needs.

An iterator or a checkpoint keeps the files that compactions have replaced since it was made. The consistency
check lets go by itself. A backup or a snapshot transfer would have to begin again, so it is ended only if the
cluster would otherwise soon refuse writes.
"""

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

from respraft.node.node import ConsensusNode
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_files import pinned_bytes

PINNED_BYTES_MIN: Final = 8 << 20
"""To free less would not help."""

ROOM_BYTES_MIN: Final = 128 << 20
ROOM_BYTES_MAX: Final = 1 << 30
"""A checkpoint must leave the first number and as much as it pins, up to the second one. That is twice what a
compaction writes before it deletes its input."""


class Pin(NamedTuple):
    """Work that can be repeated later."""

    checkpoint: Path
    end: Callable[[str], object]
    """Removes the checkpoint, logs the reason that it gets, and counts a failure."""


def all_pinned_bytes(node: ConsensusNode[Any]) -> int:
    """Return the size of the files that only iterators and checkpoints keep on a node's disk."""
    checkpoints = StateDirectories(node.config.node.data_dir).checkpoints()
    return node.state_size().pinned_bytes + pinned_bytes(checkpoints, node.states.path)


def make_room(pins: Iterable[Pin], state: Path, room: int) -> None:
    """End the work for which the disk is short. `room` is the free space above `storage.free_bytes_min`."""
    if room >= ROOM_BYTES_MAX:
        return
    sized = [(pinned_bytes([pin.checkpoint], state), pin) for pin in pins]
    for size, pin in sized:
        if size >= PINNED_BYTES_MIN and room < ROOM_BYTES_MIN + size:
            pin.end(
                f"the disk is short of space: the snapshot pins {size >> 20} MiB of replaced files, and only "
                f"{max(0, room) >> 20} MiB are free above storage.free_bytes_min. Enlarge the disk, or let "
                "the copy run faster or under fewer writes"
            )


def free_bytes_of(path: Path) -> int:
    """Return the free space on the disk with a path."""
    status = os.statvfs(path)
    return status.f_bavail * status.f_frsize
