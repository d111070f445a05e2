"""For whom the log keeps entries that the state on disk already contains, and how many.

    for                                     at most                             unless this is set
    a member that lacks them, even if away  the size of the state               keep_bytes, keep_entries
    a follower that is being sent them      twice that, or `LAG_BYTES_MIN`      keep_bytes_max
    the archive                             the same                            keep_bytes_max
    a member that receives a snapshot       all that is written meanwhile       keep_bytes_max

Beyond the size of the state, a snapshot is cheaper than the log. The disk limits all four (`room_for_log`).
Above its limit, a need counts no more: a member then gets a snapshot, and the archive has a gap.

Every node keeps these entries, because the leader may change. It learns from the `HealthReport` of each
member what that one has. Nothing here affects safety. A wrong judgement costs disk space or a snapshot.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from respraft.config import RaftConfig
from respraft.config.values import AUTOMATIC
from respraft.raft.message import NOBODY, Index, NodeId
from respraft.replica.compaction import MARGIN_BYTES, Compaction
from respraft.replica.message import HealthReport

UNLIMITED: Final = 1 << 60

LAG_BYTES_MIN: Final = 1 << 30
"""A connected follower and the archive may be so far behind, however small the state is."""

SMALL_STATE_BYTES: Final = 32 << 20
"""A snapshot of this size takes about a second."""

NO_ROOM: Final = "the disk has no room for more log. Make room on it"
ABOVE_MAX: Final = "the log has reached raft.keep_bytes_max. Remove or raise that setting"
ABOVE_MARGIN: Final = "raft.keep_bytes or raft.keep_entries limits the log. Remove both settings"
TOO_SLOW: Final = "that node falls further behind. Give it a faster host or link, or write less"
ARCHIVE_BEHIND: Final = "they are more than twice the size of the data. Check backup.directory"
CHEAPER: Final = "a snapshot is smaller than what that node has missed"


class Disk(NamedTuple):
    """The sizes that decide."""

    state_bytes: int = 0
    log_bytes: int = 0
    room_bytes: int = UNLIMITED
    """How large the log may become."""


def room_for_log(log_bytes: int, free_bytes: int, free_bytes_min: int) -> int:
    """Return half of the spare disk space. The rest is for the state, and for the time that freeing takes."""
    return max(MARGIN_BYTES, (log_bytes + free_bytes - free_bytes_min) // 2)


class Loss(NamedTuple):
    """The log no longer has what a member needs."""

    member: NodeId
    """NOBODY: the archive."""
    reason: str
    after_snapshot: bool
    """It has received a snapshot in vain."""


class _Member:
    def __init__(self, has: Index) -> None:
        self.has = has  # The last committed entry that it has. Its reports may lag behind that.
        self.gets: Index = 0  # The snapshot of which it had a part at its last report.
        self.is_linked = False
        self.has_partial = False  # A snapshot of any node is incomplete there.
        self.is_receiving = False  # And it makes progress.
        self.sent: Index = 0  # The snapshot that this node sends it; 0: none.
        self.catch_up_index: Index = 0  # The end of the log when its last snapshot ended,
        self.catch_up_bytes = 0  # and how far behind it was then.
        self.obstacle = ""  # Why this node has given up the entries behind `sent`.


class Retention:
    def __init__(self, config: RaftConfig, base: Index) -> None:
        self.disk = Disk()
        self._config = config
        self._members: dict[NodeId, _Member] = {}
        self._losses: dict[NodeId, Loss] = {}
        self._archive_is_lost = False  # And it has made no progress since.
        self._base = base

    def link_changed(self, peer: NodeId, *, is_up: bool) -> None:
        """Note that a link has come up or has ended."""
        member = self._member(peer)
        member.is_linked = is_up
        member.has_partial = member.is_receiving = False

    def on_report(self, report: HealthReport) -> None:
        """Note what a peer has."""
        member = self._member(report.sender)
        member.is_linked = True
        member.has_partial, member.is_receiving = report.snapshot_index > 0, report.is_receiving
        member.has, member.gets = max(member.has, report.log_index), report.snapshot_index

    def log_replaced(self, base: Index) -> None:
        """Note that this node has installed a snapshot. It was cut off, so its reports may be old."""
        self._base = base
        for member in self._members.values():
            member.has = max(member.has, base)

    def is_receiving(self, peer: NodeId) -> bool:
        """Return whether a peer says that a snapshot is arriving, or is being installed."""
        return peer in self._members and self._members[peer].is_receiving

    def transfer_begun(self, peer: NodeId, index: Index) -> None:
        """Keep the log after `index` for `peer`, which is being sent a snapshot up to there."""
        member = self._member(peer)
        member.sent, member.obstacle = index, ""

    def transfer_ended(self, peer: NodeId) -> None:
        """Note that the transfer to `peer` has ended."""
        self._member(peer).sent = 0

    def obstacle(self, peer: NodeId) -> str:
        """Return why the log was not kept for the last transfer to `peer`, or ""."""
        return self._member(peer).obstacle

    def take_losses(self) -> list[Loss]:
        """Return the members that were given up since the last call."""
        losses, self._losses = list(self._losses.values()), {}
        return losses

    def compactable_index(
        self,
        log: Compaction,
        base: Index,
        index: Index,
        *,
        members: Collection[NodeId],
        followers: Mapping[NodeId, Index],
        archive: Iterable[Index] = (),
        for_absent: bool = True,
    ) -> Index:
        """Return how far the log can be compacted. The caller does that.

        Args:
            log: Knows the sizes of the applied entries.
            base: The last entry that was compacted.
            index: The result if nobody needs anything.
            members: All but this node.
            followers: On the leader: the last entry of each peer that answers and gets entries.
            archive: The last archived entry, if the later ones are needed.
            for_absent: Whether to keep entries for members that this node is not sending anything.
        """
        self._base = base
        self._members = {
            peer: member
            for peer, member in self._members.items()
            if peer in members or member.is_linked or member.sent
        }
        refused: list[tuple[NodeId, Index, str]] = []
        for last in archive:
            self._archive_is_lost &= last <= base
            if not (reason := self._refusal(log, last, self._lag_bytes())):
                index = min(index, last)
            elif not self._archive_is_lost:
                refused.append((NOBODY, last, ARCHIVE_BEHIND if reason == TOO_SLOW else reason))
        for peer in sorted(
            {*members, *followers, *[peer for peer, each in self._members.items() if each.sent]}
        ):
            last, reason = self._need(log, self._member(peer), followers.get(peer), for_absent)
            if reason:
                refused.append((peer, last, reason))
            else:
                index = min(index, last)
        for peer, last, reason in refused:
            if base <= last < index:
                self._lose(peer, last, reason)
        self._base = index = max(base, index)
        return index

    def _need(
        self, log: Compaction, member: _Member, matched: Index | None, for_absent: bool
    ) -> tuple[Index, str]:
        """Return the entry behind which a member needs the log, and the reason against that, or ""."""
        member.has = max(member.has, min(matched or 0, log.index))
        known = max(member.has, member.gets)
        snapshot = member.sent or (known if member.has_partial else 0)
        if snapshot and snapshot >= self._base:
            member.catch_up_index, member.catch_up_bytes = log.index, log.bytes_after(snapshot)
            # A follower whose state is wrong still takes entries, and counts for the quorum.
            follows = (member.sent or matched is not None) and self._base <= member.has < snapshot
            if follows and not self._refusal(log, member.has, UNLIMITED):
                return member.has, ""
            return snapshot, self._refusal(log, snapshot, UNLIMITED)
        last = matched or known
        if last >= member.catch_up_index:
            member.catch_up_index = member.catch_up_bytes = 0
        if matched is not None or (member.catch_up_index and member.is_linked and last >= self._base):
            return last, self._refusal(log, last, self._lag_bytes() + member.catch_up_bytes)
        if for_absent and (member.is_linked or last >= self._base):
            # A linked member that lacks the base will soon name a snapshot, which is later than the base.
            return last, self._refusal_for_absent(log, max(last, self._base))
        return log.index, ""

    def _lag_bytes(self) -> int:
        return max(LAG_BYTES_MIN, 2 * self.disk.state_bytes)

    def _refusal(self, log: Compaction, last: Index, automatic_bytes: int) -> str:
        size, most = log.bytes_after(last), self._config.keep_bytes_max
        if min(size, self.disk.log_bytes) > self.disk.room_bytes:  # On disk, entries may be compressed.
            return NO_ROOM
        if most != AUTOMATIC:
            return ABOVE_MAX if size > most else ""
        return TOO_SLOW if size > automatic_bytes else ""

    def _refusal_for_absent(self, log: Compaction, last: Index) -> str:
        config, size = self._config, log.bytes_after(last)
        if size > max(self.disk.state_bytes, config.keep_bytes):
            return CHEAPER
        if AUTOMATIC < config.keep_bytes < size or AUTOMATIC < config.keep_entries < log.index - last:
            return ABOVE_MARGIN
        return self._refusal(log, last, UNLIMITED)

    def _lose(self, peer: NodeId, last: Index, reason: str) -> None:
        if peer == NOBODY:
            self._archive_is_lost, self._losses[peer] = True, Loss(peer, reason, after_snapshot=False)
            return
        member = self._members[peer]
        if member.sent and member.sent == last:
            member.obstacle = reason
        elif not member.is_linked or member.catch_up_index or reason not in (CHEAPER, ABOVE_MARGIN):
            after_snapshot = member.catch_up_index > 0 and member.is_linked and not member.has_partial
            self._losses[peer] = Loss(peer, reason, after_snapshot)
        member.catch_up_index = member.catch_up_bytes = 0

    def _member(self, peer: NodeId) -> _Member:
        if peer not in self._members:
            self._members[peer] = _Member(self._base)  # It may need all that the log has.
        return self._members[peer]
