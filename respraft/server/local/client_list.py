"""CLIENT LIST, INFO, KILL and UNBLOCK: which connections there are, and what others can do to them.

LIST, KILL and UNBLOCK concern the clients of all nodes. Each node runs the command for its own clients
(`server/everywhere.py`).
"""

from collections.abc import Callable
from typing import Final

from respraft.commands.definition import ADMIN, LOADING, NO_SCRIPT, STALE, Args, command
from respraft.commands.numbers import INT64_MAX, INT64_MIN, parse_int64, parse_int64_within
from respraft.resp.errors import ReplyError, quoted, syntax_error, wrong_subcommand
from respraft.resp.replies import OK, Reply, Verbatim
from respraft.server.local.view import ClientView, LocalReply, ServerView

Filter = Callable[[ClientView], bool]
"""Returns whether CLIENT LIST or CLIENT KILL applies to a connection."""

PART_BYTES: Final = 64 << 10
"""Lines of CLIENT LIST that a node sends to another one at once."""

_TYPES: Final = (b"normal", b"slave", b"replica", b"pubsub", b"master")


@command("CLIENT|INFO", arity=2, flags=NO_SCRIPT | LOADING | STALE)
def info(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return the caller's line of CLIENT LIST."""
    return Verbatim("txt", _line(server, client, "client|info"))


@command("CLIENT|LIST", arity=-2, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def list_(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Return one line for each connection."""
    own = [
        _line(server, each, "client|list" if each is client else _command_name(server, each))
        for each in _listed(server, args)
    ]

    def finish(parts: list[int | bytes]) -> Reply:
        lines = own + [line for part in parts if isinstance(part, bytes) for line in part.splitlines(True)]
        by_id = len(args) > 3 and args[2].lower() == b"id"
        return Verbatim("txt", b"".join(_by_id(lines, args[3:]) if by_id else lines))

    return server.ask_others(args, finish)


@command("CLIENT|KILL", arity=-3, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def kill(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Close the connection with an address, or all connections that pass the filters."""
    filters = _kill_filters(server, client, args)
    killed = _kill_all(server, client, filters)

    def finish(parts: list[int | bytes]) -> Reply:
        total = killed + _sum(parts)
        if len(args) > 3:
            return total
        return OK if total else ReplyError("ERR", "No such client")

    # Two clients on one machine can have the same address, if they are connected to different nodes.
    names_one = len(args) == 3 or b"id" in filters or b"addr" in filters
    return finish([]) if killed and names_one else server.ask_others(args, finish)


@command("CLIENT|UNBLOCK", arity=-3, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def unblock(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """End the wait of another connection, as if its time were over, or with an error."""
    if len(args) > 4:
        raise wrong_subcommand("CLIENT", args[1])
    return 1 if _unblock(server, args) else server.ask_others(args, _sum)


def run_for_others(server: ServerView, args: Args, after: int) -> tuple[int | bytes, int]:
    """Run the command of another node's client for the clients of this node. See `Everywhere`."""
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


def _sum(parts: list[int | bytes]) -> int:
    return sum([part for part in parts if isinstance(part, int)])


def _unblock(server: ServerView, args: Args) -> int:
    reason = args[3].lower() if len(args) == 4 else b"timeout"
    if reason not in (b"timeout", b"error"):
        raise ReplyError("ERR", "CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    id_ = parse_int64(args[2])
    error = ReplyError("UNBLOCKED", "client unblocked via CLIENT UNBLOCK") if reason == b"error" else None
    return int(any(server.unblock(each, error) for each in server.clients() if each.id == id_))


def _listed(server: ServerView, args: Args) -> list[ClientView]:
    """Return the connections that CLIENT LIST must show, ordered by id."""
    clients = server.clients()
    if len(args) == 2:
        return list(clients)
    option = args[2].lower()
    if option == b"type" and len(args) == 4:
        return list(filter(_by_type(server, args[3]), clients))
    if option == b"id" and len(args) > 3:
        ids = {_client_id(word, INT64_MIN, "Invalid client ID") for word in args[3:]}
        return [each for each in clients if each.id in ids]
    raise syntax_error()


def _by_id(lines: list[bytes], words: Args) -> list[bytes]:
    """Return the lines for the client ids in `words`, in this order."""
    by_id = {int(line[len(b"id=") : line.index(b" ")]): line for line in lines}
    return [by_id[id_] for id_ in map(parse_int64, words) if id_ in by_id]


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
    for each in server.clients():
        if not all(matches(each) for matches in filters.values()):
            continue
        killed += 1
        if each is client:
            client.close_after_reply()
        else:
            server.kill(each)
    return killed


def _flags(server: ServerView, client: ClientView) -> str:
    tracking = client.tracking
    flags = {
        "O": client in server.monitors,
        "P": server.subscriptions.has(client),
        "x": client.transaction is not None,
        "b": server.is_blocked(client),
        "t": tracking is not None,
        "R": tracking is not None and tracking.broken,
        "B": tracking is not None and tracking.broadcast,
        "d": client.watch.changed,
        "r": client.stale_reads,
        "e": client.no_evict,
        "T": client.no_touch,
    }
    return "".join([flag for flag, is_set in flags.items() if is_set]) or "N"


def describe(server: ServerView, client: ClientView) -> bytes:
    """Return a connection's line of CLIENT LIST."""
    return _line(server, client, _command_name(server, client))


def _line(server: ServerView, client: ClientView, command_name: str) -> bytes:
    """Return one line of CLIENT LIST: the fields of Redis 7.0 in their order, then those of newer
    versions."""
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
        "user": quoted(client.user.name),
        "redir": -1 if client.tracking is None else client.tracking.redirect,
        "resp": client.protocol,
        "lib-name": client.lib_name.decode("ascii"),
        "lib-ver": client.lib_version.decode("ascii"),
        "tot-cmds": client.commands_total,
    }
    return (" ".join(f"{name}={value}" for name, value in fields.items()) + "\n").encode(
        "utf-8", "surrogateescape"
    )


def _command_name(server: ServerView, client: ClientView) -> str:
    # Not the word that the client sent: it could contain a line end.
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


def _client_id(word: bytes, least: int, refusal: str) -> int:
    try:
        return parse_int64_within(word, least, INT64_MAX)
    except ReplyError:
        raise ReplyError("ERR", refusal) from None
