"""The errors for commands that a node cannot run. Programs use the codes to decide what to do, as
`bootstrap/joining.py` does."""

from typing import Final

from respraft.raft.membership import ChangeInProgress, IdUsed
from respraft.replica.answer import Refusal
from respraft.replica.membership.conf_change import Unreachable
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.resp import errors
from respraft.resp.errors import ReplyError

ID_USED: Final = "IDUSED"
"""The node cannot be added, because its id belongs or belonged to another node."""
UNREACHABLE: Final = "UNREACHABLE"
"""The node cannot be added, because the leader cannot reach it."""

NO_CLUSTER: Final = "No Raft Cluster"
"""Error text for a node that belongs to no cluster, as in RedisRaft."""

_ERRORS: Final = {
    Refusal.NO_LEADER: errors.no_leader,
    Refusal.NO_SLOTS: lambda: ReplyError("CLUSTERDOWN", "this group serves no slots"),
    Refusal.BUSY: errors.busy,
    Refusal.LOADING: errors.loading,
    Refusal.STALLED: errors.stalled,
    Refusal.REPLY_LOST: errors.reply_lost,
    Refusal.OUTCOME_UNKNOWN: errors.outcome_unknown,
}

_CODES: Final = frozenset(["BUSY", "CLUSTERDOWN", "LOADING", "NOCLUSTER", "TIMEOUT"])

_CHANGE_CODES: Final = {
    ChangeInProgress.__name__: "INPROG",
    IdUsed.__name__: ID_USED,
    Unreachable.__name__: UNREACHABLE,
}


def refusal_error(refusal: Refusal, *, no_cluster: str = NO_CLUSTER) -> ReplyError:
    """Return the error reply to commands that were refused.

    Args:
        refusal: Why.
        no_cluster: The text for a node that belongs to no cluster.
    """
    if refusal is Refusal.NO_CLUSTER:
        return errors.no_cluster(no_cluster)
    if refusal is Refusal.READ_UNCONFIRMED:
        return ReplyError("TIMEOUT", "no quorum confirmed the leader in time; the reads were not executed")
    if refusal is Refusal.LONG_WRITE:
        return ReplyError(
            "BUSY",
            "a long command is running; this command was not executed. Try again, or end a script with "
            "SCRIPT KILL or FUNCTION KILL",
        )
    return _ERRORS[refusal]()


def with_suspect(refusal: Refusal, index: int) -> ReplyError:
    """Return the same as `refusal_error`, for a node that waits in front of a suspect entry."""
    error = refusal_error(refusal)
    if refusal not in (Refusal.NO_LEADER, Refusal.READ_UNCONFIRMED, Refusal.LOADING):
        return error
    return ReplyError(
        error.code,
        f"this node is blocked at log entry {index}, in which a node has hung or crashed. The command "
        "was not executed. Try again, or see `respraft status`",
    )


def is_refusal(reply: object) -> bool:
    """Tell whether a reply is an error of `refusal_error`: it is about this node, not about the command."""
    return isinstance(reply, ReplyError) and reply.code in _CODES


def change_error(done: ChangeDone) -> ReplyError:
    """Return the error reply to a change of the members that was refused."""
    return ReplyError(_CHANGE_CODES.get(done.code, "ERR"), done.text)
