"""respraft: a consensus server for Redis clients, and a library for replicated state machines.

A write is acknowledged when a majority of the nodes has it on disk. Reads are not stale, unless the client
allows it. Redis clients can connect to any node.

As a library: write a `Machine`, and run it with a `Node` or an `AsyncNode` (docs/library.md).
docs/architecture.md describes the packages and their order.

Importing respraft is fast, because the names below are imported when they are first used.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from respraft.version import VERSION
from respraft.version import unsupported as _unsupported

if TYPE_CHECKING:
    from respraft import testing as testing
    from respraft.config import ConfigError, RaftConfig, StorageConfig, TlsConfig
    from respraft.library.async_node import AsyncCalls, AsyncNode
    from respraft.library.blocking import Calls, Node
    from respraft.library.client import AsyncClient, Client
    from respraft.library.commands import command
    from respraft.library.configuration import Configuration, Member
    from respraft.library.declarations import read, upgrade, write
    from respraft.library.errors import (
        Busy,
        ChangeRefused,
        CommandError,
        Error,
        Loading,
        NodeFailed,
        NoLeader,
        NoSuchEntry,
        NotExecuted,
        NotLeader,
        NotMember,
        NotUpgraded,
        OutcomeUnknown,
        ReadTimeout,
        ReplyLost,
        SnapshotFailed,
        Stopped,
        Unreachable,
    )
    from respraft.library.inspection import Entry, Status
    from respraft.library.machine import Context, Machine
    from respraft.library.waiting import Lead
    from respraft.raft.message import Entry as RaftEntry
    from respraft.raft.message import HardState, Index, SnapshotPoint, Term
    from respraft.storage.interface import LogStatus, LogStore, NodeIdentity, StartRefused, StorageFailed
    from respraft.storage.log_head import Head, after_append, after_cut, after_install
    from respraft.storage.log_memory import MemoryLog

__version__: Final = VERSION

__all__ = (
    "AsyncCalls",
    "AsyncClient",
    "AsyncNode",
    "Busy",
    "Calls",
    "ChangeRefused",
    "Client",
    "CommandError",
    "ConfigError",
    "Configuration",
    "Context",
    "Entry",
    "Error",
    "HardState",
    "Head",
    "Index",
    "Lead",
    "Loading",
    "LogStatus",
    "LogStore",
    "Machine",
    "Member",
    "MemoryLog",
    "NoLeader",
    "NoSuchEntry",
    "Node",
    "NodeFailed",
    "NodeIdentity",
    "NotExecuted",
    "NotLeader",
    "NotMember",
    "NotUpgraded",
    "OutcomeUnknown",
    "RaftConfig",
    "RaftEntry",
    "ReadTimeout",
    "ReplyLost",
    "SnapshotFailed",
    "SnapshotPoint",
    "StartRefused",
    "Status",
    "Stopped",
    "StorageConfig",
    "StorageFailed",
    "Term",
    "TlsConfig",
    "Unreachable",
    "__version__",
    "after_append",
    "after_cut",
    "after_install",
    "command",
    "read",
    "upgrade",
    "write",
)

_MODULES: Final = {
    "ConfigError": "config",
    "RaftConfig": "config",
    "StorageConfig": "config",
    "AsyncNode": "library.async_node",
    "Node": "library.blocking",
    "Configuration": "library.configuration",
    "Member": "library.configuration",
    "Entry": "library.inspection",
    "Status": "library.inspection",
    "Context": "library.machine",
    "Machine": "library.machine",
    "command": "library.commands",
    "read": "library.declarations",
    "upgrade": "library.declarations",
    "write": "library.declarations",
    "AsyncCalls": "library.async_node",
    "Calls": "library.blocking",
    "AsyncClient": "library.client",
    "Client": "library.client",
    "Lead": "library.waiting",
    "TlsConfig": "config",
    "RaftEntry": "raft.message",
    "Index": "raft.message",
    "SnapshotPoint": "raft.message",
    "Term": "raft.message",
    "HardState": "raft.message",
    "LogStatus": "storage.interface",
    "LogStore": "storage.interface",
    "NodeIdentity": "storage.interface",
    "StartRefused": "storage.interface",
    "StorageFailed": "storage.interface",
    "Head": "storage.log_head",
    "after_append": "storage.log_head",
    "after_cut": "storage.log_head",
    "after_install": "storage.log_head",
    "MemoryLog": "storage.log_memory",
}
"""The module of each name. All other names are errors of the library."""


def __getattr__(name: str) -> Any:
    if name == "testing":
        return import_module("respraft.testing")
    if name not in __all__:
        raise AttributeError(f"module 'respraft' has no attribute {name!r}")
    if reason := _unsupported():
        raise ImportError(reason)
    module = import_module(f"respraft.{_MODULES.get(name, 'library.errors')}")
    value = getattr(module, "Entry" if name == "RaftEntry" else name)
    globals()[name] = value
    return value


def __dir__() -> "list[str]":  # Quoted for Python 3.8, which must get as far as `unsupported`.
    return sorted(__all__)
