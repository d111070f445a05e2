"""Commands that concern the connection or the node elsewhere, as scripts get them.

A script must have the same result on every node. So these commands know only the log, and constants.
"""

from typing import Final

from respraft.compat import Compat
from respraft.engine.blocking import parse_timeout_ms, parse_waitaof
from respraft.engine.catalog.definition import DRAWS, REFUSES_WHOLE, UNMETERED, Args, Definition, Kind
from respraft.engine.context import Context
from respraft.engine.parsing.numbers import parse_int64
from respraft.engine.scripts import command_info, pubsub
from respraft.engine.slot_check import selected_database
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply, Verbatim

_RUN_ID: Final = b"respraft".hex().ljust(40, "0")
"""Scripts compare it with a stored one to notice a restart, in which Redis may have lost writes. No restart
or failover loses a write here, so it never changes."""

_SERVER: Final = (
    "# Server\r\n"
    "redis_version:%b\r\n"
    "redis_git_sha1:00000000\r\n"
    "redis_git_dirty:0\r\n"
    "redis_mode:%b\r\n"
    "arch_bits:64\r\n"
    f"run_id:{_RUN_ID}\r\n"
).encode()

_WITH_SERVER: Final = (b"server", b"default", b"all", b"everything")


def _select(ctx: Context, args: Args) -> Reply:
    if len(args) != 2:
        return ReplyError("ERR", "wrong number of arguments for 'select' command")
    try:
        ctx.use(selected_database(args[1], ctx.keyspace.slots))
    except ReplyError as error:
        return error.caught()
    return OK


def time_reply(unix_us: int) -> Reply:
    """Return the reply to TIME."""
    return [b"%d" % part for part in divmod(unix_us, 1_000_000)]


def _time(ctx: Context, _args: Args) -> Reply:
    return time_reply(ctx.time_us())


def _info(ctx: Context, args: Args) -> Reply:
    if any(section.lower() not in _WITH_SERVER for section in args[1:]):
        text = "a script can call only INFO server, because the other sections differ between nodes"
        return ReplyError("ERR", text, refuses_whole=True)  # It is not raised, so that a script can catch it.
    mode = b"standalone" if ctx.keyspace.slots is None else b"cluster"
    return Verbatim("txt", _SERVER % (ctx.compat.redis_version.encode(), mode))


def _wait(_ctx: Context, args: Args) -> Reply:
    """Return 0: nodes know different things about the progress of the others."""
    parse_int64(args[1])
    parse_timeout_ms(args[2])
    return 0


def _waitaof(_ctx: Context, args: Args) -> Reply:
    parse_waitaof(args)
    return [0, 0]


TIME: Final = Definition(name=b"TIME", arity=1, kind=Kind.LOCAL, flags=UNMETERED | DRAWS, function=_time)

_AT_ALL_LEVELS: Final = {
    b"SELECT": Definition(name=b"SELECT", arity=2, kind=Kind.LOCAL, flags=UNMETERED, function=_select),
    b"TIME": TIME,
}

_INFO: Final = Definition(
    name=b"INFO", arity=-1, kind=Kind.LOCAL, flags=REFUSES_WHOLE, function=_info, work=1, work_each=1
)

_OF_REDIS_7_4: Final = {
    b"WAIT": Definition(name=b"WAIT", arity=3, kind=Kind.LOCAL, flags=UNMETERED, function=_wait),
    b"WAITAOF": Definition(name=b"WAITAOF", arity=4, kind=Kind.LOCAL, flags=UNMETERED, function=_waitaof),
}


def own_command(args: Args, compat: Compat, lookup: command_info.Lookup) -> Definition | None:
    """Return such a command, if the feature level has it. `lookup` has the commands of the keyspace."""
    name = args[0].upper()
    if name in _AT_ALL_LEVELS:
        return _AT_ALL_LEVELS[name]
    if name == b"INFO":
        return _INFO if compat.scripts_call_info else None
    if name == b"PUBSUB":
        return pubsub.subcommand(args) if compat.scripts_call_pubsub else None
    if name == b"COMMAND":
        return command_info.subcommand(args, lookup) if compat.scripts_call_command_info else None
    return _OF_REDIS_7_4.get(name) if compat.redis_7_4 else None
