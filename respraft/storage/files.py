"""The table of the files and directories in a node's data directory.

No other module spells these names. This one imports nothing of respraft, so that `config/` can use it too.
The directory may also have files of Redis, under the names that the settings give them.
"""

from enum import Enum, auto
from typing import Final


class Trait(Enum):
    DATA = auto()
    """It is set aside when the node gives up its data, in the order of the table."""
    CLUSTER = auto()
    """It is set aside too if the node then founds another cluster."""
    SHOWS_NODE = auto()
    """A directory with it belongs to a node."""
    OVERWRITTEN = auto()
    """A node overwrites or deletes it, and so refuses a directory that has it and belongs to no node."""


DATA, CLUSTER, SHOWS_NODE, OVERWRITTEN = Trait

TABLE: Final[dict[str, tuple[Trait, ...]]] = {}


def _row(name: str, *traits: Trait) -> str:
    assert name not in TABLE, "each file has its own name"
    TABLE[name] = traits
    return name


class File:
    """The names, as in `data_dir / File.LOG`. `*` stands for a number or a time."""

    LOCK = _row("lock", SHOWS_NODE)  # Locked with flock while a process uses the directory.
    LOCK_LINK = _row("lock.link")  # Exists while a start tests for hard links.
    GROUP = _row("group-*")  # With sharding, the data directory of one group.

    # The state and the log. The mark moves last: while it is there, no start takes the directory for new.
    ACTIVITY = _row("activity", DATA, OVERWRITTEN)  # The running entry and command.
    UNDERWAY = _row("underway", DATA, OVERWRITTEN)  # The running reads and workers.
    DEATHS = _row("deaths.json", DATA)  # The work in which the node's processes have died.
    WRONG_STATE = _row("wrong-state", DATA)  # The state differs from that of the other nodes.
    STATES = _row("state", DATA, OVERWRITTEN)  # Numbered states. The log names the current one.
    CHECKPOINTS = _row("checkpoint", DATA, OVERWRITTEN)  # Copies of the state while they are sent.
    WORKERS = _row("worker", DATA, OVERWRITTEN)  # Copies of the state for long commands.
    OLDER_COPY = _row("older-copy", DATA)  # Peers have refused the directory as an older copy.
    ROLLED_BACK = _row("rolled-back", DATA)  # The node regains lost entries, and does not vote.
    CLAIMED = _row("claimed", DATA)  # The node is in a group, so it serves no keys without a slot map.
    LOG = _row("raft", DATA, SHOWS_NODE)  # The Raft log (`log.py`), with its payload files.
    UNWRITTEN = _row("unwritten.json", DATA)  # The compacted entries of a lone founder had no write.
    LAG = _row("lag.json", DATA)  # How old the data of this node and of the learners is.
    SUSPECTS = _row("suspects.json", DATA)  # The entries that the node runs only in a worker.
    LOG_MARK = _row("log.mark", DATA, SHOWS_NODE)  # The number of the last acknowledged write.
    NEW_LOG_MARK = _row("log.mark.new", DATA)  # The first mark, until it is durable.

    # Membership.
    REJOIN = _row("rejoin.json", CLUSTER)  # How to come back after `respraft repair`.
    YIELDED = _row("yielded.json", CLUSTER)  # The node serves nobody: another cluster has its place.
    REMOVED = _row("removed", CLUSTER)  # The next start sets the data aside, and joins as an empty node.
    BACKUP_OWNERSHIP = _row("witness.json", CLUSTER)  # What the node has written to `backup.directory`.
    ANNOUNCED = _row("announced.json", CLUSTER)  # The node's addresses at its last start.
    NEW_CLUSTER = _row("new-cluster.json", CLUSTER)  # The nodes that a restored node still has to add.
    CLUSTER_SEEN = _row("cluster-seen", CLUSTER)  # The cluster exists, so this node must not form it.
    LEARNER = _row("learner.json", CLUSTER)  # The node is a learner, and joins as one after a removal.
    PEERS = _row("peers.json", CLUSTER)  # The users, passwords and TLS of the peers (`node/trust.py`).
    FOUNDING = _row("founding")  # The node has founded a cluster alone, and still waits for former peers.

    # Users.
    USERS = _row("users.json")  # The users of the redis.conf at the last start.
    LOGINS = _row("logins.json")  # The password and each `user` line at the last start.
    USER_RESET = _row("reset-user.json")  # A request of `respraft reset-user`.
    PROVISIONAL_USER = _row("reset-user.provisional")  # So far, only this node has reset the user.

    # Damage and repair.
    LOG_READ_FAILED = _row("check-log")  # The next start checks all entries (`log_check.py`).
    TORN_WRITE = _row("torn-write-*")  # An incomplete write that was cut off the log (`log_tail.py`).
    LOG_COPIES = _row("log-check")  # Copies of the write-ahead logs, while a start checks such a cut.
    SKIPPED = _row("skipped-*.txt")  # The commands that RAFT.SKIP or `respraft skip` has dropped.
    SET_ASIDE = _row("set-aside-*")  # Data that the node has given up. respraft never reads it again.
    SETTING_ASIDE = _row("set-aside-partial")  # The same, while `respraft adopt` moves it.
    RESTORING = _row("restoring")  # The states that `respraft restore` is replaying.

    # In the directory of a Redis (`migration/`).
    LOADING = _row("respraft-loading")  # The data of Redis, while a first start loads it.
    LOADED = _row("respraft-loaded")  # The complete result, until it is moved into the data directory.
    LOADED_FILES = _row("loaded.json")  # The files of Redis at the load. Exists after an export too.
    SAVING = _row("saving")  # What the node knows of its dump and its AOF (`known_files.py`).
    EXPORTED = _row("exported.json")  # What `respraft export` has put here, until the next save.
    INSTANCE = _row("instance.json")  # Which instance of Redis the node stood for at its last start.


NODE_DATA: Final = (File.LOG, File.STATES, File.LOG_MARK)
"""What a node starts from, in the order in which a load moves it in."""


def files_with(trait: Trait) -> list[str]:
    return [name for name, traits in TABLE.items() if trait in traits]


def filled(name: str, part: int | str) -> str:
    """Return a name with `part` in place of its `*`."""
    return name.replace("*", str(part))
