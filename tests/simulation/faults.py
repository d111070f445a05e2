"""What a seed draws: the size of the cluster, its settings, and the kinds and rates of faults.

Each kind of fault is absent in many runs. With all faults at once, a cluster hardly makes progress, and two
kinds of faults together find errors that ten kinds hide. This is called swarm testing.
"""

import random
from collections.abc import Mapping
from dataclasses import dataclass, replace
from math import inf
from typing import Any, Final

from respraft.compat import FEATURE_LEVEL
from respraft.config import READ_MODES, TICK_MS, RaftConfig
from respraft.config.values import AUTOMATIC
from respraft.node.driver import REST_TICKS_MAX
from respraft.raft.state import DISTANCE_MS_MIN

SIZES: Final = (1, 2, 3, 3, 3, 3, 4, 5, 5, 7)

LEVELS: Final = (
    *[(FEATURE_LEVEL, FEATURE_LEVEL)] * 8,
    (7, FEATURE_LEVEL),
    (6, FEATURE_LEVEL),
    *[(4, FEATURE_LEVEL), (4, 4), (1, 1), (1, 2), (2, 2), (1, 3), (2, 3), (3, 3)],
    *[(first, FEATURE_LEVEL) for first in (1, 2, 3)],
)
"""Choices for `Faults.levels`. Another number of them would move the seeds that find mutations."""

LARGE_STATE: Final = 100 << 30

WITHOUT_NEWER: Final[Mapping[str, Any]] = {
    "rejoins": 0.0,
    "roles": 0.0,
    "gathered": 0,
    "opening_crashes": 0.0,
    "pack_bytes_min": 1024,
    "settings": 0.0,
    "restart_after_ms": 0,
    "foreigners": 0.0,
    "copies": 0.0,
    "moves": 0.0,
    "late_requests": 0.0,
    "newer_batches": 0.0,
    "unknown_peers": 0.0,
    "all_types": 0.0,
    "accounts": 0.0,
    "wrong_states": 0.0,
    "levels": (1, 2),
    "own_sizes": False,
    "churn": 0.0,
    "workers": 0,
    "long_writes": 0.0,
    "long_reads": 0.0,
    "stalls": 0.0,
    "lease_ms": 10_000,
    "rest_ticks_max": 0,
    "distance_ms_min": inf,
    "uneven": 0.0,
    "followed": 0.0,
    "holds": 0.0,
    "state_bytes": 0,
    "slow_syncs": 0,
    "automatic_timers": 0,
}
"""Switches off the faults that were added later. A seed then gives the same run as before they were added."""

RIGHT_CLOCKS: Final[Mapping[str, Any]] = {"drift": 0.0001, "wall_spread_ms": 0, "jumps": 0.0}


