"""`respraft member accept-backups`: the operator's answer to a conflict between data and backups."""

from respraft.cli.output import Failed, say
from respraft.cli.survey import at, survey
from respraft.exit_codes import EXIT_FAILED, EXIT_WRONG
from respraft.net.client import Connection, Server, ServerError, ServerFailed
from respraft.status.node_view import BackupStatus


def accept_backups(server: Server, node_id: int) -> None:
    """Answer each member that reports a conflict. `server` has `node_id`. Raises Failed."""
    nodes = survey(server)
    waiting = [(node, node.backups) for node in nodes if node.backups and _questions(node.backups)]
    failures = []
    for node, backups in waiting:
        try:
            with Connection(server if node.id == node_id else at(server, node.address)) as connection:
                reply = connection.ask(["RAFT.BACKUP", "ACCEPT"])
        except ServerFailed as error:
            failures.append(
                f"node {node.id} has not got the answer: {error}. Repeat it with that node's address"
            )
            continue
        if not isinstance(reply, ServerError):
            say(f"Node {node.id} accepts {' and '.join(_questions(backups))}.")
        elif str(reply).startswith("NOPERM"):
            raise Failed(f"{reply}. Log in as a user with +raft.status +info +raft.backup", EXIT_WRONG)
        else:
            failures.append(f"node {node.id} refuses the answer: {str(reply).removeprefix('ERR ')}")
    if failures:
        raise Failed("; ".join(failures), EXIT_FAILED)
    if not waiting:
        say("No member reports a conflict with its backups. Nothing was changed.")
    for history in sorted({backups.history for _, backups in waiting} - {""}):
        say(f"This cluster saves history {history}. Give that name to `respraft restore --history`.")


def _questions(backups: BackupStatus) -> list[str]:
    return [
        *[f"the branch {name}" for name in backups.unanswered],
        *([f"the loss of {backups.missing}"] if backups.missing else []),
        *(["the empty start"] if backups.empty_start else []),
    ]
