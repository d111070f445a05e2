"""What a running node tells about itself, its cluster and its log."""

from dataclasses import dataclass
from typing import Any

from respraft.library.configuration import Member
from respraft.library.dispatch import NO_NAME
from respraft.library.errors import NoSuchEntry
from respraft.node.node import ConsensusNode
from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, NOBODY, Index, NodeId, Term
from respraft.raft.message import Entry as RaftEntry
from respraft.replica.payload import (
    KIND_CODE,
    KIND_LEVEL,
    KIND_OPEN,
    has_commands,
    parse_commands,
    parse_header,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Status:
    """A node and its cluster at one moment, as this node sees them."""

    id: NodeId
    """The id of this node."""
    cluster: str
    """The name of its cluster."""
    role: str
    """follower, pre-candidate, candidate or leader. A learner is a follower."""
    term: Term
    """The current term."""
    leader: NodeId | None
    """The id of the leader. None: this node knows none."""
    members: tuple[Member, ...]
    """The members by the newest configuration in this node's log. Empty: there is none yet."""
    first_index: Index
    """The first log entry that is not compacted."""
    last_index: Index
    """The last entry of this node's log."""
    last_term: Term
    """The term of that entry."""
    commit_index: Index
    """The last entry that this node knows to be committed."""
    applied_index: Index
    """The last entry that it has applied to its state machine."""
    log_time_ms: int
    """Time stamp of the last applied entry, in milliseconds since 1970."""
    refused: str | None
    """Why the cluster refuses this node. None: it does not."""
    version: int = 1
    """The version of the state machine that the cluster uses."""
    diverged: bool = False
    """This node has found that its state differs from that of another voter, and that is not settled yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A committed entry of the log."""

    index: Index
    """Its position in the log."""
    term: Term
    """The term of the leader that appended it."""
    time_ms: int
    """The leader's time stamp, in milliseconds since 1970. It never decreases from entry to entry."""
    kind: str
    """commands; members (a new configuration); session (a node has begun to send commands); level (the
    cluster uses what a new release or new code can do); time (only the time stamp matters); or noop (the
    first entry of a new leader)."""
    commands: tuple[tuple[bytes, ...], ...] = ()
    """For kind commands: the arguments of each command. A command of `write` has one. A Redis command begins
    with its name. If a batch is in the log twice, only the first one was executed."""
    members: tuple[Member, ...] = ()
    """For kind members: the new members."""


def status_of(node: ConsensusNode[Any], *, diverged: bool) -> Status:
    """Return the status of a node."""
    state = node.replica.status()
    raft = state.raft
    return Status(
        id=node.node_id,
        cluster=node.cluster_id,
        role=str(raft.role),
        term=raft.term,
        leader=None if raft.leader == NOBODY else raft.leader,
        members=_members(raft.configuration),
        first_index=raft.first_index,
        last_index=raft.last_index,
        last_term=raft.last_term,
        commit_index=raft.commit_index,
        applied_index=state.applied_index,
        log_time_ms=state.log_time_ms,
        refused=state.refused,
        version=node.machine.code.version,
        diverged=diverged,
    )


def entry_of(node: ConsensusNode[Any], index: Index) -> Entry:
    """Return a committed entry of a node's log.

    Raises:
        NoSuchEntry: The log does not contain this entry.
    """
    log = node.log_store
    # A committed entry may not be on this node's disk yet.
    commit = min(node.replica.status().raft.commit_index, log.last_index())
    if not log.first_index() <= index <= commit:
        raise NoSuchEntry(index, log.first_index(), commit)
    return _entry(log.entries(index, index + 1, 0)[0])


def _entry(entry: RaftEntry) -> Entry:
    kind, commands, members = "noop", tuple[tuple[bytes, ...], ...](), tuple[Member, ...]()
    if entry.kind == KIND_CONFIGURATION:
        kind, members = "members", _members(Configuration.decode(entry.payload))
    elif entry.payload:
        payload_kind = parse_header(entry.payload)[0]
        kind = {KIND_OPEN: "session", KIND_LEVEL: "level", KIND_CODE: "level"}.get(payload_kind, "time")
        if has_commands(payload_kind):
            kind, commands = "commands", _commands(entry.payload)
    return Entry(
        index=entry.index,
        term=entry.term,
        time_ms=entry.time_ms,
        kind=kind,
        commands=commands,
        members=members,
    )


def _commands(payload: bytes) -> tuple[tuple[bytes, ...], ...]:
    commands = parse_commands(payload)[0]
    return tuple(tuple(args[1:] if args[0] == NO_NAME else args) for args in commands)


def _members(configuration: Configuration | None) -> tuple[Member, ...]:
    if configuration is None:
        return ()
    return tuple(Member(each.id, each.peer, each.client, each.voter) for each in configuration.members)
