"""`respraft repair --rejoin`: move a node's data aside, and let the node come back as a new member.

This is for a node that refuses to start because its data is damaged or incomplete. With such data it could
help to elect a leader that lacks acknowledged writes. The other nodes have all acknowledged writes, so this
node can start again with an empty directory. It keeps its addresses, gets a new id from the cluster, and
becomes a voter when it has caught up. Nothing is deleted.

    respraft repair     moves log, mark and states to set-aside-TIME/, and leaves a note for the next start
    respraft server     asks a member to replace the old id by this node ──> learner ──> voter

The configuration file stays as it is. Its `node.id` is the old id, and the directory says so.

A node with intact data is refused unless the operator insists: if another copy is lost at the same time, this
one may hold the only copy of some writes.
"""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from respraft.bootstrap.decision import Act, decide
from respraft.bootstrap.facts import Disk, Heard, Program, Settings
from respraft.config import Config, ConfigError
from respraft.library.directory import is_of_library
from respraft.node.startup import check_state
from respraft.presence import exists, matching
from respraft.raft.configuration import Configuration, Member
from respraft.replica.applier import META_CONFIGURATION
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.directory import DataDirectory
from respraft.storage.files import File
from respraft.storage.interface import LogDamaged, StartRefused, StorageFailed, WrongDirectory
from respraft.storage.log import open_log
from respraft.storage.log_check import check_log, is_new
from respraft.storage.log_head import identity_at_start
from respraft.storage.log_options import log_options
from respraft.storage.rejoin import (
    LEARNER_NOTE,
    REJOIN_NOTE,
    YIELDED_NOTE,
    Learner,
    Recovered,
    Rejoin,
    Yielded,
    is_given_up,
    set_aside,
)
from respraft.storage.rocksdb import is_damaged
from respraft.storage.state import RocksStateStore, state_options
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_files import read_row, read_stopped

_READ_BYTES: Final = 8 << 20
"""Memory for reading an old state."""

_AS_LEARNER: Final = (
    "\nIt joins as a learner, so that the new site does not depend on it. `respraft member promote` gives it "
    "a vote."
)


class RepairRefused(ConfigError):
    """The repair would be wrong. Nothing was changed. The message says why, and what to do."""


def rejoin(
    config: Config,
    *,
    contacts: Sequence[str] = (),
    insist: bool = False,
    confirm: Callable[[str], object] = lambda _loss: None,
) -> str:
    """Prepare the data directory of a stopped node for its return. Return a message for the operator.

    Args:
        config: The configuration of this node.
        contacts: Client addresses of members, in addition to those that the configuration and the data name.
        insist: Continue even if the data is intact.
        confirm: Is told of data that may have writes which the cluster lacks. It may raise.

    Raises:
        RepairRefused: The data is intact, or no other member is known.
        StartRefused: Another process uses the directory, or it belongs to another node.
        StorageFailed, OSError: The disk failed. Run the repair again; it continues.
    """
    data_dir = config.node.data_dir
    if not exists(data_dir):  # A refusal creates no directory.
        _check(Disk(), _note(config, contacts, None, None), insist)
    directory = DataDirectory(data_dir)
    try:
        _refuse_library(data_dir)
        before, yielded = REJOIN_NOTE.read(data_dir), YIELDED_NOTE.read(data_dir)
        prepared = before is not None and _is_prepared(directory, config)
        disk = Disk(
            path=str(data_dir),
            is_repaired=before is not None,
            yielded=yielded,
            is_intact=before is None and not insist and not _is_unusable(directory, config),
        )
        note = _note(config, contacts, before, yielded)
        _check(disk, note, insist)
        has_own_writes = disk.is_intact and yielded is not None and not yielded.rejoins
        if has_own_writes or (insist and before is None and exists(data_dir / File.LOG)):
            confirm(f"the data in {data_dir} will be set aside, with any writes that only this node has")
        REJOIN_NOTE.write(data_dir, note)
        if not prepared and (moved := set_aside(data_dir)) is not None:
            note = msgspec.structs.replace(note, set_aside=str(moved))
            REJOIN_NOTE.write(data_dir, note)
    finally:
        directory.close()
    if not prepared:
        open_log(data_dir, 0, config.cluster.id, replaces=config.node.id).close()
    recovered = yielded and yielded.recovered
    if as_learner := isinstance(recovered, Recovered) and recovered.is_standby:
        LEARNER_NOTE.write(data_dir, Learner(0))
    YIELDED_NOTE.remove(data_dir)
    return _report(config, note) + _AS_LEARNER * as_learner


