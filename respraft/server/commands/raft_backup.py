"""RAFT.BACKUP: download a snapshot of a node's state. `respraft backup` uses it
(`services/backups/source.py`). ACCEPT is for `respraft member accept-backups`."""

from typing import Final

from respraft.engine.catalog.documentation import argument
from respraft.engine.parsing.numbers import parse_int64
from respraft.resp.errors import ReplyError, syntax_error, wrong_arity
from respraft.resp.replies import OK, Reply
from respraft.server.commands.persistence import BARRIER
from respraft.server.commands.raft import raft_command, split_name
from respraft.server.commands.views import Ask, ClientView, LocalReply, Postponed, ServerView
from respraft.services.backups.schedule import BackupSchedule
from respraft.services.backups.stopped import StoppedBackups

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
            argument("accept", "pure-token", token="ACCEPT"),
        ],
    )
]


@raft_command(
    "BACKUP",
    complexity="O(N) where N is what was written since the last flush, or the size of the part",
    admin=True,
    arguments=_ARGUMENTS,
)
def backup(server: ServerView, client: ClientView, args: list[bytes]) -> LocalReply | Postponed:
    """Download a snapshot of the data. Use `respraft backup`, which sends this command."""
    name, arguments = split_name(args)
    if not arguments:
        raise wrong_arity(name)
    backups = server.admin.backups
    match [arguments[0].upper(), *arguments[1:]]:
        case [b"BEGIN"]:
            return Postponed(Ask(lambda _replies: OK, reads=BARRIER), lambda: backups.begin(client))
        case [b"BEGIN", option] if option.upper() == b"STALE":
            return backups.begin(client, is_stale=True)
        case [b"FILES"]:
            return backups.files(client)
        case [b"READ", file, offset, size]:
            return backups.read(
                client, file.decode("utf-8", "replace"), parse_int64(offset), parse_int64(size)
            )
        case [b"END"]:
            backups.end(client)
            return OK
        case [b"ACCEPT"]:
            return server.groups.later(_accept(server.admin.backup_schedule))
    raise syntax_error()


async def _accept(schedule: BackupSchedule | StoppedBackups | None) -> Reply:
    if schedule is None:
        raise ReplyError("ERR", "a node of the library has no scheduled backups")
    try:
        await schedule.accept()
    except OSError as error:
        raise ReplyError("ERR", f"{error.strerror or error}. See `respraft status`, and try again") from None
    return OK
