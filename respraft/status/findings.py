"""The list of all findings: each thing that respraft can say about the health of a cluster.

`diagnosis.judge` finds them. `respraft status`, the status page, the log, the metric `respraft_finding` with
its alert, and the table in docs/findings.md have no other source.

To add one, give it a `Kind`, and run `make generate`. A service yields it (`Service.findings`), or a check in
`monitoring/` that compares the nodes. Scripts and silences depend on the names, so a released one never
changes.
"""

import math
from dataclasses import dataclass
from enum import Enum, IntEnum, auto, unique


class Weight(IntEnum):
    """How bad a situation is, the worst one first."""

    DOWN = auto()
    CUT_OFF = auto()  # Only a minority is known, and the majority seems to run.
    NO_SLOTS = auto()  # Raft works, but this group of a sharded cluster may not serve.
    NO_WRITES = auto()  # All nodes refuse writes, or those that add data.
    SOME_WRITES = auto()  # A node that looks ready refuses writes, or lets them wait.
    OTHER_GROUP = auto()  # This group works, and another one of its sharded cluster does not.
    WARNING = auto()
    WAITING = auto()  # A note with a headline. Scripts await exit code 0 before they run `respraft shard`.
    NOTE = auto()  # No problem. It changes neither the headline nor the exit code.


class Onset(Enum):
    """When a node logs a finding."""

    LASTING = auto()  # At once.
    PASSING = auto()  # Only if it lasts, because a start, an election or a load peak causes it, too.
    TOOL = auto()  # Never: it can be seen only from outside, by `status` or `shard status`.


