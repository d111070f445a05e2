"""Replicated settings. Most of them decide which encoding Redis would use for a value.

They are a part of the replicated state, because OBJECT ENCODING, DUMP and XTRIM with `~` show them, and each
node must answer the same. CONFIG SET changes them. A new value counts from the next write on: no existing
value changes by itself.

They do not decide how a value is stored here. For that, each type has limits of its own.
"""

import re
from typing import Final

from respraft.compat import Compat
from respraft.keyspace.rows.ordered_map import Journal, Tally
from respraft.rdb.values import node_bytes_max

LONG_TIMEOUT: Final = "long-command-timeout"
QUARANTINE_TIME: Final = "quarantine-time"
EVENT_LEASE: Final = "event-lease"

DEFAULTS: Final = {
    EVENT_LEASE: 0,
    "hash-max-listpack-entries": 512,
    "hash-max-listpack-value": 64,
    "hll-sparse-max-bytes": 3000,
    "list-compress-depth": 0,
    "list-max-listpack-size": -2,
    LONG_TIMEOUT: 30_000,
    "notify-keyspace-events": 0,
    QUARANTINE_TIME: 600_000,
    "set-max-intset-entries": 512,
    "set-max-listpack-entries": 128,
    "set-max-listpack-value": 64,
    "stream-node-max-bytes": 4096,
    "stream-node-max-entries": 100,
    "watch-history-max-revisions": 0,
    "zset-max-listpack-entries": 128,
    "zset-max-listpack-value": 64,
}
"""The settings with their defaults. All but those for long commands, the quarantine, RAFT.WATCH and keyspace
notifications are those of Redis 7.4. The state has only what differs from the defaults. So a release that
changes a default also needs a new feature level."""

OF_LISTPACKS: Final = ("set-max-listpack-entries", "set-max-listpack-value")
"""The settings that exist only with `Compat.listpacks`."""

_DISABLED: Final = re.compile(rb"disabled ([0-9]{1,19}) (.+)")
_INTEGER: Final = re.compile(rb"-?[0-9]{1,19}")


def has_setting(name: str, compat: Compat) -> bool:
    """Tell whether a feature level has a setting that this release knows."""
    if name == EVENT_LEASE:  # CONFIG neither shows nor sets it.
        return False
    if name == QUARANTINE_TIME:
        return compat.drops_bad_entries
    return compat.listpacks or name not in OF_LISTPACKS


class Settings:
    """The present values. All databases of a keyspace share this object."""

    event_lease: int
    """The revision of the last EVENTS KEEP (`server/pubsub/event_lease.py`). 0: nodes keep no events."""
    hash_max_listpack_entries: int
    hash_max_listpack_value: int
    """Length of the longest field or value."""
    hll_sparse_max_bytes: int
    list_compress_depth: int
    """Has no effect: RocksDB compresses what it writes."""
    list_max_listpack_size: int
    """The size of a list node. Positive: elements; -1 to -5: 4, 8, 16, 32 or 64 KiB."""
    list_node_bytes_max: int
    """The bytes of a list node that follow from `list_max_listpack_size`."""
    long_command_timeout: int
    """Milliseconds that a long command may run. 0: long commands are refused."""
    notify_keyspace_events: int
    """Bits for the letters (`server/pubsub/keyspace_notifications.py`). 0: each node uses its configuration
    file."""
    quarantine_time: int
    """Milliseconds; see `engine/quarantine.py`."""
    set_max_intset_entries: int
    set_max_listpack_entries: int
    set_max_listpack_value: int
    """Length of the longest member."""
    stream_node_max_bytes: int
    """0: no limit."""
    stream_node_max_entries: int
    """0: no limit."""
    watch_history_max_revisions: int
    """How many changes each node remembers for RAFT.WATCH."""
    zset_max_listpack_entries: int
    zset_max_listpack_value: int
    """Length of the longest member."""

    def __init__(self, stored: bytes, journal: Journal, tally: Tally) -> None:
        """Take the values of a state.

        Args:
            stored: What `encode` returned; b"" for a new state.
            journal: Gets each change that may have to be undone.
            tally: Says whether the keyspace may change.
        """
        self._tally = tally
        self._journal = journal
        self.listpacks = False
        """`Compat.listpacks` of the present feature level."""
        self.unreadable: list[str] = []
        """The names of the stored settings that could not be loaded. They have their defaults."""
        self.disabled_by: dict[int, frozenset[bytes]] = {}
        """The commands that each node has turned off, in upper case (`server/clients/disabled.py`)."""
        self.disabled: frozenset[bytes] = frozenset()
        """Those of all nodes."""
        for name, default in DEFAULTS.items():
            self.store(name, default)
        for line in stored.splitlines():
            word, _, value = line.partition(b" ")
            name = word.decode("latin-1")
            if name in DEFAULTS and _INTEGER.fullmatch(value):
                self.store(name, int(value))
            elif found := _DISABLED.fullmatch(line):
                self.store_disabled(int(found[1]), frozenset(found[2].split()))
            else:
                self.unreadable.append(name)

    def values(self) -> dict[str, int]:
        """Return all settings under Redis's names."""
        return {name: getattr(self, _attribute(name)) for name in DEFAULTS}

    def change(self, name: str, value: int) -> None:
        """Give a setting another value, which has been checked."""
        self._tally.check_writable()
        self._journal.append(_Changed(self, name, getattr(self, _attribute(name))))
        self.store(name, value)
        self.unreadable = [each for each in self.unreadable if each != name]

    def store(self, name: str, value: int) -> None:
        """Give a setting another value. This cannot be undone."""
        setattr(self, _attribute(name), value)
        if name == "list-max-listpack-size":
            self.list_node_bytes_max = node_bytes_max(value)

    def is_disabled(self, command: bytes) -> bool:
        """Tell whether a node has turned off the command of this name."""
        return len(self.disabled_by) > 0 and command.upper() in self.disabled

    def disable(self, node: int, names: frozenset[bytes]) -> None:
        """Replace the commands that a node has turned off."""
        self._tally.check_writable()
        self._journal.append(_Disabled(self, node, self.disabled_by.get(node, frozenset())))
        self.store_disabled(node, names)

    def store_disabled(self, node: int, names: frozenset[bytes]) -> None:
        """Do what `disable` does. This cannot be undone."""
        self.disabled_by[node] = names
        if not names:
            del self.disabled_by[node]
        self.disabled = frozenset([name for each in self.disabled_by.values() for name in each])

    def encode(self) -> bytes:
        """Return what a state must keep."""
        changed = [f"{name} {value}\n" for name, value in self.values().items() if value != DEFAULTS[name]]
        lines = ["".join(changed).encode("ascii")]
        for node in sorted(self.disabled_by):
            lines.append(b"disabled %d %b\n" % (node, b" ".join(sorted(self.disabled_by[node]))))
        return b"".join(lines)


class _Changed:
    """A setting that was changed."""

    __slots__ = ("_before", "_name", "_settings")

    def __init__(self, settings: Settings, name: str, before: int) -> None:
        self._settings = settings
        self._name = name
        self._before = before

    def undo(self) -> None:
        self._settings.store(self._name, self._before)


class _Disabled:
    """The disabled commands of a node that were replaced."""

    def __init__(self, settings: Settings, node: int, before: frozenset[bytes]) -> None:
        self._settings = settings
        self._node = node
        self._before = before

    def undo(self) -> None:
        self._settings.store_disabled(self._node, self._before)


def _attribute(name: str) -> str:
    return name.replace("-", "_")
