"""The commands that change the users in the replicated state. Nodes send them for ACL SETUSER and others."""

from typing import Final

from respraft.commands.access_rules import STORED_LEVEL, changed, load_user, stored_form, unreadable_error
from respraft.commands.context import Context
from respraft.commands.definition import INTERNAL, NO_SCRIPT, Args, Kind, command
from respraft.commands.effects import USERS_CHANGED
from respraft.resp.errors import ReplyError, quoted
from respraft.resp.replies import OK, SimpleString

USERS_MAX: Final = 10_000


@command("ACL|SETUSER", arity=-4, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def set_user(ctx: Context, args: Args) -> SimpleString:
    """Change the rules of a user: ACL SETUSER name rules-if-it-is-new rule...

    The node of the client has checked the rules, and has hashed the passwords. Another node may be of an
    older release, and must not refuse a rule that it does not know.

    The rules of an unreadable user are added to those that are certain. That repairs it.
    """
    name, base, rules = args[2], args[3], args[4:]
    texts = ctx.scripting.users
    stored = texts.get(name)
    if stored is None and len(texts) >= USERS_MAX:
        raise ReplyError("ERR", f"there are {USERS_MAX} users already. ACL DELUSER removes some")
    user = load_user(name, base if stored is None else stored, level=ctx.level)
    if user.stops_older_nodes:
        raise unreadable_error(name)
    user = changed(user, rules, known_only=False)
    texts.put(name, stored_form(user) if ctx.level >= STORED_LEVEL else user.text(), ctx.revision)
    ctx.notify(USERS_CHANGED, "setuser", name)
    return OK


@command("ACL|DELUSER", arity=-3, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def delete_users(ctx: Context, args: Args) -> int:
    """Delete users; return how many there were."""
    texts = ctx.scripting.users
    found = [name for name in dict.fromkeys(args[2:]) if name in texts]
    for name in found:
        texts.delete(name)
        ctx.notify(USERS_CHANGED, "deluser", name)
    return len(found)


@command("ACL|LOAD", arity=-2, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def load_users(ctx: Context, args: Args) -> SimpleString:
    """Replace all users: ACL LOAD [name rules ...]."""
    texts = ctx.scripting.users
    users = list(zip(args[2::2], args[3::2], strict=True))
    for name, rules in users if ctx.level >= STORED_LEVEL else ():
        if load_user(name, rules, level=ctx.level).unreadable:
            raise ReplyError(
                "ERR", f"the rules of user '{quoted(name)}' cannot be loaded. Nothing was changed"
            )
    texts.clear()
    for name, rules in users:
        texts.put(name, rules, ctx.revision)
    ctx.notify(USERS_CHANGED, "load", b"")
    return OK
