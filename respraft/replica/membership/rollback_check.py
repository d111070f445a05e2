"""Rollback check: finds nodes that run on an older copy of their data directory.

This happens when a directory is restored from a backup, or when a virtual machine is set back to a snapshot.
Such a node lacks log entries and votes that it has confirmed. If it took part, the cluster could lose
acknowledged writes. So its peers refuse it (`bootstrap.check_peer`).

Each process of a node is one *life*. A life is identified by the nonce of its session (`replica/session.py`),
which contains the start counter of the data directory. The replicated state has the newest nonce of each
member. A process whose start counter is not higher runs on an older copy.

Some older copies are not found:

* The copy was made during the node's last life. The next start counter is new. The leader's heartbeats may
  prove it (`raft/rollback.py`).
* The peers that answer the node do not know its newest life, because their logs are behind.
* The node was started several times on the copy before a peer answered. Its start counter may then be higher
  than all known ones. A node that was refused once does not start again (`storage/rejoin.py`).
"""

from collections.abc import Iterable
from typing import Final

from respraft.raft.message import KIND_NORMAL, Entry, NodeId
from respraft.replica.payload import KIND_OPEN, parse_header

_RANDOM_BITS: Final = 31
"""They distinguish two copies of a directory that have the same start counter."""
_COUNTED: Final = 1 << 63
"""Set in every nonce that contains a start counter. Older versions wrote 63 random bits."""


def nonce_of(start_counter: int, random_bits: int) -> int:
    """Return the nonce of a process. `start_counter` says how often its data directory was started."""
    assert 0 < start_counter < 1 << 32, "a start takes longer than a second"
    return _COUNTED | start_counter << _RANDOM_BITS | random_bits & ((1 << _RANDOM_BITS) - 1)


def has_start_counter(nonce: int) -> bool:
    """Return whether a nonce is that of release 0.1.0 or a later one."""
    return bool(nonce & _COUNTED)


def lives_in(entries: Iterable[Entry]) -> dict[NodeId, int]:
    """Return the newest nonce of each node that opens a session in these log entries."""
    lives: dict[NodeId, int] = {}
    for entry in entries:
        if entry.kind == KIND_NORMAL and entry.payload and entry.payload[0] == KIND_OPEN:
            _, node_id, nonce = parse_header(entry.payload)
            lives[node_id] = max(nonce, lives.get(node_id, 0))
    return lives


def is_older_copy(nonce: int, newest: int) -> bool:
    """Return whether a process runs on an older copy of its data directory.

    Args:
        nonce: The nonce of the process; 0: unknown.
        newest: The newest known nonce of the same node; 0: unknown.
    """
    if not (nonce & newest & _COUNTED):
        return False
    return nonce != newest and nonce >> _RANDOM_BITS <= newest >> _RANDOM_BITS
