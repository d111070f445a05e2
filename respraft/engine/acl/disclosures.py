"""The RAFT commands that reveal keys beyond a user's key patterns, and who gets them without naming them.

Rules for Redis know nothing of these commands, but their categories include them. So `+@all`, `+@admin` and
`+raft` give one only to a selector that has `~*` and SYNC, or that learns as much from other commands of
Redis. A rule that names the command always gives it.

These commands are local, so no result of a log entry depends on this.
"""

from typing import Final, NamedTuple

from respraft.engine.catalog.definition import Definition, Kind


class Disclosure(NamedTuple):
    harmless: tuple[bytes, ...] = ()
    """The operations that reveal nothing. They are allowed as any other command is."""
    like: tuple[Definition, ...] = ()
    """Commands of Redis that together reveal as much, whatever the key patterns are."""


def _of_redis(name: bytes) -> Definition:
    return Definition(name=name, arity=-1, kind=Kind.LOCAL)


SYNC: Final = _of_redis(b"SYNC")

_BY_SUBCOMMAND: Final = {
    b"BACKUP": Disclosure(),
    # A new member or group gets the data. A node that joins sends its password.
    b"NODE": Disclosure(harmless=(b"LIST", b"PROMOTE", b"DEMOTE", b"REMOVE")),
    b"SHARD": Disclosure(harmless=(b"STATUS", b"CURRENT", b"PAUSE", b"PLAN", b"LEAVE")),
    b"CLUSTER": Disclosure(harmless=(b"INIT",)),
    # Events name large keys, keys that have crashed a node, and those that a user was denied.
    b"EVENTS": Disclosure(like=(_of_redis(b"MONITOR"), _of_redis(b"ACL|LOG"))),
}

DISCLOSURES: Final = {
    start + name: each for name, each in _BY_SUBCOMMAND.items() for start in (b"RAFT.", b"RAFT|")
}
"""By `Definition.name`."""
