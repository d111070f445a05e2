"""CLIENT: the state of a connection, the connections of others, and client-side caching.

LIST, KILL and UNBLOCK concern the clients of all nodes. Each node runs the command for its own clients
(`server/remote/fanout.py`). The table behind TRACKING is in `server/clients/tracking.py`.
"""

from collections.abc import Callable
from typing import Final

from respraft.engine.blocking import parse_timeout_ms
from respraft.engine.catalog.definition import ADMIN, ALLOW_BUSY, LOADING, NO_SCRIPT, STALE, Args, command
from respraft.engine.catalog.documentation import help_reply
from respraft.engine.parsing.numbers import INT64_MAX, INT64_MIN, parse_int64, parse_int64_within
from respraft.logs import printable
from respraft.net.unix_socket import path_in
from respraft.resp.errors import ReplyError, quoted, syntax_error, wrong_subcommand
from respraft.resp.replies import OK, Reply, SetReply, Verbatim
from respraft.server.clients.tracking import PREFIX_BYTES_MAX, PREFIXES_MAX, Tracking
from respraft.server.commands.views import NO_REPLY, ClientView, LocalReply, NoReply, ServerView
from respraft.server.remote.kill import QUESTION as KILL_QUESTION

NAME_BYTES_MAX: Final = 1024
"""Length of the name of a client or its library. The node keeps the names of all clients in memory."""

Filter = Callable[[ClientView], bool]
"""Returns whether CLIENT LIST or CLIENT KILL applies to a connection."""

PART_BYTES: Final = 64 << 10
"""Lines of CLIENT LIST that a node sends to another one at once."""

_TYPES: Final = (b"normal", b"slave", b"replica", b"pubsub", b"master")

_FLAGS: Final = NO_SCRIPT | LOADING | STALE

_HELP: Final = (
    "CACHING (YES|NO)",
    "    Enable/disable tracking of the keys for next command in OPTIN/OPTOUT modes.",
    "CAPA <capability> [<capability> ...]",
    "    Announce what the client can do. No capability has an effect.",
    "GETREDIR",
    "    Return the client ID we are redirecting to when tracking is enabled.",
    "GETNAME",
    "    Return the name of the current connection.",
    "ID",
    "    Return the ID of the current connection.",
    "INFO",
    "    Return information about the current client connection.",
    "KILL <ip:port>",
    "    Kill connection made from <ip:port>.",
    "KILL <option> <value> [<option> <value> [...]]",
    "    Kill connections. Options are:",
    "    * ADDR <ip:port>",
    "      Kill connections made from the specified address",
    "    * LADDR <ip:port>",
    "      Kill connections made to specified local address",
    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
    "      Kill connections by type.",
    "    * USER <username>",
    "      Kill connections authenticated by <username>.",
    "    * SKIPME (YES|NO)",
    "      Skip killing current connection (default: yes).",
    "    * ID <client-id>",
    "      Kill connections by client id.",
    "    * MAXAGE <maxage>",
    "      Kill connections that were opened more than <maxage> seconds ago.",
    "LIST [options ...]",
    "    Return information about client connections. Options:",
    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
    "      Return clients of specified type.",
    "    * ID <client-id> [<client-id> ...]",
    "      Return clients of specified IDs only.",
    "UNPAUSE",
    "    Stop the current client pause, resuming traffic.",
    "PAUSE <timeout> [WRITE|ALL]",
    "    Suspend all, or just write, clients for <timeout> milliseconds.",
    "REPLY (ON|OFF|SKIP)",
    "    Control the replies sent to the current connection.",
    "SETNAME <name>",
    "    Assign the name <name> to the current connection.",
    "SETINFO <option> <value>",
    "    Set client meta attr. Options are:",
    "    * LIB-NAME: the client lib name.",
    "    * LIB-VER: the client lib version.",
    "UNBLOCK <clientid> [TIMEOUT|ERROR]",
    "    Unblock the specified blocked client.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]",
    "         [OPTIN] [OPTOUT] [NOLOOP]",
    "    Control server assisted client side caching.",
    "TRACKINGINFO",
    "    Report tracking status for the current connection.",
    "NO-EVICT (ON|OFF)",
    "    Protect current client connection from eviction.",
    "NO-TOUCH (ON|OFF)",
    "    Will not touch LRU/LFU stats when this mode is on.",
)


