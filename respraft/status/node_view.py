"""What a node reports about itself to the other nodes and to `respraft status`.

`monitoring/diagnosis.py` judges it. Nodes of different releases exchange these classes. So a field keeps its
name and type, and a new field has a default that means "nothing is wrong". Services fill the fields.
"""

from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Final

from respraft.node.transfers import TransferStatus
from respraft.replica.status import SuspectStatus
from respraft.watchdog.stall import Stall

FRESH_S: Final = 4.0
"""A node whose last report is older than this does not answer."""

UNKNOWN_MS: Final = 1 << 40

UP: Final = "up"
SILENT: Final = "no answer"
STOPPED: Final = "not running"
STUCK: Final = "stuck"
REFUSING: Final = "refuses login"
CONNECTED: Final = "connected"
"""Other nodes have a link to it, but there is no report: it has just started, or its release passes none
on."""

SLOW_FSYNC_MS: Final = 50
"""A disk that needs longer than this for most writes of the log is slow."""

DNS: Final = "dns"
MEMORY: Final = "memory"
HARD_LINKS: Final = "hard_links"
HOST_PROBLEMS: Final = (DNS, MEMORY, HARD_LINKS)
"""Lookups fail or are slow; the memory limit is less than the node may use; the disk has no hard links."""

OVERRIDES: Final = {
    "client.requirepass": "the cluster has stored other passwords for the user default, or none. Change them "
    "with CONFIG SET requirepass, or return to the configured one with `respraft reset-user`",
    "client.acl_file": "its users are not those in use. ACL LOAD reads the file, and ACL SAVE writes it",
    "`user`": "the cluster has other users than these lines of redis.conf, or one whose line was removed. "
    "Change them with ACL SETUSER and ACL DELUSER",
    "client.notify_keyspace_events": "CONFIG SET has stored another value for all nodes",
    "client.announce": "the cluster has stored another address. RAFT.NODE MOVE changes it",
    "peer.announce": "the cluster has stored another address. RAFT.NODE MOVE changes it",
    "cluster.members": "the cluster has other members or addresses. `respraft member list` shows them",
    "cluster.feature_level_max": "the feature level is higher, and cannot fall. Remove the setting, or it "
    "holds the next upgrade. The node reads it only when it starts",
}
"""The settings that the stored state can override (`daemon/overrides.py`), each with its explanation."""


@dataclass(frozen=True, slots=True)
class LongCommand:
    """A command that runs in a worker, or waits for one. It has no arguments, because anybody may see it."""

    kind: str
    """`WRITE` or `READ` of `engine/long/commands.py`."""
    name: str
    age_ms: int


@dataclass(frozen=True, slots=True)
class LinkFailure:
    """Why a node cannot connect to a peer."""

    peer: int
    cause: str
    """A value of `peer.failure.Cause`."""
    detail: str = ""
    """The text of a refusal that has no cause of its own. Only for users who may see events."""
    unresolved: bool = False
    """The lookup of the peer's name fails, also if an earlier address is still in use."""


@dataclass(frozen=True, slots=True)
class BackupStatus:
    """What a node has saved in `backup.directory`."""

    age_ms: int | None
    """Of the newest point that can be restored. None: it knows of none."""
    age_ms_max: int
    """Above this, that point is too old."""
    archives: bool = False
    has_gap: bool = False
    unsaved_slots: int = 0
    """The slots that have moved to its group since its newest backup."""
    failure: str = ""
    """Why its last backup or segment has failed."""
    empty_start: str = ""
    """The name of the note about an older history (`bootstrap/empty_start.py`)."""
    history: str = ""
    """Under which it saves. Empty: it does not know yet. `backup/ownership.py` explains the next four."""
    branchings: int = 0
    unanswered: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    missing: str = ""
    is_shared: bool = False
    """Another cluster with the same name saves in its directory."""
    moved: str = ""
    """Why it may be a copy, if it keeps the backups of its original for that reason."""
    on_data_disk: bool = False
    """The directory is on the file system of its data, and the operator has not accepted that."""


@dataclass(frozen=True, slots=True)
class FilesStatus:
    """The dump and the AOF that a node keeps for Redis. `monitoring/file_findings.py` explains the fields."""

    keeps_dump: bool = False
    foreign: str = ""
    failure: str = ""
    late_ms: int = 0
    awaits_opt_in: bool = False
    has_single_aof: bool = False
    aof_ages: bool = False
    renews_aof: bool = False
    has_saved_nothing: bool = False


