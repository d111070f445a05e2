"""Internal commands: writes that a node proposes, and that clients cannot send directly.

* CONFIG SET changes replicated settings (`keyspace/settings.py`). A client's CONFIG SET is a local command,
  because it may also change settings of the node (`server/commands/config.py`). Both use the checks here.
* ACL SETUSER, DELUSER and LOAD change the replicated users, on behalf of the local commands of those names.
* DISABLE stores the commands that a node has turned off (`server/clients/disabled.py`).
* SHORTAGE BEGIN, CRITICAL and END record that the disk of a node is full (`engine/disk_full.py`).
* EVENTS KEEP and DROP say whether nodes keep keyspace notifications (`server/pubsub/event_lease.py`).
* RENEWSCRIPT keeps a script cached that only reads use (`server/clients/script_renewal.py`).
* UPKEEP does the work on an index, or the expiry, that needs a worker (`engine/long/upkeep.py`).
* SCRIPT KILL and FUNCTION KILL are local commands. But transactions in old log entries may contain them.
"""

import re
from typing import Final, NamedTuple, cast

from respraft.commands.shards import may_share, note_shared
from respraft.engine.acl.rules import (
    User,
    changed,
    load_user,
    sets_passwords,
    stored_form,
    unreadable_error,
    with_passwords_of,
)
from respraft.engine.acl.users import CONFIGURED_PASSWORD, DEFAULT
from respraft.engine.catalog.definition import INTERNAL, NO_AUTH, NO_SCRIPT, Args, Kind, command
from respraft.engine.context import Context
from respraft.engine.disk_full import report
from respraft.engine.effect_types import Message
from respraft.engine.effects import KEEPING_CHANGED, MESSAGE, PLACE, SETTINGS_CHANGED, USERS_CHANGED
from respraft.engine.executor import CallingContext
from respraft.engine.parsing.numbers import INT64_MAX, parse_int64
from respraft.engine.state_machine import EXPIRED_KEYS_MAX
from respraft.keyspace.indexes import catch_up_in_worker
from respraft.keyspace.settings import (
    DEFAULTS,
    EVENT_LEASE,
    LONG_TIMEOUT,
    OF_LISTPACKS,
    QUARANTINE_TIME,
    has_setting,
)
from respraft.resp.errors import ReplyError, quoted
from respraft.resp.replies import OK, SimpleString

USERS_MAX: Final = 10_000

INT32_MAX: Final = (1 << 31) - 1


class Limits(NamedTuple):
    """The range of a setting."""

    least: int
    most: int
    is_size: bool = False
    """Whether units are allowed: 64kb."""


_COUNT: Final = Limits(0, INT64_MAX)
_SIZE: Final = Limits(0, INT64_MAX, is_size=True)

REPLICATED: Final = {
    "hash-max-listpack-entries": _COUNT,
    "hash-max-listpack-value": _SIZE,
    "hll-sparse-max-bytes": _SIZE,
    "list-compress-depth": Limits(0, INT32_MAX),
    "list-max-listpack-size": Limits(-INT32_MAX - 1, INT32_MAX),
    LONG_TIMEOUT: Limits(0, INT32_MAX),
    QUARANTINE_TIME: Limits(0, INT32_MAX),
    "set-max-intset-entries": _COUNT,
    "set-max-listpack-entries": _COUNT,
    "set-max-listpack-value": _COUNT,
    "stream-node-max-bytes": _SIZE,
    "stream-node-max-entries": _COUNT,
    "watch-history-max-revisions": Limits(0, 10_000_000),
    "zset-max-listpack-entries": _COUNT,
    "zset-max-listpack-value": _SIZE,
}
"""The replicated settings."""

OLD_NAMES: Final = {
    name.replace("listpack", "ziplist"): name
    for name in REPLICATED
    if "listpack" in name and name not in OF_LISTPACKS
}
"""Names from before Redis 7.0, which still work."""

_UNITS: Final = {
    "": 1,
    "b": 1,
    "k": 1000,
    "kb": 1 << 10,
    "m": 1000**2,
    "mb": 1 << 20,
    "g": 1000**3,
    "gb": 1 << 30,
}
_SIZE_TEXT: Final = re.compile(rb"([0-9]{0,127})([a-z]*)", re.IGNORECASE)


