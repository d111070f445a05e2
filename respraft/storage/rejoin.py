"""Gives up a node's data, so that the node can come back as a new member.

`set_aside` moves the data of a node into a dated directory beside it. `REJOIN_NOTE` has instructions for
the next start.

A crash may interrupt these steps. Then `respraft repair --rejoin` must run again; a start before that is
refused (`check_rejoin`).
"""

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from respraft.presence import exists
from respraft.storage.directory import (
    DataDirectory,
    dated_directory,
    sync_directory,
    touch_durably,
    unlink_durably,
)
from respraft.storage.files import DATA, File, files_with
from respraft.storage.interface import NodeIdentity, StartRefused
from respraft.storage.notes import Note


class Rejoin(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of `rejoin.json`."""

    replaces: int
    """The node's id in its configuration file. The cluster assigns a new one."""
    peer: str
    """The node's address for other nodes."""
    client: str
    """The node's address for clients."""
    contacts: list[str]
    """Client addresses of members, which the node asks for a new id, one after the other."""
    set_aside: str
    """Where the old data is. Empty: there was none."""


class Recovered(msgspec.Struct, frozen=True):
    """The member that was recovered into the other cluster."""

    member: int
    unix_ms: int
    is_standby: bool
    """It was a learner, and this node a voter. So they are probably at different sites."""


class Yielded(msgspec.Struct, frozen=True):
    """The content of `yielded.json`. `respraft repair` and `respraft recover` remove it."""

    reason: str
    listed_as: int
    """The member that the other cluster has at this node's address. 0: this node is an old copy of it."""
    peer: str
    """That address, as it spells it."""
    contacts: list[str]
    """Client addresses of its other members."""
    rejoins: bool = False
    """The node has taken no write, so its next start repairs it."""
    announced: str = ""
    """The peer address in the node's settings at that time."""
    recovered: Recovered | msgspec.UnsetType = msgspec.UNSET
    """With this, the node takes part in its own cluster as before (`bootstrap/succession.py`)."""

    def place_of(self, announced: str) -> str:
        """Return the peer address with which the node joins. One that has moved since replaces nobody."""
        return self.peer if self.peer and announced == self.announced else announced


class Learner(msgspec.Struct, frozen=True):
    """The content of `learner.json`."""

    origin: int
    """Of the cluster in which the node has no vote. 0: the next one that it joins."""


LEARNER_NOTE: Final = Note(
    File.LEARNER, Learner, refusal="{path} is damaged: {error}. Delete it, and set cluster.learner"
)
REJOIN_NOTE: Final = Note(
    File.REJOIN,
    Rejoin,
    refusal="{path} is damaged: {error}. Run `respraft repair --rejoin` again, which has written it",
    is_indented=True,
    mode=0o666,
)
YIELDED_NOTE: Final = Note(
    File.YIELDED,
    Yielded,
    refusal="{path} is damaged: {error}. Delete it. The node then asks the others again",
    is_indented=True,
)


def give_up_copy(data_dir: Path, text: str) -> None:
    """Note that this directory is an older copy, so that no later start uses it. Raises OSError.

    Peers recognise an older copy by its start counter. Without this note, some more starts would raise the
    counter until they accept the node.
    """
    if not is_given_up(data_dir):
        (data_dir / File.OLDER_COPY).write_text(f"{text}\n", encoding="utf-8")
        sync_directory(data_dir)


def is_given_up(data_dir: Path) -> bool:
    """Return whether peers have refused this directory as an older copy."""
    return exists(data_dir / File.OLDER_COPY)


def check_copy(data_dir: Path) -> None:
    """Raise StartRefused if peers have refused this directory as an older copy."""
    if is_given_up(data_dir):
        raise StartRefused(
            f"{data_dir} is an older copy of this node's data, and lacks promises that the node has made "
            "since. The other nodes have refused it. Run `respraft repair --rejoin --config FILE` (or with "
            "the node's flags): the node then comes back under a new id"
        )


def set_aside(data_dir: Path, also: Sequence[str] = (), into: Path | None = None) -> Path | None:
    """Move the data of the node into a new directory. Return that directory, or None if there was no data.

    Raises:
        OSError: Something cannot be moved. Another call continues.
    """
    found = [path for name in (*also, *files_with(DATA)) if exists(path := data_dir / name)]
    if not found:
        return None
    target = into or dated_directory(data_dir, File.SET_ASIDE)
    for path in found:
        path.rename(target / path.name)
    sync_directory(target)
    sync_directory(data_dir)
    return target


def mark_removed(data_dir: Path) -> None:
    """Note that the next start has to call `set_aside_removed`. Raises OSError."""
    touch_durably(data_dir / File.REMOVED)


def set_aside_removed(data_dir: Path) -> Path | None:
    """Set the data aside if `mark_removed` has asked for it, and return where it is. Continues after a crash.

    Raises:
        StartRefused: Another process uses the directory.
        StorageFailed, OSError: The disk failed.
    """
    if not exists(data_dir / File.REMOVED):
        return None
    with closing(DataDirectory(data_dir)):
        target = set_aside(data_dir)
        REJOIN_NOTE.remove(data_dir)
        unlink_durably(data_dir / File.REMOVED)
    return target


def check_rejoin(data_dir: Path, note: Rejoin, identity: NodeIdentity) -> None:
    """Raise StartRefused if the log in the directory is not the new one that belongs to `rejoin.json`."""
    if identity.replaces != note.replaces:
        raise StartRefused(
            f"`respraft repair --rejoin` was interrupted before it had moved the data in {data_dir} aside. "
            "Run it again"
        )
