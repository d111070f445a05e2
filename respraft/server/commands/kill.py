"""SCRIPT KILL, FUNCTION KILL, RAFT.KILL and RAFT.SKIP: they end long commands, and drop bad log entries."""

from respraft.engine.catalog.definition import ALLOW_BUSY, NO_SCRIPT, Args, command
from respraft.engine.catalog.documentation import argument
from respraft.engine.long.commands import Code
from respraft.engine.parsing.numbers import parse_int64
from respraft.resp.errors import wrong_arity
from respraft.server.commands.raft import raft_command, split_name
from respraft.server.commands.views import ClientView, LocalReply, ServerView


@command("SCRIPT|KILL", arity=2, flags=NO_SCRIPT | ALLOW_BUSY, differs=True)
def script_kill(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """End a long script on any node, even after it has written, and undo all that it has done."""
    return server.remote.kills.kill(Code.SCRIPT)


@command("FUNCTION|KILL", arity=2, flags=NO_SCRIPT | ALLOW_BUSY, differs=True)
def function_kill(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """End a long function, as SCRIPT KILL ends a script."""
    return server.remote.kills.kill(Code.FUNCTION)


@raft_command("KILL", complexity="O(N) where N is the number of members", admin=True)
def raft_kill(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """End the long write, whatever command it is, and undo it. If there is none, end all long reads."""
    return server.admin.skipping.kill() or server.remote.kills.kill(None)


@raft_command(
    "SKIP",
    complexity="O(N) where N is the number of later log entries",
    admin=True,
    arguments=[argument("index", "integer"), argument("term", "integer")],
)
def raft_skip(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Drop the log entry in which the nodes fail, although its writes may have been acknowledged."""
    name, words = split_name(args)
    if len(words) != 2:
        raise wrong_arity(name)
    return server.admin.skipping.skip(parse_int64(words[0]), parse_int64(words[1]))
