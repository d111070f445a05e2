"""`respraft recover`: make a cluster of one node after the quorum is permanently lost.

A survivor has a log, but no majority that could elect it. This command appends a configuration to its log in
which it is the only member. So the node can elect itself, and everything in its log counts as committed.

    survivor's log   [ ... entry 812 | entry 813: members = {1} | feature level | ABANDON ]

Writes may be lost: the lost nodes may have acknowledged some that had not reached this node. Nobody can tell
how many. So the operator compares the survivors, and takes the one with the latest entry. ABANDON tells
clients of the loss (`replica/abandonment.py`).

The new cluster has another origin (`Configuration.origin`). Old nodes, and other survivors that were
recovered as well, are refused. They come back through `respraft repair --rejoin`, or with an empty directory.
"""

import math
import secrets
import time
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Final

from respraft.bootstrap.decision import Act, decide
from respraft.bootstrap.facts import Disk, Heard, Program, Settings, is_at_home
from respraft.cli.node.entry_time import wall_offset_ms, written_at
from respraft.cli.node.logged_moves import logged_moves
from respraft.compat import FEATURE_LEVEL
from respraft.config import Config, ConfigError
from respraft.library.directory import is_of_library
from respraft.node.rollback_note import ROLLBACK_NOTE
from respraft.presence import exists
from respraft.raft.configuration import ANCESTORS_MAX, Configuration, Member, Recovery
from respraft.raft.log_reader import walk
from respraft.raft.message import KIND_CONFIGURATION, KIND_NORMAL, Entry, HardState
from respraft.replica.applier import META_CONFIGURATION
from respraft.replica.payload import ABANDON_PAYLOAD, level_payload
from respraft.replica.state_machine import META_PREFIX
from respraft.services.lag import age_ms, noted_ms
from respraft.shell import shell_words
from respraft.status.findings import lag_text
from respraft.storage.files import NODE_DATA
from respraft.storage.interface import LogStore
from respraft.storage.log import open_log
from respraft.storage.rejoin import YIELDED_NOTE
from respraft.storage.state_files import read_stopped
from respraft.storage.users_note import keep_stored_users

_SHARDED: Final = (
    "\nThis is a group of a sharded cluster. It serves nothing until you run `respraft shard repair` with "
    "one node of each group."
)

_OF_LIBRARY: Final = (
    "Next: start your program with the same configuration, and look at the data. Then add nodes with "
    "set_members, each with a new id, an empty directory, and this node in `join`. The old nodes are refused."
)


class RecoverRefused(ConfigError):
    """There is nothing to recover. Nothing was changed. The message says why."""


@dataclass(frozen=True, slots=True)
class Survivor:
    """What a node knows of its cluster."""

    node_id: int
    cluster_id: str
    index: int
    term: int
    time_ms: int
    """The time of its last log entry."""
    members: tuple[Member, ...]
    written_at: str
    disk: Disk
    age_ms: float
    """How old its data is at most. Infinite: unknown."""

    def is_at_home(self, config: Config) -> bool:
        """Tell whether the settings have an address of this member. If not, its data is a copy elsewhere."""
        return is_at_home(config.announced, [each for each in self.members if each.id == self.node_id])

    def report(self) -> str:
        """Return what an operator must know to decide."""
        if self.disk.yielded is not None:
            return (
                f"Node {self.node_id} of cluster {self.cluster_id} serves nobody: "
                f"{self.disk.yielded.reason}.\n"
                f"Its last write is from {self.written_at}.\n"
                "\n"
                "It will go on alone, with only its own data, as a SECOND cluster beside that one."
            )
        others = ", ".join([str(member.id) for member in self.members if member.id != self.node_id])
        return (
            f"Node {self.node_id} of cluster {self.cluster_id}. The other members are: {others or 'none'}.\n"
            f"Its last write is from {self.written_at}: term {self.term}, entry {self.index}.\n"
            f"{self._age()}\n"
            "\n"
            "Writes that the other nodes have acknowledged without this node will be LOST.\n"
            "If other nodes can still start, run this command there, too, and answer no. Then recover only\n"
            "the node with the highest term, and among these the one with the highest entry.\n"
            "If a majority of the nodes can still start, do not recover: start them."
        )

    def _age(self) -> str:
        if self.age_ms == math.inf:
            return "The age of its data is unknown, because the clock of this host is behind."
        return f"Its data is at most {lag_text(self.age_ms)} old. It has all earlier writes."


def look(config: Config) -> Survivor:
    """Return what this node knows.

    Raises:
        RecoverRefused: The node is the only member, or it belongs to no cluster.
        StartRefused, StorageFailed: The data directory cannot be used.
    """
    if not exists(config.node.data_dir):
        raise RecoverRefused(f"node.data_dir is {config.node.data_dir}, which does not exist")
    if not any(exists(config.node.data_dir / name) for name in NODE_DATA):  # Opening would create a log.
        raise RecoverRefused(f"the node in {config.node.data_dir} belongs to no cluster yet")
    with closing(open_log(config.node.data_dir, config.node.id, config.cluster.id)) as log:
        return _look(config, log)


