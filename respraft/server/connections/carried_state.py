"""The state of a proxied connection, which its proxy carries to the next node. It reads only the user.

That node trusts nothing of it: it repeats the login, and the other commands under the ACL rules.
"""

from typing import Annotated, Final

import msgspec

from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.definition import ADMIN, Args, Definition
from respraft.keyspace.rows.record import DATABASES
from respraft.proxy.wire import NUMBER_MAX, Number
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2
from respraft.server.clients.tracking import Tracking
from respraft.server.commands.dispatch import execute
from respraft.server.commands.views import ClientView, ReplyMode
from respraft.server.connections.interface import Owner

STATE_BYTES_MAX: Final = 60 << 10
"""A connection with a larger state cannot be resumed."""

WATCHED_BYTES_MAX: Final = 16 << 10
"""With more in the names of its watched keys, the EXEC of a resumed connection returns nil."""

WATCHED_KEY_BYTES: Final = 20
"""What each key counts for, besides its name."""

_ONLY_LOOK: Final = frozenset(
    b"CONFIG|GET CLIENT|LIST CLIENT|NO-EVICT MODULE|LIST ACL|GETUSER ACL|LIST ACL|USERS ACL|DRYRUN "
    b"SLOWLOG|GET SLOWLOG|LEN LATENCY|LATEST LATENCY|HISTORY LATENCY|HISTOGRAM".split()
)
_ACT: Final = frozenset([b"SCRIPT|KILL", b"FUNCTION|KILL", b"RAFT.SERVER", b"RAFT|SERVER"])


class State(msgspec.Struct, omit_defaults=True):
    is_logged_in: bool = True
    user: bytes = DEFAULT
    password: bytes = b""
    protocol: int = RESP2
    database: int = 0
    name: bytes = b""
    lib_name: bytes = b""
    lib_version: bytes = b""
    stale_reads: bool = False
    no_evict: bool = False
    no_touch: bool = False
    reply_mode: ReplyMode = "on"
    watched: list[
        tuple[
            Annotated[int, msgspec.Meta(ge=0, lt=DATABASES)],
            bytes,
            Annotated[int, msgspec.Meta(ge=-NUMBER_MAX, le=NUMBER_MAX)],
        ]
    ] = []
    """As `engine.multi.Watched`, so that the log decides."""
    is_watch_broken: bool = False
    multi: Number | None = None
    """The position of an open MULTI. The proxy keeps the commands from there on."""
    has_multi_failed: bool = False
    instead: Args = []
    """Takes the place of the next command: a blocked XREAD, with ids for its `$`."""
    tracking: Args = []
    """The arguments of CLIENT TRACKING."""
    is_caching: bool = False
    """CLIENT CACHING concerns the next command."""


decode_state: Final = msgspec.msgpack.Decoder(State).decode


def capture(client: ClientView, before: State, password: bytes, position: int, revision: int) -> State:
    """Return the state after a command.

    Args:
        client: Its connection.
        before: The state before it.
        password: Of the last login.
        position: After it.
        revision: The newest one before it began.
    """
    state = State(
        client.authenticated,
        client.user.name,
        password,
        client.protocol,
        client.database,
        client.name,
        client.lib_name,
        client.lib_version,
        client.stale_reads,
        client.no_evict,
        client.no_touch,
        client.reply_mode,
    )
    if client.transaction is not None:
        state.multi = position - 1 if before.multi is None else before.multi
        state.has_multi_failed = client.transaction.failed
    if client.tracking is not None:
        state.tracking, state.is_caching = _arguments_of(client.tracking), client.tracking.caching
    if revisions := client.watch.revisions:
        is_broken = before.is_watch_broken or client.watch.changed
        if is_broken or sum(WATCHED_KEY_BYTES + len(key) for _, key in revisions) > WATCHED_BYTES_MAX:
            state.is_watch_broken = True
        else:
            known = {(database, key): each for database, key, each in before.watched}
            state.watched = [(*key, each or known.get(key, -revision - 1)) for key, each in revisions.items()]
    return state


def _arguments_of(tracking: Tracking) -> Args:
    options = {
        b"BCAST": tracking.broadcast,
        b"OPTIN": tracking.opt_in,
        b"OPTOUT": tracking.opt_out,
        b"NOLOOP": tracking.no_loop,
    }
    prefixes = [word for prefix in tracking.prefixes for word in (b"PREFIX", prefix)]
    return [b"ON", *[name for name, is_set in options.items() if is_set], *prefixes]


def restore(server: Owner, client: ClientView, state: State) -> bool:
    """Give a new connection a state, except for its open MULTI. Return False if the node refuses a part."""
    if not state.is_logged_in:
        return True
    needs_login = bool(state.password) or state.user != DEFAULT or not client.authenticated
    steps: list[tuple[object, Args]] = [
        (needs_login, [b"AUTH", state.user, state.password]),
        (state.protocol != RESP2 or state.name, [b"HELLO", b"%d" % state.protocol, b"SETNAME", state.name]),
        (state.database, [b"SELECT", b"%d" % state.database]),
        (state.lib_name, [b"CLIENT", b"SETINFO", b"LIB-NAME", state.lib_name]),
        (state.lib_version, [b"CLIENT", b"SETINFO", b"LIB-VER", state.lib_version]),
        (state.stale_reads, [b"READONLY"]),
        (state.no_evict, [b"CLIENT", b"NO-EVICT", b"ON"]),
        (state.no_touch, [b"CLIENT", b"NO-TOUCH", b"ON"]),
        (state.tracking, [b"CLIENT", b"TRACKING", *state.tracking]),
    ]
    for is_needed, args in steps:
        # Drivers name themselves before they log in as a user that may not, and ignore a refusal.
        if is_needed and not repeat(server, client, args) and args[1:2] != [b"SETINFO"]:
            return False
    client.reply_mode = state.reply_mode
    if client.tracking is not None:
        client.tracking.caching = state.is_caching
    check = server.accounts.check_for(client)
    is_allowed = all(
        each and isinstance(check([b"WATCH", key]), Definition) for _, key, each in state.watched
    )
    if is_allowed and not state.is_watch_broken:
        client.watch.revisions = {(database, key): each for database, key, each in state.watched}
    else:
        client.watch.revisions, client.watch.changed = {(0, b""): 1}, True
    client.renew_check()
    return True


def repeat(server: Owner, client: ClientView, args: Args) -> bool:
    """Run a local command whose reply the client has already. Tell whether it succeeds."""
    definition = (server.accounts.check_for(client) if client.authenticated else server.login_check.check)(
        args
    )
    if isinstance(definition, ReplyError):
        return False
    return not isinstance(execute(server, client, args, definition), ReplyError)


def is_administrative(server: Owner, client: ClientView, definition: Definition) -> bool:
    """Tell whether a local command must not run again on another node.

    HELLO inside EXEC counts, because the stored replies would have the wrong protocol.
    """
    if definition.name != b"EXEC" or client.transaction is None:
        return _acts(definition)
    inside = [server.table.find(args) for _, args in client.transaction.local]
    return any(each is None or each.name == b"HELLO" or _acts(each) for each in inside)


def _acts(definition: Definition) -> bool:
    return definition.name not in _ONLY_LOOK if definition.flags & ADMIN else definition.name in _ACT
