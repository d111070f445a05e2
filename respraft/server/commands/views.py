"""What local commands see: the connection that sent the command, and the node.

The functions of this package use `ClientView` and `ServerView` only, so tests need no socket. `server/`
implements both.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, Protocol, TypeAlias

from respraft.config import Config
from respraft.engine.acl import User
from respraft.engine.command_stats import Usage
from respraft.engine.definition import Args, Definition
from respraft.engine.scripting import ScriptUsage
from respraft.engine.table import CommandTable
from respraft.raft.message import NodeId
from respraft.replica.conf_change import Action
from respraft.replica.reconfiguration import ChangeDone
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.server.clients.auth import Accounts
from respraft.server.clients.multi import Transaction, Watch
from respraft.server.clients.tracking import Tracking, TrackingTable
from respraft.server.pubsub.change_feed import ChangeFeed
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.runtime.deferred import Deferred
from respraft.server.runtime.effect_queue import EffectQueue
from respraft.server.runtime.scheduler import LongWork
from respraft.server.stats.errorstats import ErrorCounts
from respraft.server.stats.events import EventLog
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.rates import Rates
from respraft.server.stats.slowlog import SlowLog
from respraft.server.stats.status import Counters, DatabaseSize, NodeStatus, SnapshotStatus

REPLY_ON: Final = "on"
REPLY_OFF: Final = "off"
REPLY_SKIP: Final = "skip"


class NoReply:
    """The type of NO_REPLY."""

    __slots__ = ()


NO_REPLY: Final = NoReply()
"""CLIENT REPLY OFF and SKIP return this: the client gets no reply."""


class Ask:
    """A local command needs replies of other commands first, for instance EXEC.

    The connection submits these commands as one group. It continues with what `then` returns or raises for
    their replies, or with what `refused` returns for the refusal of the group. Without commands, the
    connection only waits until the node's state is not old. With `awaited`, the connection submits nothing,
    and `then` gets that reply.
    """

    __slots__ = ("awaited", "reads", "refused", "then", "writes")

    def __init__(
        self,
        then: "Callable[[Sequence[Reply]], LocalReply]",
        *,
        writes: Sequence[Args] = (),
        reads: Sequence[Args] = (),
        awaited: Deferred | None = None,
        refused: "Callable[[ReplyError], LocalReply]" = lambda error: error,
    ) -> None:
        self.then = then
        self.writes = writes
        self.reads = reads
        self.awaited = awaited
        self.refused = refused

    def answered(self, replies: Sequence[Reply]) -> "LocalReply":
        """Return what `then` returns or raises."""
        try:
            return self.then(replies)
        except ReplyError as error:
            return error.caught()


LocalReply: TypeAlias = Reply | NoReply | Deferred | Ask
"""What the function of a local command returns."""


class ClientView(Protocol):
    """One connection. Commands set the attributes, and read the properties."""

    name: bytes
    """From CLIENT SETNAME: printable, without spaces. Empty if the connection has no name."""
    protocol: int
    """RESP2 or RESP3. The reply to HELLO already has the new protocol."""
    database: int
    lib_name: bytes
    lib_version: bytes
    authenticated: bool
    """Whether it may run all commands. True if there is no password."""
    user: User
    stale_reads: bool
    """Set by READONLY: reads may return a state that is up to `client.max_stale_ms` old."""
    no_evict: bool
    no_touch: bool
    transaction: Transaction | None
    """The commands since MULTI."""
    tracking: Tracking | None
    """Set by CLIENT TRACKING."""
    watch: Watch
    reply_mode: str
    """REPLY_OFF drops all replies. REPLY_SKIP drops the next command's, and then becomes REPLY_ON."""

    @property
    def id(self) -> int:
        """A number that no other connection of this process has had, and no connection to another node."""
        ...

    @property
    def address(self) -> str:
        """host:port of the client."""
        ...

    @property
    def local_address(self) -> str:
        """host:port of this node's end of the connection."""
        ...

    @property
    def created_ms(self) -> float:
        """Time of the connection, on the clock of `ServerView.now_ms`."""
        ...

    @property
    def last_active_ms(self) -> float:
        """Time when the last bytes were received, on the clock of `ServerView.now_ms`."""
        ...

    @property
    def last_command(self) -> bytes:
        """First word of the last command, as the client sent it; empty if there was no command."""
        ...

    @property
    def last_local(self) -> bytes:
        """Full name of the last local command, upper-case: CLIENT|LIST."""
        ...

    @property
    def commands_total(self) -> int:
        """How many commands it has sent."""
        ...

    @property
    def query_bytes(self) -> int:
        """Bytes of commands that have not run."""
        ...

    @property
    def output_bytes(self) -> int:
        """Bytes of replies that wait for the socket."""
        ...

    @property
    def connected(self) -> bool:
        """Whether the connection is open."""
        ...

    def push(self, data: bytes) -> None:
        """Send messages that are no replies."""
        ...

    def hold_messages(self) -> None:
        """Send messages only after the reply to the current command."""
        ...

    def renew_check(self) -> None:
        """Decide again which commands the client may send. Needed only before a late reply."""
        ...

    def stop(self) -> None:
        """Execute no more commands, and close when everything is sent."""
        ...

    def abort(self) -> None:
        """Close the connection at once."""
        ...

    def close_after_reply(self) -> None:
        """Close the connection when its replies are written. Its later commands do not run."""
        ...


