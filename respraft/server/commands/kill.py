"""The commands that end long commands (`server/cluster/kill.py`)."""

from respraft.engine.catalog.definition import ALLOW_BUSY, NO_SCRIPT, Args, command
from respraft.engine.long.commands import Code
from respraft.server.commands.raft import raft_command
from respraft.server.commands.views import ClientView, LocalReply, ServerView


@command("SCRIPT|KILL", arity=2, flags=NO_SCRIPT | ALLOW_BUSY, differs=True)
def script_kill(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """End a long script on any node, even after it has written, and undo all that it has done."""
    return server.kills.kill(Code.SCRIPT)


@command("FUNCTION|KILL", arity=2, flags=NO_SCRIPT | ALLOW_BUSY, differs=True)
def function_kill(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """End a long function, as SCRIPT KILL ends a script."""
    return server.kills.kill(Code.FUNCTION)


@raft_command("KILL", complexity="O(N) where N is the number of members", admin=True)
def raft_kill(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """End the long write, whatever command it is, and undo it. If there is none, end all long reads."""
    return server.kills.kill(None)
