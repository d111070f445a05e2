"""Deliberate errors in production code, each of which the simulator must find.

They show that the checkers work. A mutation replaces one or a few functions while it is active.
"""

import faulthandler
import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from respraft.config import RaftConfig
from respraft.engine.executor import Executor
from respraft.engine.state_machine import KeyspaceMachine
from respraft.raft import election, follower, leader, membership, node, transfer
from respraft.raft.clock import LogClock
from respraft.raft.configuration import Configuration
from respraft.raft.log import RaftLog
from respraft.raft.message import (
    KIND_NORMAL,
    AppendRequest,
    Entry,
    HardState,
    HeardTime,
    Index,
    InstallSnapshot,
    NodeId,
    ReadIndexRequest,
    VoteRequest,
)
from respraft.raft.progress import Progress
from respraft.raft.quorum import ConfigurationHistory, Quorum
from respraft.raft.read_index import ReadIndex
from respraft.raft.ready import Role
from respraft.raft.state import RaftState
from respraft.replica.answer import Refusal
from respraft.replica.batch import Batch
from respraft.replica.bundle import Bundle
from respraft.replica.membership import bootstrap, conf_change
from respraft.replica.membership import membership as replica_membership
from respraft.replica.membership.bootstrap import Objection, PeerIdentity
from respraft.replica.proposer import Proposer
from respraft.replica.reads.read_barrier import ReadBarrier
from respraft.replica.replica import Replica
from respraft.replica.session import SessionTable
from respraft.replica.state_machine import CommittedBatch
from respraft.replica.turn import Applied, Output
from respraft.storage.log_memory import MemoryLog
from tests.simulation.faults import BASIC
from tests.simulation.simulation import Result, Run, Simulation, run_seed

Replacement = tuple[Any, Any, Any]
"""A module or class, an attribute's name, and the new value. Or a dict, a key, and the new value."""

SEEDS_FILE: Final = Path(__file__).with_name("mutation_seeds.json")
"""A cache: the seed that has found each mutation when `--refresh-seeds` last ran."""

