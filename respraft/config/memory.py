"""`node.memory_bytes`: its default on this host, and the sizes of caches and buffers that fit into it."""

import contextlib
import os
from dataclasses import fields, replace
from pathlib import Path, PurePosixPath
from typing import Final

from respraft.config.schema import MEMORY_BYTES_MIN, OFF, SECTIONS, Config
from respraft.config.values import GIB, KIB, MIB, ConfigError

SMALL_HOST_BYTES: Final = 3 * GIB
"""If a quarter of the host is less, a node gets this much, but at most three quarters of the host."""

WORKING_BYTES: Final = 2 * GIB
"""Enough for a node, and a worker with a command over a million elements. The row cache grows only into the
memory above it, and by at most half of all memory."""

ROW_CACHE_BYTES: Final = 32 * MIB
"""The row cache before it shrinks or grows."""

PROCESSES_BYTES: Final = 192 * MIB
"""What an idle node takes, with its watchdog, its fork server and one worker."""

FULL_SIZE_BYTES: Final = GIB
"""With this much besides `PROCESSES_BYTES`, caches and buffers have their full default sizes. Most of it is
left for workers."""

CODE_BYTES: Final = 64 * MIB
"""What the process of a node takes before it has data."""

IDLE_BYTES: Final = 128 * MIB
"""What a node takes without a worker, when its smallest caches are full."""

VALUE_COPIES: Final = 24
"""A stream of large values needs this many times their size: for requests, log entries, messages to peers and
memtables, and one value for each file that a compaction reads."""

CLIENTS_SHARE: Final = 4
"""The default of `client.output_buffer_bytes_max` is at most this part of the memory besides `CODE_BYTES`. It
shrinks less than the others, because it also limits the size of one reply."""

BURST_SHARE: Final = 10
"""The default of `client.in_flight_bytes_hard_max` is at least this part. It is room for many clients that
write at the same moment."""

CONNECTION_BYTES: Final = 5 * KIB
TLS_CONNECTION_BYTES: Final = 64 * KIB
CONNECTIONS_SHARE: Final = 3
"""What an idle connection takes. All of them get this part of the memory besides `IDLE_BYTES`."""

LOG_BUFFER_SHARE: Final = 32
LOG_CACHE_SHARE: Final = 128
"""A memtable of the log, and the block cache of the log, take at most these parts of a small memory."""

INDEX_SHARE: Final = 4
"""Indexes and filters of the state take at most this part of what the processes and the caches leave."""

_ROWS: Final = ("storage", "row_cache_bytes")
_CACHES: Final = (
    ("storage", "state_write_buffer_bytes"),
    _ROWS,
    ("storage", "block_cache_bytes"),
    ("raft", "entry_cache_bytes"),
)
"""They fill up in normal operation."""

_BUFFERS: Final = (
    ("client", "in_flight_bytes_max"),
    ("raft", "inflight_bytes_max"),
    ("raft", "unwritten_bytes_max"),
    ("client", "tracking_keys_max"),
)
"""They fill up while a disk or a peer is slow, or with some kinds of clients."""

_CLIENTS: Final = ("client", "output_buffer_bytes_max")
_CONNECTIONS: Final = ("client", "max_clients")
_BURST: Final = ("client", "in_flight_bytes_hard_max")
_VALUE: Final = ("client", "bulk_bytes_max")
_REQUEST: Final = ("client", "query_buffer_bytes_max")


def host_bytes(root: Path = Path("/")) -> int:
    """Return the memory of the host, or the lowest limit of this process's cgroups if that is less."""
    sizes = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    for path in _limit_files(root):
        with contextlib.suppress(OSError, ValueError):  # There is no such file, or it says "max".
            sizes.append(int(path.read_bytes()))
    return min(sizes)


def resident_bytes(pid: int | None = None) -> int:
    """Return the memory of a process, or of this one; 0 if it has ended, or on a system without /proc."""
    try:
        pages = int(Path(f"/proc/{pid or 'self'}/statm").read_bytes().split()[1])
    except OSError:
        return 0
    return pages * os.sysconf("SC_PAGE_SIZE")


