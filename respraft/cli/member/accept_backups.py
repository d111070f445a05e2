"""`respraft member accept-backups`: the operator's answer to a conflict between data and backups."""

from respraft.cli.output import Failed, say, warn
from respraft.cli.survey import at, survey
from respraft.exit_codes import EXIT_FAILED, EXIT_WRONG
from respraft.net.client import Connection, Server, ServerError, ServerFailed
from respraft.status.node_view import NodeView
from respraft.status.risks import BACKUPS_STOPPED


def accept_backups(server: Server, node_id: int) -> None:
    """Answer each member that has or had backups. `server` has `node_id`. Raises Failed.

    One that reports no conflict gets the answer too, because only `verify` misses an older backup.
    """
    saving = [node for node in survey(server) if node.backups or BACKUPS_STOPPED in node.risks]
    waiting = list(filter(_questions, saving))
    failures: list[str] = []
    for node in saving:
        questions = _questions(node)
        tell = failures.append if questions or node.id == node_id else warn
        try:
            with Connection(server if node.id == node_id else at(server, node.address)) as connection:
                reply = connection.ask(["RAFT.BACKUP", "ACCEPT"])
        except ServerFailed as error:
            tell(f"node {node.id} has not got the answer: {error}. Repeat it with that node's address")
            continue
        if not isinstance(reply, ServerError):
            if questions:
                say(f"Node {node.id} accepts {' and '.join(questions)}.")
        elif str(reply).startswith("NOPERM"):
            raise Failed(f"{reply}. Log in as a user with +raft.status +info +raft.backup", EXIT_WRONG)
        else:
            tell(f"node {node.id} refuses the answer: {str(reply).removeprefix('ERR ')}")
    if failures:
        raise Failed("; ".join(failures), EXIT_FAILED)
    if not waiting:
        besides = ", except that `respraft verify` passes over any backup that is lost now" if saving else ""
        say(f"No member reports a conflict with its backups. Nothing was changed{besides}.")
    for history in sorted({node.backups.history for node in waiting if node.backups} - {""}):
        say(f"This cluster saves history {history}. Give that name to `respraft restore --history`.")


def _questions(node: NodeView) -> list[str]:
    if (backups := node.backups) is None:
        return ["the end of its backups"]
    return [
        *[f"the branch {name}" for name in backups.unanswered],
        *([f"the loss of {backups.missing}"] if backups.missing else []),
        *(["the backups from before its move"] if backups.moved else []),
        *(["the empty start"] if backups.empty_start else []),
        *(["backups on the disk of its data"] if backups.on_data_disk else []),
    ]