@unique
class Kind(Enum):
    """Findings are shown in this order."""

    def __init__(self, weight: Weight, onset: Onset, meaning: str, remedy: str) -> None:
        self.weight = weight
        self.onset = onset
        self.meaning = meaning
        self.remedy = remedy
        self.label = self.name.lower()
        self.is_problem = weight < Weight.WAITING
        self.severity = "problem" if self.is_problem else "note"

    # These three are the cause of the next ones.
    SPLIT_BRAIN = (
        Weight.WARNING,
        Onset.LASTING,
        "Another cluster runs with the same name or addresses.",
        "Stop one of the two: see docs/recovery.md.",
    )
    MEMBER_RECOVERED = (
        Weight.WARNING,
        Onset.LASTING,
        "A member was recovered into another cluster. This one stops at its next loss of the quorum.",
        "Stop that node, and remove the member or let it rejoin.",
    )
    NODE_STUCK = (
        Weight.WARNING,
        Onset.TOOL,
        "The watchdog of a node reports that it hangs in a command. Other nodes report `node_silent`.",
        "See docs/recovery.md.",
    )
    BAD_ENTRY = (
        Weight.WARNING,
        Onset.LASTING,
        "Nodes wait in front of a log entry that has hung or crashed one.",
        "Start all members, and see docs/recovery.md.",
    )
    NO_CLUSTER = (
        Weight.DOWN,
        Onset.PASSING,
        "The node belongs to no cluster.",
        "Start all members, or let the node join. For a new cluster, run `respraft member init`.",
    )
    NO_QUORUM = (Weight.DOWN, Onset.PASSING, "Too few voters are up.", "Start the missing nodes.")
    NO_LEADER = (
        Weight.DOWN,
        Onset.PASSING,
        "A majority is up, but has no leader.",
        "Check the links between the nodes.",
    )
    NONE_READY = (
        Weight.DOWN,
        Onset.PASSING,
        "There is a leader, but no node is ready.",
        "Read the findings of each node.",
    )
    NO_SLOTS = (
        Weight.NO_SLOTS,
        Onset.PASSING,
        "This group may not serve its slots.",
        "See docs/sharding.md#lost-groups.",
    )
    DISK_STOPS_WRITES = (
        Weight.NO_WRITES,
        Onset.PASSING,
        "The disk of the leader hangs, or those of a majority do.",
        "Check the disks.",
    )
    MINORITY = (
        Weight.CUT_OFF,
        Onset.PASSING,
        "The nodes that answer are a minority, and cannot connect to the others.",
        "Ask another node for the status.",
    )
    DISK_FULL = (
        Weight.NO_WRITES,
        Onset.LASTING,
        "Commands that add data are refused, because the disk of a voter is nearly full.",
        "Make room, or delete keys.",
    )
    LONG_WRITE_BLOCKS = (
        Weight.NO_WRITES,
        Onset.LASTING,
        "Writes get BUSY behind a long command.",
        "Wait, or send RAFT.KILL.",
    )
    CLIENTS_PAUSED = (
        Weight.SOME_WRITES,
        Onset.PASSING,
        "A node holds the writes of its clients.",
        "Send it CLIENT UNPAUSE.",
    )
    CLIENTS_REFUSED = (
        Weight.SOME_WRITES,
        Onset.PASSING,
        "A node answers BUSY, TIMEOUT or CLUSTERDOWN.",
        "Lower the load, or look for a slow disk or network.",
    )
    CLIENTS_FULL = (
        Weight.SOME_WRITES,
        Onset.LASTING,
        "A node refuses new connections.",
        "Close idle ones, or raise client.max_clients.",
    )
    GROUP_SILENT = (
        Weight.OTHER_GROUP,
        Onset.PASSING,
        "Another group does not answer.",
        "Run `respraft shard status`.",
    )
    GROUP_UNREACHED = (
        Weight.WARNING,
        Onset.TOOL,
        "`respraft shard status` cannot reach a group.",
        "Start its nodes, or see docs/sharding.md#lost-groups.",
    )
    MAPS_CONTRADICT = (
        Weight.WARNING,
        Onset.TOOL,
        "`respraft shard status` finds that the slot maps of the groups contradict each other.",
        "See docs/sharding.md#lost-groups.",
    )
    MOVES_WAIT = (
        Weight.WARNING,
        Onset.TOOL,
        "`respraft shard status` finds that something holds up the slot moves of a group.",
        "Remove the cause, or run `respraft shard cancel`.",
    )
    DISK_HANGS = (Weight.WARNING, Onset.PASSING, "The disk of a follower hangs.", "Check the disk.")
    JOB_FAILED = (
        Weight.WARNING,
        Onset.LASTING,
        "Background work of a node has failed because of a defect within the last ten minutes.",
        "Report the traceback in the log. The node starts the work again by itself.",
    )
    STARTED_EMPTY = (
        Weight.WARNING,
        Onset.LASTING,
        "The cluster has started empty beside backups of an older history.",
        "Restore that history, or run `respraft member accept-backups`: see docs/monitoring.md.",
    )
    BACKUPS_BRANCHED = (
        Weight.WARNING,
        Onset.LASTING,
        "Disks were cloned or rolled back, so the backups have two histories of this cluster.",
        "Restore the other history, or run `respraft member accept-backups`: see docs/backup.md.",
    )
    BACKUPS_MISSING = (
        Weight.WARNING,
        Onset.LASTING,
        "The newest backup of a node is no longer in its backup directory.",
        "Mount the disk, or run `respraft member accept-backups`.",
    )
    BACKUPS_INHERITED = (
        Weight.WARNING,
        Onset.LASTING,
        "A node has another host name, port or data directory, so it keeps the backups from before.",
        "Give a copy its own backup.directory. After a move, run `respraft member accept-backups`.",
    )
    DATA_DIFFERS = (
        Weight.WARNING,
        Onset.LASTING,
        "The nodes have different data, and no majority has the same.",
        "Choose the right node: see docs/recovery.md.",
    )
    INDEX_FAILED = (
        Weight.WARNING,
        Onset.LASTING,
        "The upkeep of a search index has failed.",
        "Correct the key that FT.INFO names, and create the index again.",
    )
    ITEM_UNLOADABLE = (
        Weight.WARNING,
        Onset.LASTING,
        "A stored user, setting or function library cannot be loaded.",
        "Set it again, or delete it.",
    )
    DNS_FAILING = (
        Weight.WARNING,
        Onset.PASSING,
        "DNS lookups fail or are slow.",
        "Check the names and the name servers.",
    )
    MEMORY_SHORT = (
        Weight.WARNING,
        Onset.LASTING,
        "A node may use more memory than its host or container has.",
        "Raise the limit, or lower node.memory_bytes.",
    )
    CERTIFICATE_EXPIRES = (
        Weight.WARNING,
        Onset.LASTING,
        "A certificate expires soon, or has expired.",
        "Replace the file.",
    )
    CERTIFICATE_REFUSED = (
        Weight.WARNING,
        Onset.PASSING,
        "New links would refuse the certificate of a node.",
        "Replace it before you restart a node.",
    )
    PEER_TLS_UNUSABLE = (
        Weight.WARNING,
        Onset.LASTING,
        "Clients must use TLS, but the certificates cannot protect the links between nodes.",
        "Give each node a certificate for serverAuth and clientAuth, and set tls.ca_file.",
    )
    PASSWORD_OUTDATED = (
        Weight.WARNING,
        Onset.LASTING,
        "An hour after a change of its password file, a node still accepts only the old password.",
        "Send it SIGHUP, or undo the change.",
    )
    NO_HARD_LINKS = (
        Weight.WARNING,
        Onset.LASTING,
        "A file system has no hard links.",
        "Move the data directory to ext4 or XFS.",
    )
    LINK_FAILING = (
        Weight.WARNING,
        Onset.PASSING,
        "Nodes cannot connect, for another cause than the network.",
        "Correct the setting, name or certificate.",
    )
    SNAPSHOT_FAILED = (
        Weight.WARNING,
        Onset.PASSING,
        "A snapshot transfer has failed.",
        "Check the disk and the peer port of its receiver.",
    )
    NODE_REPLACED = (
        Weight.WARNING,
        Onset.PASSING,
        "A new member is taking the place of a node.",
        "Wait until it has caught up.",
    )
    NODE_STOPPED = (Weight.WARNING, Onset.PASSING, "Nothing listens at the address of a member.", "Start it.")
    NODE_SILENT = (
        Weight.WARNING,
        Onset.PASSING,
        "A member does not answer.",
        "Check its host and the network, or restart it.",
    )
    NODE_CUT_OFF = (
        Weight.WARNING,
        Onset.PASSING,
        "A node cannot reach the leader.",
        "Check its links to the other nodes.",
    )
    NODE_DIVERGED = (
        Weight.WARNING,
        Onset.LASTING,
        "A node has different data than the majority, and copies that of the leader.",
        "Check the memory and the disk of its host.",
    )
    NODE_NOT_READY = (
        Weight.WARNING,
        Onset.PASSING,
        "A node runs, but serves no clients.",
        "Read its log, and stop no other node meanwhile.",
    )
    LINK_DOWN = (
        Weight.WARNING,
        Onset.PASSING,
        "Two followers cannot reach each other.",
        "Check the network between them.",
    )
    CLIENT_PORT_UNREACHED = (
        Weight.WARNING,
        Onset.TOOL,
        "The other nodes reach a node, but the command does not.",
        "Check its client port and its password.",
    )
    LEARNER_DISK_FULL = (
        Weight.WARNING,
        Onset.LASTING,
        "The disk of a learner is nearly full. The voters go on.",
        "Make room before the learner stops.",
    )
    DISK_LOW = (
        Weight.WARNING,
        Onset.LASTING,
        "A disk has less than 1 GiB free.",
        "Make room, or delete keys.",
    )
    DISK_SLOW = (
        Weight.WARNING,
        Onset.PASSING,
        "Writes to the log of a node are slow.",
        "Look for other users of the disk, or replace it.",
    )
    NODE_BEHIND = (
        Weight.WARNING,
        Onset.PASSING,
        "A node lags behind the leader.",
        "If it does not catch up, give it a faster host.",
    )
    LEARNER_LAGS = (
        Weight.WARNING,
        Onset.PASSING,
        "A learner may lack the writes of more than the last 10 seconds.",
        "Check that it runs, and that its link and its disk keep up with the writes.",
    )
    CLOCK_SKEW = (
        Weight.WARNING,
        Onset.PASSING,
        "The clocks of the nodes differ.",
        "Start a time service (NTP).",
    )
    PARTIAL_VIEW = (
        Weight.WARNING,
        Onset.PASSING,
        "The nodes that do not answer may have a quorum.",
        "Ask them for the status.",
    )
    BACKUPS_FAILING = (
        Weight.WARNING,
        Onset.LASTING,
        "A node cannot write its backups or its archive.",
        "Check backup.directory.",
    )
    BACKUPS_STOPPED = (
        Weight.WARNING,
        Onset.PASSING,
        "The cluster had scheduled backups, and no node has backup.directory any more.",
        "Set it again, or run `respraft member accept-backups`.",
    )
    BACKUPS_ON_DATA_DISK = (
        Weight.WARNING,
        Onset.LASTING,
        "The backups of a node are on the file system of its data.",
        "Mount the other disk, or run `respraft member accept-backups`.",
    )
    ARCHIVE_GAP = (
        Weight.WARNING,
        Onset.PASSING,
        "The log archive of a node has a gap.",
        "Wait for the backup that the node now makes.",
    )
    BACKUPS_LATE = (
        Weight.WARNING,
        Onset.PASSING,
        "What a node has saved is too old.",
        "Check whether backup.directory is slow or hangs.",
    )
    NOTHING_RESTORABLE = (
        Weight.WARNING,
        Onset.LASTING,
        "Backups are scheduled, but after ten minutes no node has one.",
        "Wait if there is much data. Otherwise check backup.directory.",
    )
    DUMP_NOT_LOADED = (
        Weight.WARNING,
        Onset.LASTING,
        "A dump or an AOF was put into a data directory, and the node does not serve its data.",
        "Load it with `respraft adopt`, or move it away.",
    )
    SAVE_FAILING = (
        Weight.WARNING,
        Onset.LASTING,
        "A save point is reached, but the node cannot write its dump.",
        "Make room on its disk, or remove the cause that it names.",
    )
    AOF_OF_REDIS_6 = (
        Weight.WARNING,
        Onset.LASTING,
        "A node cannot renew the single AOF file of Redis 6.",
        "Move it away, and send BGSAVE.",
    )
    # Notes.
    AWAITS_SLOTS = (
        Weight.WAITING,
        Onset.PASSING,
        "A new, emptied or restored group serves no keys yet.",
        "Add it with `respraft shard`, or see docs/sharding.md#lost-groups.",
    )
    SNAPSHOT_RUNNING = (Weight.NOTE, Onset.PASSING, "A node sends a snapshot.", "Wait.")
    BAD_ENTRY_PASSED = (
        Weight.NOTE,
        Onset.LASTING,
        "The cluster has recently got past a bad entry.",
        "Report the defect.",
    )
    DATA_DIFFERED = (
        Weight.NOTE,
        Onset.LASTING,
        "Nodes had different data within the last two hours.",
        "Check the memory and the disk of the node that the logs name.",
    )
    INTERNAL_ERROR = (
        Weight.NOTE,
        Onset.LASTING,
        "A command has failed because of a defect within the last two hours.",
        "Report the traceback in the log.",
    )
    QUARANTINE = (
        Weight.NOTE,
        Onset.LASTING,
        "Calls like those that crashed nodes are slow or refused.",
        "See docs/recovery-reference.md#the-quarantine.",
    )
    # It never ends, so it must not change the exit code.
    LARGE_REVISIONS = (
        Weight.NOTE,
        Onset.LASTING,
        "Revisions are above 2^53.",
        "Read fencing tokens as strings or 64-bit integers.",
    )
    TWO_VOTERS = (Weight.NOTE, Onset.PASSING, "The quorum needs both voters.", "Add a third one.")
    IMPORT_RUNNING = (
        Weight.NOTE,
        Onset.LASTING,
        "Only the source of an import expires its keys.",
        "End the import when the clients have moved.",
    )
    PASSWORD_CHANGED = (
        Weight.NOTE,
        Onset.LASTING,
        "The password file of a node has changed, and is not loaded yet.",
        "Send the node SIGHUP.",
    )
    LOGINS_OUTDATED = (
        Weight.NOTE,
        Onset.LASTING,
        "Connections through a proxy have an old password, so their next failover closes them.",
        "Let their applications connect again, or send AUTH with the new password.",
    )
    CLIENTS_AS_PEERS = (
        Weight.NOTE,
        Onset.LASTING,
        "The certificate of a client is enough to act as a node.",
        "Require a cluster secret: see docs/security.md.",
    )
    RAFT_COMMANDS_ALLOWED = (
        Weight.NOTE,
        Onset.LASTING,
        "A user who is denied SHUTDOWN or REPLICAOF can do as much with RAFT commands.",
        "Deny those too: see docs/redis-conf.md.",
    )
    PEERS_WITHOUT_TLS = (
        Weight.NOTE,
        Onset.LASTING,
        "Clients must use TLS, or a redis.conf asks for it between servers, but peer.tls allows clear text.",
        "Leave peer.tls unset: see docs/security.md.",
    )
    PASSWORD_MISSING = (
        Weight.NOTE,
        Onset.PASSING,
        "A node lacks the password that other members have, and asks its clients for theirs.",
        "Set client.requirepass on all nodes, or on none.",
    )
    SETTING_OVERRIDDEN = (
        Weight.NOTE,
        Onset.PASSING,
        "A setting does not count, because the cluster has stored another value.",
        "Make the two agree.",
    )
    LONG_READ = (Weight.NOTE, Onset.PASSING, "A long read runs in a worker.", "Wait, or send RAFT.KILL.")
    LONG_WRITE = (Weight.NOTE, Onset.PASSING, "Writes wait for a long command.", "Wait, or send RAFT.KILL.")
    UPGRADE_UNFINISHED = (
        Weight.NOTE,
        Onset.PASSING,
        "Not all members run the newest release.",
        "Upgrade or start the other nodes.",
    )
    UPGRADE_NOT_HELD = (
        Weight.NOTE,
        Onset.LASTING,
        "The feature level will rise with the last upgraded node, and then you cannot go back.",
        "To keep the way back, set cluster.feature_level_max first.",
    )
    UPGRADE_HELD = (
        Weight.NOTE,
        Onset.PASSING,
        "The feature level is held, so you can go back.",
        "When you trust the release, run `respraft member confirm-upgrade`.",
    )
    CLOCKS_STEPPED = (
        Weight.NOTE,
        Onset.LASTING,
        "The clocks of most nodes were recently set.",
        "Check the time service if you did not expect that.",
    )
    OWN_CLOCK_SKEW = (
        Weight.NOTE,
        Onset.PASSING,
        "The clocks of the nodes differ from that of the host that asks.",
        "Check the time service on both sides.",
    )
    SAVE_LATE = (
        Weight.NOTE,
        Onset.LASTING,
        "A save point is reached, but the node is not ready, or its saves take too long.",
        "Send BGSAVE before you copy the dump, or set longer save points.",
    )
    FILES_NOT_RENEWED = (
        Weight.NOTE,
        Onset.LASTING,
        "No save point renews the dump or the AOF of a node.",
        "Set `save`. For a directory of 0.6.0, also set storage.renew_files.",
    )
    AOF_LAGS = (
        Weight.NOTE,
        Onset.LASTING,
        "A node has `appendonly yes`, but only a save renews its AOF.",
        "Send BGSAVE before you copy the AOF, or set `appendonly no` and move the AOF away.",
    )
    SAVE_WITHOUT_DUMP = (
        Weight.NOTE,
        Onset.LASTING,
        "A client has sent SAVE or BGSAVE to a node that keeps no dump.",
        "Set storage.dbfilename, or use `respraft backup`.",
    )
    NO_BACKUPS = (
        Weight.NOTE,
        Onset.LASTING,
        "No node has scheduled backups.",
        "Set backup.directory, unless you make backups in another way.",
    )
    ARCHIVE_NOT_KEPT = (
        Weight.NOTE,
        Onset.LASTING,
        "Each backup deletes all earlier points in time.",
        "Set backup.keep to 2 or more.",
    )
    SLOTS_UNSAVED = (
        Weight.NOTE,
        Onset.PASSING,
        "Slots have moved to a group since its last backup, and it has no log archive.",
        "Wait for the backup that follows the moves, or set backup.archive.",
    )
    NO_BACKUP_YET = (
        Weight.NOTE,
        Onset.PASSING,
        "Backups are scheduled, but none is known yet.",
        "Wait for the first one.",
    )
    OWN_HISTORY = (
        Weight.NOTE,
        Onset.LASTING,
        "The backups have branched, and you have accepted that.",
        "Give the named history to `respraft restore --history`.",
    )
    BACKUPS_SHARED = (
        Weight.NOTE,
        Onset.LASTING,
        "Another cluster with the same name saves in the same backup directory.",
        "Give each cluster its own directory, or restore with `--history`.",
    )
    RESTORABLE = (
        Weight.NOTE,
        Onset.PASSING,
        "The backups have a point that can be restored.",
        "None is needed.",
    )


@dataclass(frozen=True, slots=True)
class Finding:
    """A kind, as it is found in one cluster."""

    kind: Kind
    text: str
    """What is wrong here, and what to do. Its numbers may change while the finding lasts."""
    about: str = ""
    """Tells findings of one kind apart, such as "node 3"."""

    def __str__(self) -> str:
        return f"{self.text} [{self.kind.label}]"

    def document(self) -> dict[str, str | None]:
        """Return it for JSON. docs/findings.md promises the fields."""
        return {
            "name": self.kind.label,
            "severity": self.kind.severity,
            "about": self.about or None,
            "text": self.text,
            "remedy": self.kind.remedy,
        }


def age_text(age_ms: int) -> str:
    units = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000))
    return next((f"{age_ms // ms} {unit}" for unit, ms in units if age_ms >= 2 * ms), f"{age_ms // 1000} s")


def lag_text(lag_ms: float) -> str:
    """Round up, because a lag is a promise."""
    units = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000))
    unit, ms = next(((unit, ms) for unit, ms in units if lag_ms >= 10 * ms), ("s", 1000))
    return f"{math.ceil(lag_ms / ms)} {unit}"
