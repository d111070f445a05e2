"""RAFT.EVENTS returns a node's recent elections, warnings and audit records."""

import msgspec

from respraft.engine.catalog.definition import Args
from respraft.engine.catalog.documentation import argument
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import Reply, Verbatim
from respraft.server.commands.raft import raft_command, split_name
from respraft.server.commands.views import ClientView, ServerView
from respraft.status.events import EVENTS_MAX


@raft_command(
    "EVENTS",
    complexity="O(N) where N is the number of events",
    admin=True,
    arguments=[
        argument("count", "integer", optional=True),
        argument("json", "pure-token", token="JSON", optional=True),
    ],
)
def events(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Get the last events that this node has logged, as text or as JSON."""
    _, arguments = split_name(args)
    as_json = bool(arguments) and arguments[-1].upper() == b"JSON"
    numbers = arguments[: len(arguments) - as_json]
    if len(numbers) > 1:
        raise syntax_error()
    if numbers and not (numbers[0].isdigit() and 0 < int(numbers[0][:9]) <= EVENTS_MAX):
        raise ReplyError("ERR", f"count must be a number from 1 to {EVENTS_MAX}")
    chosen = server.stats.events.last(int(numbers[0]) if numbers else EVENTS_MAX)
    if as_json:
        return msgspec.json.encode(chosen)
    return Verbatim("txt", "\n".join(map(str, chosen)).encode())
