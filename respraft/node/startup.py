"""Checks the state and the log in a data directory, and creates the replica that continues from them."""

import random
import secrets
from pathlib import Path
from typing import Final

from respraft.compat import at_level
from respraft.config import Config
from respraft.node.housekeeping import as_buffered
from respraft.presence import exists
from respraft.raft.clock import LogClock
from respraft.raft.configuration import Configuration
from respraft.raft.log import RaftLog
from respraft.raft.log_reader import walk
from respraft.raft.message import KIND_CONFIGURATION
from respraft.raft.node import RaftNode
from respraft.replica.applier import (
    META_APPLIED,
    META_CONFIGURATION,
    META_LEVEL,
    decode_applied,
    load_applied,
)
from respraft.replica.feature_level import UnsupportedLevel, decode_level
from respraft.replica.membership.rollback_check import has_start_counter, lives_in, nonce_of
from respraft.replica.payload import size_of
from respraft.replica.replica import Replica
from respraft.replica.state_machine import META_PREFIX, Machine
from respraft.replica.status import Identity
from respraft.storage.interface import LogStore, StartRefused, WrongDirectory
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_files import read_stopped
from respraft.storage.state_interface import KEY_OF_CONVERSION, StateStore

STATE_FORMAT: Final = 1
"""Format of all rows in a state database: those of `keyspace/`, `replica/` and `library/`. Increase it when
they change so that the previous release cannot read them."""

KEY_OF_FORMAT: Final = META_PREFIX + b"format"
"""The first release (commit e3e9476) does not write it."""

_RECORDS: Final = (b"r", b"s")
"""The range of a keyspace's records. A state of the library has no rows there."""


def check_state(data_dir: Path, number: int, first_index: int, last_index: int) -> None:
    """Refuse a state that does not belong to the log, before anything opens it for writing or deletes others.

    Args:
        data_dir: The data directory.
        number: The state that the log names.
        first_index: The first entry of the log.
        last_index: Its last entry.

    Raises:
        StartRefused: A start could delete the only copy of some data.
        StorageFailed, OSError: The state cannot be read.
    """
    states = StateDirectories(data_dir)
    path = states.path(number)
    applied = read_stopped(data_dir, number, META_PREFIX + META_APPLIED)
    if not exists(path / "CURRENT") and (others := states.with_rows()):
        raise _mismatch(data_dir, f"the log needs {path}, which is missing, and does not know {others[0]}")
    _check_applied(data_dir, decode_applied(applied)[0], first_index, last_index)


def _check_applied(data_dir: Path, applied_index: int, first_index: int, last_index: int) -> None:
    if not first_index - 1 <= applied_index <= last_index:
        held = f"the log holds entries {first_index} to {last_index}"
        raise _mismatch(data_dir, f"the state ends at entry {applied_index}, and {held}")


def _mismatch(data_dir: Path, problem: str) -> StartRefused:
    return StartRefused(
        f"log and state in {data_dir} do not belong together: {problem}. One of them was removed or replaced "
        "by an older copy. Nothing was changed. Put both back as they were when the node last ran. If that "
        "is not possible, run `respraft repair --rejoin --config FILE` (or with the node's flags): it sets "
        "this data aside, and the node joins the cluster again as a new member"
    )


def check_format(store: StateStore, path: Path, log_store: LogStore | None = None) -> None:
    """Refuse a state that a newer version has written. Write the format into a state that has none.

    Args:
        store: The state.
        path: Its directory.
        log_store: The log, if the node starts with this state. It tells whether rows of the first release
            can be converted at once.

    Raises:
        WrongDirectory: This version cannot read the state.
    """
    value = store.get(KEY_OF_FORMAT)
    if value is not None and int(value) > STATE_FORMAT:
        raise WrongDirectory(
            f"a newer respraft wrote the state in {path}: it has format {int(value)}, and this respraft "
            f"reads formats up to {STATE_FORMAT}. Nothing was changed. Start this node with that version or "
            "a later one"
        )
    marks = {} if value else {KEY_OF_FORMAT: b"%d" % STATE_FORMAT}
    if log_store is not None and _converts_at_start(store, log_store, has_format=value is not None):
        marks[KEY_OF_CONVERSION] = b""
    if marks:
        store.write(marks)


def _converts_at_start(store: StateStore, log_store: LogStore, *, has_format: bool) -> bool:
    """Return whether a keyspace may have rows of the first release that no other member has used as they are.

    That release cannot run beside later ones, so all nodes convert its state at their start. But if 0.1.0 or
    0.2.0 has used the state, the log may have entries that ran on the old rows, and must do so again here.
    """
    if at_level(int(store.get(META_PREFIX + META_LEVEL) or 1)).converts_old_rows:
        return False
    configuration = store.get(META_PREFIX + META_CONFIGURATION)
    if configuration is None or next(store.keys(*_RECORDS), None) is None:
        return False
    alone, untouched = len(Configuration.decode(configuration).ids()) == 1, not has_format
    # A release that was killed before its first flush has left its traces in the log only.
    for entry in walk(log_store, after=decode_applied(store.get(META_PREFIX + META_APPLIED))[0]):
        alone = alone and entry.kind != KIND_CONFIGURATION
        untouched = untouched and not any(map(has_start_counter, lives_in([entry]).values()))
        if not (alone or untouched):
            break
    return alone or untouched


def start_replica(config: Config, log_store: LogStore, machine: Machine) -> Replica:
    """Create the replica that continues from `log_store` and the state of `machine`.

    Raises:
        StartRefused: Log and state do not belong together, or the cluster uses features of a newer release.
    """
    try:
        decode_level(machine.meta(META_LEVEL))
    except UnsupportedLevel as error:
        raise WrongDirectory(
            f"cannot use the state in {config.node.data_dir}: {error}. Nothing was changed"
        ) from error
    identity = log_store.identity()
    hard_state = log_store.hard_state()
    applied_index = load_applied(machine)[0]
    _check_applied(config.node.data_dir, applied_index, log_store.first_index(), log_store.last_index())
    configuration = machine.meta(META_CONFIGURATION)
    core = RaftNode(
        node_id=identity.node_id,
        config=config.raft,
        log=RaftLog(
            log_store,
            applied_index=applied_index,
            commit_index=hard_state.commit,
            cache_bytes_max=config.raft.entry_cache_bytes,
            size_of=size_of,
        ),
        hard_state=hard_state,
        configuration=Configuration.decode(configuration) if configuration else None,
        clock=LogClock(),
        rng=random.Random(secrets.randbits(64)),
    )
    buffered = as_buffered(machine)
    return Replica(
        identity=Identity(
            identity.node_id,
            identity.incarnation,
            identity.start_counter,
            nonce_of(identity.start_counter, secrets.randbits(64)),
        ),
        config=config,
        core=core,
        machine=machine,
        wants_flush=None if buffered is None else buffered.wants_flush,
    )
