"""What a node remembers of the users and the password in its redis.conf (`daemon/configured_state.py`)."""

import hashlib
from typing import Final

import msgspec

from respraft.config import Config
from respraft.storage.files import File
from respraft.storage.interface import LogStore
from respraft.storage.notes import DAMAGE, Note


class UsersNote(msgspec.Struct, frozen=True):
    incarnation: int
    """Of the log. The note says nothing about other data in the same directory."""
    names: tuple[bytes, ...] = ()
    digest: str = ""
    """Of their rules, and of `requirepass`. "": there were none."""
    has_file: bool = False
    """False: they came from flags."""
    has_acl_file: bool = False
    keeps_stored: bool = False
    """The stored users stand until the digest changes: they are restored, or those of several members."""
    awaits_start: bool = False
    """A tool has written this without the redis.conf, so the next start tells what that has."""


USERS_NOTE: Final = Note(File.USERS, UsersNote, ignores=DAMAGE)


def note_for(config: Config, log: LogStore, *, keeps_stored: bool = False) -> UsersNote:
    """Return the note that describes a configuration."""
    redis, incarnation = config.redis, log.identity().incarnation
    password = config.client.requirepass if redis.has_password else ""
    content = msgspec.msgpack.encode([incarnation, sorted((redis.users or {}).items()), password])
    return UsersNote(
        incarnation,
        names=tuple(sorted(redis.users or ())),
        digest=hashlib.sha256(content).hexdigest() if password or redis.users is not None else "",
        has_file=redis.has_file,
        has_acl_file=redis.users is not None and bool(config.client.acl_file),
        keeps_stored=keeps_stored,
    )


def read_note(config: Config, log: LogStore) -> UsersNote:
    """Return the note of a node; an empty one if it has none. Raises OSError."""
    empty = UsersNote(log.identity().incarnation)
    note = USERS_NOTE.read(config.node.data_dir) or empty
    return note if note.incarnation == empty.incarnation else empty


def keep_stored_users(config: Config, log: LogStore) -> None:
    """Let the users of a restored or recovered node stand until its file changes. Raises OSError."""
    note = note_for(config, log, keeps_stored=True)
    USERS_NOTE.write(config.node.data_dir, msgspec.structs.replace(note, awaits_start=not note.digest))