@dataclass(slots=True)
class NodeView:
    """What is known of one member. Never change one. It is not frozen, because that is slow to copy."""

    id: int
    address: str
    voter: bool = True
    state: str = SILENT
    """UP, SILENT, STOPPED (nothing listens at the address), STUCK, REFUSING, CONNECTED, or what the node
    says itself."""
    role: str = ""
    leader: int = 0
    """The leader that this node knows; 0: none."""
    last_index: int = 0
    applied_index: int = 0
    fsync_ms: float = 0.0
    """Usual duration of the recent writes to the log."""
    clock_ms: int = 0
    """Difference to the clock of the program that asks."""
    clock_step_ms: int = 0
    disk_free_bytes: int = 1 << 60
    disk_full: bool = False
    """Whether the cluster refuses new data because this disk is nearly full."""
    stall: str = ""
    """What it cannot write, because its disk hangs: "log" or "state"."""
    reply_ms: float = 0.0
    version: str = ""
    data_differs: bool = False
    """The nodes have different data, and no majority has the same."""
    unloadable_items: int = 0
    """Stored users, settings and function libraries that this node cannot load."""
    peers_down: tuple[int, ...] = ()
    """Members that this node cannot reach."""
    long_commands: tuple[LongCommand, ...] = ()
    link_failures: tuple[LinkFailure, ...] = ()
    peer_tls: str = ""
    """`peer.tls`, or the mode that it follows."""
    origin: int = 0
    """Tells clusters of the same name apart (`Configuration.origin`)."""
    level: int = 0
    """The feature level of the cluster, as this node knows it."""
    level_max: int = 0
    """The feature level that its release supports."""
    full_disks: tuple[int, ...] = ()
    """The nodes for whose disks this node refuses commands that add data."""
    pause_ms: int = 0
    """How much longer CLIENT PAUSE lasts."""
    refusal: str = ""
    """Why it has just refused its clients (`recent_refusal.py`): the name of a `Refusal`."""
    clients_full: bool = False
    """It refuses new connections."""
    host_problems: tuple[str, ...] = ()
    """Of `HOST_PROBLEMS`."""
    expiring: tuple[tuple[str, int], ...] = ()
    """The keys of its TLS files that expire soon, each with the seconds that are left by its clock."""
    imports: int = 0
    """Running imports, whose keys only their sources expire."""
    unready: str = ""
    """Why it is not ready (`replica/readiness.py`)."""
    bad_entry: SuspectStatus | None = None
    quarantined: tuple[str, ...] = ()
    """Some kinds of commands that run only in a worker (`engine/quarantine.py`)."""
    failed_indexes: int = 0
    """Search indexes whose upkeep has failed."""
    large_revisions: bool = False
    """Its revisions have passed 2^53."""
    standing: str = "serving"
    """Whether its group may serve keys: the name of a `Standing`, in lower case."""
    awaited_groups: tuple[int, ...] = ()
    """Those whose answer it waits for, before it serves after a restart."""
    silent_groups: tuple[tuple[int, int], ...] = ()
    """The other groups from which its leader gets no answer, each with the number of its slots."""
    held_level: int = 0
    """Its `cluster.feature_level_max`."""
    overridden: tuple[str, ...] = ()
    """Keys of `OVERRIDES`."""
    rivals: tuple[int, ...] = ()
    """Nodes that belong to another cluster (`bootstrap/decision.py`)."""
    superseded: str = ""
    """Why it serves no clients, if a member was recovered into another cluster."""
    unjoined: str = ""
    """The address in its `cluster.join` at which another cluster works."""
    certificate_refusal: str = ""
    """Why a node with the same CA file refuses its certificate."""
    backups: BackupStatus | None = None
    """None: it makes none."""
    files: FilesStatus | None = None
    """None: it does not tell."""
    transfers: tuple[TransferStatus, ...] = ()
    """The snapshots that it sends."""
    unsaved_ms: int = 0
    """How long it has been ready without a backup, although they are scheduled."""
    data_differed: bool = False
    """It has recently noticed that nodes have different data."""
    had_internal_error: bool = False
    """A command has recently failed because of a defect."""
    raft_users: tuple[str, ...] = ()
    """Some users who may do more than their rules for Redis intend (`daemon/raft_access.py`)."""
    risks: tuple[str, ...] = ()
    """See `risks.py`."""
    old_password_ms: int = 0
    """How long it has accepted a password that `client.requirepass_file` no longer has."""
    outdated_logins: int = 0
    """Connections through a proxy whose password is no longer valid."""
    failed_jobs: tuple[str, ...] = ()
    """The services whose background work has recently raised an exception (`runtime/jobs.py`)."""
    findings: tuple[tuple[str, str], ...] = ()
    """What its services have found: the label of a `Kind`, and the text."""
    lags_ms: tuple[tuple[int, int], ...] = ()
    """For itself and each learner, as far as it knows: the id, and how old the data is at most."""
    clock_error_ms: int = 0
    """By how much the delay of this report may have changed `clock_ms`, or `UNKNOWN_MS`."""
    age_ms: int = 0
    """The age of this report, if another node has passed it on."""
    unreached: str = ""
    """Why `respraft status` could not ask the node itself, although the other nodes reach it."""
    suspect: bool = False
    """The node may be at fault for `unreached`, and not the place where `respraft status` runs."""
    stuck_in: Stall | None = None
    """What its watchdog has told `respraft status`."""

    def amended(self, **changes: object) -> NodeView:
        """Return what `dataclasses.replace` does, which is slow for so many fields."""
        view = NodeView(*_values_of(self))
        for name, value in changes.items():
            setattr(view, name, value)
        return view

    @property
    def name(self) -> str:
        return f"node {self.id}"

    @property
    def answers(self) -> bool:
        """Whether the status of the node is known."""
        return self.state not in (SILENT, STOPPED, STUCK, REFUSING, CONNECTED)

    @property
    def takes_part(self) -> bool:
        """Whether the node serves clients, as far as anybody knows."""
        return self.state == CONNECTED or (self.state == UP and self.leader != 0)

    @property
    def awaits_entry(self) -> bool:
        """Whether it waits in front of an entry in which a node has hung or crashed."""
        return self.bad_entry is not None and self.bad_entry.is_waiting

    @property
    def is_ready(self) -> bool:
        """Whether it takes part, and gives no reason why a client's command would fail."""
        return self.takes_part and not self.unready and not self.stall

    @property
    def summary(self) -> str:
        """What the node does, in a word or two."""
        if self.stall:
            return "disk hangs"
        if self.takes_part and self.unready:
            return "not ready"
        return self.state if self.state != UP else self.role if self.leader else "no leader"


_values_of: Final = attrgetter(*[each.name for each in fields(NodeView)])