class ClusterView(Protocol):
    """Creates a cluster and changes its members. A refusal is a ReplyError, which is raised or becomes the
    reply."""

    def found(self, cluster_id: str) -> Reply:
        """Create a cluster that has only this node. If `cluster_id` is empty, use `cluster.id`, or a random
        id."""
        ...

    def join(self, addresses: list[str], node_id: NodeId, *, voter: bool) -> Deferred:
        """Join the cluster of the members with these client addresses. NOBODY: the cluster chooses the id."""
        ...

    def invite(self, address: str, node_id: NodeId, *, voter: bool) -> Deferred:
        """Ask the node with this client address to join this cluster."""
        ...

    def change(self, action: Action, then: Callable[[ChangeDone], Reply]) -> Deferred:
        """Ask the leader to do an action. `then` makes the reply when it is done."""
        ...


class PauseView(Protocol):
    """CLIENT PAUSE (`server/clients/pause.py`)."""

    def begin(self, seconds: float, *, everything: bool) -> None:
        """Let commands that write, or all commands, wait."""
        ...

    def end(self) -> None:
        """Run the commands that wait."""
        ...


class DownloadsView(Protocol):
    """Snapshots that clients download (`server/cluster/backup_source.py`)."""

    def begin(self, client: object) -> Reply:
        """Begin to take a snapshot for a client."""
        ...

    def files(self, client: object) -> Deferred:
        """Return the files of the snapshot."""
        ...

    def read(self, client: object, name: str, offset: int, size: int) -> Deferred:
        """Return a part of a file."""
        ...

    def end(self, client: object) -> None:
        """Remove the snapshot."""
        ...


