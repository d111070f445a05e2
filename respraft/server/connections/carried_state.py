"""The state of a proxied connection, which its proxy carries to the next node. It reads only the user.

That node trusts nothing of it: it repeats the login, and the other commands under the ACL rules.
"""

from typing import Final

import msgspec

from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.definition import ADMIN, Args, Definition
from respraft.engine.multi import Watched
from respraft.proxy.wire import Number
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2
from respraft.server.clients.multi import Watch
from respraft.server.clients.tracking import Tracking
from respraft.server.commands.dispatch import execute
from respraft.server.commands.views import ClientView, ReplyMode
from respraft.server.connections.carried_watch import Database, Revision, packed, unpacked
from respraft.server.connections.interface import Owner

STATE_BYTES_MAX: Final = 60 << 10
"""A connection with a larger state cannot be resumed."""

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
    watched: list[tuple[Database, bytes, Revision]] = []
    """Only read. A proxy of 0.8.0 may still carry this form of `watch_parts` from a time below level 8."""
    watch_parts: list[bytes] = []
    """The watched keys with their revisions, so that the log decides (`carried_watch.py`)."""
    is_watch_broken: bool = False
    """EXEC returns nil."""
    is_watch_lost: bool = False
    """It does so only because the keys are too many."""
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


def capture(client: ClientView, before: State, password: bytes, position: int) -> State:
    """Return the state after a command.

    Args:
        client: Its connection.
        before: The state before it.
        password: Of the last login.
        position: After it.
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
    if client.watch.revisions:
        _capture_watch(state, client.watch)
    return state


def _capture_watch(state: State, watch: Watch) -> None:
    if watch.changed:
        state.is_watch_broken = True
        return
    if not watch.is_lost:
        state.watch_parts = packed(watch) or []
    state.is_watch_broken = state.is_watch_lost = not state.watch_parts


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
    _restore_watch(server, client, state)
    client.renew_check()
    return True


def _restore_watch(server: Owner, client: ClientView, state: State) -> None:
    watch, check = client.watch, server.accounts.check_for(client)
    watched = unpacked(state.watch_parts) if state.watch_parts else [Watched(*each) for each in state.watched]
    if (
        state.is_watch_broken
        or watched is None
        or not all(each.revision and isinstance(check([b"WATCH", each.key]), Definition) for each in watched)
    ):
        watch.revisions = {(0, b""): 1}
        watch.changed = state.is_watch_broken and not state.is_watch_lost
        watch.is_lost = not watch.changed
    else:
        watch.take_over(watched)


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
