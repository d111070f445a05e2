"""RAFT.BACKUP: download a snapshot of a node's state. `respraft backup` uses it
(`server/cluster/backup_source.py`)."""

from typing import Final

from respraft.engine.catalog.documentation import argument
from respraft.engine.parsing.numbers import parse_int64
from respraft.resp.errors import syntax_error, wrong_arity
from respraft.resp.replies import OK
from respraft.server.commands.raft import raft_command, split_name
from respraft.server.commands.views import Ask, ClientView, LocalReply, ServerView

_ARGUMENTS: Final = [
    argument(
        "action",
        "oneof",
        parts=[
            argument(
                "begin",
                "block",
                token="BEGIN",
                parts=[argument("stale", "pure-token", token="STALE", optional=True)],
            ),
            argument("files", "pure-token", token="FILES"),
            argument(
                "read",
                "block",
                token="READ",
                parts=[argument("name"), argument("offset", "integer"), argument("size", "integer")],
            ),
            argument("end", "pure-token", token="END"),
        ],
    )
]


@raft_command(
    "BACKUP",
    complexity="O(N) where N is what was written since the last flush, or the size of the part",
    admin=True,
    arguments=_ARGUMENTS,
)
def backup(server: ServerView, client: ClientView, args: list[bytes]) -> LocalReply:
    """Download a snapshot of the data. Use `respraft backup`, which sends this command."""
    name, arguments = split_name(args)
    if not arguments:
        raise wrong_arity(name)
    backups = server.backups
    match [arguments[0].upper(), *arguments[1:]]:
        case [b"BEGIN"]:
            # Any read is a barrier.
            return Ask(lambda _replies: backups.begin(client), reads=[[b"DBSIZE"]])
        case [b"BEGIN", option] if option.upper() == b"STALE":
            return backups.begin(client)
        case [b"FILES"]:
            return backups.files(client)
        case [b"READ", file, offset, size]:
            return backups.read(
                client, file.decode("utf-8", "replace"), parse_int64(offset), parse_int64(size)
            )
        case [b"END"]:
            backups.end(client)
            return OK
    raise syntax_error()
