"""The properties that must always hold. Each class checks one property and states it in its docstring.

The simulator tells the checkers what happens, and they assert. They keep their own records. They never trust
what a node reports about itself, only what it does: what it writes to disk, sends, applies and answers.
"""

from bisect import bisect
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import msgpack

from respraft.compat import LIVE_LEVEL_MIN
from respraft.keyspace.indexes import Definition
from respraft.keyspace.rows.ordered_map import end_of
from respraft.keyspace.rows.record import (
    DATABASES,
    ELEMENTS,
    ORDERS,
    RECORDS,
    VALUES,
    decode_record,
    prefix_of,
)
from respraft.raft.clock import ECHO_MS_MAX, SMALL_CORRECTION_MAX, TOLERANCE_MS
from respraft.raft.configuration import ChangeId, Configuration
from respraft.raft.message import (
    KIND_CONFIGURATION,
    KIND_NORMAL,
    NOBODY,
    AppendRequest,
    AppendResponse,
    Entry,
    HardState,
    HeartbeatRequest,
    Index,
    NodeId,
    Term,
    VoteRequest,
    VoteResponse,
)
from respraft.raft.ready import LogWrite, Role
from respraft.replica.compaction import ENTRY_BYTES
from respraft.replica.membership.conf_change import Action, AddMember, DemoteMember, PromoteMember, SetMembers
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.replica.payload import (
    KIND_LEVEL,
    KIND_LONG,
    KIND_OPEN,
    KIND_VERDICT,
    has_commands,
    kind_of,
    parse_commands,
    parse_header,
    size_of,
)
from respraft.replica.status import ReplicaMessage
from tests.simulation.client import STRINGS_DATABASES, Outcome, SentBundle
from tests.simulation.linearizability import NEVER, Operation, Verdict, check, shortest_violation
from tests.simulation.model import Reply
from tests.simulation.node import SimulatedNode

LEADERS_MESSAGES: Final = (AppendRequest, HeartbeatRequest)
"""Only a leader sends these messages."""

DiskId = tuple[NodeId, int]
"""Node and incarnation. A disk that was emptied counts as another disk."""


class ElectionSafety:
    """At most one leader is elected in any term (Raft paper, figure 3)."""

    def __init__(self) -> None:
        self.leader_by_term: dict[Term, NodeId] = {}

    def observe(self, node_id: NodeId, term: Term) -> None:
        """A node leads `term`, or sends a leader's message in it."""
        known = self.leader_by_term.setdefault(term, node_id)
        assert known == node_id, f"term {term}: n{known} and n{node_id} both lead"


class LogMatching:
    """Entries with the same index and term are equal, and so is everything before them.

    Raft paper, figure 3.
    """

    def __init__(self) -> None:
        # The entry, the term of the entry before it, and the disks that have had it.
        self._known: dict[tuple[Index, Term], tuple[Entry, Term, list[DiskId]]] = {}

    def written(self, disk: DiskId, entries: Sequence[Entry], term_before: Term) -> None:
        """A node writes these entries after an entry of `term_before`."""
        for entry in entries:
            first: tuple[Entry, Term, list[DiskId]] = (entry, term_before, [])
            known, known_before, disks = self._known.setdefault((entry.index, entry.term), first)
            same = known == entry and known_before == term_before
            assert same, (
                f"entry {entry.index} of term {entry.term}, or the entry before it, differs between nodes"
            )
            if disk not in disks:
                disks.append(disk)
            term_before = entry.term

    def lost(self, disk: DiskId) -> None:
        """Forget the entries that only this disk had, because it is lost.

        Its node may have founded the cluster alone.
        """
        for place, (_, _, disks) in list(self._known.items()):
            if disk in disks:
                disks.remove(disk)
                if not disks:
                    del self._known[place]


