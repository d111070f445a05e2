"""One state of one node with its disk, and when two such states count as equal."""

import pickle
from collections import deque
from hashlib import blake2b
from typing import Any, Final, NamedTuple

import msgspec

from respraft.raft.configuration import Configuration
from respraft.raft.log import RaftLog
from respraft.raft.message import NOBODY, Index, Term
from respraft.raft.node import RaftNode
from respraft.raft.progress import Progress
from respraft.raft.quorum import ConfigurationHistory
from respraft.raft.ready import LogWrite, Role
from tests.explore.bounds import Bounds, Event
from tests.unit.raft.cluster import Host

IGNORED: Final = {
    RaftNode: {
        *("config", "rng", "clock", "lease", "silence", "backoff", "campaigns_for_transfer"),
        *("timeout_ticks", "election_tick", "ask_tick", "first_echoes_tick", "echo_due_ms"),
        *("write_number", "reported_term", "reported_leader", "reported_commit"),
    },
    RaftLog: {"_reader", "size_of", "_terms", "_cache_bytes", "inherited_index"},
    ConfigurationHistory: {"current", "quorum"},
    Progress: {"echoes", "acks"},
    LogWrite: {"number"},
}
"""Fields that do not tell states apart: settings, timers, statistics and caches. A new field counts."""

_PLAIN: Final = frozenset({int, bool, float, str, bytes, type(None), frozenset, Role})


class Terms(NamedTuple):
    """The terms of consecutive entries. With one leader in a term, index and term identify an entry."""

    first_index: Index
    terms: tuple[Term, ...]


class StoredLog(NamedTuple):
    """What decides an election after a power loss."""

    entries: Terms
    configuration: Configuration | None


class NodeState:
    """A host that is put aside, and what the search asks of it. Each state exists once (`steps.py`)."""

    def __init__(self, host: Host, bounds: Bounds) -> None:
        node, log, disk = host.node, host.node.log, host.disk
        self._pickled = pickle.dumps(host)
        self.id = host.id
        self.role = node.role
        self.term = node.term
        self.durable_term = node.durable_term
        self.applied_index = 0 if log.restoring else log.applied_index
        known = range(log.base.index, log.commit_index + 1)
        self.committed = Terms(known.start, tuple(log.term(index) for index in known))
        self.stored = StoredLog(
            Terms(disk.base().index, tuple(entry.term for entry in (disk.base(), *disk.log))),
            disk.configuration_at(disk.last_index()),
        )
        self.events = () if host.id in bounds.isolated else _possible_events(host, bounds)

    def host(self) -> Host:
        """Return a new host in this state."""
        return pickle.loads(self._pickled)


def fingerprint(host: Host) -> bytes:
    """Return what two hosts share if they are in the same state."""
    return blake2b(msgspec.msgpack.encode(_contents([host.node, host.disk])), digest_size=16).digest()


def _contents(value: Any) -> Any:
    kind = type(value)
    if kind in (list, tuple, deque):
        parts = value
    elif kind is dict:
        parts = sorted(value.items())
    elif isinstance(value, msgspec.Struct) and kind not in IGNORED:
        return value
    else:
        names, ignored = getattr(value, "__slots__", None) or vars(value), IGNORED.get(kind, ())
        parts = [getattr(value, name) for name in names if name not in ignored]
    return [each if type(each) in _PLAIN else _contents(each) for each in parts]


def _possible_events(host: Host, bounds: Bounds) -> tuple[Event, ...]:
    node = host.node
    is_chosen = not bounds.candidates or host.id in bounds.candidates
    campaigns = is_chosen and node.role is not Role.LEADER and node.may_campaign()
    is_possible = {
        Event.SYNC: host.write is not None,
        Event.WRITE: node.takes_proposals,
        Event.READ: node.leader != NOBODY,
        Event.CRASH: True,
        Event.ELECTION: campaigns,
        Event.PRE_VOTE: campaigns and not node.is_writing_vote(),
        Event.LEADER_TIMEOUT: node.leader != NOBODY,
        Event.TRANSFER: node.takes_proposals,
        Event.TRANSFER_TIMEOUT: node.transfer is not None,
        Event.CHANGE: node.takes_proposals,
    }
    return tuple(event for event in Event if is_possible[event])
