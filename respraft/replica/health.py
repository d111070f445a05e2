"""Whether the disk of this node works, and what the other nodes say about theirs.

A node waits for three things: the log write in flight, a probe of the log's disk, and a probe of the state's
disk (`node/disk_probe.py`). If one of them takes `STALL_MS`, the node is *stalled*. It has recovered when it
has not waited for `DOUBT_MS` for a while. Time is counted in ticks, so a pause of the process does not count.

Each node sends a `HealthReport` to all others, several times a second. A node whose reports end is *silent*:
its event loop hangs, perhaps in a write.

A stalled node

* does not campaign, and no leader transfers leadership to it,
* gives up leadership (`resignation.py`),
* refuses the commands that it could not answer.

All of this helps only if other nodes can do better. Otherwise the node campaigns, leads and serves reads, and
writes wait for its disk as long as they wait for anything else.

Nothing here affects safety. A wrong judgement costs an election, or an error for a command that did not run.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from respraft.config import TICK_MS, ClientConfig
from respraft.raft.message import Index, NodeId
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role
from respraft.replica.feature_level import Peer
from respraft.replica.message import HealthReport

LOG: Final = "log"
"""The log cannot be written."""
STATE: Final = "state"
"""The state cannot be written."""
DATA: Final = "data"
"""The node applies nothing until it has the state of another node (`Snapshots.state_is_wrong`)."""
SILENT: Final = "silent"
UNREADY: Final = "unready"
"""The node is not ready for another reason (`readiness.py`)."""

STALL_MS: Final = 2000
"""With the pause between two probes and the transfer, a stalled leader is replaced within 3 s. If the
election timeout is longer, that counts: the operator expects the hosts to pause for so long."""

DOUBT_MS: Final = 800
"""No node counts on a peer that has waited so long for its disk. If all disks begin to hang at once, all
peers have waited so long when the leader finds itself stalled."""

RECOVERY_MS: Final = 1500
"""Longer than `DOUBT_MS` and the pause between two probes. So a disk that hangs in each write stays
stalled."""

BYTES_PER_MS: Final = 8 << 10
"""A large log write gets the additional time that it takes at this speed."""

BEHIND_ENTRIES: Final = 1000
YIELD_TIMEOUTS: Final = 3
"""A node with more committed entries to apply would serve nobody as a leader. So it lets another one campaign
first, for so many election timeouts. Its own log may be the only one that is long enough."""

AWAY_MS: Final = 30_000
"""A process that hangs keeps its links. After so long without a report, it is away for `retention.py`."""

LOOK_TICKS: Final = 5
REPORT_MS: Final = 250

SPEED_SAMPLES: Final = 8
"""So many probes of the log's disk show its speed."""

SLOW_FACTOR: Final = 4
SLOW_MARGIN_US: Final = 10_000
"""A disk is far slower than another if it takes `SLOW_FACTOR` times as long, and this in addition."""