# -- The connection itself, and pauses -------------------------------------------------------------


@command("CLIENT|ID", arity=2, flags=_FLAGS)
def id_(_server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return the id of the connection."""
    return client.id


@command("CLIENT|GETNAME", arity=2, flags=_FLAGS)
def getname(_server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return the name of the connection; nil if it has none."""
    return client.name or None


@command("CLIENT|SETNAME", arity=3, flags=_FLAGS)
def setname(_server: ServerView, client: ClientView, args: Args) -> Reply:
    """Name the connection. An empty name removes the name."""
    client.name = check_printable(args[2], "Client names")
    return OK


@command("CLIENT|SETINFO", arity=4, flags=ALLOW_BUSY | _FLAGS)
def setinfo(_server: ServerView, client: ClientView, args: Args) -> Reply:
    """Store the name or the version of the client's library, for CLIENT LIST."""
    option = args[2].lower()
    if option == b"lib-name":
        client.lib_name = check_printable(args[3], quoted(args[2]))
    elif option == b"lib-ver":
        client.lib_version = check_printable(args[3], quoted(args[2]))
    else:
        raise ReplyError("ERR", f"Unrecognized option '{quoted(args[2])}'")
    return OK


@command("CLIENT|CAPA", arity=-3, flags=ALLOW_BUSY | _FLAGS, differs=True)
def capa(_server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Accept any capability. `redirect` has no effect, because every node takes every command."""
    return OK


@command("CLIENT|PAUSE", arity=-3, flags=ADMIN | _FLAGS, differs=True)
def pause(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Pause the clients of this node only. Keys still expire."""
    if len(args) > 4:
        raise wrong_subcommand("CLIENT", args[1])
    mode = args[3].lower() if len(args) == 4 else b"all"
    if mode not in (b"all", b"write"):
        raise ReplyError("ERR", "CLIENT PAUSE mode must be WRITE or ALL")
    server.pause.begin(parse_timeout_ms(args[2]) / 1000, everything=mode == b"all")
    return OK


@command("CLIENT|UNPAUSE", arity=2, flags=ADMIN | _FLAGS)
def unpause(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """End a pause."""
    server.pause.end()
    return OK


@command("CLIENT|NO-EVICT", arity=3, flags=ADMIN | _FLAGS, differs=True)
def no_evict(_server: ServerView, client: ClientView, args: Args) -> Reply:
    """Set a flag that only CLIENT LIST shows. Output buffer limits still apply."""
    client.no_evict = _one_of(args[2], b"on", b"off") == b"on"
    return OK


@command("CLIENT|NO-TOUCH", arity=3, flags=ALLOW_BUSY | _FLAGS, differs=True)
def no_touch(_server: ServerView, client: ClientView, args: Args) -> Reply:
    """Set a flag that only CLIENT LIST shows, because keys have no access time."""
    client.no_touch = _one_of(args[2], b"on", b"off") == b"on"
    return OK


@command("CLIENT|REPLY", arity=3, flags=_FLAGS)
def reply(_server: ServerView, client: ClientView, args: Args) -> Reply | NoReply:
    """Turn replies on or off, or skip the reply to the next command."""
    mode = _one_of(args[2], b"on", b"off", b"skip")
    if mode == b"on":
        client.reply_mode = "on"
        return OK
    if mode == b"off":
        client.reply_mode = "off"
    elif client.reply_mode != "off":
        client.reply_mode = "skip"
    return NO_REPLY


@command("CLIENT|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("CLIENT", _HELP, server.compat)


def check_printable(arg: bytes, what: str) -> bytes:
    """Return `arg` if CLIENT LIST can show it: it is short, and has no spaces, line ends or bytes beyond
    ASCII.

    Raises:
        ReplyError: CLIENT LIST cannot show it. The text begins with `what`.
    """
    if len(arg) > NAME_BYTES_MAX:
        raise ReplyError("ERR", f"{what} can have at most {NAME_BYTES_MAX} bytes.")
    if any(not ord("!") <= byte <= ord("~") for byte in arg):
        raise ReplyError("ERR", f"{what} cannot contain spaces, newlines or special characters.")
    return arg


def _one_of(arg: bytes, *choices: bytes) -> bytes:
    if arg.lower() not in choices:
        raise syntax_error()
    return arg.lower()


# -- Other connections -----------------------------------------------------------------------------


@command("CLIENT|INFO", arity=2, flags=_FLAGS)
def info(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return the caller's line of CLIENT LIST."""
    return Verbatim("txt", _line(server, client, "client|info"))


@command("CLIENT|LIST", arity=-2, flags=ADMIN | _FLAGS, differs=True)
def list_(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """List the connections of all nodes. None has the type MASTER or REPLICA."""
    own = [
        _line(server, each, "client|list" if each is client else _command_name(server, each))
        for each in _listed(server, args)
    ]

    def finish(parts: list[int | bytes]) -> Reply:
        lines = own + [line for part in parts if isinstance(part, bytes) for line in part.splitlines(True)]
        by_id = len(args) > 3 and args[2].lower() == b"id"
        return Verbatim("txt", b"".join(_by_id(lines, args[3:]) if by_id else lines))

    return server.remote.fanout.ask(args, finish)


@command("CLIENT|KILL", arity=-3, flags=ADMIN | _FLAGS, differs=True)
def kill(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Close connections on all nodes."""
    filters = _kill_filters(server, client, args)
    killed = _kill_all(server, client, filters)

    def finish(parts: list[int | bytes]) -> Reply:
        total = killed + _sum(parts)
        if len(args) > 3:
            return total
        return OK if total else ReplyError("ERR", "No such client")

    # Two clients on one host can have the same address, if they are connected to different nodes.
    names_one = len(args) == 3 or b"id" in filters or b"addr" in filters
    return finish([]) if killed and names_one else server.remote.fanout.ask(args, finish)


@command("CLIENT|UNBLOCK", arity=-3, flags=ADMIN | _FLAGS, differs=True)
def unblock(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Unblock a blocked client of any node."""
    if len(args) > 4:
        raise wrong_subcommand("CLIENT", args[1])
    return 1 if _unblock(server, args) else server.remote.fanout.ask(args, _sum)


def run_for_peer(server: ServerView, args: Args, after: int) -> tuple[int | bytes, int]:
    """Run the command of another node's client for the clients of this node. See `FanOut`."""
    if args[:1] == [KILL_QUESTION]:
        return server.remote.kills.run_for_peer(args), 0
    name = args[1].lower() if len(args) > 2 else b"list"
    try:
        if name == b"kill":
            return _kill_all(server, None, _kill_filters(server, None, args)), 0
        if name == b"unblock":
            return _unblock(server, args), 0
        clients = [each for each in _listed(server, args) if each.id > after]
    except ReplyError:
        return 0, 0  # This node does not know the user that the command names, or is of another release.
    lines: list[bytes] = []
    size = 0
    for each in clients:
        if size > PART_BYTES:
            return b"".join(lines), after
        lines.append(describe(server, each))
        size += len(lines[-1])
        after = each.id
    return b"".join(lines), 0


def unblock_client(server: ServerView, client: ClientView, error: ReplyError | None) -> bool:
    """End a blocking command or WAIT with an error; None: as after a timeout. Return whether there is one."""
    return server.blocked.unblock(client, error) or server.remote.replica_waits.unblock(client, error)


def _sum(parts: list[int | bytes]) -> int:
    return sum([part for part in parts if isinstance(part, int)])


def _unblock(server: ServerView, args: Args) -> int:
    reason = args[3].lower() if len(args) == 4 else b"timeout"
    if reason not in (b"timeout", b"error"):
        raise ReplyError("ERR", "CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    id_ = parse_int64(args[2])
    error = ReplyError("UNBLOCKED", "client unblocked via CLIENT UNBLOCK") if reason == b"error" else None
    return int(any(unblock_client(server, each, error) for each in server.clients if each.id == id_))


def _listed(server: ServerView, args: Args) -> list[ClientView]:
    """Return the connections that CLIENT LIST must show, ordered by id."""
    clients = server.clients
    if len(args) == 2:
        return list(clients)
    option = args[2].lower()
    if option == b"type" and len(args) == 4:
        return list(filter(_by_type(server, args[3]), clients))
    if option == b"id" and len(args) > 3:
        ids = {_client_id(arg, INT64_MIN, "Invalid client ID") for arg in args[3:]}
        return [each for each in clients if each.id in ids]
    raise syntax_error()


def _by_id(lines: list[bytes], ids: Args) -> list[bytes]:
    """Return the lines for the client ids in `ids`, in this order."""
    by_id = {int(line[len(b"id=") : line.index(b" ")]): line for line in lines}
    return [by_id[id_] for id_ in map(parse_int64, ids) if id_ in by_id]


def _kill_filters(server: ServerView, client: ClientView | None, args: Args) -> dict[bytes, Filter]:
    """Return the filters of CLIENT KILL by option. If an option is repeated, the last value counts."""
    if len(args) == 3:
        return {b"": _by_address(args[2])}
    filters: dict[bytes, Filter] = {}
    spares_caller = True
    for at in range(2, len(args), 2):
        option = args[at].lower()
        if at + 1 == len(args):
            raise syntax_error()
        if option != b"skipme":
            filters[option] = _kill_filter(server, option, args[at + 1])
        elif args[at + 1].lower() not in (b"yes", b"no"):
            raise syntax_error()
        else:
            spares_caller = args[at + 1].lower() == b"yes"
    if spares_caller:
        filters[b"skipme"] = lambda each: each is not client
    return filters


def _kill_filter(server: ServerView, option: bytes, value: bytes) -> Filter:
    if option == b"id":
        id_ = _client_id(value, 1, "client-id should be greater than 0")
        return lambda each: each.id == id_
    if option == b"maxage":
        oldest_ms = server.now_ms - 1000 * _max_age_s(value)
        return lambda each: each.created_ms <= oldest_ms
    if option == b"type":
        return _by_type(server, value)
    if option == b"addr":
        return _by_address(value)
    if option == b"laddr":
        return lambda each: each.local_address.encode() == value
    if option == b"user":
        if server.accounts[value] is None:
            raise ReplyError("ERR", f"No such user '{quoted(value)}'")
        return lambda each: each.user.name == value
    raise syntax_error()


def _by_type(server: ServerView, name: bytes) -> Filter:
    name = name.lower()
    if name not in _TYPES:
        raise ReplyError("ERR", f"Unknown client type '{quoted(name)}'")
    if name not in (b"normal", b"pubsub"):
        return lambda _each: False  # Nodes are no clients of each other.
    return lambda each: server.subscriptions.has(each) == (name == b"pubsub")


def _by_address(address: bytes) -> Filter:
    return lambda each: each.address.encode() == address


def _kill_all(server: ServerView, client: ClientView | None, filters: dict[bytes, Filter]) -> int:
    """Close the connections that pass all filters; return how many. The caller gets its reply first."""
    killed = 0
    for each in server.clients:
        if not all(matches(each) for matches in filters.values()):
            continue
        killed += 1
        if each is client:
            client.close_after_reply()
        else:
            each.abort()
    return killed


def _flags(server: ServerView, client: ClientView) -> str:
    tracking = client.tracking
    flags = {
        "O": client in server.monitors,
        "P": server.subscriptions.has(client),
        "x": client.transaction is not None,
        "b": client in server.blocked or client in server.remote.replica_waits or client in server.pause,
        "t": tracking is not None,
        "R": tracking is not None and tracking.broken,
        "B": tracking is not None and tracking.broadcast,
        "d": client.watch.changed,
        "U": bool(path_in(client.address)),
        "r": client.stale_reads,
        "e": client.no_evict,
        "T": client.no_touch,
    }
    return "".join([flag for flag, is_set in flags.items() if is_set]) or "N"


def describe(server: ServerView, client: ClientView, command_name: str = "") -> bytes:
    """Return a connection's line of CLIENT LIST, by default with its last command."""
    return _line(server, client, command_name or _command_name(server, client))


def _line(server: ServerView, client: ClientView, command_name: str) -> bytes:
    """Return one line of CLIENT LIST: the fields of Redis 7.4 in their order, then `tot-cmds`."""
    subscriptions, transaction = server.subscriptions, client.transaction
    fields: dict[str, str | int] = {
        "id": client.id,
        "addr": client.address,
        "laddr": client.local_address,
        "fd": -1,
        "name": client.name.decode("ascii"),
        "age": _seconds(server.now_ms - client.created_ms),
        "idle": _seconds(server.now_ms - client.last_active_ms),
        "flags": _flags(server, client),
        "db": client.database,
        "sub": len(subscriptions.channels.of(client)),
        "psub": len(subscriptions.patterns.of(client)),
        "ssub": len(subscriptions.shard_channels.of(client)),
        "multi": -1 if transaction is None else transaction.count,
        "watch": len(client.watch.revisions),
        "qbuf": client.query_bytes,
        "qbuf-free": 0,
        "argv-mem": 0,
        "multi-mem": 0 if transaction is None else transaction.bytes,
        "rbs": 0,
        "rbp": 0,
        "obl": 0,
        "oll": 0,
        "omem": client.output_bytes,
        "tot-mem": client.query_bytes + client.output_bytes,
        "events": "r",
        "cmd": command_name,
        "user": printable(client.user.name),
        "redir": -1 if client.tracking is None else client.tracking.redirect,
        "resp": client.protocol,
        "lib-name": client.lib_name.decode("ascii"),
        "lib-ver": client.lib_version.decode("ascii"),
        "tot-cmds": client.commands_total,
    }
    return (" ".join(f"{name}={value}" for name, value in fields.items()) + "\n").encode()


def _command_name(server: ServerView, client: ClientView) -> str:
    # Not the name that the client sent: it could contain a line end.
    definition = server.table.lookup(client.last_command)
    if definition is None:
        return "NULL"
    if definition.subcommands and client.last_local.startswith(definition.name + b"|"):
        return client.last_local.decode("ascii").lower()
    return definition.full_name


def _seconds(duration_ms: float) -> int:
    return int(max(duration_ms, 0) // 1000)


def _max_age_s(text: bytes) -> int:
    try:
        age_s = parse_int64(text)
    except ReplyError:
        raise ReplyError("ERR", "maxage is not an integer or out of range") from None
    if age_s <= 0:
        raise ReplyError("ERR", "maxage should be greater than 0")
    return age_s


def _client_id(arg: bytes, least: int, refusal: str) -> int:
    try:
        return parse_int64_within(arg, least, INT64_MAX)
    except ReplyError:
        raise ReplyError("ERR", refusal) from None


# -- Client-side caching ---------------------------------------------------------------------------


@command("CLIENT|TRACKING", arity=-3, flags=_FLAGS)
def tracking(server: ServerView, client: ClientView, args: Args) -> Reply:
    """Begin or end to tell the connection which of the keys that it has read have changed."""
    wanted = _parse_tracking(server, args)
    switch = args[2].upper()
    if switch == b"OFF":
        server.tracking.end(client)
        return OK
    if switch != b"ON":
        raise syntax_error()
    _check_tracking(wanted, client.tracking)
    if not client.at_sentinel:  # rueidis sends it there, too.
        server.tracking.begin(client, wanted)
    return OK


@command("CLIENT|CACHING", arity=3, flags=_FLAGS)
def caching(_server: ServerView, client: ClientView, args: Args) -> Reply:
    """Choose whether the keys of the next command are tracked."""
    present = client.tracking
    if present is None or not (present.opt_in or present.opt_out):
        raise ReplyError(
            "ERR",
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode "
            "enabled",
        )
    answer = args[2].upper()
    if answer not in (b"YES", b"NO"):
        raise syntax_error()
    mode, allowed = ("OPTIN", present.opt_in) if answer == b"YES" else ("OPTOUT", present.opt_out)
    if not allowed:
        text = f"CLIENT CACHING {answer.decode()} is only valid when tracking is enabled in {mode} mode."
        raise ReplyError("ERR", text)
    present.caching = True
    return OK


@command("CLIENT|GETREDIR", arity=2, flags=_FLAGS)
def getredir(_server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return the connection that gets the invalidations: 0 for this one, -1 without tracking."""
    return -1 if client.tracking is None else client.tracking.redirect


@command("CLIENT|TRACKINGINFO", arity=2, flags=_FLAGS)
def trackinginfo(_server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return how keys are tracked for the connection."""
    present = client.tracking
    if present is None:
        return {b"flags": SetReply([b"off"]), b"redirect": -1, b"prefixes": []}
    flags = {
        b"on": True,
        b"bcast": present.broadcast,
        b"optin": present.opt_in,
        b"caching-yes": present.opt_in and present.caching,
        b"optout": present.opt_out,
        b"caching-no": present.opt_out and present.caching,
        b"noloop": present.no_loop,
        b"broken_redirect": present.broken,
    }
    return {
        b"flags": SetReply([name for name, is_set in flags.items() if is_set]),
        b"redirect": present.redirect,
        b"prefixes": sorted(present.prefixes) or ([b""] if present.broadcast else []),
    }


def _parse_tracking(server: ServerView, args: Args) -> Tracking:
    wanted = Tracking()
    at = 3
    while at < len(args):
        option = args[at].upper()
        at += 1
        if option == b"REDIRECT" and at < len(args):
            if wanted.redirect:
                raise ReplyError("ERR", "A client can only redirect to a single other client")
            wanted.redirect = parse_int64(args[at])
            if wanted.redirect not in [each.id for each in server.clients if not each.at_sentinel]:
                raise ReplyError("ERR", "The client ID you want redirect to does not exist")
            at += 1
        elif option == b"PREFIX" and at < len(args):
            wanted.prefixes[args[at]] = None
            at += 1
        elif option == b"BCAST":
            wanted.broadcast = True
        elif option == b"OPTIN":
            wanted.opt_in = True
        elif option == b"OPTOUT":
            wanted.opt_out = True
        elif option == b"NOLOOP":
            wanted.no_loop = True
        else:
            raise syntax_error()
    return wanted


def _check_tracking(wanted: Tracking, present: Tracking | None) -> None:
    """Refuse options that do not go together. Prefixes are added to those that the connection has."""
    if wanted.prefixes and not wanted.broadcast:
        raise ReplyError("ERR", "PREFIX option requires BCAST mode to be enabled")
    if present is not None and present.broadcast != wanted.broadcast:
        raise _switched("BCAST mode on/off")
    if wanted.broadcast and (wanted.opt_in or wanted.opt_out):
        raise ReplyError("ERR", "OPTIN and OPTOUT are not compatible with BCAST")
    if wanted.opt_in and wanted.opt_out:
        raise ReplyError("ERR", "You can't specify both OPTIN mode and OPTOUT mode")
    if present is not None and ((wanted.opt_in and present.opt_out) or (wanted.opt_out and present.opt_in)):
        raise _switched("OPTIN/OPTOUT mode")
    known = present.prefixes if present is not None else {}
    if len(known.keys() | wanted.prefixes.keys()) > PREFIXES_MAX:
        raise ReplyError("ERR", f"too many prefixes: a client can have at most {PREFIXES_MAX}")
    if max(map(len, wanted.prefixes), default=0) > PREFIX_BYTES_MAX:
        raise ReplyError("ERR", f"a prefix is longer than {PREFIX_BYTES_MAX} bytes")
    _check_prefixes(list(wanted.prefixes), list(present.prefixes) if present is not None else [])
    if present is not None:
        wanted.prefixes |= present.prefixes


def _check_prefixes(wanted: list[bytes], existing: list[bytes]) -> None:
    """Refuse prefixes that overlap."""
    overlapping: set[bytes] = set()
    shortest = None
    for prefix in sorted({*wanted, *existing}):  # A prefix is followed by all that begin with it.
        if shortest is not None and prefix.startswith(shortest):
            overlapping |= {shortest, prefix}
        else:
            shortest = prefix
    for place, prefix in enumerate(wanted):
        if prefix not in overlapping:
            continue
        for kind, others in (("an existing", existing), ("another provided", wanted[place + 1 :])):
            for other in others:
                if prefix != other and (prefix.startswith(other) or other.startswith(prefix)):
                    text = f"Prefix '{quoted(prefix)}' overlaps with {kind} prefix '{quoted(other)}'."
                    raise ReplyError("ERR", f"{text} Prefixes for a single client must not overlap.")


def _switched(mode: str) -> ReplyError:
    return ReplyError(
        "ERR",
        f"You can't switch {mode} before disabling tracking for this client, and then re-enabling it with a "
        "different mode.",
    )