def _refuse_library(data_dir: Path) -> None:
    """Only a server can join by the note that a repair leaves."""
    for path in StateDirectories(data_dir).numbered():
        with contextlib.suppress(StartRefused, StorageFailed):  # The state may be what is damaged.
            if not is_of_library(partial(read_row, path), None):
                continue
            raise RepairRefused(
                f"{data_dir} belongs to a program that uses respraft as a library. Start a node with a new "
                "id and an empty directory, and replace this one with set_members. Nothing was changed"
            )


def _check(disk: Disk, note: Rejoin, insist: bool) -> None:
    decision = decide(Program.REPAIR, disk, Settings(contacts=len(note.contacts), insists=insist), Heard())
    if decision.act is Act.REFUSE:
        raise RepairRefused(decision.reason)


def _is_prepared(directory: DataDirectory, config: Config) -> bool:
    """Return whether an earlier repair has prepared the directory, and the node has not joined since."""
    try:
        if is_new(directory):
            return False
        found = check_log(directory)[0]
    except StartRefused, StorageFailed:
        return False
    return found.identity.replaces == config.node.id and found.head.last_index == 0


def _is_unusable(directory: DataDirectory, config: Config) -> bool:
    """Return whether the node cannot start with its data. Raises RepairRefused for another node's data."""
    try:
        if is_new(directory) or is_given_up(directory.path):
            return True
        found, _, tail = check_log(directory)
    except LogDamaged:
        return True
    if not found.identity.start_counter:
        return True
    try:
        identity_at_start(
            found.identity, config.node.id, config.cluster.id, place=f"data directory {directory.path}"
        )
    except WrongDirectory as error:
        raise RepairRefused(str(error)) from error
    if not found.head.last_index:
        return True  # The node was started with a new disk. The other nodes refuse it.
    if tail is None and is_damaged(directory.raft, log_options()):  # RocksDB cannot open a torn log.
        return True
    head = found.head
    state = directory.path / File.STATES / str(head.state_number)
    try:
        check_state(directory.path, head.state_number, head.first_index, head.last_index)
        if not exists(state):
            return False
        RocksStateStore(state, write_buffer_bytes=_READ_BYTES, block_cache_bytes=_READ_BYTES).close()
    except StartRefused, StorageFailed:
        return True
    return is_damaged(state, state_options(_READ_BYTES, _READ_BYTES))


def _note(config: Config, contacts: Sequence[str], before: Rejoin | None, yielded: Yielded | None) -> Rejoin:
    """Return the instructions for the next start."""
    old_members = stored_members(config.node.data_dir)
    known = [(member.id, member.peer, member.client) for member in config.cluster.members]
    known += [(member.id, member.peer, member.client) for member in old_members]
    peer, client = config.announced
    for node_id, its_peer, its_client in known:
        if node_id == config.node.id:
            peer, client = config.peer.announce or its_peer, config.client.announce or its_client
            break
    found = [*contacts, *config.cluster.join]
    if yielded is not None:  # Its own data knows nothing of the cluster that it joins.
        known, peer, client = [], yielded.place_of(config.announced[0]), config.announced[1]
        found += yielded.contacts
    found += [its_client for _, its_peer, its_client in known if its_peer != peer]
    if before is not None:
        found += before.contacts
    found = [address for address in dict.fromkeys(found) if address and address != client]
    return Rejoin(config.node.id, peer, client, found, before.set_aside if before is not None else "")


def stored_members(data_dir: Path) -> tuple[Member, ...]:
    """Return the members of the cluster as of the newest state that can be read."""
    numbers = [int(path.name) for path in matching(data_dir / File.STATES, "*") if path.name.isdigit()]
    for number in sorted(numbers, reverse=True):
        with contextlib.suppress(StartRefused, StorageFailed, msgspec.DecodeError):
            configuration = read_stopped(data_dir, number, META_PREFIX + META_CONFIGURATION)
            if configuration is not None:
                return Configuration.decode(configuration).members
    return ()


def _report(config: Config, note: Rejoin) -> str:
    where = f"Its data was moved to {note.set_aside}. Nothing was deleted.\n" if note.set_aside else ""
    return (
        f"This node is ready to come back as a new member at the same addresses: {note.peer} for nodes, "
        f"{note.client} for clients.\n{where}"
        "Next: start it with `respraft server` and the same file or flags. It asks "
        f"{' or '.join(note.contacts)} for a new id, and catches up. RAFT.STATUS shows its progress."
    )