@dataclass(frozen=True, slots=True, kw_only=True)
class Faults:
    """The settings of one run.

    Rates are per second of virtual time for the whole cluster, unless stated otherwise.
    """

    nodes: int
    raft: RaftConfig
    pack_bytes_min: int  # Replaces the value in `raft`, because most batches here are small.
    park_ms: int
    request_timeout_ms: int
    levels: tuple[
        int, int
    ]  # The feature level that founders support in their first life, and that of all others.
    own_sizes: bool  # The seed and each life of a node draw sizes (`sizes.py`, `habits.py`).

    # The network. `peer/` promises that messages arrive in order, and that none is lost while a link is up.
    # Some runs break this promise.
    loss: float  # Share of messages that are lost while the link is up.
    repeat: float  # Share of messages that arrive twice.
    in_order: bool  # False: each message has its own delay.
    late_requests: float  # Share of requests for a change or a session that arrive again much later.
    newer_batches: float  # Share of batches that the receiver gets in a form that it does not know.
    strays: bool  # Messages may arrive after their link has ended.
    delay_us: int  # Usual time of a message on the network.
    uneven: float  # Each direction of a link has its own delay, up to so many usual ones more.
    distance_ms_min: float  # From this round trip on, batches and read barriers overlap.
    delay_tail: float  # Share of messages that take up to fifty times as long.
    cuts: float  # One link, or all links to or from a node, lose all messages.
    slows: float  # Links of a node become slower by up to an election timeout.
    holds: float  # Links stall, and then deliver what they held, in order.
    partitions: float
    resets: float  # A link ends for no reason.
    fences: float  # A firewall ends all links of a node and refuses new ones.
    # Share of TimeoutNow messages after which the leader and one follower are cut off. No seed draws this.
    cut_handovers: float = 0.0

    # Processes and disks.
    crashes: float
    restarts: float  # Followers restart one after the other, while a firewall separates one from the leader.
    restart_after_ms: int  # Longest time from this separation to the first restart.
    kills: float  # Share of crashes of the process only. Peers see their links end and new ones refused.
    storage_crashes: float  # Share of storage operations after which the power fails.
    down_ms: int  # Longest time until a node that died starts again.
    torn: bool  # A crash may leave a part of the last write.
    gathered: int  # Records that gather in memory before they are written. 0: each write goes to disk.
    piece_puts: int  # Records per piece, when many records are written in pieces.
    half_steps: float  # Share of crashes between two pieces that leave half of them. The disk is then lost.
    wrong_states: float  # A node gives up its state, and gets another one.
    flushes: float  # How often a flush and a compaction are requested, per node.
    write_us: int  # Usual time of a log write.
    slow_writes: float  # Share of writes that take up to a hundred times as long.
    writes_at_once: float  # Share of writes that the event loop waits for.
    transfer_us: int  # Longest time to send a snapshot to a peer without interruptions.
    broken_transfers: float  # Share of a transfer's messages that break its connection.
    opening_crashes: float  # Share of snapshots whose receiver dies while it opens them, or before.
    garbled: float  # Share of a transfer's chunks that are damaged.
    failed_syncs: float  # Share of failed syncs. The node then stops.
    pauses: float
    stalls: float  # The disks of one node or of all nodes hang, or become slow (`stalls.py`).
    # After the faults, a sync takes so many election timeouts on all nodes, and the leader dies.
    slow_syncs: int
    # A disk is lost for good. At most one per run, and only while the other nodes are a majority.
    wipes: float
    # A disk is lost, and its host joins again with a new id. Any number per run, one at a time.
    rejoins: float
    roles: float  # For each of the `changes`: demotions, promotions, and learners that lose their disks.
    copies: float  # An older copy of a disk is restored. Counts as a wipe.

    settings: float  # Share of starts with a shorter election timeout than in `raft`, and any read mode.
    unknown_peers: float  # Share of connection attempts at which a peer without the cluster secret attacks.
    # Share of connection attempts that a node of another cluster with the same name answers.
    foreigners: float

    leaders_share: float  # Share of faults that choose a leader as their victim.

    # What operators request.
    transfers: float  # Leadership transfers.
    changes: float  # Changes of the members.
    moves: float  # Share of changes that only change an address.

    # Clocks.
    lease_ms: int  # For `raft`. The election timeout limits it.
    automatic_timers: int  # The nodes up to this id have a silence timeout, from level 7.
    rest_ticks_max: int  # Ticks that an idle node leaves out.
    drift: float  # Largest error of a node's monotonic clock.
    wall_spread_ms: int  # Largest distance between two wall clocks at the start.
    jumps: float  # A wall clock jumps by up to this distance.

    looks: float  # Share of turns after which the state is compared with other nodes'. This writes the state.

    # Retention of the log (`space.py`).
    state_bytes: int  # How large nodes take their state to be. 0: the settings have fixed limits.
    full_disks: float  # Share of the time in which a disk has little or no room for the log.

    # Long commands (`long_commands.py`).
    long_writes: float  # Share of entries in which a write counts as too long, whatever its work is.
    long_reads: float  # Share of reads that count as too long.
    long_faults: float  # Share of the steps of a long write that a fault follows.
    long_timeout_ms: int
    worker_us: int  # Longest time to copy the state, and to run a job.
    worker_failures: float  # Share of workers that die or run out of memory.

    # Clients.
    clients: int
    crowd: float  # Share of clients that always use the same node.
    think_ms: int  # Longest pause between two bundles.
    bundle_max: int  # Most commands in a bundle.
    all_types: float  # Share of bundles on values of all types. The others are on strings.
    accounts: float  # Share of bundles with transactions and scripts.
    churn: float  # Share of bundles that create and delete large collections.
    workers: int  # Clients that block on job queues. The other clients then fill these.
    followed: float  # Share of bundles on strings behind which reads arrive, and reserve their barriers.
    readers: float  # Share of clients that only read.
    stale: float  # Share of bundles of reads that accept an older state.
    max_stale_ms: int  # The greatest age of that state.
    impatient: float  # Share of bundles whose client closes the connection early.