class StateMachineSafety:
    """No two nodes apply different entries at the same index (Raft paper, figure 3)."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []

    def applied(self, node_id: NodeId, entries: Sequence[Entry]) -> list[Entry]:
        """A node is about to apply these entries. Return those that no node has applied before."""
        news: list[Entry] = []
        for entry in entries:
            if entry.index <= len(self.entries):
                known = self.entries[entry.index - 1]
                assert known == entry, (
                    f"n{node_id} applies an entry {entry.index} that differs from the other nodes' entry"
                )
            else:
                assert entry.index == len(self.entries) + 1, (
                    f"n{node_id} applies entry {entry.index} after a gap"
                )
                self.entries.append(entry)
                news.append(entry)
        return news


class TransfersCanBeFollowed:
    """While a leader sends a snapshot, it keeps the entries that the peer needs next, up to a size limit.

    The checker does not know exactly what a node may remove at this limit. So it only checks runs that stay
    below the limit, and nodes whose disk was never full.
    """

    def __init__(self, committed: Sequence[Entry], keep_bytes_max: int) -> None:
        """`committed` is the committed log. It grows during the run."""
        self._committed = committed
        self._keep_bytes_max = keep_bytes_max if keep_bytes_max > 0 else float("inf")
        self._counted = self._bytes = 0

    def cut(self, node: SimulatedNode, first_index: Index) -> None:
        """A node is about to remove the entries below `first_index`."""
        for entry in self._committed[self._counted :]:
            self._bytes += size_of(entry.payload) + ENTRY_BYTES
        self._counted = len(self._committed)
        for peer, index in node.states_thread.brought.items():
            assert first_index <= index + 1 or self._bytes >= self._keep_bytes_max or node.space.was_full, (
                f"n{node.id} removes entries below {first_index}, but n{peer} gets a snapshot up to {index}"
            )


class LeaderCompleteness:
    """A leader's log has every entry that was committed in an earlier term (Raft paper, figure 3)."""

    def __init__(self) -> None:
        self._committed: list[tuple[Entry, Term]] = []  # Each with the term in which its commit became known.

    def committed(self, entries: Iterable[Entry], term: Term) -> None:
        """A node in `term` reports that these entries are committed."""
        self._committed += [(entry, term) for entry in entries]

    def leads(self, node: SimulatedNode) -> None:
        """A node has become leader. Other nodes may already be in a newer term."""
        log, own_term = node.core.log, node.core.term
        earlier = [entry for entry, term in self._committed[-50:] if term < own_term]
        for entry in earlier:
            if entry.index < log.base.index:
                continue  # The state contains it.
            there = entry.index <= log.last_index and log.term(entry.index) == entry.term
            assert there, f"n{node.id} leads term {own_term}, but lacks the committed entry {entry.index}"


class SameState:
    """Nodes that have applied the same entries have the same state, byte for byte."""

    def __init__(self) -> None:
        self._digest_at: dict[Index, tuple[bytes, NodeId]] = {}

    def observe(self, node_id: NodeId, index: Index, digest: bytes) -> None:
        """`digest` is a node's state after entry `index`."""
        known, other = self._digest_at.setdefault(index, (digest, node_id))
        assert known == digest, f"n{node_id} and n{other} have different states after entry {index}"


class SameFingerprints:
    """Nodes have the same fingerprint after the same entry, so no healthy node would give up its state."""

    def __init__(self) -> None:
        self._known: dict[Index, tuple[tuple[Index, int], NodeId]] = {}

    def applied(self, node: SimulatedNode, index: Index) -> None:
        """A node has applied the entries up to `index`."""
        own = node.replica.fingerprints.since, node.replica.fingerprints.value
        known, other = self._known.setdefault(index, (own, node.id))
        assert own == known, f"n{node.id} and n{other} have different fingerprints after entry {index}"


class Durability:
    """Committed entries are on disk on a majority, and a node applies only what is on its own disk.

    A joint configuration needs a majority of both sets of voters. Entries that a disk no longer has in its
    log, but in its state, count as being on disk.
    """

    def __init__(self, committed: Sequence[Entry]) -> None:
        """`committed` is the committed log. It grows during the run."""
        self._committed = committed
        self._bases: dict[DiskId, Index] = {}  # The last index that each disk has removed from its log.
        # Terms of the entries after the base. Those of lost disks stay.
        self._terms: dict[DiskId, list[Term]] = {}
        self.commit_index: Index = 0

    def booted(self, node: SimulatedNode) -> None:
        """A new life starts with the log on its disk."""
        log, disk = node.log, (node.id, node.incarnation)
        low, high = log.first_index(), log.last_index() + 1
        self._bases[disk] = low - 1
        self._terms[disk] = [entry.term for entry in log.entries(low, high, 1 << 40)] if low < high else []

    def written(self, node: SimulatedNode, write: LogWrite) -> None:
        """A write is durable."""
        disk = (node.id, node.incarnation)
        terms = self._terms[disk]
        if write.snapshot is not None and not write.keeps_log:
            point = write.snapshot.point
            # The node may have confirmed entries after this point (Raft paper, section 7).
            assert self._term_at(disk, point.index) != point.term, (
                f"n{node.id} replaces its log by a snapshot that ends at {point.index}, but it has this entry"
            )
            self._bases[disk] = point.index
            terms.clear()
        if write.entries:
            del terms[write.entries[0].index - 1 - self._bases[disk] :]
            terms += [entry.term for entry in write.entries]
        if write.first_index:
            del terms[: write.first_index - 1 - self._bases[disk]]
            self._bases[disk] = write.first_index - 1

    def committed(self, node: SimulatedNode, index: Index, configuration: Configuration) -> None:
        """A node is the first to report that everything up to `index` is committed.

        Args:
            node: The node.
            index: The last committed entry.
            configuration: The newest configuration in the node's log.
        """
        term = node.core.log.term(index)
        incarnations = {member.id: member.incarnation for member in configuration.members}
        halves = [[member.id for member in configuration.members if member.voter]]
        if configuration.old_voters:
            halves.append(list(configuration.old_voters))
        for voters in halves:
            disks = [(voter, incarnations[voter]) for voter in voters]
            holders = [disk for disk in disks if self._term_at(disk, index) == term]
            assert 2 * len(holders) > len(disks), (
                f"n{node.id} reports that entry {index} of term {term} is committed, "
                f"but only {holders} of {disks} have it"
            )
        self.commit_index = index

    def promoted(self, configuration: Configuration) -> None:
        """A leader gives these voters their votes. A new voter must have received entries before."""
        for member in configuration.members:
            if configuration.old_voters and member.voter and member.id not in configuration.old_voters:
                disk = (member.id, member.incarnation)
                has = self._bases.get(disk, 0) + len(self._terms.get(disk, []))
                assert has, f"n{member.id} gets a vote with an empty log"

    def applied(self, node: SimulatedNode, entries: Sequence[Entry]) -> None:
        """A node is about to apply these entries."""
        for entry in entries:
            there = self._term_at((node.id, node.incarnation), entry.index) == entry.term
            assert there, f"n{node.id} applies entry {entry.index}, which is not on its own disk"

    def _term_at(self, disk: DiskId, index: Index) -> Term:
        base, terms = self._bases.get(disk, 0), self._terms.get(disk, [])
        if index <= base:
            return self._committed[index - 1].term
        return terms[index - 1 - base] if index - base <= len(terms) else 0


