"""What the code of the members can execute, and how the log follows it. No I/O.

A node *announces* its code: the version of the class, and a hash for each of its *names*.

    add             a method. The hash covers its kind and its required arguments
    add.amount      an argument. The hash covers its type
    BANK.ADD/2      a Redis command with so many arguments

When all members have announced the same hash for a name, the leader logs it (`Logged`). A write may use only
what is logged, so all nodes refuse alike, whichever code they run. The same entry raises the version.

A name keeps its earlier hashes, because a `Client` with older code may still call. A node with one of those
has *gone back*, and stops at a write that uses the name. If that would leave no quorum, the leader takes the
name back instead. This also removes the names that no member has any more. The version never goes back.
"""

from collections.abc import Collection, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from respraft.raft.message import NodeId

ARGUMENTS_MAX: Final = 16
"""A Redis command with more arguments has the same name as one with so many."""


class CannotExecute(Exception):
    """Other nodes execute a log entry, and the code of this node cannot. The node stops."""


class Announced(msgspec.Struct, frozen=True):
    """The code of one process."""

    version: int
    """At most its `version_max`."""
    names: dict[str, str]
    results: dict[str, str]
    """A hash for the type that each typed write returns."""
    state_version: int = 1
    fresh: int = 0
    """The checksum of its state, if no code is logged yet. Other code than this may have made it."""
    life: int = 0
    upgrades: int = 0
    """The checksum of the source of its upgrades."""


class Logged(msgspec.Struct, frozen=True):
    """What the cluster uses. It is the content of a log entry, and a part of the state."""

    number: int = 0
    """Counts the changes. An entry that does not have the next number was overtaken, and changes nothing."""
    version: int = 1
    names: dict[str, list[str]] = {}
    """The hashes of each name, the newest one last."""
    results: dict[str, str] = {}
    """Only results with this type are a part of the fingerprint."""
    tried_by: list[int] = []
    """The processes of the last upgrade. In a state: it has failed."""
    first_version: int = 0
    fresh: int = 0
    """Only in the first entry: the lowest version with which a founder has begun, and its checksum."""


encode: Final = msgspec.msgpack.Encoder().encode
decode_logged: Final = msgspec.msgpack.Decoder(Logged).decode
decode_announced: Final = msgspec.msgpack.Decoder(Announced).decode


def command_name(name: bytes, arguments: int) -> str:
    return f"{name.decode('ascii')}/{min(arguments, ARGUMENTS_MAX)}"


def has_gone_back(own: str | None, hashes: list[str]) -> bool:
    """Tell whether code with this hash for a name, or without the name, is older than the log."""
    return own is None or own in hashes[:-1]


def next_code(
    logged: Logged, members: Mapping[NodeId, Announced | None], voters: Collection[NodeId]
) -> Logged | None:
    """Return the entry that is due, if there is one. `members` has None for those that are not connected."""
    known = {node_id: code for node_id, code in members.items() if code is not None}
    codes, are_all = list(known.values()), len(known) == len(members)
    of_voters = [code for node_id, code in known.items() if node_id in voters]
    if not of_voters or not (logged.number or are_all):
        return None
    names = {name: _kept(name, logged.names, of_voters, len(voters)) for name in logged.names}
    results = codes[0].results if are_all else logged.results
    after = replace(
        logged,
        names={name: hashes for name, hashes in names.items() if hashes},
        results={
            name: each
            for name, each in results.items()
            if all(code.results.get(name) == each for code in codes)
        },
    )
    if not logged.number:
        first = min(of_voters, key=lambda code: code.state_version)
        after = replace(
            after, version=first.state_version, first_version=first.state_version, fresh=first.fresh
        )
    if are_all:
        for name, own in codes[0].names.items():
            if all(code.names.get(name) == own for code in codes) and own not in after.names.get(name, ()):
                after.names[name] = [*after.names.get(name, ()), own]
        version, lives = min(code.version for code in codes), [code.life for code in codes]
        # A corrected upgrade must not run while some member still has the faulty one, maybe after a crash.
        are_alike = all(code.upgrades == codes[0].upgrades for code in codes)
        may_try = not logged.tried_by or (are_alike and set(lives).isdisjoint(logged.tried_by))
        if version > after.version and may_try:
            after = replace(after, version=version, tried_by=lives)
    return None if after == logged else replace(after, number=logged.number + 1)


def _kept(name: str, names: Mapping[str, list[str]], known: list[Announced], voters: int) -> list[str]:
    """Return the hashes of a name without those for which nodes that have gone back leave no quorum."""
    hashes = names[name]
    # Code that lacks a field has gone back too, even if its own type was never logged.
    others = [code for code in known if code.names.get(name) != hashes[-1]]
    fields = {each for each in names if each.startswith(f"{name}:")} if others else set()
    lacking = [code for code in others if not fields <= code.names.keys()]
    while hashes:
        older = sum(has_gone_back(code.names.get(name), hashes) or code in lacking for code in known)
        lacking = []
        if not older or 2 * (len(known) - older) > voters:
            break
        hashes = hashes[:-1]
    return hashes