def draw(rng: random.Random) -> Faults:
    """Draw the settings of one run."""

    def some(*values: float, absent: float = 0.5) -> float:
        return 0.0 if rng.random() < absent else rng.choice(values)

    # A second generator for faults that were added later. It takes nothing from `rng`, so that older seeds
    # give the same runs as before (`WITHOUT_NEWER`).
    copy = random.Random()
    copy.setstate(rng.getstate())
    later = random.Random(copy.getrandbits(64))

    nodes = rng.choice(SIZES)
    park_ms = rng.choice((100, 400, 3000))
    return Faults(
        nodes=nodes,
        raft=_draw_raft(rng),
        park_ms=park_ms,
        request_timeout_ms=max(park_ms, rng.choice((150, 600, 3000))),
        loss=some(0.01, 0.1, 0.3),
        repeat=some(0.02, 0.2),
        in_order=rng.random() < 0.5,
        strays=rng.random() < 0.3,
        delay_us=rng.choice((100, 1_000, 8_000)),
        delay_tail=some(0.01, 0.1),
        cuts=some(0.4, 2.0),
        partitions=some(0.4, 2.0),
        resets=some(0.5, 4.0),
        fences=some(0.4, 2.0, absent=0.7),
        crashes=some(0.4, 2.0),
        kills=rng.choice((0.0, 0.5, 1.0)),
        storage_crashes=some(0.001, 0.01, absent=0.7),
        down_ms=rng.choice((20, 300, 2000)),
        torn=rng.random() < 0.5,
        flushes=rng.choice((0.0, 0.3, 5.0)),
        write_us=rng.choice((50, 300, 5_000)),
        slow_writes=some(0.02, 0.2),
        writes_at_once=rng.choice((0.0, 0.5, 1.0)),
        transfer_us=rng.choice((5_000, 200_000, 1_000_000)),
        failed_syncs=some(0.002, absent=0.7),
        pauses=some(0.4, 2.0),
        wipes=some(0.1, absent=0.7) if nodes >= 3 else 0.0,
        **_draw_later(later, nodes),
        leaders_share=rng.choice((0.0, 0.5, 0.9)),
        transfers=some(0.4, 4.0),
        changes=some(0.7, 3.0),
        drift=some(0.001, 0.05),
        wall_spread_ms=rng.choice((0, 50, 3000)),
        jumps=some(0.4, 2.0),
        looks=rng.choice((0.1, 1.0)),
        clients=rng.choice((2, 5, 10)),
        crowd=some(0.5, 1.0),
        think_ms=rng.choice((20, 60, 200)),
        bundle_max=rng.choice((1, 4, 8)),
        impatient=some(0.1, absent=0.7),
        stale=some(0.2, 1.0, absent=0.6),
        max_stale_ms=rng.choice((20, 100, 1000)),
        slows=some(0.4, 2.0, absent=0.7),
        readers=some(0.5, absent=0.7),
        restarts=some(0.4, absent=0.7),
        broken_transfers=some(0.02, 0.2),
        garbled=some(0.02, 0.1, absent=0.7),
    )


def of_run(seed: int, rng: random.Random, overrides: Mapping[str, Any]) -> Faults:
    """Draw settings, and override some. Most runs with links that stall get right clocks, for `ttls.py`."""
    drawn = draw(rng)
    clocks = RIGHT_CLOCKS if overrides.get("holds", drawn.holds) and seed % 4 else {}
    run = replace(drawn, **{**clocks, **overrides})
    automatic = replace(run.raft, keep_bytes=AUTOMATIC, keep_entries=AUTOMATIC, keep_bytes_max=AUTOMATIC)
    return replace(run, raft=automatic) if run.state_bytes else run