class Configurations:
    """Finds the configuration that counts for a node: the newest one in its log, committed or not.

    It uses the entries that the nodes write, not what the nodes believe.
    """

    def __init__(self, committed: Sequence[Entry]) -> None:
        """`committed` is the committed log. It grows during the run."""
        self._committed = committed
        self._known: dict[tuple[Index, Term], Configuration] = {}

    def appended(self, entry: Entry) -> None:
        """A leader or a founder has created this entry.

        A founder that lost its disk may found the cluster again.
        """
        if entry.kind == KIND_CONFIGURATION:
            self._known[entry.index, entry.term] = Configuration.decode(entry.payload)

    def of(self, node: SimulatedNode) -> Configuration:
        """Return the configuration that counts for a node's new commit index.

        A follower is the first to commit only what its leader has vouched for. A change that the leader has
        begun since then does not count: it needs a quorum of the old voters, too.
        """
        log = node.core.log
        last_index = log.last_index if node.core.role is Role.LEADER else log.commit_index
        for index, term in sorted(self._known, reverse=True):
            if index > last_index:
                continue
            if (log.term(index) if index >= log.base.index else self._committed[index - 1].term) == term:
                return self._known[index, term]
        raise AssertionError(f"n{node.id} commits without a configuration")


class ChangesHappenOnce:
    """A requested change of the members happens at most once, and never after a refusal."""

    def __init__(self) -> None:
        self._begun: list[ChangeId] = []
        self._refused: set[ChangeId] = set()

    def committed(self, configuration: Configuration) -> None:
        """The next configuration is committed."""
        if not configuration.changes:
            return
        newest = configuration.changes[-1].id
        if self._begun and self._begun[-1] == newest:
            return  # Another step of the same change.
        assert newest not in self._begun, f"change {newest} happened twice"
        assert newest not in self._refused, f"change {newest} was refused, but it happened"
        self._begun.append(newest)

    def answered(self, change_id: ChangeId, done: ChangeDone) -> None:
        """An operator has received an answer."""
        if done.code and done.code != "ChangeWithdrawn":
            assert change_id not in self._begun, (
                f"change {change_id} has happened, but the answer is a refusal"
            )
            self._refused.add(change_id)


class RolesAreAskedFor:
    """No member gains or loses its vote unless a request says so. A replacement has the old member's role."""

    def __init__(self) -> None:
        self.asked: dict[ChangeId, Action] = {}
        self.counts: Counter[str] = Counter()
        self._votes: dict[NodeId, bool] = {}  # When the change under way is complete.
        self._settled: dict[NodeId, bool] = {}

    def committed(self, configuration: Configuration, leader: NodeId) -> None:
        """The next configuration is committed."""
        planned = configuration.planned_voters
        before, self._votes = (
            self._votes,
            {
                each.id: each.id in planned if planned else each.voter
                for each in configuration.members
                if each.id not in configuration.leaving
            },
        )
        settled = self._settled
        if configuration.settled:
            self._settled = self._votes
        action = self.asked.get(configuration.changes[-1].id) if configuration.changes else None
        for node_id, votes in self._votes.items() if action is not None else ():
            if before.get(node_id) == votes:
                continue
            if node_id not in before and isinstance(action, AddMember) and action.replaces in settled:
                wanted = settled[action.replaces]
                self.counts["replaced voters" if wanted else "replaced learners"] += 1
            elif configuration.changes[-2:-1] and configuration.changes[-2].withdrawn:
                wanted = _asked_role(action, node_id, settled.get(node_id, False))  # A new one never voted.
            else:
                wanted = _asked_role(action, node_id, before.get(node_id))
            assert votes == wanted, f"n{node_id} {'gains' if votes else 'loses'} a vote unasked, by {action}"
            if node_id in before:
                self.counts["promotions" if votes else "demotions"] += 1
                self.counts["demotions of the leader"] += node_id == leader and not votes


