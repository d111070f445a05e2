"""Make a new cluster from the state of an old one.

The new cluster has one member, this node, and all data: keys, TTLs, users, scripts, functions, settings, and
the results of RAFT.ONCE. Members and sessions of the old cluster are gone. The new cluster has another
*origin* (`raft/configuration.py`), so nodes of the old cluster cannot join it by mistake.

**Revisions keep rising.** Clients use them as fencing tokens, and the old cluster may have given out higher
ones after the backup. So they continue at the highest one that it can have reached by now
(`keyspace/revision_clock.py`). Up to feature level 4 they follow the log index. Then the new log begins with
a gap, which is larger than what the old cluster can have written.

**The other listed members join by themselves.** The node finds a note in its data directory when it starts,
and adds them as soon as they are there (`bootstrap/arrival.py`).
"""

import time
from pathlib import Path
from typing import Final

import msgspec

from respraft.config import Config, ConfigError, MemberConfig, is_wildcard
from respraft.keyspace.revision_clock import META_REVISIONS, RevisionClock
from respraft.keyspace.unix_time import META_WALL_OFFSET, UnixTime
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import HardState, SnapshotPoint
from respraft.replica.abandonment import META_ABANDONS_UNTIL, OPEN_END
from respraft.replica.applier import (
    META_APPLIED,
    META_CONFIGURATION,
    META_LONG,
    META_SESSIONS,
    decode_applied,
    encode_applied,
)
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.files import File
from respraft.storage.interface import LogStore
from respraft.storage.notes import Note
from respraft.storage.state_interface import StateStore

ENTRIES_PER_SECOND_MAX: Final = 10_000
"""More entries than a cluster writes in a second: each one is a turn of a node."""

GAP_MIN: Final = 1_000_000
"""For clocks that differ."""

FIRST_TERM: Final = 1


class Founder(msgspec.Struct, frozen=True):
    """The node that founds the cluster."""

    id: int
    peer: str
    client: str


NEW_CLUSTER_NOTE: Final = Note(File.NEW_CLUSTER, list[Founder])


def founder(config: Config) -> Founder:
    """Return the node of a configuration. Raises ConfigError if other nodes could not reach its addresses."""
    for section, address in zip(("peer", "client"), config.announced, strict=True):
        if address and is_wildcard(address):
            raise ConfigError(
                f"{section}.listen is {address}, which other nodes cannot connect to. Set {section}.announce"
            )
    if config.cluster.members and not config.node.id:
        raise ConfigError("this node is not in cluster.members. Restore the backup on a node that is")
    return Founder(config.node.id or 1, *config.announced)


def configuration_in(store: StateStore) -> Configuration:
    """Return the members that a state has. The data of a Redis has none."""
    stored = store.get(META_PREFIX + META_CONFIGURATION)
    return Configuration.decode(stored) if stored else Configuration(())


def refound(log: LogStore, store: StateStore, number: int, node: Founder) -> None:
    """Make a state the beginning of a new cluster.

    Args:
        log: The new log of the node, which is empty.
        store: The state. It is durable when this function returns, and the caller closes it.
        number: The number of the state's directory, at least 2.
        node: The only member.
    """
    index, _, time_ms = decode_applied(store.get(META_PREFIX + META_APPLIED))
    unix_time = UnixTime(store.get(META_PREFIX + META_WALL_OFFSET))
    now_ms = max(time_ms, unix_time.to_log(int(time.time() * 1000)))
    revisions = RevisionClock(store.get(META_PREFIX + META_REVISIONS), unix_time)
    if revisions.last:
        revisions.abandon(now_ms)
        revisions.repair_gap = 0
    else:
        index += (now_ms - time_ms) * ENTRIES_PER_SECOND_MAX // 1000
    point = SnapshotPoint(index + GAP_MIN, FIRST_TERM, time_ms)
    incarnation = log.identity().incarnation
    member = Member(node.id, node.peer, node.client, incarnation, voter=True)
    first = Configuration((member,), origin=incarnation, ancestors=configuration_in(store).lineage())
    store.write(
        {
            META_PREFIX + META_APPLIED: encode_applied(*msgspec.structs.astuple(point)),
            META_PREFIX + META_CONFIGURATION: first.encode(),
            META_PREFIX + META_REVISIONS: revisions.encode(),
            # The lost cluster may have been upgraded since, and have had revisions that follow the time.
            META_PREFIX + META_ABANDONS_UNTIL: None if revisions.last else b"%d" % OPEN_END,
            META_PREFIX + META_SESSIONS: None,
            META_PREFIX + META_LONG: None,  # The new log has no verdict, so no write would ever run.
        }
    )
    store.flush()
    log.install(HardState(term=FIRST_TERM, commit=point.index), point, number)


def note_others(data_dir: Path, members: tuple[MemberConfig, ...], node: Founder) -> None:
    """Note which nodes the founder has to add. Raises OSError."""
    others = [Founder(member.id, member.peer, member.client) for member in members if member.id != node.id]
    if others:
        NEW_CLUSTER_NOTE.write(data_dir, others)