def _draw_later(later: random.Random, nodes: int) -> dict[str, Any]:
    """Draw the fields of `WITHOUT_NEWER`, and those that only matter with them. New ones come last."""
    return {
        "rejoins": later.choice((0.0, 0.0, 0.4, 2.0)) if nodes >= 3 else 0.0,
        "gathered": later.choice((0, 4, 30, 300)),
        "piece_puts": later.choice((1, 5)),
        "half_steps": later.choice((0.0, 0.5)),
        "opening_crashes": later.choice((0.0, 0.0, 0.3)),
        "pack_bytes_min": later.choice((0, 1024)),
        "settings": later.choice((0.0, 0.3)),
        "restart_after_ms": later.choice((0, 500)),
        "foreigners": later.choice((0.0, 0.1)),
        "copies": later.choice((0.0, 0.0, 0.4)) if nodes >= 3 else 0.0,
        "moves": later.choice((0.0, 0.0, 0.8)),
        "late_requests": later.choice((0.0, 0.5)),
        "newer_batches": later.choice((0.0, 0.0, 0.02)),
        "unknown_peers": later.choice((0.0, 0.1)),
        "all_types": later.choice((0.0, 0.0, 0.3, 0.6)),
        "accounts": later.choice((0.0, 0.0, 0.3, 0.9)),
        "wrong_states": later.choice((0.0, 0.0, 0.5, 2.0)) if nodes >= 3 else 0.0,
        "levels": later.choice(LEVELS),
        "own_sizes": True,
        "churn": later.choice((0.0, 0.0, 0.2, 0.6)),
        "workers": later.choice((0, 0, 2, 6)),
        "long_writes": later.choice((0.0, 0.0, 0.05, 0.3)),
        "long_faults": later.choice((0.0, 0.02, 0.1)),
        "long_timeout_ms": later.choice((20, 30_000, 30_000)),
        "worker_us": later.choice((5_000, 50_000, 400_000)),
        "worker_failures": later.choice((0.0, 0.1, 0.5)),
        "long_reads": later.choice((0.0, 0.0, 0.1)),
        "stalls": later.choice((0.0, 0.0, 0.0, 0.0, 0.4, 1.0)),
        "lease_ms": later.choice((2, 20, 10_000)),
        "rest_ticks_max": later.choice((2, REST_TICKS_MAX)),
        "distance_ms_min": later.choice((0.0, DISTANCE_MS_MIN)),
        "uneven": later.choice((0.0, 0.0, 2.0)),
        "followed": later.choice((0.0, 0.5)),
        "holds": later.choice((0.0, 0.0, 0.0, 0.0, 0.4, 1.0)),
        "state_bytes": later.choice((0, 0, 0, 2000, 20_000, LARGE_STATE)),
        "full_disks": later.choice((0.0, 0.1, 0.5)),
        "slow_syncs": later.choice((*[0] * 10, 2, 7)),
        "automatic_timers": later.choice((0, 0, 2, 1000, 1000)),
        "roles": later.choice((0.0, 1.0, 4.0)),
    }


def changed(raft: RaftConfig, rng: random.Random) -> RaftConfig:
    """Return the settings of a restarted node. Its timeout is never longer than before.

    So nobody has to wait longer for it.
    """
    return replace(raft, election_timeout_ms=5 * raft.heartbeat_ms, read_mode=rng.choice(READ_MODES))


def _draw_raft(rng: random.Random) -> RaftConfig:
    """Draw short times, so that much happens in few ticks, and limits that are low enough to be reached."""
    heartbeat_ms = rng.choice((1, 2, 4)) * TICK_MS
    return RaftConfig(
        heartbeat_ms=heartbeat_ms,
        election_timeout_ms=heartbeat_ms * rng.choice((5, 8)),
        append_bytes_max=rng.choice((1, 200, 1 << 20)),
        inflight_appends_max=rng.choice((1, 3, 128)),
        inflight_bytes_max=rng.choice((1, 300, 16 << 20)),
        entry_cache_bytes=rng.choice((0, 1000, 16 << 20)),
        batch_commands_max=rng.choice((1, 3, 4096)),
        batch_bytes_max=rng.choice((1, 100, 1 << 20)),
        read_mode=rng.choice(READ_MODES),
        compact_bytes=rng.choice((1024, 5_000, 1 << 20)),
        compact_entries=rng.choice((2, 20, 50_000)),
        keep_bytes=rng.choice((0, 1_000, 1 << 20)),
        keep_entries=rng.choice((0, 10, 10_000)),
        keep_bytes_max=rng.choice((1024, 10_000, 1 << 20)),
    )