def _asked_role(action: Action, node_id: NodeId, otherwise: bool | None) -> bool | None:
    match action:
        case PromoteMember(each) | DemoteMember(each) if each == node_id:
            return isinstance(action, PromoteMember)
        case AddMember(member) if member.id == node_id:
            return member.voter
        case SetMembers(members):
            return any(member.id == node_id and member.voter for member in members)
    return otherwise


class JointConsensus:
    """The voters change only through a joint configuration, and ids are never used again."""

    def __init__(self) -> None:
        self._before: Configuration | None = None
        self._removed: set[NodeId] = set()

    def committed(self, configuration: Configuration) -> None:
        """The next configuration is committed."""
        before, self._before = self._before, configuration
        ids = {member.id for member in configuration.members}
        assert not ids & self._removed, f"removed ids {sorted(ids & self._removed)} are members again"
        if before is None:
            return
        self._removed |= {member.id for member in before.members} - ids
        voters_before, voters = (
            [member.id for member in each.members if member.voter] for each in (before, configuration)
        )
        entered = not before.old_voters and list(configuration.old_voters) == voters_before
        left = bool(before.old_voters) and not configuration.old_voters and voters == voters_before
        stayed = voters == voters_before and configuration.old_voters == before.old_voters
        assert entered or left or stayed, (
            f"voters change without a joint configuration, from {before} to {configuration}"
        )


class StateNeverGoesBack:
    """A node's state never goes back during a life. After a crash it contains at least what was flushed."""

    def __init__(self) -> None:
        self._flushed: dict[DiskId, Index] = {}
        self._applied: dict[DiskId, Index] = {}

    def applied(self, disk: DiskId, index: Index) -> None:
        """A node's state now ends at entry `index`."""
        before = self._applied.get(disk, 0)
        assert index >= before, f"the state of n{disk[0]} goes back from entry {before} to {index}"
        self._applied[disk] = index

    def flushed(self, disk: DiskId, index: Index) -> None:
        """Everything up to `index` is now on disk."""
        self._flushed[disk] = max(index, self._flushed.get(disk, 0))

    def booted(self, disk: DiskId, index: Index) -> None:
        """A life starts with a state that ends at entry `index`."""
        before = self._flushed.get(disk, 0)
        assert index >= before, (
            f"n{disk[0]} restarts with a state that ends at {index}, but {before} was flushed"
        )
        self._applied[disk] = index


class CommitByOwnTerm:
    """A node commits by counting only entries of its own term (Raft paper, figure 8)."""

    @staticmethod
    def committed(node: SimulatedNode, index: Index) -> None:
        """A node is the first to report that everything up to `index` is committed."""
        core = node.core
        term = core.log.term(index)
        assert term == core.term, f"n{node.id} commits entry {index} of term {term} in term {core.term}"


class PromisesKept:
    """A restart loses neither term nor vote, and no node votes twice in a term."""

    def __init__(self) -> None:
        self._written: dict[DiskId, HardState] = {}
        self._promised_term: dict[DiskId, Term] = {}
        self._votes: dict[tuple[DiskId, Term], NodeId] = {}

    def written(self, disk: DiskId, hard_state: HardState) -> None:
        """A write is durable."""
        self._written[disk] = hard_state

    def booted(self, disk: DiskId, hard_state: HardState) -> None:
        """A life starts with this hard state."""
        before = self._written.get(disk, HardState())
        promised = max(before.term, self._promised_term.get(disk, 0))
        assert hard_state.term >= promised, (
            f"n{disk[0]} restarts in term {hard_state.term}, but has promised something in term {promised}"
        )
        vote = self._votes.get((disk, hard_state.term), NOBODY)
        assert vote in (NOBODY, hard_state.vote), f"n{disk[0]} forgot its vote of term {hard_state.term}"

    def sent(self, disk: DiskId, message: ReplicaMessage) -> None:
        """A node sends a message that may be a promise."""
        if isinstance(message, VoteRequest):
            self._vote(disk, message.term, disk[0])
        elif isinstance(message, AppendResponse) and not message.reject_index:
            self._promised_term[disk] = max(message.term, self._promised_term.get(disk, 0))

    def voted(self, disk: DiskId, to: NodeId, message: VoteResponse) -> None:
        """A node answers a candidate."""
        if message.granted:
            self._vote(disk, message.term, to)

    def _vote(self, disk: DiskId, term: Term, candidate: NodeId) -> None:
        known = self._votes.setdefault((disk, term), candidate)
        assert known == candidate, f"n{disk[0]} votes for n{known} and n{candidate} in term {term}"
        self._promised_term[disk] = max(term, self._promised_term.get(disk, 0))