class ServerView(Protocol):
    """The node that runs the command."""

    @property
    def table(self) -> CommandTable:
        """The commands that it understands."""
        ...

    @property
    def now_ms(self) -> float:
        """A clock that never goes back, for durations."""
        ...

    @property
    def cluster(self) -> ClusterView:
        """Commands that change the members."""
        ...

    @property
    def node_config(self) -> Config:
        """The present configuration."""
        ...

    @property
    def blocked_clients(self) -> int:
        """How many clients wait for a key, for other nodes, or for the end of a pause."""
        ...

    def is_blocked(self, client: ClientView) -> bool:
        """Whether a client is one of them."""
        ...

    def unblock(self, client: ClientView, error: ReplyError | None) -> bool:
        """End the wait of a client for a key or for other nodes. Return whether it waits.

        It gets the error. None: as if its time were over.
        """
        ...

    @property
    def pause(self) -> PauseView:
        """CLIENT PAUSE."""
        ...

    @property
    def accounts(self) -> Accounts:
        """The users, and ACL LOG."""
        ...

    @property
    def errors(self) -> ErrorCounts:
        """The error replies since the last CONFIG RESETSTAT."""
        ...

    @property
    def slow_log(self) -> SlowLog:
        """What was slow on this node."""
        ...

    def usage(self) -> Mapping[str, Usage]:
        """How this node has used the commands of the keyspace."""
        ...

    @property
    def monitors(self) -> Monitors:
        """The clients that see all commands."""
        ...

    @property
    def long_work(self) -> LongWork:
        """Does work that is too long for one turn."""
        ...

    @property
    def subscriptions(self) -> Subscriptions:
        """The subscriptions of this node's clients."""
        ...

    @property
    def history(self) -> ChangeFeed:
        """The last changes of keys, for RAFT.WATCH."""
        ...

    @property
    def events(self) -> EventLog:
        """The last events that this node has logged."""
        ...

    @property
    def downloads(self) -> DownloadsView:
        """The snapshots that clients download."""
        ...

    @property
    def tracking(self) -> TrackingTable:
        """The keys that clients of this node have read."""
        ...

    @property
    def run_id(self) -> str:
        """Forty random hex digits, different after each start."""
        ...

    @property
    def uptime_s(self) -> float:
        """Seconds since the start."""
        ...

    @property
    def startup_bytes(self) -> int:
        """Memory of the process before it served clients."""
        ...

    def wall_ms(self) -> int:
        """Unix time by the node's clock, or the log's time if that is later."""
        ...

    def execute_local(
        self, client: ClientView, args: Args, definition: Definition | None = None
    ) -> LocalReply:
        """Run a local command, or one that may have to wait for a key."""
        ...

    def watch(self, client: ClientView, keys: Sequence[bytes]) -> Ask:
        """Watch keys for a client. Returns what WATCH returns."""
        ...

    def wait_for_copies(
        self, client: ClientView, count: int, timeout_ms: int, make_reply: Callable[[int], Reply]
    ) -> Reply | Deferred:
        """Wait until so many other nodes have all writes that this node has applied
        (`server/cluster/wait_replicas.py`)."""
        ...

    def ask_others(self, args: Args, make_reply: Callable[[list[int | bytes]], Reply]) -> Reply | Deferred:
        """Let the other nodes run CLIENT LIST, KILL or UNBLOCK (`server/cluster/fanout.py`).

        `make_reply` gets what they reply.
        """
        ...

    def when_all_know(self, reply: Reply) -> Reply | Deferred:
        """Return a reply when all connected nodes have applied what this node has applied."""
        ...

    @property
    def effects(self) -> EffectQueue:
        """Delivers the effects of commands."""
        ...

    def settle_watch(self, client: ClientView) -> Deferred:
        """Return a reply that comes when `client.watch` shows all entries that this node has applied."""
        ...

    def unwatch(self, client: ClientView) -> None:
        """Forget the keys that a client watches."""
        ...

    def clients(self) -> Iterable[ClientView]:
        """All connections, ordered by id. The caller may close some while it iterates."""
        ...

    def kill(self, client: ClientView) -> None:
        """Close a connection at once. Never the connection whose command is running."""
        ...

    def raft_status(self) -> NodeStatus:
        """The state of this node and of the cluster."""
        ...

    def snapshot_now(self) -> Deferred:
        """Write the state to disk and remove old log entries. The reply is OK when that is done."""
        ...

    def snapshots(self) -> Iterable[SnapshotStatus]:
        """The states on this node's disk."""
        ...

    @property
    def saves(self) -> int:
        """How many calls of `snapshot_now` are not done yet."""
        ...

    @property
    def last_save_s(self) -> int:
        """When the state was last written to disk, or the process began, in Unix seconds."""
        ...

    def shut_down(self) -> bool:
        """Begin to stop the process. Return False if it belongs to another program."""
        ...

    def transfer_leadership(self, to: NodeId) -> Reply | Deferred:
        """Transfer leadership to a node, or to the best voter (NOBODY); return the reply for the client.

        Raises:
            ReplyError: The transfer cannot begin. Nothing has changed.
        """
        ...

    def database_sizes(self) -> Mapping[int, DatabaseSize]:
        """The databases that are not empty."""
        ...

    def script_usage(self) -> ScriptUsage:
        """How many scripts and functions there are, and what they need."""
        ...

    def counters(self) -> Counters:
        """The totals since the start of the process."""
        ...

    @property
    def lately(self) -> Rates:
        """What was counted in the last second."""
        ...

    def reset_counters(self) -> None:
        """Let the counters begin at 0 again."""
        ...

    def settings(self) -> Mapping[str, int]:
        """The replicated settings, as this node knows them. Empty if the node has no keyspace."""
        ...

    def reconfigure(self, config: Config) -> None:
        """Use another configuration from now on. It differs in keys that CONFIG SET may change."""
        ...