@command("CONFIG|SET", arity=-4, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def config_set(ctx: Context, args: Args) -> SimpleString:
    """Change replicated settings. Their names are those of `REPLICATED`.

    The server has checked the values. So other commands must not call this one. The state keeps known names
    and integers only, and these can always be loaded.
    """
    may_share(ctx)
    for arg, value in zip(args[2::2], args[3::2], strict=True):
        name = quoted(arg)
        is_known = name in DEFAULTS and has_setting(name, ctx.compat)
        if not is_known or (name == LONG_TIMEOUT and not ctx.compat.long_commands):
            raise refused(name, "there is no such replicated setting")
        ctx.data.settings.change(name, parse_int64(value))
    ctx.notify(SETTINGS_CHANGED, "config-set", b"")
    ctx.report_keeping()
    note_shared(ctx)
    return OK


@command("ACL|SETUSER", arity=-4, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def set_user(ctx: Context, args: Args) -> SimpleString:
    """Change the rules of a user: ACL SETUSER name rules-if-it-is-new rule...

    The node of the client has checked the rules, and has hashed the passwords. The names in them are not
    checked again: the entry must have the same result in each release, whichever commands that one knows.

    The rules of an unreadable user are added to those that are certain. That repairs it.
    """
    may_share(ctx)
    name, base, rules = args[2], args[3], args[4:]
    texts = ctx.keyspace.users
    stored = texts.get(name)
    if stored is None and len(texts) >= USERS_MAX:
        raise ReplyError("ERR", f"there are {USERS_MAX} users already. ACL DELUSER removes some")
    user = load_user(name, base if stored is None else stored, compat=ctx.compat)
    if user.unreadable_at_old_level:
        raise unreadable_error(name)
    is_default = name == DEFAULT and ctx.compat.keeps_configured_password
    is_configured = is_default and (stored is None or CONFIGURED_PASSWORD in texts)
    if is_configured:  # `base` has the passwords that the client's node has now.
        user = with_passwords_of(load_user(name, base, compat=ctx.compat), user)
    user = changed(user, rules, known_only=False)
    texts.put(name, stored_form(user) if ctx.compat.acl_normal_form else user.text(), ctx.revision)
    if is_configured and sets_passwords(rules):
        texts.delete(CONFIGURED_PASSWORD)
    elif is_configured:
        texts.put(CONFIGURED_PASSWORD, User(CONFIGURED_PASSWORD).text(), ctx.revision)
    ctx.notify(USERS_CHANGED, "setuser", name)
    note_shared(ctx)
    return OK


@command("ACL|DELUSER", arity=-3, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def delete_users(ctx: Context, args: Args) -> int:
    """Delete users; return how many there were."""
    may_share(ctx)
    texts = ctx.keyspace.users
    found = [name for name in dict.fromkeys(args[2:]) if name in texts and name != CONFIGURED_PASSWORD]
    for name in found:
        texts.delete(name)
        ctx.notify(USERS_CHANGED, "deluser", name)
    note_shared(ctx)
    return len(found)


@command("ACL|LOAD", arity=-2, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def load_users(ctx: Context, args: Args) -> SimpleString:
    """Replace all users: ACL LOAD [name rules ...]."""
    may_share(ctx)
    texts = ctx.keyspace.users
    users = list(zip(args[2::2], args[3::2], strict=True))
    for name, rules in users if ctx.compat.acl_normal_form else ():
        if load_user(name, rules, compat=ctx.compat).unreadable:
            raise ReplyError(
                "ERR", f"the rules of user '{quoted(name)}' cannot be loaded. Nothing was changed"
            )
    texts.clear()
    for name, rules in users:
        texts.put(name, rules, ctx.revision)
    ctx.notify(USERS_CHANGED, "load", b"")
    note_shared(ctx)
    return OK


@command("DISABLE", arity=-2, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL, level=7)
def disable(ctx: Context, args: Args) -> SimpleString:
    """Replace the commands that a node has turned off: DISABLE node [NAME ...]."""
    ctx.data.settings.disable(parse_int64(args[1]), frozenset(args[2:]))
    ctx.notify(USERS_CHANGED, "disable", b"")
    return OK


@command("SHORTAGE|BEGIN", arity=3, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def begin(ctx: Context, args: Args) -> SimpleString:
    """Record that the disk of a node is nearly full: SHORTAGE BEGIN node."""
    ctx.keyspace.shortages.put(args[2], report(ctx.now_ms, is_critical=False), ctx.revision)
    return OK


@command("SHORTAGE|CRITICAL", arity=3, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL, level=7)
def critical(ctx: Context, args: Args) -> SimpleString:
    """Record that a node has less than half of its reserve: SHORTAGE CRITICAL node."""
    ctx.keyspace.shortages.put(args[2], report(ctx.now_ms, is_critical=True), ctx.revision)
    return OK


@command("SHORTAGE|END", arity=3, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def end(ctx: Context, args: Args) -> SimpleString:
    """Record that a node has free disk space again: SHORTAGE END node."""
    ctx.keyspace.shortages.delete(args[2])
    return OK


@command("EVENTS|KEEP", arity=2, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL, level=7)
def keep_events(ctx: Context, _args: Args) -> SimpleString:
    """Begin or renew the event lease."""
    ctx.data.settings.change(EVENT_LEASE, ctx.revision)
    ctx.report_keeping()
    return OK


@command("EVENTS|DROP", arity=3, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL, level=7)
def drop_events(ctx: Context, args: Args) -> SimpleString:
    """End the event lease, unless it was renewed meanwhile: EVENTS DROP revision."""
    if ctx.data.settings.event_lease == parse_int64(args[2]):
        ctx.data.settings.change(EVENT_LEASE, 0)
        ctx.notify(KEEPING_CHANGED, "drop", b"")
    return OK


@command("RENEWSCRIPT", arity=3, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL, level=8)
def renew_script(ctx: CallingContext, args: Args) -> SimpleString:
    """Cache a script that a read has used: RENEWSCRIPT sha1 text."""
    ctx.executor.scripting.keep(args[1], args[2])
    return OK


@command("PLACE", arity=1, kind=Kind.READ, flags=NO_SCRIPT | NO_AUTH | INTERNAL, level=8)
def place(ctx: Context, _args: Args) -> int:
    """Stand for SUBSCRIBE or the like in a transaction. Return the first revision that is not before it."""
    if not ctx.is_write:
        return ctx.keyspace.revisions.last + 1
    if ctx.effects.wanted & MESSAGE:
        ctx.effects.add(Message(MESSAGE | PLACE, b"", b"", ctx.revision))
        ctx.keyspace.journal.append(ctx.effects)
    return ctx.revision


@command("UPKEEP", arity=2, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL, level=5)
def upkeep(ctx: Context, args: Args) -> SimpleString:
    """Go on with an index, or without its name with active expiry, if that still waits for a worker."""
    if (ctx.database, args[1]) not in ctx.keyspace.long_upkeep():
        return OK
    if ctx.budget.is_first_try:
        raise ctx.budget.give_up()
    if args[1]:
        catch_up_in_worker(ctx.data, args[1])
    else:
        ctx.data.upkeep.pause_until(0)
        expired = ctx.keyspace.expire(ctx.now_ms, ctx.revision, EXPIRED_KEYS_MAX, in_worker=True)
        cast(CallingContext, ctx).executor.report_expired(expired, ctx.revision)
    return OK


@command("SCRIPT|KILL", arity=2, kind=Kind.READ, flags=NO_SCRIPT | INTERNAL)
@command("FUNCTION|KILL", arity=2, kind=Kind.READ, flags=NO_SCRIPT | INTERNAL)
def kill(_ctx: Context, _args: Args) -> SimpleString:
    """Fail, because no script runs at the same time as a log entry."""
    raise ReplyError("NOTBUSY", "No scripts in execution right now.")


def parse_setting(name: str, value: bytes, limits: Limits) -> int:
    """Return the number that a client has sent for a setting, or raise Redis's error."""
    if limits.is_size:
        number = _parse_size(value)
        if number is None:
            raise refused(name, "argument must be a memory value")
    else:
        try:
            number = parse_int64(value)
        except ReplyError:
            raise refused(name, "argument couldn't be parsed into an integer") from None
    if not limits.least <= number <= limits.most:
        raise refused(name, f"argument must be between {limits.least} and {limits.most} inclusive")
    return number


def refused(name: str, reason: str) -> ReplyError:
    """Return the error of a CONFIG SET that has changed nothing."""
    return ReplyError("ERR", f"CONFIG SET failed (possibly related to argument '{name}') - {reason}")


def _parse_size(value: bytes) -> int | None:
    """Return a number of bytes. No digits mean 0, as in Redis."""
    match = _SIZE_TEXT.fullmatch(value)
    unit = _UNITS.get(match[2].decode("ascii").lower()) if match else None
    return None if match is None or unit is None else int(match[1] or b"0") * unit
