"""DEBUG, LOLWUT and MODULE: the little of them that tools and the tests of clients need.

The rest of DEBUG is refused here, and the rest of MODULE in `unsupported.py`.
"""

from typing import Final

from respraft import version
from respraft.engine.catalog.definition import (
    ADMIN,
    FAST,
    LOADING,
    NO_SCRIPT,
    READONLY,
    STALE,
    Args,
    Kind,
    command,
)
from respraft.engine.catalog.documentation import help_reply
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply, Verbatim
from respraft.server.commands.views import ClientView, ServerView

_HELP: Final = (
    "ERROR <string>",
    "    Return an error with <string> as its text. Useful for the tests of clients.",
)

_MODULE_HELP: Final = ("LIST", "    Return a list of loaded modules.")

_PICTURE: Final = """\
     o-----o
    / \\   / \\
   /   \\ /   \\
  o-----*-----o
"""


@command("DEBUG", arity=-2, flags=ADMIN | NO_SCRIPT | LOADING | STALE, differs=True)
def debug(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Reply to `DEBUG ERROR text` with that error. Refuse all other subcommands but HELP."""
    subcommand = args[1].upper()
    if subcommand == b"HELP":
        return help_reply("DEBUG", _HELP, server.compat)
    if subcommand == b"ERROR" and len(args) == 3:
        code, _, text = " ".join(args[2].decode("utf-8", "surrogateescape").split()).partition(" ")
        return ReplyError(code, text)
    return ReplyError(
        "ERR",
        "DEBUG has only ERROR here: the other subcommands stop the server or change its state. OBJECT and "
        "MEMORY USAGE describe a key, and RAFT.STATUS the node",
    )


@command("LOLWUT", arity=-1, flags=READONLY | FAST, kind=Kind.LOCAL, differs=True)
def lolwut(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Show one fixed picture and the version."""
    text = f"{_PICTURE}\nrespraft {version.VERSION}. Redis ver. {server.compat.redis_version}\n"
    return Verbatim("txt", text.encode())


@command("MODULE|LIST", arity=2, flags=ADMIN | NO_SCRIPT, differs=True)
def list_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return ReJSON and search, which are built in. Libraries look for them here."""
    return [{b"name": name.encode(), b"ver": ver, b"path": b"", b"args": []} for name, ver in modules(server)]


def modules(server: ServerView) -> list[tuple[str, int]]:
    """Return the names of the modules, and their versions in Redis Stack 7.4."""
    built_in = [("ReJSON", 20800), ("search", 21000)]
    return built_in if server.slots is None else built_in[:1]


@command("MODULE|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("MODULE", _MODULE_HELP, server.compat)