PATIENCE: Final = 10
"""A search gives up after so many times the seeds that usually suffice."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """A deliberate error.

    Attributes:
        breaks: What is wrong, as a sentence.
        seeds: This many seeds usually find the error.
        replacements: Returns what to replace.
        overrides: Fields of `Faults` that make the error likely to show.
        rare: The error needs many seeds with all settings that were tried. Only `make mutations` runs it.
        shows: A pattern that the failure must have. So a replacement that only crashes does not count.
        kind: What runs a seed.
    """

    breaks: str
    seeds: int
    replacements: Callable[[], Sequence[Replacement]]
    overrides: Mapping[str, Any] = field(default_factory=dict)
    rare: bool = field(default=False, kw_only=True)
    shows: str = ""
    kind: type[Run] = Simulation

    @property
    def noted(self) -> int:
        """The seed to try first."""
        return json.loads(SEEDS_FILE.read_text(encoding="utf-8")).get(self.breaks, 0)

    def candidates(self) -> list[int]:
        """Return the seeds of a search: the noted one, and then the same ones whichever that is."""
        return list(dict.fromkeys([self.noted, *range(PATIENCE * self.seeds)]))

    def run(self, seed: int, *, ticks: int) -> Result:
        """Run a seed with the settings of this mutation."""
        return run_seed(seed, ticks=ticks, overrides={**BASIC, **self.overrides}, kind=self.kind)

    @contextmanager
    def active(self) -> Iterator[None]:
        """Put the error into the code for a while."""
        replacements = self.replacements()
        originals = [_replace(*each) for each in replacements]
        try:
            yield
        finally:
            for (owner, name, _), original in zip(replacements, originals, strict=True):
                _replace(owner, name, original)

    def hunt(self, *, ticks: int) -> Result | None:
        """Run seeds until one fails, and return its result. None: no seed fails."""
        noted, *others = self.candidates()
        if result := next(self.found([noted], ticks=ticks), None):
            return result
        faulthandler.cancel_dump_traceback_later()  # A long search is not hung: it has its bound.
        return next(self.found(others, ticks=ticks), None)

    def found(self, seeds: Iterable[int], *, ticks: int) -> Iterator[Result]:
        """Run these seeds with the error, and yield those that fail."""
        with self.active():
            for seed in seeds:
                result = self.run(seed, ticks=ticks)
                if result.failure and re.search(self.shows, result.failure):
                    yield result


def _replace(owner: Any, name: Any, value: Any) -> Any:
    """Set the new value and return the old one."""
    if isinstance(owner, dict):
        original, owner[name] = owner[name], value
    else:
        original = owner.__code__ if name == "__code__" else vars(owner)[name]
        setattr(owner, name, value)
    return original


# -- Elections ---------------------------------------------------------------------------------------


def _vote_not_persisted() -> Sequence[Replacement]:
    def hard_state(self: MemoryLog) -> HardState:
        head = self._head
        return HardState(head.term, 0, head.commit)

    return [(MemoryLog, "hard_state", hard_state)]


def _promises_before_the_disk() -> Sequence[Replacement]:
    def take_output(self: Replica) -> Output:
        output = original(self)
        if output.write is not None:
            term = self._core.term
            output.messages += [each for each in output.write.messages if each[1].term == term]
        return output

    original = Replica.take_output
    return [(Replica, "take_output", take_output)]


def _length_before_term() -> Sequence[Replacement]:
    def is_up_to_date(self: RaftLog, last_index: Index, last_term: int) -> bool:
        return (last_index, last_term) >= (self.last_index, self.last_term)

    return [(RaftLog, "is_up_to_date", is_up_to_date)]


def _two_votes_per_term() -> Sequence[Replacement]:
    def on_vote_request(state: RaftState, request: VoteRequest) -> None:
        if state.role is not Role.LEADER:
            state.vote = 0
        original(state, request)

    original = election.on_vote_request
    return [(election, "on_vote_request", on_vote_request), (node._STEPS, VoteRequest, on_vote_request)]


def _half_is_a_majority() -> Sequence[Replacement]:
    def has_quorum(self: Quorum, ids: Sequence[NodeId]) -> bool:
        return all(2 * sum([voter in ids for voter in group]) >= len(group) for group in self._groups)

    return [(Quorum, "has_quorum", has_quorum)]


def _promises_forgotten() -> Sequence[Replacement]:
    def hard_state(self: MemoryLog) -> HardState:
        return self._head._replace(promise_ms=0).hard_state()

    return [(MemoryLog, "hard_state", hard_state)]


def _bound_by_own_configuration() -> Sequence[Replacement]:
    def tick(state: RaftState) -> None:
        if state.bound_by_earlier_process:
            state.promise_ms = state.config.election_timeout_ms
        original(state)

    original = election.tick
    return [(election, "tick", tick)]


def _wiped_node_votes() -> Sequence[Replacement]:
    def check_peer(*_: object) -> None:
        return None

    def receive(self: Replica, sender: NodeId, incarnation: int, message: Any) -> None:
        configuration = self._core.configuration
        member = configuration.member(sender) if configuration is not None else None
        original(self, sender, member.incarnation if member is not None else incarnation, message)

    original = Replica.receive
    return [
        (replica_membership, "check_peer", check_peer),
        (Replica, "receive", receive),
    ]


def _older_copy_takes_part() -> Sequence[Replacement]:
    def is_older_copy(nonce: int, newest: int) -> bool:
        return False

    return [(bootstrap, "is_older_copy", is_older_copy)]


def _removed_by_another_cluster() -> Sequence[Replacement]:
    def check_peer(
        configurations: ConfigurationHistory,
        listed: Any,
        founders: Any,
        invited: Any,
        peer: PeerIdentity,
        *more: Any,
    ) -> Objection | None:
        committed = configurations.committed
        if committed is not None and peer.node_id in committed.removed_ids:
            return Objection("removed", removed=True)
        return original(configurations, listed, founders, invited, peer, *more)

    original = bootstrap.check_peer
    return [(replica_membership, "check_peer", check_peer)]


# -- The log -------------------------------------------------------------------------------------------


def _commit_by_older_term() -> Sequence[Replacement]:
    def advance_commit(state: RaftState) -> None:
        match = {peer_id: peer.match_index for peer_id, peer in state.peers.items()}
        match[state.node_id] = state.log.stable_index
        state.commit_to(state.quorum.committed_index(match))

    return [(leader, "advance_commit", advance_commit)]


def _commit_counts_own_unwritten() -> Sequence[Replacement]:
    def advance_commit(state: RaftState) -> None:
        match = {peer_id: peer.match_index for peer_id, peer in state.peers.items()}
        match[state.node_id] = state.log.last_index
        index = state.quorum.committed_index(match)
        if index > state.log.commit_index and state.log.term(index) == state.term:
            state.commit_to(index)

    return [(leader, "advance_commit", advance_commit)]


def _upper_middle_is_committed() -> Sequence[Replacement]:
    def committed_index(self: Quorum, match: dict[NodeId, Index]) -> Index:
        numbers = sorted([match.get(voter, 0) for voter in self.voters])
        return numbers[len(numbers) // 2]

    return [(Quorum, "committed_index", committed_index)]


def _stale_tail_is_committed() -> Sequence[Replacement]:
    def on_append(state: RaftState, request: AppendRequest) -> None:
        original(state, request)
        state.commit_to(min(request.commit_index, state.log.last_index))

    original = follower.on_append
    return [(follower, "on_append", on_append), (node._STEPS, AppendRequest, on_append)]


def _stale_tail_is_confirmed() -> Sequence[Replacement]:
    def accept(self: RaftState, match_index: Index) -> None:
        original(self, self.log.last_index)

    original = RaftState.accept
    return [(RaftState, "accept", accept)]


def _cut_without_conflict() -> Sequence[Replacement]:
    def splice(self: RaftLog, entries: list[Entry]) -> tuple[Index, int]:
        if self.commit_index < entries[-1].index < self.last_index:
            self._truncate(entries[-1].index + 1)
        return original(self, entries)

    original = RaftLog.splice
    return [(RaftLog, "splice", splice)]


def _log_not_compared() -> Sequence[Replacement]:
    def matches(self: RaftLog, index: Index, term: int) -> bool:
        return index <= self.last_index

    return [(RaftLog, "matches", matches)]


def _acknowledged_though_replaced() -> Sequence[Replacement]:
    def write_done(self: RaftLog) -> None:
        self._write_high = self.last_index
        original(self)

    original = RaftLog.write_done
    return [(RaftLog, "write_done", write_done)]


def _applied_before_durable() -> Sequence[Replacement]:
    def take_committed(self: RaftLog, bytes_max: int) -> list[Entry]:
        if self.commit_index <= self.handed_index:
            return []
        entries = self.entries(self.handed_index + 1, self.commit_index + 1, bytes_max)
        self.handed_index += len(entries)
        return entries

    return [(RaftLog, "take_committed", take_committed)]


def _lost_append_is_lost() -> Sequence[Replacement]:
    def answered_heartbeat(self: Progress, tick: int, timeout_ticks: int) -> None:
        return

    return [(Progress, "answered_heartbeat", answered_heartbeat)]


def _time_jumps() -> Sequence[Replacement]:
    def lead(self: LogClock, last_time_ms: int, last_term: int) -> bytes:
        self._time_ms = max(float(last_time_ms), float(self.wall_ms))
        self.leading = True
        return b""

    return [(LogClock, "lead", lead)]


def _offset_stays() -> Sequence[Replacement]:
    return [(LogClock, "error_ms", property(lambda _: 0))]


def _time_of_voters_not_heard() -> Sequence[Replacement]:
    def learn(self: LogClock, known: HeardTime) -> None:
        return

    return [(LogClock, "learn", learn)]


def _time_is_wall_clock() -> Sequence[Replacement]:
    def append(state: RaftState, payload: bytes) -> Index:
        index = state.log.last_index + 1
        state.append(Entry(index, state.term, state.clock.wall_ms, KIND_NORMAL, payload))
        return index

    return [(leader, "append", append)]


# -- Reads ---------------------------------------------------------------------------------------------


def _reads_before_own_term() -> Sequence[Replacement]:
    def is_proven(state: RaftState) -> bool:
        return True

    return [(leader, "_is_proven", is_proven)]


def _asker_is_a_majority() -> Sequence[Replacement]:
    def on_read_index_request(state: RaftState, request: ReadIndexRequest) -> None:
        if state.role is Role.LEADER and leader._is_proven(state):
            leader._let_read(state, request.sender, request.token, state.log.commit_index)
        else:
            original(state, request)

    original = leader.on_read_index_request
    return [(node._STEPS, ReadIndexRequest, on_read_index_request)]


def _read_joins_older_round() -> Sequence[Replacement]:
    def add(self: ReadIndex, asker: NodeId, token: object) -> None:
        if self._under_way:
            self._under_way[0][2].append((asker, token))
        else:
            original(self, asker, token)

    original = ReadIndex.add
    return [(ReadIndex, "add", add)]


def _read_without_a_round() -> Sequence[Replacement]:
    def begin_round(self: ReadIndex, commit_index: Index | None) -> int:
        number = original(self, commit_index)
        if self._under_way:
            self._under_way[-1] = (0, *self._under_way[-1][1:])
        return number

    original = ReadIndex.begin_round
    return [(ReadIndex, "begin_round", begin_round)]


def _stale_reads_of_any_age() -> Sequence[Replacement]:
    def take_stale(self: ReadBarrier, now_ms: float) -> list[Bundle]:
        self.fresh_ms = now_ms
        return original(self, now_ms)

    original = ReadBarrier.take_stale
    return [(ReadBarrier, "take_stale", take_stale)]


def _age_from_the_answer() -> Sequence[Replacement]:
    def confirmed(self: ReadBarrier, number: int, index: Index, now_ms: float) -> float | None:
        for request in self._asked:
            request.asked_ms = now_ms
        return original(self, number, index, now_ms)

    original = ReadBarrier.confirmed
    return [(ReadBarrier, "confirmed", confirmed)]


def _lease_from_the_echo() -> Sequence[Replacement]:
    def confirm_reads(state: RaftState) -> None:
        state.lease._sent = deque((number, state.clock.monotonic_ms) for number, _ in state.lease._sent)
        original(state)

    original = leader._confirm_reads
    return [(leader, "_confirm_reads", confirm_reads)]


def _reset_ends_a_promise() -> Sequence[Replacement]:
    def peer_gone(state: RaftState, peer: NodeId) -> None:
        if state.leader == peer:
            state.bound_until_ms = 0.0
        original(state, peer)

    original = election.peer_gone
    return [(election, "peer_gone", peer_gone)]


def _handover_keeps_the_lease() -> Sequence[Replacement]:
    def begin(state: RaftState, to: NodeId) -> None:
        original(state, to)
        state.lease_void_term = 0

    original = transfer.begin
    return [(transfer, "begin", begin)]


def _read_before_applied() -> Sequence[Replacement]:
    def due(self: ReadBarrier, applied_index: Index, now_ms: float) -> list[Bundle]:
        return original(self, 1 << 60, now_ms)

    original = ReadBarrier.due
    return [(ReadBarrier, "due", due)]


def _reads_expire_by_own_clock() -> Sequence[Replacement]:
    def read(self: KeyspaceMachine, commands: Any, log_time_ms: int, now_ms: int) -> Any:
        return original(self, commands, now_ms, now_ms)

    original = KeyspaceMachine.read
    return [(KeyspaceMachine, "read", read)]


# -- Batches and sessions ------------------------------------------------------------------------------


def _sequence_not_checked() -> Sequence[Replacement]:
    def is_next(self: SessionTable, number: Index, sequence: int) -> bool:
        return number in self._by_number

    return [(SessionTable, "is_next", is_next)]


def _gap_accepted() -> Sequence[Replacement]:
    def is_next(self: SessionTable, number: Index, sequence: int) -> bool:
        session = self._by_number.get(number)
        return session is not None and sequence > session.sequence

    return [(SessionTable, "is_next", is_next)]


def _sessions_lost_at_restart() -> Sequence[Replacement]:
    def decode(cls: type[SessionTable], data: bytes) -> SessionTable:
        return cls()

    return [(SessionTable, "decode", classmethod(decode))]


def _results_from_local_copy() -> Sequence[Replacement]:
    def applied(self: Proposer, sequence: int, now_ms: float) -> Batch:
        batch = original(self, sequence, now_ms)
        local.append(batch.writes())
        return batch

    def apply(self: KeyspaceMachine, batch: CommittedBatch) -> Any:
        if local:
            batch.commands, batch.databases = local.pop()
        return original_apply(self, batch)

    local: list[tuple[list[list[bytes]], list[int]]] = []
    original, original_apply = Proposer.applied, KeyspaceMachine.apply
    return [(Proposer, "applied", applied), (KeyspaceMachine, "apply", apply)]


def _unknown_called_refused() -> Sequence[Replacement]:
    def refuse(self: Proposer, batch: Batch, reason: Refusal) -> list[Any]:
        return original(self, batch, Refusal.NO_LEADER)

    original = Proposer._refuse
    return [(Proposer, "_refuse", refuse)]


def _never_sent_again() -> Sequence[Replacement]:
    def flush(self: Proposer, leader_id: NodeId, term: int, now_ms: float) -> None:
        if leader_id and self._target[0]:
            self._target = (leader_id, term)
        original(self, leader_id, term, now_ms)

    def nothing(self: Proposer, *_: object, **_options: object) -> None:
        return

    original = Proposer.flush
    return [(Proposer, "flush", flush), (Proposer, "refused", nothing), (Proposer, "link_restored", nothing)]


def _replies_change_places() -> Sequence[Replacement]:
    def answers(self: Batch, replies: Sequence[Any], index: int) -> list[Any]:
        if len(self.bundles) > 1 and len({bundle.count for bundle in self.bundles}) == 1:
            self.bundles.reverse()
        return original(self, replies, index)

    original = Batch.answers
    return [(Batch, "answers", answers)]


def _state_and_index_in_two_writes() -> Sequence[Replacement]:
    def commit(self: KeyspaceMachine, meta: dict[bytes, bytes]) -> list[Any]:
        return [*original(self, {}), *original(self, meta)]

    original = KeyspaceMachine.commit
    return [(KeyspaceMachine, "commit", commit)]


def _effects_without_answers_are_dropped() -> Sequence[Replacement]:
    def finish_turn(self: Replica) -> Applied:
        outcome = original(self)
        if not outcome.answers:
            outcome.effects = ()
        return outcome

    original = Replica.finish_turn
    return [(Replica, "finish_turn", finish_turn)]


def _revision_without_the_place() -> Sequence[Replacement]:
    def run_writes(self: Executor, batch: Any, revision: int, start: int, end: int, replies: Any) -> int:
        for place in range(start, end):
            if original(self, batch, revision - place, place, place + 1, replies) == place:
                return place
        return end

    original = Executor._run_writes
    return [(Executor, "_run_writes", run_writes)]


# -- Compaction and snapshots --------------------------------------------------------------------------


def _install_rolls_back() -> Sequence[Replacement]:
    def install_snapshot(state: RaftState, install: InstallSnapshot, **options: bool) -> None:
        log = state.log
        if install.point.index <= log.commit_index and state.role is not Role.LEADER:
            log.commit_index = log.handed_index = log.applied_index = install.point.index - 1
            state.restore(install)
        original(state, install, **options)

    original = follower.install_snapshot
    return [(follower, "install_snapshot", install_snapshot)]


# -- Membership ----------------------------------------------------------------------------------------


def _quorum_of_the_old_alone() -> Sequence[Replacement]:
    def prepare(self: Quorum, configuration: Configuration | None) -> None:
        original(self, configuration)
        if configuration is not None and configuration.old_voters:
            self._groups[:] = [configuration.old_voters]

    original = Quorum.__init__
    return [(Quorum, "__init__", prepare)]


def _no_joint_phase() -> Sequence[Replacement]:
    def joint(
        current: Configuration, voters: tuple[NodeId, ...], leaving: tuple[NodeId, ...]
    ) -> Configuration:
        return membership._settled(original(current, voters, leaving))

    original = membership._joint
    return [(membership, "_joint", joint)]


def _promotion_too_early() -> Sequence[Replacement]:
    def has_caught_up(state: RaftState, node_id: NodeId) -> bool:
        return True

    return [(membership, "has_caught_up", has_caught_up)]


def _removed_ids_are_forgotten() -> Sequence[Replacement]:
    def retain(self: SessionTable, members: Any) -> None:
        self._members = members

    return [(SessionTable, "retain", retain)]


def _replaced_one_stays() -> Sequence[Replacement]:
    return [(conf_change, "_replaced", lambda *_: [])]


# Leaders are cut off and paused on fast machines, so that two leaders overlap.
_TWO_LEADERS: Final = {
    "nodes": 3,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320),
    "partitions": 3.0,
    "pauses": 3.0,
    "crashes": 0.0,
    "leaders_share": 0.9,
    "drift": 0.05,
    "delay_us": 100,
    "delay_tail": 0.0,
    "write_us": 50,
    "clients": 10,
    "crowd": 0.0,
    "think_ms": 20,
}
# Clients accept older states, and their nodes are cut off or paused.
_STALE: Final = {
    **_TWO_LEADERS,
    "nodes": 5,
    "stale": 0.5,
    "max_stale_ms": 60,
    "delay_us": 30_000,
    "leaders_share": 0.3,
}
# Like `_TWO_LEADERS`, with leases. Firewalls separate leaders from the others, and leadership is transferred.
_LEASES: Final = {
    **_TWO_LEADERS,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320, read_mode="lease"),
    "fences": 3.0,
    "transfers": 3.0,
    "pauses": 1.0,
    "delay_us": 8_000,
    "delay_tail": 0.1,
}
# Nobody hears the leaders, but the leaders still hear the others, with a delay.
_LATE_ECHOES: Final = {
    **_LEASES,
    "readers": 0.6,
    "clients": 20,
    "park_ms": 100,
    "request_timeout_ms": 150,
    "crashes": 0.0,
    "restarts": 0.0,
    "cuts": 2.0,
    "slows": 3.0,
    "partitions": 0.0,
    "pauses": 0.0,
    "fences": 0.0,
    "transfers": 0.0,
    "delay_us": 1_000,
    "delay_tail": 0.0,
    "loss": 0.0,
    "wipes": 0.0,
    "changes": 0.0,
}
# Nothing is slow. Firewalls make leaders look dead, but these leaders still serve their clients.
_FENCED: Final = {**_LEASES, "delay_us": 100, "delay_tail": 0.0, "partitions": 0.0, "fences": 4.0}
# Leaders transfer leadership all the time, and are cut off before they learn that it worked.
_DEAF: Final = {
    **_FENCED,
    "fences": 0.0,
    "pauses": 0.0,
    "partitions": 1.5,
    "kills": 0.0,
    "wipes": 0.0,
    "delay_us": 8_000,
    "transfers": 10.0,
}
# Like `_DEAF`, without leases. One follower of five stays with the old leader and asks it for reads. There
# are no other faults, because the new leader needs all three remaining nodes.
_DEAF_WITH_ANOTHER: Final = {
    **_DEAF,
    "nodes": 5,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320),
    **dict.fromkeys(("partitions", "cuts", "slows", "resets", "loss", "restarts", "changes", "stale"), 0.0),
    **dict.fromkeys(("storage_crashes", "failed_syncs", "slow_writes", "delay_tail"), 0.0),
    "cut_handovers": 1.0,
    "delay_us": 1_000,
    "park_ms": 100,
    "request_timeout_ms": 150,
    "clients": 10,
    "readers": 0.6,
}
# Leaders crash while their followers are separated.
_SHORT_REIGNS: Final = {
    "nodes": 5,
    "raft": RaftConfig(heartbeat_ms=10, election_timeout_ms=50, append_bytes_max=1, inflight_appends_max=1),
    "partitions": 4.0,
    "crashes": 4.0,
    "down_ms": 100,
    "leaders_share": 0.9,
    "delay_tail": 0.1,
    "in_order": False,
    "clients": 10,
    "think_ms": 20,
}
# Leaders are cut off while many clients write to them. Their long logs then lose against shorter ones.
_LONG_LOSERS: Final = {
    "nodes": 3,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320, batch_commands_max=1),
    "park_ms": 100,
    "request_timeout_ms": 150,
    "partitions": 3.0,
    "pauses": 0.0,
    "crashes": 2.0,
    "down_ms": 1000,
    "leaders_share": 0.9,
    "loss": 0.0,
    "clients": 5,
    "crowd": 1.0,
    "think_ms": 20,
    "bundle_max": 1,
}
# Like `_LONG_LOSERS`, but these leaders return before the others have written as much.
_LONGER_LOSERS: Final = {**_LONG_LOSERS, "partitions": 5.0, "down_ms": 300}
# Nodes that have just restarted become leaders, and their clocks differ a lot.
_RESTARTS: Final = {
    "nodes": 3,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=200),
    "crashes": 4.0,
    "down_ms": 100,
    "leaders_share": 0.5,
    "wall_spread_ms": 3000,
    "loss": 0.0,
    "think_ms": 20,
}
# Between two heartbeats, the clocks of followers run far from the leader's. Clients read all the time.
_DRIFTING: Final = {
    "raft": RaftConfig(heartbeat_ms=100, election_timeout_ms=500),
    "drift": 0.2,
    "delay_us": 100,
    "write_us": 2000,
    "readers": 0.6,
    "think_ms": 5,
    "crashes": 0.0,
    "partitions": 0.0,
    "nodes": 3,
}
# Logs are short, and nodes are away long enough to need a snapshot.
_SNAPSHOTS: Final = {
    "nodes": 3,
    "raft": RaftConfig(
        heartbeat_ms=20, election_timeout_ms=160, compact_entries=5, keep_entries=0, keep_bytes_max=1024
    ),
    "partitions": 3.0,
    "crashes": 3.0,
    "down_ms": 300,
    "changes": 0.0,
    "loss": 0.0,
    "repeat": 0.2,
    "transfer_us": 1_000_000,
    "clients": 10,
    "think_ms": 20,
}
# The voters change all the time.
_CHANGES: Final = {"nodes": 3, "changes": 6.0, "crashes": 1.0, "partitions": 1.0, "wipes": 0.0, "loss": 0.0}
# Disks are lost all the time, and their machines join again.
_REJOINS: Final = {**_CHANGES, "changes": 0.0, "rejoins": 3.0}
# Many small batches are on their way. Some are lost, and some overtake others.
_GAPS: Final = {
    "nodes": 3,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320, batch_commands_max=1),
    "loss": 0.1,
    "in_order": False,
    "clients": 10,
    "think_ms": 20,
}
# Voters restart while another voter believes that the leader is gone. The leader still serves its clients.
_BRIEF_DEATHS: Final = {
    **_FENCED,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=400, read_mode="lease"),
    "fences": 0.0,
    "pauses": 0.0,
    "transfers": 0.0,
    "cuts": 0.0,
    "slows": 0.0,
    "crashes": 0.0,
    "wipes": 0.0,
    "changes": 0.0,
    "loss": 0.0,
    "park_ms": 3000,
    "request_timeout_ms": 3000,
    "restarts": 1.0,
    "restart_after_ms": 600,
    "down_ms": 20,
    "readers": 0.9,
    "clients": 60,
    "think_ms": 2000,
    "bundle_max": 8,
    "stale": 0.0,
}
# Like `_BRIEF_DEATHS`, and each restart may change the settings.
_NEW_SETTINGS: Final = {
    **_BRIEF_DEATHS,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=800, read_mode="lease"),
    "restart_after_ms": 1200,
    "settings": 0.5,
}
# Another cluster with the same name answers at some addresses.
_FOREIGNERS: Final = {"nodes": 3, "foreigners": 0.3, "changes": 0.0, "wipes": 0.0, "loss": 0.0}
# An older copy of a disk is restored.
_COPIES: Final = {"nodes": 3, "copies": 2.0, "wipes": 0.0, "crashes": 2.0, "changes": 0.0, "loss": 0.0}
# Two halves of a cluster both want to lead.
_EVEN: Final = {"nodes": 4, "partitions": 4.0, "crashes": 2.0, "loss": 0.0}
# A disk is lost early, and the other nodes notice their next leader late.
_WIPES: Final = {"nodes": 3, "wipes": 2.0, "crashes": 2.0, "partitions": 2.0}
# Much traffic and no faults, but each message has its own delay.
_OWN_TIME: Final = {
    "nodes": 5,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320),
    "partitions": 0.0,
    "crashes": 0.0,
    "pauses": 0.0,
    "loss": 0.0,
    "repeat": 0.2,
    "delay_us": 1_000,
    "delay_tail": 0.1,
    "in_order": False,
    "clients": 10,
    "crowd": 0.0,
    "think_ms": 20,
}

MUTATIONS: Final = (
    Mutation("votes are not written to disk", 30, _vote_not_persisted),
    Mutation("promises are sent before they are on disk", 30, _promises_before_the_disk),
    Mutation("logs are compared by length, then term", 150, _length_before_term, _LONGER_LOSERS),
    Mutation("a node votes twice in a term", 30, _two_votes_per_term, _EVEN),
    Mutation("half of the voters elect a leader", 30, _half_is_a_majority, _EVEN),
    Mutation("a wiped node votes", 150, _wiped_node_votes, _WIPES),
    Mutation("an older copy of a disk takes part", 60, _older_copy_takes_part, _COPIES),
    Mutation("another cluster removes a node", 30, _removed_by_another_cluster, _FOREIGNERS),
    Mutation("entries of older terms are committed by counting", 30, _commit_by_older_term, _SHORT_REIGNS),
    Mutation("a commit counts entries that the leader has not written", 30, _commit_counts_own_unwritten),
    Mutation("half of the voters commit an entry", 30, _upper_middle_is_committed),
    Mutation(
        "a follower commits old entries at the end of its log",
        150,
        _stale_tail_is_committed,
        _LONG_LOSERS,
    ),
    Mutation(
        "a follower confirms old entries at the end of its log",
        150,
        _stale_tail_is_confirmed,
        _SHORT_REIGNS,
        rare=True,
    ),
    Mutation("a late append removes the entries after it", 30, _cut_without_conflict, _OWN_TIME),
    Mutation("a follower does not compare the base of an append", 30, _log_not_compared),
    Mutation("replaced entries count as written", 30, _acknowledged_though_replaced),
    Mutation("entries are applied before they are on disk", 30, _applied_before_durable),
    Mutation("a lost append is not sent again", 30, _lost_append_is_lost),
    Mutation("the log's time jumps at an election", 30, _time_jumps),
    Mutation(
        "the cluster's time does not follow the wall clocks",
        30,
        _offset_stays,
        {"jumps": 3.0},
        shows="the wall clocks show",
    ),
    Mutation("the log's time is the leader's wall clock", 30, _time_is_wall_clock),
    Mutation(
        "a restarted leader ignores what voters know of the log's time",
        150,
        _time_of_voters_not_heard,
        _RESTARTS,
    ),
    Mutation(
        "reads run before an entry of the leader's term is committed",
        150,
        _reads_before_own_term,
        _SHORT_REIGNS,
    ),
    Mutation(
        "a read joins a round that was sent earlier",
        150,
        _read_joins_older_round,
        _OWN_TIME,
        rare=True,
    ),
    Mutation(
        "reads do not wait for a round",
        10,
        _read_without_a_round,
        _DEAF_WITH_ANOTHER,
        shows="no order explains",
    ),
    Mutation(
        "the leader and the asking node always count as a majority",
        10,
        _asker_is_a_majority,
        _DEAF_WITH_ANOTHER,
        shows="no order explains",
    ),
    Mutation("stale reads may have any age", 150, _stale_reads_of_any_age, _STALE),
    Mutation("the age of a state is counted from the answer", 150, _age_from_the_answer, _STALE),
    Mutation("a lease is counted from the echo", 150, _lease_from_the_echo, _LATE_ECHOES),
    Mutation("a broken link ends a voter's promise", 150, _reset_ends_a_promise, _FENCED),
    Mutation("a promise ends when its process does", 150, _promises_forgotten, _BRIEF_DEATHS),
    Mutation(
        "a promise lasts for the voter's own election timeout",
        150,
        _bound_by_own_configuration,
        _NEW_SETTINGS,
    ),
    Mutation("a lease continues during a handover", 150, _handover_keeps_the_lease, _DEAF),
    Mutation("reads run before their index is applied", 30, _read_before_applied),
    Mutation("reads expire keys with the node's clock", 150, _reads_expire_by_own_clock, _DRIFTING),
    Mutation("the sequence of batches is not checked", 30, _sequence_not_checked),
    Mutation("a gap in the sequence of batches is accepted", 30, _gap_accepted, _GAPS),
    Mutation("sessions are lost at a restart", 30, _sessions_lost_at_restart),
    Mutation("a batch is applied from its local copy", 150, _results_from_local_copy),
    Mutation("an unknown outcome is reported as a refusal", 150, _unknown_called_refused),
    Mutation("batches are not sent again to a new leader", 150, _never_sent_again),
    Mutation("two clients get each other's replies", 30, _replies_change_places),
    Mutation("a revision lacks the position in the entry", 30, _revision_without_the_place),
    Mutation("an installed snapshot rolls the state back", 150, _install_rolls_back, _SNAPSHOTS),
    Mutation("only the old voters decide in a joint configuration", 60, _quorum_of_the_old_alone, _CHANGES),
    Mutation("voters change without a joint configuration", 30, _no_joint_phase, _CHANGES),
    Mutation("a learner gets a vote before it has caught up", 30, _promotion_too_early, _CHANGES),
    Mutation("a rejoined node leaves the lost one in the configuration", 30, _replaced_one_stays, _REJOINS),
    Mutation("sessions of removed nodes stay", 60, _removed_ids_are_forgotten, _CHANGES),
    Mutation("a node drops effects when it has no answers", 30, _effects_without_answers_are_dropped),
    Mutation("state and applied index are written separately", 150, _state_and_index_in_two_writes),
)