def recover(config: Config) -> str:
    """Make this node the only member of a new cluster. Return a message for the operator.

    Raises:
        RecoverRefused, StartRefused, StorageFailed: See `look`.
    """
    with closing(open_log(config.node.data_dir, config.node.id, config.cluster.id)) as log:
        survivor = _look(config, log)
        is_sharded = logged_moves(config, log).is_sharded
        is_library = _is_library(config, log)
        identity, before = log.identity(), _newest(config, log)
        own = before.member(survivor.node_id)
        peer, client = config.announced
        alone = Member(
            id=survivor.node_id,
            peer=own.peer if own else peer,
            client=own.client if own else client,
            incarnation=identity.incarnation,
            voter=True,
        )
        gone = before.ids() | set(before.old_voters) | set(before.removed_ids)
        recovery = Recovery(before.origin, alone.id, survivor.is_at_home(config), int(time.time() * 1000))
        after = Configuration(
            members=(alone,),
            removed_ids=tuple(sorted(gone - {survivor.node_id})),
            origin=secrets.randbits(63) | 1,
            ancestors=before.lineage(),
            recoveries=(recovery, *before.recoveries)[:ANCESTORS_MAX],
        )
        term = max(log.hard_state().term, survivor.term) + 1
        entry = Entry(survivor.index + 1, term, survivor.time_ms, KIND_CONFIGURATION, after.encode())
        keep_stored_users(config, log)
        log.append(
            HardState(term=term, commit=log.hard_state().commit), [entry, *_abandoning(config, log, entry)]
        )
        ROLLBACK_NOTE.remove(config.node.data_dir)  # No leader is left from which to regain anything.
        YIELDED_NOTE.remove(config.node.data_dir)
    done = f"Node {survivor.node_id} is now the only member of cluster {survivor.cluster_id}.\n"
    if is_library:
        return done + _OF_LIBRARY
    return (
        f"{done}Next: start it with `respraft server` and the same settings, and look at the data. The old "
        "nodes are refused as they are: run `respraft repair --rejoin --even-if-whole --contact "
        f"{shell_words(alone.client)}` on each, and start it. Start a new node with an empty data directory, "
        f"without cluster.members, and with --join {shell_words(alone.client)}."
    ) + (_SHARDED if is_sharded else "")


def _abandoning(config: Config, log: LogStore, before: Entry) -> list[Entry]:
    """Return the entries that follow the new configuration.

    The node would raise the feature level by itself, but might give out a low revision before that.
    """
    level = min(config.cluster.feature_level_max or FEATURE_LEVEL, FEATURE_LEVEL)
    now_ms = max(before.time_ms, int(time.time() * 1000) - wall_offset_ms(config, log, log.last_index()))
    return [
        Entry(index, before.term, now_ms, KIND_NORMAL, payload)
        for index, payload in enumerate([level_payload(level), ABANDON_PAYLOAD], before.index + 1)
    ]


def _look(config: Config, log: LogStore) -> Survivor:
    identity, last = log.identity(), log.last_index()
    configuration = _newest(config, log)
    disk = Disk(
        path=str(config.node.data_dir),
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        configuration=configuration if configuration.members else None,
        yielded=YIELDED_NOTE.read(config.node.data_dir),
        has_moves=len(configuration.members) == 1 and bool(logged_moves(config, log).last_index),
    )
    if (decision := decide(Program.RECOVER, disk, Settings(), Heard())).act is Act.REFUSE:
        reason = decision.reason
        raise RecoverRefused(
            reason.replace("it with `respraft server`", "your program")
            if _is_library(config, log)
            else reason
        )
    point = log.base()
    term, time_ms = point.term, point.time_ms
    if last >= log.first_index():
        [entry] = log.entries(last, last + 1, 0)
        term, time_ms = entry.term, entry.time_ms
    moment = written_at(config, log, last, time_ms)
    complete_ms = noted_ms(config.node.data_dir).get(identity.node_id)
    age = age_ms(complete_ms or time_ms + wall_offset_ms(config, log, last))
    return Survivor(
        identity.node_id, identity.cluster_id, last, term, time_ms, configuration.members, moment, disk, age
    )


def _is_library(config: Config, log: LogStore) -> bool:
    return is_of_library(partial(read_stopped, config.node.data_dir, log.state_number()), log)


def _newest(config: Config, log: LogStore) -> Configuration:
    """Return the last configuration in the log, or that of the state."""
    newest: Configuration | None = None
    for entry in walk(log):
        if entry.kind == KIND_CONFIGURATION:
            newest = Configuration.decode(entry.payload)
    if newest is not None:
        return newest
    stored = read_stopped(config.node.data_dir, log.state_number(), META_PREFIX + META_CONFIGURATION)
    return Configuration.decode(stored) if stored else Configuration(())
