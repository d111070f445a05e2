"""The interface of local commands, which run on one node without a log entry: what they see and return.

They use the connection through `ClientView` and the parts of the server through `ServerView`. Both are
implemented by packages above this one.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Literal, Protocol, TypeAlias

from respraft.compat import Compat
from respraft.config import Config
from respraft.engine.acl.rules import User
from respraft.engine.catalog.definition import Args
from respraft.engine.catalog.table import CommandTable
from respraft.engine.served_machine import ServedMachine
from respraft.keyspace.slots import Slots
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Encoded, Reply
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.scheduler import LongWork
from respraft.server.clients.auth import Accounts
from respraft.server.clients.blocking import BlockedClients
from respraft.server.clients.disabled import DisabledCommands
from respraft.server.clients.drivers import Driver, Drivers
from respraft.server.clients.multi import Transaction, Watch
from respraft.server.clients.pause import Pause
from respraft.server.clients.proxies import Proxies
from respraft.server.clients.switchover import Switchover
from respraft.server.clients.tracking import Tracking, TrackingTable
from respraft.server.clients.waiting import WaitingClients
from respraft.server.clients.watch import WatchedKeys
from respraft.server.pubsub.service import PubSub
from respraft.server.pubsub.subscriptions import Subscriptions
from respraft.server.remote.service import Remote
from respraft.server.stats.monitor import Monitors
from respraft.server.stats.stats import Stats
from respraft.services.admin import Admin
from respraft.services.groups import Groups
from respraft.sharding.standing import Standing

ReplyMode: TypeAlias = Literal["on", "off", "skip"]
"""Of CLIENT REPLY. "off" drops all replies. "skip" drops the next one, and then becomes "on"."""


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
        then: Callable[[Sequence[Reply]], LocalReply],
        *,
        writes: Sequence[Args] = (),
        reads: Sequence[Args] = (),
        awaited: Deferred | None = None,
        refused: Callable[[ReplyError], LocalReply] = lambda error: error,
    ) -> None:
        self.then = then
        self.writes = writes
        self.reads = reads
        self.awaited = awaited
        self.refused = refused

    def answered(self, replies: Sequence[Reply], unrun: Sequence[Args] = ()) -> LocalReply:
        """Return what `then` returns or raises. If a turn has ended in front of some reads, ask for those."""
        if unrun:
            return Ask(lambda more: self.then([*replies, *more]), reads=unrun, refused=self.refused)
        try:
            return self.then(replies)
        except ReplyError as error:
            return error.caught()


LocalReply: TypeAlias = Reply | NoReply | Deferred | Ask
"""What the function of a local command returns."""


class Postponed:
    """The function of a command may return this, too: the command has not begun yet.

    When `wait` gives no error, and the user may still run the command, it continues with `begin`.
    """

    __slots__ = ("begin", "wait")

    def __init__(self, wait: Ask | Deferred, begin: Callable[[], LocalReply]) -> None:
        self.wait = wait
        self.begin = begin


def after(first: LocalReply, then: Callable[[Reply], LocalReply]) -> LocalReply:
    """Wait for the final reply of `first`, which may be a refusal. Continue with `then`."""
    assert not isinstance(first, NoReply), "a command that waits has a reply"
    if isinstance(first, Deferred):
        return Ask(lambda replies: then(replies[0]), awaited=first)
    if not isinstance(first, Ask):
        return then(first)
    return Ask(
        lambda replies: after(first.answered(replies), then),
        writes=first.writes,
        reads=first.reads,
        awaited=first.awaited,
        refused=lambda error: after(first.refused(error), then),
    )


class ClientView(Protocol):
    """The connection that has sent the command."""

    name: bytes
    """From CLIENT SETNAME: printable, without spaces. Empty if the connection has no name."""
    protocol: int
    """RESP2 or RESP3. The reply to HELLO already has the new protocol."""
    database: int
    lib_name: bytes
    lib_version: bytes
    driver: Driver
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
    reply_mode: ReplyMode

    # Commands only read these:
    id: int
    """No other connection of this process has had it, and no connection to another node."""
    address: str
    local_address: str
    at_sentinel: bool
    """Whether it has connected to `client.sentinel_listen`."""
    created_ms: float
    """On the clock of `ServerView.now_ms`, like `last_active_ms`."""
    last_active_ms: float
    last_command: bytes
    """Name of the last command, as the client sent it."""
    last_local: bytes
    """Full name of the last local command, upper-case: CLIENT|LIST."""
    commands_total: int
    answered_at: tuple[int, int]
    """`Answer.index` and `Answer.position` of the last `Ask`."""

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

    def push_ahead(self, data: bytes) -> None:
        """Send messages at once, even after `hold_messages`."""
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

    def hand_over(self) -> None:
        """Let a proxy continue this connection elsewhere if it is closed next."""
        ...

    def abort(self) -> None:
        """Close the connection at once."""
        ...

    def close_after_reply(self) -> None:
        """Close the connection when its replies are written. Its later commands do not run."""
        ...


class ServerView(Protocol):
    """The parts of the server (`server/server.py`)."""

    config: Config
    table: CommandTable
    disabled: DisabledCommands
    descriptions: dict[tuple[bytes, Compat | None], Encoded]
    """The cache of COMMAND, by name and feature level. COMMAND DOCS has no level."""
    machine: ServedMachine
    admin: Admin
    remote: Remote
    effects: EffectQueue
    long_work: LongWork
    stats: Stats
    monitors: Monitors
    subscriptions: Subscriptions
    pubsub: PubSub
    accounts: Accounts
    blocked: BlockedClients
    drivers: Drivers
    pause: Pause
    proxies: Proxies
    switchover: Switchover
    tracking: TrackingTable
    watches: WatchedKeys
    waiting: WaitingClients
    groups: Groups

    @property
    def clients(self) -> Iterable[ClientView]:
        """All connections, by id. The caller may close some while it iterates."""
        ...

    @property
    def compat(self) -> Compat:
        """The switches of the cluster's feature level, or of the one that a new cluster is about to have."""
        ...

    @property
    def slots(self) -> Slots | None:
        """The slots of this group, as this node knows them. None: the cluster is not sharded."""
        ...

    def is_standalone(self, client: ClientView) -> bool:
        """Tell whether this node describes itself to a client as one plain Redis (`standalone.py`)."""
        ...

    def standing(self) -> Standing: ...

    def revisions_for_repair(self) -> tuple[int, int] | None:
        """Return `Description.revisions`."""
        ...

    def data_weight(self) -> int:
        """Return `Description.weight`."""
        ...

    @property
    def now_ms(self) -> float:
        """A monotonic clock."""
        ...

    def check_serving(self) -> tuple[bool, str]:
        """Return whether this node is ready and serves keys, and the reason."""
        ...

    def reconfigure(self, config: Config) -> None:
        """Use a configuration that CONFIG SET has changed."""
        ...


Local: TypeAlias = Callable[[ServerView, ClientView, Args], LocalReply]
"""The function of a local command."""
