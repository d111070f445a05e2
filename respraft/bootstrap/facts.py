"""The facts that decide which cluster a node belongs to: its disk, its settings, and what others say."""

import enum
import math
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from respraft.backup.new_cluster import GAP_MIN
from respraft.peer.interface import Caller
from respraft.raft.configuration import Configuration, Member, Recovery
from respraft.raft.message import NOBODY, Index, NodeId
from respraft.storage.rejoin import Yielded


class Program(enum.Enum):
    SERVER = enum.auto()
    RESUME = enum.auto()  # A server, while it has other members.
    RESTORE = enum.auto()
    RECOVER = enum.auto()
    REPAIR = enum.auto()


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """A data directory. The defaults describe an empty one."""

    path: str = ""
    node_id: NodeId = NOBODY
    cluster_id: str = ""
    life: int = 0
    """Of the process that has it open (`replica/membership/rollback_check.py`)."""
    configuration: Configuration | None = None
    """The newest one in the log."""
    is_untouched: bool = True
    """It has neither an entry nor a term."""
    is_listed: bool = False
    """An applied configuration has this node."""
    is_removed: bool = False
    is_lone_founder: bool = False
    """See `is_lone_founder`."""
    has_writes: bool = True
    """False only if it is sure that no client has written anything."""
    is_founding: bool = False
    """It was empty, and no process has waited for former peers to the end."""
    has_seen_cluster: bool = False
    """A member of a cluster has answered this empty node before."""
    is_repaired: bool = False
    """`respraft repair` has left its note."""
    yielded: Yielded | None = None
    is_intact: bool = False
    """For a repair: a node could start with it."""
    has_moves: bool = False
    """For a recovery: its log has a move of slots."""

    @property
    def origin(self) -> int:
        return self.configuration.origin if self.configuration is not None else 0

    @property
    def is_alone(self) -> bool:
        return self.configuration is not None and self.configuration.ids() == {self.node_id}


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    node_id: NodeId = NOBODY
    cluster_id: str = ""
    init: bool = False
    awaits_init: bool = False
    """See `Config.awaits_init`."""
    contacts: int = 0
    """The number of addresses at which the node would join."""
    joins: int = 0
    """The number of addresses in `cluster.join`."""
    is_sole_member: bool = False
    """`cluster.members` lists only this node."""
    dial_s: float = 0.0
    """Within this time, a running peer dials a member and completes a handshake."""
    can_form: bool = False
    """It is the first of `cluster.members`, and all of them are connected and empty."""
    rejoins_after_removal: bool = False
    insists: bool = False
    """`repair --even-if-whole`."""


class Contact(NamedTuple):
    """Where to ask a node, and why. An address may be ""."""

    client: str
    peer: str = ""
    member: NodeId = NOBODY
    """The cluster of this node has that member there."""
    caller: Caller | None = None
    """It has dialled this node as a member of its own cluster."""


class Listed(NamedTuple):
    """A member in an answer."""

    id: NodeId
    peer: str
    client: str = ""
    voter: bool = True
    is_catching_up: bool = False
    is_connected: bool = False


class Answer(msgspec.Struct, frozen=True, kw_only=True):
    """A reply to RAFT.STATUS."""

    contact: Contact
    node_id: NodeId = NOBODY
    cluster_id: str = ""
    state: str = "up"
    leader_id: NodeId = NOBODY
    members: tuple[Listed, ...] = ()
    """Empty: it belongs to no cluster."""
    next_node_id: NodeId = 1
    origin: int = 0
    life: int = 0
    is_lone_founder: bool = False
    is_committed: bool = True
    """False: another leader may replace the configuration that has `members`."""
    seeks: tuple[int, ...] | None = None
    """See `Decision.seeks`."""
    recoveries: tuple[Recovery, ...] = ()
    is_emptied: bool = False
    """It is in a group of a sharded cluster, and has no slot map."""

    @property
    def address(self) -> str:
        return self.contact.client or self.contact.peer

    def member(self, node_id: NodeId) -> Listed | None:
        return next((each for each in self.members if each.id == node_id), None)


class Lack(enum.Enum):
    """Why there is no answer."""

    STOPPED = enum.auto()  # The host refuses the connection.
    UNREACHABLE = enum.auto()
    HUNG = enum.auto()  # It has accepted the connection.
    CLOSED = enum.auto()  # A node runs there, and does not tell its status.


class Silence(msgspec.Struct, frozen=True):
    contact: Contact
    lack: Lack
    text: str
    is_among_others: bool = False
    """Other addresses of the same name answer, as with the pods of a headless service."""
    is_absent: bool = False
    """Nothing has answered at all, as when the node has not started yet."""


class Successor(msgspec.Struct, frozen=True):
    """A cluster into which a member of this one was recovered."""

    member: NodeId
    address: str
    """Where one of its nodes serves clients."""
    age_s: float


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """The time in which a quorum has been running without a break (`succession.py`)."""

    age_s: float = math.inf
    successor: Successor | None = None
    is_refusing: bool = False
    """This node refuses its clients for a successor, or did so when its last process ended."""
    others_ask: bool = False
    """A linked node has just started, so it may yet learn that the run is older."""
    unheard: int = 0
    """The members whose answers this node has been waiting for since its start."""
    strangers: int = 0
    """Those of them at whose addresses a node refuses this one."""
    waited_s: float = 0.0
    meets_quorum: bool = False
    """A quorum runs without this node, and has asked already."""


class Heard(msgspec.Struct, frozen=True):
    answers: Sequence[Answer] = ()
    silences: Sequence[Silence] = ()
    callers: Sequence[Caller] = ()
    """The nodes that have lately dialled this one."""
    objectors: Sequence[NodeId] = ()
    """The members at whose addresses a node says that it has another cluster of the same name."""
    is_starting: bool = False
    """This process listens on no port yet."""
    listened_s: float = math.inf
    """For how long peers could dial this process."""
    run: Run = Run()


def began_empty(configuration: Configuration | None, index: Index, state_number: int = 0) -> bool:
    """Tell whether a cluster is known to have been founded without data.

    `recover` draws an origin, which is otherwise a founder's incarnation. `restore` and a load leave a gap in
    the log, and begin with the second state.
    """
    if configuration is None or (index >= GAP_MIN and state_number != 1):
        return False
    return any(member.incarnation == configuration.origin for member in configuration.members)


def is_lone_founder(configuration: Configuration | None, index: Index, state_number: int) -> bool:
    """Tell whether a node has founded its cluster without data, and never had another member."""
    is_alone = configuration is not None and len(configuration.members) == 1 and not configuration.removed_ids
    return is_alone and began_empty(configuration, index, state_number)


def is_at_home(announced: tuple[str, str], members: Sequence[Member]) -> bool:
    """Tell whether a node has the peer or the client address of a stored member.

    If not, its data is a copy elsewhere, as for a test, and the stored members are none of its business.
    """
    peer, client = [each.replace("localhost:", "127.0.0.1:") for each in announced]
    stored = {
        each.replace("localhost:", "127.0.0.1:")
        for member in members
        for each in (member.peer, member.client)
    }
    return bool({peer, client} & stored - {""})