class LogTime:
    """The time stamps in the log never decrease, and never advance faster than the leader's clock may."""

    SPEED_MAX = 1.1
    SLACK_MS = 20.0

    def __init__(self, drift: float) -> None:
        """`drift` is the largest error of a node's clock."""
        self._asked_us: dict[Term, int] = {}
        self._vote_ms: dict[Term, float] = {}
        self._drifted_ms: dict[Term, float] = {}
        self._speed_max = self.SPEED_MAX * (1 + drift)
        self._drift = drift + SMALL_CORRECTION_MAX * (1 + drift)
        self._steady: tuple[Entry, int] | None = None  # The last entry that a steady clock has stamped.
        self._born_us: dict[tuple[Index, Term], int] = {}
        self._last_stamps: dict[Term, tuple[int, int]] = {}  # With the time at which each was made.
        self._fresh_terms: set[Term] = set()
        self._known_term: dict[Term, Term] = {}

    def asked(self, term: Term, now_us: int) -> None:
        """A candidate asks for votes."""
        self._asked_us.setdefault(term, now_us)

    def leads(self, term: Term, known_term: Term, now_us: int, unheard_ms: int) -> None:
        """A node leads `term`. It continues the time of `known_term`, the newest that its voters know.

        A vote may wait for the voter's disk, and for a candidate that is paused. What it says about the log's
        time is then this old.

        For `unheard_ms`, the time was counted without the old leader, whose clock may be slow while this one
        is fast. The promise for TTLs allows for that, and `ttls.py` checks it.

        If none of the voters has heard a leader since its start (0), the time begins anew with the voters'
        clocks. Other nodes may follow this new time although no entry of its term is committed. The next
        leader may then go back to the earlier time, if its voters know only that one.
        """
        self._known_term[term] = known_term
        self._vote_ms[term] = (now_us - self._asked_us.get(term, now_us)) / 1000
        self._drifted_ms[term] = 2 * self._drift * unheard_ms
        if not known_term:
            self._fresh_terms.add(term)

    def appended(self, entry: Entry, observed_us: int, *, is_steady: bool = False) -> None:
        """A leader appends an entry. It read its clock at `observed_us`."""
        self._born_us[entry.index, entry.term] = observed_us
        self._last_stamps[entry.term] = entry.time_ms, observed_us
        if is_steady and self._steady is not None and self._steady[0].term == entry.term:
            step_ms, real_ms = entry.time_ms - self._steady[0].time_ms, (observed_us - self._steady[1]) / 1000
            is_real = abs(step_ms - real_ms) <= real_ms * self._drift + self.SLACK_MS
            assert is_real, f"time advances by {step_ms} ms in {real_ms:.0f} ms, at entry {entry.index}"
        self._steady = (entry, observed_us) if is_steady else None

    def follows(self, voters: Sequence[SimulatedNode], configured: int) -> None:
        """By now, the cluster's Unix time must be near the wall clocks of a majority.

        `configured` is the number of voters with those that are gone for good, who count for a majority too.
        """
        walls = sorted(node.clock.wall_ms() for node in voters)
        majority = min(configured // 2 + 1, len(walls))
        near_ms = TOLERANCE_MS + ECHO_MS_MAX
        for node in voters:
            unix_ms = node.replica.wall_offset.unix_ms() if node.core.role is Role.LEADER else None
            assert (
                unix_ms is None or walls[-majority] - near_ms <= unix_ms <= walls[majority - 1] + near_ms
            ), f"the time of the cluster is {unix_ms}, and the wall clocks show {walls}"

    def committed(self, before: Entry | None, entry: Entry) -> None:
        """`entry` follows `before` in the committed log."""
        if before is None or not before.time_ms:
            return
        step_ms = entry.time_ms - before.time_ms
        assert step_ms >= 0, f"time goes back by {-step_ms} ms at entry {entry.index}"
        if entry.term != before.term:
            known = self._known_term.get(entry.term, 0)
            oldest = min(before.term, known + 1)
            if any(oldest <= term <= entry.term for term in self._fresh_terms):
                return
        born_us, before_us = (self._born_us[each.index, each.term] for each in (entry, before))
        most_ms = (born_us - before_us) / 1000 * self._speed_max + self.SLACK_MS
        if entry.term != before.term:
            # Each election may have set the time back. The new leader may know the time of before.
            elections = range(min(before.term, known) + 1, entry.term + 1)
            most_ms += sum(self._vote_ms.get(term, 0.0) for term in elections)
            most_ms += self._drifted_ms.get(entry.term, 0.0)
            # So may a slow heartbeat. A leader that never heard the later term continues the earlier time,
            # as far as the wall clocks allow. If they are right, `ttls.py` forbids these jumps.
            if known < before.term and known in self._last_stamps:
                stamp_ms, stamped_us = self._last_stamps[known]
                continued_ms = stamp_ms + (born_us - stamped_us) / 1000 * self._speed_max
                most_ms = max(most_ms, continued_ms - before.time_ms)
        assert step_ms <= most_ms, f"time jumps by {step_ms} ms, not {most_ms:.0f}, at entry {entry.index}"


class NothingLost:
    """Every confirmed write is in the committed log."""

    def __init__(self, applied: Mapping[bytes, int]) -> None:
        """`applied` has the values of all committed commands. It grows during the run."""
        self._applied = applied

    def ended(self, bundle: SentBundle) -> None:
        """A client has the final result of its bundle."""
        if bundle.outcome is Outcome.ANSWERED or bundle.reply_lost:
            for operation in bundle.operations:
                lost = len(operation.command) > 2 and operation.command[2] not in self._applied
                assert not lost, f"{operation.command!r} was confirmed, but not applied"


class ExactlyOnce:
    """Every write is applied at most once, however often it was sent. A refused write is never applied."""

    def __init__(self) -> None:
        self._sessions: dict[NodeId, tuple[Index, int, int]] = {}  # Number, nonce, sequence.
        self._nodes: dict[Index, NodeId] = {}  # By session number.
        self._members: set[NodeId] = set()
        self.applied: dict[bytes, int] = {}  # Position in the log, by the value that identifies the command.
        self._refused: set[bytes] = set()
        self._increments: dict[bytes, set[Reply]] = {}  # Replies, by counter.
        self.counts: dict[bytes, int] = {}  # Number of applied increments, by counter.
        self._batches: dict[Index, bytes] = {}  # Those that must run, and that no node has applied yet.
        self._long_index: Index = 0  # A long entry whose verdict has not come. No batch runs until then.

    def committed(self, entry: Entry) -> None:
        """The next entry is committed."""
        if entry.kind != KIND_NORMAL or not entry.payload:
            return
        kind, first, second = parse_header(entry.payload)
        if kind == KIND_OPEN:
            if first in self._members and self._sessions.get(first, (0, 0, 0))[1] != second:
                self._sessions[first] = (entry.index, second, 0)
                self._nodes[entry.index] = first
        elif has_commands(kind):
            number, nonce, sequence = self._sessions.get(self._nodes.get(first, NOBODY), (0, 0, 0))
            if number == first and second == sequence + 1:
                self._sessions[self._nodes[first]] = (number, nonce, second)
                if not self._long_index:
                    self._batches[entry.index] = entry.payload
                    self._long_index = entry.index if kind == KIND_LONG else 0
        elif kind == KIND_VERDICT and first == self._long_index:
            self._long_index = 0

    def executed(self, index: Index, count: int | None) -> None:
        """The first node has applied an entry. If it ends after `count` commands, the others come again."""
        if index in self._batches:
            commands, databases = parse_commands(self._batches.pop(index))
            self._batch(list(commands)[:count], databases)
        else:
            assert not count, f"entry {index} must be skipped, but {count} commands have run"

    def configured(self, configuration: Configuration) -> None:
        """The members change. Later entries of other nodes are not applied."""
        self._members = {member.id for member in configuration.members}
        for node_id in [each for each in self._sessions if each not in self._members]:
            del self._sessions[node_id]

    def ended(self, bundle: SentBundle) -> None:
        """A client has the final result of its bundle."""
        for place, operation in enumerate(bundle.operations):
            name, value = operation.command[0], b"".join(operation.command[2:3])
            if (bundle.outcome is Outcome.REFUSED or place in bundle.unexecuted) and value:
                assert value not in self.applied, f"{operation.command!r} was refused, but applied"
                self._refused.add(value)
            elif bundle.outcome is Outcome.ANSWERED and name == b"INCR":
                replies = self._increments.setdefault(operation.key, set())
                assert operation.reply not in replies, (
                    f"{operation.key!r}: two INCR got the reply {operation.reply!r}"
                )
                replies.add(operation.reply)

    def _batch(self, commands: Sequence[list[bytes]], databases: list[int]) -> None:
        for place, command in enumerate(commands):
            database = databases[place] if databases else 0
            if database not in STRINGS_DATABASES or command[0] in (b"SHORTAGE", b"EVENTS"):  # Nodes repeat.
                continue
            if command[0] == b"INCR":
                key = b"%s@%d" % (command[1], database)
                self.counts[key] = self.counts.get(key, 0) + 1
            elif len(command) > 2:
                value = command[2]
                assert value not in self.applied, f"{command!r} was applied twice"
                self.applied[value] = len(self.applied)
                assert value not in self._refused, f"{command!r} was refused, but applied later"


class StaleReads:
    """A stale read sees everything that clients had been told `max_stale_ms` earlier.

    If it had to wait like a normal read, it sees at least what clients had been told when it was sent.
    """

    def __init__(self, drift: float) -> None:
        self._slowest = 1 - drift  # A node measures the age with its own clock.
        self._told: list[tuple[int, Index]] = []  # Time and index. Both only grow.

    def told(self, now_us: int, index: Index) -> None:
        """A client got an answer from the newest state, which ends at entry `index`."""
        if not self._told or index > self._told[-1][1]:
            self._told.append((now_us, index))

    def answered(self, now_us: int, asked_us: int, index: Index, max_stale_ms: int) -> None:
        """A stale read was answered from a state that ends at entry `index`."""
        oldest_us = min(asked_us, now_us - max_stale_ms * 1000 / self._slowest)
        place = bisect(self._told, oldest_us, key=lambda each: each[0])
        seen = self._told[place - 1][1] if place else 0
        assert index >= seen, (
            f"a stale read saw entry {index}, but {seen} was known {max_stale_ms} ms earlier"
        )


class RevisionsAreUnique:
    """No two strings have the same revision, because each was written by another command."""

    @staticmethod
    def observe(node: SimulatedNode) -> None:
        """Check a node's strings. Commands on other types may write several keys."""
        seen: dict[int, bytes] = {}
        end = prefix_of(RECORDS, STRINGS_DATABASES[-1] + 1)
        for key, stored in node.store.iterate(RECORDS, end):
            revision = decode_record(stored).revision
            other = seen.setdefault(revision, key)
            assert other == key, f"n{node.id}: {other!r} and {key!r} have the same revision {revision:x}"


class ReferencesAreExact:
    """Each large string has a row for its value. Rows of large values and collections belong to a record,
    or to a search index."""

    @staticmethod
    def observe(node: SimulatedNode) -> None:
        """Check a node's whole state after everything was written to the store."""
        node.machine.flush()
        records = ((key[1:2], decode_record(row)) for key, row in node.store.iterate(*_rows(RECORDS)))
        expected = {
            record.reference[:1] + database + record.reference[1:]
            for database, record in records
            if record.reference
        }
        values = set(node.store.keys(*_rows(VALUES)))
        missing = {prefix for prefix in expected if prefix[:1] == VALUES} - values
        assert not missing, f"n{node.id} lacks the value rows {sorted(missing)}"
        prefix_bytes = len(prefix_of(ELEMENTS, 0, 0))
        collections = {
            ELEMENTS + key[1:prefix_bytes]
            for kind in (ELEMENTS, ORDERS)
            for key in node.store.keys(*_rows(kind))
        }
        for database in range(DATABASES):
            catalog = prefix_of(ELEMENTS, database, 0)
            for _, row in node.store.iterate(catalog, end_of(catalog)):
                number = msgpack.decode(row, type=Definition).collection
                expected |= {catalog, prefix_of(ELEMENTS, database, number)}
        left = (values | collections) - expected
        assert not left, f"n{node.id} has rows without a record: {sorted(left)}"


def _rows(kind: bytes) -> tuple[bytes, bytes]:
    """Return the range of the store keys of a kind, in all databases that clients can select."""
    return kind, prefix_of(kind, DATABASES)


class Linearizability:
    """For each key, one order of its operations explains all replies and fits their real times."""

    def __init__(self) -> None:
        self.operations: dict[bytes, list[Operation]] = {}
        self.undecided: list[bytes] = []

    def ended(self, bundle: SentBundle) -> None:
        """A client has the final result of its bundle."""
        if bundle.outcome is Outcome.REFUSED or bundle.stale:
            return
        for operation in bundle.operations:
            if bundle.outcome is Outcome.ANSWERED or operation.command[0] != b"GET":
                self.operations.setdefault(operation.key, []).append(operation)

    def finish(self, log_places: Mapping[bytes, int]) -> None:
        """Check each key. `log_places` gives the position in the log of the command that wrote a value."""
        for key, operations in sorted(self.operations.items()):
            for each in operations:
                if len(each.command) > 2:
                    each.log_place = log_places.get(each.command[2], NEVER)
            verdict = check(operations)
            if verdict is Verdict.UNDECIDED:
                self.undecided.append(key)
            assert verdict is not Verdict.VIOLATED, self._report(key, operations)

    @staticmethod
    def _report(key: bytes, operations: Sequence[Operation]) -> str:
        lines = [
            f"  {each.invoked:6} to {each.returned or '?':>6}: "
            f"{b' '.join(each.command).decode()} -> {each.reply!r}"
            for each in sorted(shortest_violation(operations), key=lambda each: each.invoked)[-30:]
        ]
        return "\n".join([f"no order explains the replies of {key.decode()}:", *lines])


class LiveLevel:
    """No command is proposed or answered below the level that all peers of a node must support.

    A node that supports less stands for an old release, and serves at its own level.
    """

    def __init__(self) -> None:
        self._committed = 1

    def committed(self, entry: Entry) -> None:
        """An entry is committed."""
        if kind_of(entry) == KIND_LEVEL:
            self._committed = max(self._committed, parse_header(entry.payload)[1])

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        """A leader has created an entry. The node that has sent its commands may be ahead of the leader."""
        if has_commands(kind_of(entry)):
            self._check(node, self._committed)

    def serves(self, node: SimulatedNode) -> None:
        """A node answers commands, or sends them to the leader."""
        self._check(node, node.replica.compat.level)

    @staticmethod
    def _check(node: SimulatedNode, level: int) -> None:
        assert level >= min(LIVE_LEVEL_MIN, node.level), f"n{node.id} serves clients at level {level}"


class Unserved(AssertionError):
    """A client of a healthy cluster has no answer."""


class Liveness:
    """After the faults have ended, a leader is elected in bounded time and every client gets an answer."""

    def up(self, nodes: Sequence[SimulatedNode]) -> None:
        """Every node must have restarted by now."""
        down = [node.id for node in nodes if not node.up and not node.gone]
        assert not down, f"nodes are still down: {down}"

    def leader(self, nodes: Sequence[SimulatedNode]) -> None:
        """An election must be over by now."""
        leaders = {node.core.leader for node in nodes}
        assert len(leaders) == 1, f"no common leader: {[(n.id, n.core.role, n.core.leader) for n in nodes]}"
        assert NOBODY not in leaders, "there is no leader"

    def passed_over(self, stalled: SimulatedNode, others: Sequence[SimulatedNode]) -> None:
        """A node whose disk hangs must have given up leadership by now, and all others must know why."""
        assert stalled.core.role is Role.FOLLOWER, f"n{stalled.id} is {stalled.core.role}, but its disk hangs"
        unaware = [node.id for node in others if not node.replica.health.problem_of(stalled.id)]
        assert not unaware, f"nodes {unaware} do not know that the disk of n{stalled.id} hangs"

    def recovered(self, nodes: Sequence[SimulatedNode]) -> None:
        """No node may count as stalled any more."""
        blamed = {each.id for each in nodes for node in nodes if node.replica.health.problem_of(each.id)}
        assert not blamed, f"nodes {blamed} count as stalled, but their disks work"

    def rejoined(self, nodes: Sequence[SimulatedNode]) -> None:
        """Nodes that lost their disk must have rejoined by now."""
        assert not nodes, f"nodes have not rejoined: {[node.id for node in nodes]}"

    def settled(self, configuration: Configuration | None, nodes: Sequence[SimulatedNode]) -> None:
        """A change of the members must be complete by now.

        `configuration` is the last committed one. If the leader's log has a newer one, a change is also in
        progress. It may take long, because its first entry is committed only when the remaining voters have
        it.
        """
        assert configuration is None or configuration.settled, (
            f"a change of the members is not complete: {configuration}"
        )
        leaders = [node for node in nodes if node.core.role is Role.LEADER]
        assert leaders, "there is no leader"
        leader = max(leaders, key=lambda node: node.core.term)
        wanted = leader.core.configuration
        assert wanted == configuration, f"n{leader.id} has not committed a change: {wanted}"

    def answered(self, waiting: Sequence[object]) -> None:
        """Every client must have an answer by now."""
        assert not waiting, f"without an answer: {waiting}"

    def served(self, bundles: Sequence[SentBundle]) -> None:
        """A healthy cluster must answer these bundles."""
        for bundle in bundles:
            if bundle.outcome is not Outcome.ANSWERED:
                raise Unserved(f"n{bundle.node_id}: {bundle.outcome.name} for {bundle}")

    def agreed(self, nodes: Sequence[SimulatedNode]) -> None:
        """All nodes must have applied the same entries by now."""
        indexes = {node.id: node.replica.status().applied_index for node in nodes}
        assert len(set(indexes.values())) == 1, f"nodes have applied different entries: {indexes}"
        self._agreed_on_features(nodes)

    @staticmethod
    def _agreed_on_features(nodes: Sequence[SimulatedNode]) -> None:
        """The feature level must be the highest common one, unless a member was switched off."""
        levels = {node.id: node.replica.status().level for node in nodes}
        assert len(set(levels.values())) == 1, f"nodes have different feature levels: {levels}"
        configuration = nodes[0].core.configuration
        if configuration is not None and configuration.ids() <= levels.keys():
            common = min([node.level for node in nodes])
            assert set(levels.values()) == {common}, f"all support feature level {common}, but use {levels}"