def default_bytes(host: int, nodes: int = 1) -> int:
    """Return the memory for each of some nodes on a host that has `host` bytes."""
    share = max(host // 4 // nodes, min(host * 3 // 4 // nodes, SMALL_HOST_BYTES))
    return max(share // MIB * MIB, MEMORY_BYTES_MIN)


def vector_bytes(memory: int) -> int:
    """Return what cached vectors may take of the memory that is otherwise left for workers."""
    return max(0, min(memory, WORKING_BYTES) - PROCESSES_BYTES) // 4


def index_bytes(config: Config) -> int:
    """Return by how much the block cache of a `fitted` configuration may grow, for indexes and filters."""
    caches = sum(_value(config, key) for key in _CACHES)
    return max(0, config.node.memory_bytes - PROCESSES_BYTES - caches) // INDEX_SHARE


def is_small(memory: int) -> bool:
    """Return whether sizes shrink for this `node.memory_bytes`. 0 is no limit."""
    return 0 < memory < PROCESSES_BYTES + FULL_SIZE_BYTES


def files_to_compact(usual: int, memory: int) -> int:
    """Return how many flushed files RocksDB compacts at once. It holds a block of each, however large."""
    return usual // 2 if is_small(memory) else usual


def shortage(config: Config, host: int) -> str:
    """Return a warning if a `fitted` configuration needs more memory than the host has; otherwise ""."""
    memory = config.node.memory_bytes
    if memory <= host:
        return ""
    remedy = (
        f"A node needs at least {MEMORY_BYTES_MIN // MIB} MiB: raise the limit"
        if host < MEMORY_BYTES_MIN
        else "Raise the limit, or lower node.memory_bytes and the caches in [storage]"
    )
    return (
        f"the memory limit of the container or host is {host // MIB} MiB, but the node may use "
        f"{memory // MIB} MiB (node.memory_bytes), so it can be killed under load. {remedy}"
    )


def fitted(config: Config, host: int) -> Config:
    """Return the configuration with a number for `node.memory_bytes`, and with sizes that fit into it.

    A size that has its default value shrinks in a small memory, and the row cache grows in a large one. Any
    other value stays, and the default memory grows by it.

    Raises:
        ConfigError: The configuration names a memory that is too small for the caches that it names.
    """
    memory = config.node.memory_bytes or _default_beside_caches(config, host)
    fitting = _fitting(config, memory)
    changes: dict[str, dict[str, int]] = {}
    for (section, name), size in fitting.items():
        if _value(config, (section, name)) == _default((section, name)):
            changes.setdefault(section, {})[name] = size
    for section, sizes in changes.items():
        config = replace(config, **{section: replace(getattr(config, section), **sizes)})
    larger = [key for key in _CACHES if _value(config, key) > fitting[key]]
    needed = PROCESSES_BYTES + sum(_value(config, key) for key in _CACHES)
    if not config.node.memory_bytes:
        memory += sum(_value(config, key) - fitting[key] for key in larger)
    elif memory < needed:
        raise ConfigError(
            f"node.memory_bytes is {memory}; it must be at least {needed}, to have room for "
            f"{' and '.join(map('.'.join, larger))}. Raise it, or lower or remove these keys"
        )
    return replace(config, node=replace(config.node, memory_bytes=memory))


def _fitting(config: Config, memory: int) -> dict[tuple[str, str], int]:
    """Return the sizes for keys that have their default values. They agree with the other keys."""
    room = min(memory - PROCESSES_BYTES, FULL_SIZE_BYTES)
    sizes = {key: _default(key) * room // FULL_SIZE_BYTES for key in (*_CACHES, *_BUFFERS, _BURST)}
    sizes[_ROWS] = ROW_CACHE_BYTES * room // FULL_SIZE_BYTES + _spare(config, memory)
    sizes[_CLIENTS] = min(_default(_CLIENTS), (memory - CODE_BYTES) // CLIENTS_SHARE)
    if is_small(memory):
        in_flight = _explicit(config, ("client", "in_flight_bytes_max"))
        sizes[_BURST] = max(sizes[_BURST], memory // BURST_SHARE, in_flight)
        sizes[_VALUE] = (memory - IDLE_BYTES) // VALUE_COPIES // MIB * MIB
        sizes[_REQUEST] = 2 * max(sizes[_VALUE], _explicit(config, _VALUE))
        each = CONNECTION_BYTES if config.client.tls == OFF else TLS_CONNECTION_BYTES
        sizes[_CONNECTIONS] = min(_default(_CONNECTIONS), (memory - IDLE_BYTES) // CONNECTIONS_SHARE // each)
    return sizes


def _spare(config: Config, memory: int) -> int:
    """Return the memory by which the row cache grows."""
    if config.node.memory_bytes:  # It does not grow by the other caches.
        memory -= _added_caches(config)
    return max(0, min(memory - WORKING_BYTES, memory // 2))


def _default_beside_caches(config: Config, host: int) -> int:
    """Return the default memory before it grows by the caches that are set.

    The row cache grows only as far as these leave a quarter of the host free.
    """
    return min(
        default_bytes(host, config.node.per_host), max(WORKING_BYTES, host * 3 // 4 - _added_caches(config))
    )


def _added_caches(config: Config) -> int:
    """Return by how much the caches besides the row cache are set above their defaults."""
    return sum(max(0, _value(config, key) - _default(key)) for key in _CACHES if key != _ROWS)


def _explicit(config: Config, key: tuple[str, str]) -> int:
    """Return the value of a key; 0 if that is its default."""
    value = _value(config, key)
    return value if value != _default(key) else 0


def _value(config: Config, key: tuple[str, str]) -> int:
    value: int = getattr(getattr(config, key[0]), key[1])
    return value


def _default(key: tuple[str, str]) -> int:
    [default] = [each.default for each in fields(SECTIONS[key[0]]) if each.name == key[1]]
    assert isinstance(default, int), "a size is a number"
    return default


def _limit_files(root: Path) -> list[Path]:
    """Return where the limits of this process's cgroups and of their parents may be, in v1 and v2."""
    try:
        lines = (root / "proc/self/cgroup").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return []
    files: list[Path] = []
    for line in lines:
        _, controllers, name = line.split(":", 2)
        if not controllers or "memory" in controllers.split(","):
            # Above memory.high (MemoryHigh of systemd), the kernel slows a process until it hardly runs.
            limits = ("memory.limit_in_bytes",) if controllers else ("memory.max", "memory.high")
            group = PurePosixPath(name.lstrip("/"))
            for each in (group, *group.parents):
                files += [root / "sys/fs/cgroup" / controllers / each / limit for limit in limits]
    return files
