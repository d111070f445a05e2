"""What a seed draws: the size of the cluster, its settings, and the kinds and rates of faults.

Each kind of fault is absent in many runs. With all faults at once, a cluster hardly makes progress, and two
kinds of faults together find errors that ten kinds hide. This is called swarm testing.

Each setting has its own generator, which is derived from the seed and the setting's name. So a new setting or
choice changes no other one.
"""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf
from typing import Any, Final

from respraft.compat import FEATURE_LEVEL, LIVE_LEVEL_MIN
from respraft.config import READ_MODES, TICK_MS, RaftConfig
from respraft.config.values import AUTOMATIC
from respraft.node.driver import REST_TICKS_MAX
from respraft.raft.state import DISTANCE_MS_MIN

SIZES: Final = (1, 2, 3, 3, 3, 3, 4, 5, 5, 7)

PRESENT: Final = (FEATURE_LEVEL, FEATURE_LEVEL)
LEVELS: Final = (*[PRESENT] * 5, *[(LIVE_LEVEL_MIN, FEATURE_LEVEL)] * 2, (LIVE_LEVEL_MIN,) * 2)
"""Choices for `Faults.levels`: the present release, an upgrade without a stop, and a level that is held."""

LARGE_STATE: Final = 100 << 30

BASIC: Final[Mapping[str, Any]] = {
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
    "levels": PRESENT,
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
"""Leaves only commands on strings, and the basic faults. Such runs are cheap."""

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
    # The feature level that founders support in their first life, and that of all others.
    levels: tuple[int, int]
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
    automatic_timers: int  # The nodes up to this id have a silence timeout.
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


def _some(*values: float, absent: float = 0.5) -> tuple[float, ...]:
    """Return choices for a fault that this share of the runs lacks, in tenths."""
    tenths = round(10 * absent)
    return (0.0,) * tenths * len(values) + values * (10 - tenths)


CHOICES: Final[Mapping[str, Sequence[Any]]] = {
    "nodes": SIZES,
    "pack_bytes_min": (0, 1024),
    "park_ms": (100, 400, 3000),
    "request_timeout_ms": (150, 600, 3000),
    "levels": LEVELS,
    "own_sizes": (True,),
    # The network.
    "loss": _some(0.01, 0.1, 0.3),
    "repeat": _some(0.02, 0.2),
    "in_order": (False, True),
    "late_requests": (0.0, 0.5),
    "newer_batches": (0.0, 0.0, 0.02),
    "strays": (*[False] * 7, *[True] * 3),
    "delay_us": (100, 1_000, 8_000),
    "uneven": (0.0, 0.0, 2.0),
    "distance_ms_min": (0.0, DISTANCE_MS_MIN),
    "delay_tail": _some(0.01, 0.1),
    "cuts": _some(0.4, 2.0),
    "slows": _some(0.4, 2.0, absent=0.7),
    "holds": (0.0, 0.0, 0.0, 0.0, 0.4, 1.0),
    "partitions": _some(0.4, 2.0),
    "resets": _some(0.5, 4.0),
    "fences": _some(0.4, 2.0, absent=0.7),
    # Processes and disks.
    "crashes": _some(0.4, 2.0),
    "restarts": _some(0.4, absent=0.7),
    "restart_after_ms": (0, 500),
    "kills": (0.0, 0.5, 1.0),
    "storage_crashes": _some(0.001, 0.01, absent=0.7),
    "down_ms": (20, 300, 2000),
    "torn": (False, True),
    "gathered": (0, 4, 30, 300),
    "piece_puts": (1, 5),
    "half_steps": (0.0, 0.5),
    "wrong_states": (0.0, 0.0, 0.5, 2.0),
    "flushes": (0.0, 0.3, 5.0),
    "write_us": (50, 300, 5_000),
    "slow_writes": _some(0.02, 0.2),
    "writes_at_once": (0.0, 0.5, 1.0),
    "transfer_us": (5_000, 200_000, 1_000_000),
    "broken_transfers": _some(0.02, 0.2),
    "opening_crashes": (0.0, 0.0, 0.3),
    "garbled": _some(0.02, 0.1, absent=0.7),
    "failed_syncs": _some(0.002, absent=0.7),
    "pauses": _some(0.4, 2.0),
    "stalls": (0.0, 0.0, 0.0, 0.0, 0.4, 1.0),
    "slow_syncs": (*[0] * 10, 2, 7),
    "wipes": _some(0.1, absent=0.7),
    "rejoins": (0.0, 0.0, 0.4, 2.0),
    "roles": (0.0, 1.0, 4.0),
    "copies": (0.0, 0.0, 0.4),
    "settings": (0.0, 0.3),
    "unknown_peers": (0.0, 0.1),
    "foreigners": (0.0, 0.1),
    "leaders_share": (0.0, 0.5, 0.9),
    # What operators request.
    "transfers": _some(0.4, 4.0),
    "changes": _some(0.7, 3.0),
    "moves": (0.0, 0.0, 0.8),
    # Clocks.
    "lease_ms": (2, 20, 10_000),
    "automatic_timers": (0, 0, 2, 1000, 1000),
    "rest_ticks_max": (2, REST_TICKS_MAX),
    "drift": _some(0.001, 0.05),
    "wall_spread_ms": (0, 50, 3000),
    "jumps": _some(0.4, 2.0),
    # States and logs.
    "looks": (0.1, 1.0),
    "state_bytes": (0, 0, 0, 2000, 20_000, LARGE_STATE),
    "full_disks": (0.0, 0.1, 0.5),
    # Long commands.
    "long_writes": (0.0, 0.0, 0.05, 0.3),
    "long_reads": (0.0, 0.0, 0.1),
    "long_faults": (0.0, 0.02, 0.1),
    "long_timeout_ms": (20, 30_000, 30_000),
    "worker_us": (5_000, 50_000, 400_000),
    "worker_failures": (0.0, 0.1, 0.5),
    # Clients.
    "clients": (2, 5, 10),
    "crowd": _some(0.5, 1.0),
    "think_ms": (20, 60, 200),
    "bundle_max": (1, 4, 8),
    "all_types": (0.0, 0.0, 0.3, 0.6),
    "accounts": (0.0, 0.0, 0.3, 0.9),
    "churn": (0.0, 0.0, 0.2, 0.6),
    "workers": (0, 0, 2, 6),
    "followed": (0.0, 0.5),
    "readers": _some(0.5, absent=0.7),
    "stale": _some(0.2, 1.0, absent=0.6),
    "max_stale_ms": (20, 100, 1000),
    "impatient": _some(0.1, absent=0.7),
}
"""For the fields of `Faults`."""

RAFT_CHOICES: Final[Mapping[str, Sequence[Any]]] = {
    "heartbeat_ms": (TICK_MS, 2 * TICK_MS, 4 * TICK_MS),
    "heartbeats_per_timeout": (5, 8),
    "append_bytes_max": (1, 200, 1 << 20),
    "inflight_appends_max": (1, 3, 128),
    "inflight_bytes_max": (1, 300, 16 << 20),
    "entry_cache_bytes": (0, 1000, 16 << 20),
    "batch_commands_max": (1, 3, 4096),
    "batch_bytes_max": (1, 100, 1 << 20),
    "read_mode": READ_MODES,
    "compact_bytes": (1024, 5_000, 1 << 20),
    "compact_entries": (2, 20, 50_000),
    "keep_bytes": (0, 1_000, 1 << 20),
    "keep_entries": (0, 10, 10_000),
    "keep_bytes_max": (1024, 10_000, 1 << 20),
}
"""Short times, so that much happens in few ticks, and limits that are low enough to be reached."""

LOSSES: Final = ("wipes", "rejoins", "copies", "wrong_states")
"""These faults need a majority of other nodes."""


def choose(table: Mapping[str, Sequence[Any]], rng: random.Random) -> dict[str, Any]:
    """Choose a value for each name. It depends only on the name and on one number from `rng`."""
    seed = rng.getrandbits(64)
    return {name: random.Random(f"{seed} {name}").choice(choices) for name, choices in table.items()}


def draw(rng: random.Random) -> Faults:
    """Draw the settings of one run."""
    drawn, raft = choose(CHOICES, rng), choose(RAFT_CHOICES, rng)
    drawn["request_timeout_ms"] = max(drawn["park_ms"], drawn["request_timeout_ms"])
    if drawn["nodes"] < 3:
        drawn |= dict.fromkeys(LOSSES, 0.0)
    election_timeout_ms = raft["heartbeat_ms"] * raft.pop("heartbeats_per_timeout")
    return Faults(raft=RaftConfig(election_timeout_ms=election_timeout_ms, **raft), **drawn)


def of_run(seed: int, rng: random.Random, overrides: Mapping[str, Any]) -> Faults:
    """Draw settings, and override some. Most runs with links that stall get right clocks, for `ttls.py`."""
    drawn = draw(rng)
    clocks = RIGHT_CLOCKS if overrides.get("holds", drawn.holds) and seed % 4 else {}
    run = replace(drawn, **{**clocks, **overrides})
    automatic = replace(run.raft, keep_bytes=AUTOMATIC, keep_entries=AUTOMATIC, keep_bytes_max=AUTOMATIC)
    return replace(run, raft=automatic) if run.state_bytes else run


def changed(raft: RaftConfig, rng: random.Random) -> RaftConfig:
    """Return the settings of a restarted node. Its timeout is never longer than before.

    So nobody has to wait longer for it.
    """
    return replace(raft, election_timeout_ms=5 * raft.heartbeat_ms, read_mode=rng.choice(READ_MODES))