class Health:
    def __init__(
        self,
        *,
        core: RaftNode,
        client: ClientConfig,
        linked: Mapping[NodeId, Peer],
        send: Callable[[NodeId, HealthReport], None],
    ) -> None:
        """Begin with a disk that works.

        Args:
            core: Has the log write in flight and the voters. It is told who must not lead.
            client: How long a write may wait.
            linked: The nodes to which this node is connected. The caller keeps it up to date.
            send: Sends a message to another node.
        """
        self.stall = ""
        """LOG or STATE while this node is stalled."""
        self.waited_ms = 0
        """For how long this node has been waiting for its disk."""
        self.snapshot_index: Index = 0
        self.is_receiving = False
        """The node sets these two for its `HealthReport`."""
        self.refuses_reads = False
        self.refuses_writes = False
        self._core = core
        self._stall_ms = max(STALL_MS, core.config.election_timeout_ms)
        self._client = client
        self._linked = linked
        self._send = send
        self._probes: dict[str, int] = {}  # Those under way, with the time of their beginning.
        self._write = (0, 0)  # The number of the last log write seen, and from when its time counts.
        self._doubted_ms = {LOG: 0, STATE: 0}
        self._speeds_us: deque[int] = deque(maxlen=SPEED_SAMPLES)
        self._own = HealthReport(core.node_id, "", True, True, 0, log_index=0)
        self._reported_ms = 0
        self._reports: dict[NodeId, tuple[HealthReport, int]] = {}  # With the time of their arrival.

    @property
    def now_ms(self) -> int:
        """For how long this process has been running, without its pauses."""
        return self._core.ticks * TICK_MS

    # -- Inputs --------------------------------------------------------------------------------------

    def probe_began(self, part: str) -> None:
        """Note that a probe waits for the disk of the LOG or of the STATE. Any thread may call this."""
        self._probes[part] = self.now_ms

    def probe_ended(self, part: str, took_us: int) -> None:
        """Note that this probe has ended. Any thread may call this."""
        self._probes.pop(part, None)
        if part == LOG:
            self._speeds_us.append(took_us)

    def on_report(self, report: HealthReport) -> None:
        """Take the report of a peer."""
        self._reports[report.sender] = report, self.now_ms

    def set_ready(self, ready: bool) -> None:
        """Tell the peers at once if the readiness of this node has changed."""
        if ready != self._own.ready:
            self._report(msgspec.structs.replace(self._own, sender=self._core.node_id, ready=ready))

    def link_down(self, peer: NodeId) -> None:
        """Forget the report of a peer."""
        self._reports.pop(peer, None)

    def look(self, *, loading: bool, state_is_wrong: bool, applies: bool) -> None:
        """Judge this node, and tell the core and the peers. Call this every `LOOK_TICKS`.

        Args:
            loading: The node replays its log.
            state_is_wrong: It waits for the state of another node.
            applies: The state machine takes more entries.
        """
        core, write_ms = self._core, self._write_waited_ms()
        waited = {LOG: max(write_ms, self._probe_waited_ms(LOG)), STATE: self._probe_waited_ms(STATE)}
        self._find_stall(waited)
        problem = self.stall or (DATA if state_is_wrong else "")
        writes_log = self.stall != LOG and waited[LOG] < DOUBT_MS
        is_behind = (
            core.role is not Role.LEADER and core.commit_index - core.log.applied_index > BEHIND_ENTRIES
        )
        can_lead = not (problem or loading or is_behind) and self.waited_ms < DOUBT_MS
        self._report(
            HealthReport(
                core.node_id,
                problem,
                writes_log,
                can_lead,
                self.usual_us(),
                self._own.ready,
                min(core.log.commit_index, core.log.stable_index),
                self.snapshot_index,
                self.is_receiving,
            )
        )

        blocked = self.stall == LOG or (self.stall == STATE and not applies)
        self.refuses_reads = blocked and bool(self.successors())
        self.refuses_writes = self.refuses_reads or (blocked and self.is_overdue)

        # A node that can write its log may be the only one whose log is long enough to win an election.
        is_early = core.ticks - core.leader_heard_tick < YIELD_TIMEOUTS * core.election_ticks
        yields = is_behind and is_early and bool(self.successors())
        leaves_it = bool(self.stall) and bool(self.successors())
        core.abstain(yields or (leaves_it and (write_ms >= DOUBT_MS or self.is_dispensable())))
        reports = {each: report for each, (report, _) in self._reports.items()} | {core.node_id: self._own}
        core.stalled = frozenset([each for each, report in reports.items() if report.problem in (LOG, STATE)])
        core.avoided = frozenset(
            [
                each
                for each, report in reports.items()
                if not report.can_lead or self.problem_of(each) or self.faster_majority(report.write_us)
            ]
        )

    # -- What is known -------------------------------------------------------------------------------

    @property
    def is_overdue(self) -> bool:
        """Whether this node has waited for its disk longer than a write may wait."""
        return self.waited_ms >= self._client.request_timeout_ms

    def problem_of(self, node_id: NodeId) -> str:
        """Return why clients should not use a node: LOG, STATE, DATA or SILENT. Empty: no reason is known."""
        if node_id == self._core.node_id:
            return self._own.problem
        known = self._reports.get(node_id)
        if known is None:
            return ""
        return SILENT if self.now_ms - known[1] >= self._stall_ms else known[0].problem

    def away(self) -> list[NodeId]:
        """Return the linked peers whose reports have ended long ago."""
        return [peer for peer, (_, at_ms) in self._reports.items() if self.now_ms - at_ms >= AWAY_MS]

    def is_ready(self, peer: NodeId) -> bool:
        """Return whether a peer says that it is ready. One that is not linked counts as ready."""
        if peer in self._reports:
            return self._reports[peer][0].ready
        return peer not in self._linked

    def successors(self) -> list[NodeId]:
        """Return the other voters that can lead. None if too few voters can write their votes."""
        peers = self._voting_peers()
        writers = [report.sender for report in (*peers, self._own) if report.writes_log]
        if not peers or not self._core.quorum.has_quorum(writers):
            return []
        return [report.sender for report in peers if report.can_lead]

    def is_dispensable(self) -> bool:
        """Tell whether the other voters that can lead are a quorum, so that they can elect one of them."""
        others = self.successors()
        return bool(others) and self._core.quorum.has_quorum(others)

    def faster_majority(self, write_us: int) -> list[NodeId]:
        """Return the voters whose disks are far faster than `write_us`, if they are a quorum."""
        if write_us <= SLOW_MARGIN_US:
            return []
        faster = [
            report.sender
            for report in (*self._voting_peers(), self._own)
            if report.can_lead and 0 < SLOW_FACTOR * report.write_us < write_us - SLOW_MARGIN_US
        ]
        return faster if faster and self._core.quorum.has_quorum(faster) else []

    def least_us(self) -> int:
        """Return how long all but one of the last probes of the log's disk have taken. 0: unknown."""
        return sorted(self._speeds_us)[1] if len(self._speeds_us) == SPEED_SAMPLES else 0

    def usual_us(self) -> int:
        """Return the median of those times. 0: unknown."""
        speeds = sorted(self._speeds_us)  # The thread of the probes may add one at any moment.
        return max(1, speeds[len(speeds) // 2]) if speeds else 0

    # -- Private -------------------------------------------------------------------------------------

    def _probe_waited_ms(self, part: str) -> int:
        return self.now_ms - self._probes.get(part, self.now_ms)

    def _write_waited_ms(self) -> int:
        write = self._core.write_in_flight
        if write is None:
            return 0
        if write.number != self._write[0]:
            size = sum([len(entry.payload) for entry in write.entries])
            self._write = write.number, self.now_ms + size // BYTES_PER_MS
        return max(0, self.now_ms - self._write[1])

    def _find_stall(self, waited: dict[str, int]) -> None:
        self.waited_ms = max(waited.values())
        stalled = []
        for part in (LOG, STATE):
            if waited[part] >= DOUBT_MS:
                self._doubted_ms[part] = self.now_ms
            lasts = self.stall == part and self.now_ms - self._doubted_ms[part] < RECOVERY_MS
            if lasts or waited[part] >= self._stall_ms:
                stalled.append(part)
        self.stall = stalled[0] if stalled else ""

    def _report(self, report: HealthReport) -> None:
        own = self._own
        is_news = (report.problem, report.can_lead, report.ready) != (own.problem, own.can_lead, own.ready)
        self._own = report
        if is_news or self.now_ms - self._reported_ms >= REPORT_MS:
            self._reported_ms = self.now_ms
            for node_id in self._linked:
                self._send(node_id, report)

    def _voting_peers(self) -> list[HealthReport]:
        """Return the recent reports of the connected voters."""
        configuration = self._core.configuration
        found = []
        for node_id in self._linked:
            if configuration is None or not configuration.is_voter(node_id):
                continue
            known = self._reports.get(node_id)
            if known is not None and self.now_ms - known[1] < DOUBT_MS:
                found.append(known[0])
        return found
