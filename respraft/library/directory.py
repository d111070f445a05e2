"""Tells the data directory of a library's node from that of `respraft server`.

Either program would pass over the commands of the other one, and store that it has applied them. The state of
a library's node has a snapshot from its first start on. Before 0.8.0 it had none until its first flush, so
without a state the commands in the log decide.
"""

from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final

from respraft.commands.registry import lookup
from respraft.engine.acl.users import AS
from respraft.engine.catalog.definition import Kind
from respraft.engine.multi import NAME as TRANSACTION
from respraft.library.dispatch import NO_NAME
from respraft.library.snapshot_store import NUMBER
from respraft.raft.log_reader import walk
from respraft.raft.message import KIND_NORMAL
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.replica.payload import UnknownPayload, has_commands, parse_commands, parse_spans
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.interface import LogStore, WrongDirectory

_PROXIED: Final = b"OF A PROXY"
_WRAPPERS: Final = (TRANSACTION, AS, _PROXIED)
"""Only the server logs these. `_names_in` yields the last one for the batch of a proxy."""

Get = Callable[[bytes], bytes | None]
"""Returns a row of the state."""


def is_of_library(get: Get, log: LogStore | None) -> bool:
    """Without `log`, only the state is asked."""
    if get(NUMBER) is not None:
        return True
    if log is None or get(META_PREFIX + META_APPLIED) is not None:
        return False
    names = set(_names_in(log))
    return NO_NAME in names or (names.isdisjoint(_WRAPPERS) and None in map(lookup, names))


def refuse_library(data_dir: Path, get: Get, log: LogStore) -> None:
    """Raise WrongDirectory if the directory belongs to a node of the library."""
    if is_of_library(get, log):
        raise WrongDirectory(
            f"{data_dir} belongs to a program that uses respraft as a library, and only that program can "
            "apply its log. Start the program, or correct node.data_dir (--dir). The data was not changed"
        )


def refuse_snapshot_of_library(get: Get) -> None:
    """Raise WrongDirectory. As a member, a server could pass the snapshot on without the later commands."""
    if is_of_library(get, None):
        raise WrongDirectory(
            "the cluster belongs to a program that uses respraft as a library, so `respraft server` cannot "
            "be a member. Stop this server, and add a node of that program with set_members"
        )


def refuse_snapshot_of_server(get: Get) -> None:
    """Raise WrongDirectory. A server that has joined by the log alone may lead, but has none of the state."""
    if not is_of_library(get, None):
        raise WrongDirectory(
            "the snapshot belongs to `respraft server`, which cannot share a cluster with a program that "
            "uses respraft as a library. Stop the node that does not belong there, and remove it"
        )


def refuse_server(data_dir: Path, get: Get, log: LogStore, own: Collection[bytes]) -> None:
    """Raise WrongDirectory if the directory has a keyspace. `own` are the commands of the state machine."""
    if is_of_library(get, log):
        return
    if get(META_PREFIX + META_APPLIED) or any(_is_write(name) for name in _names_in(log) if name not in own):
        raise WrongDirectory(
            f"{data_dir} belongs to `respraft server`. Give this node a directory of its own. The data was "
            "not changed"
        )


def has_commands_to_repeat(get: Get, log: LogStore) -> bool:
    """Tell whether the log has commands that the stored state lacks, as after a crash."""
    return any(True for _ in _names_in(log, decode_applied(get(META_PREFIX + META_APPLIED))[0]))


def _is_write(name: bytes) -> bool:
    definition = lookup(name)
    return name in _WRAPPERS or (definition is not None and definition.kind is not Kind.ANYWHERE)


def _names_in(log: LogStore, after: int = 0) -> Iterator[bytes]:
    """Yield the name of each command in the log once."""
    seen = set[bytes]()
    for entry in walk(log, after=after):
        if entry.kind == KIND_NORMAL and entry.payload and has_commands(entry.payload[0]):
            try:
                commands = [[_PROXIED]] if parse_spans(entry.payload) else parse_commands(entry.payload)[0]
                names = {args[0].upper() for args in commands} - seen
            except UnknownPayload, IndexError:  # The node reports that when it applies the entry.
                continue
            seen |= names
            yield from names
