"""A call of the library that waits for its answer from the node.

`AsyncNode` creates a `Call` for each command. For the node it is a `NodeClient`, and gets one answer, on the
event loop. The caller's timeout may come first. Then the error must say correctly whether the command was
executed.
"""

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from respraft.library.adapter import UserMachine
from respraft.library.dispatch import NOT_UPGRADED, NOT_YET
from respraft.library.errors import (
    Busy,
    ChangeRefused,
    CommandError,
    Error,
    Loading,
    NodeFailed,
    NoLeader,
    NotMember,
    NotUpgraded,
    OutcomeUnknown,
    ReadTimeout,
    ReplyLost,
)
from respraft.node.node import ConsensusNode
from respraft.raft.message import NOBODY
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError


class Call:
    """A command in progress."""

    __slots__ = ("future", "node", "size")

    def __init__(self, node: ConsensusNode[UserMachine], future: asyncio.Future[Any], size: int) -> None:
        self.node = node
        self.future = future
        self.size = size

    def submit(self, args: list[bytes], *, write: bool, stale: bool) -> None:
        """Give the command to the node. Raises NotExecuted."""
        bundle = Bundle(
            self, 0, [args] if write else [], [] if write else [(0, args)], self.size, stale=stale
        )
        refusal = self.node.submit(bundle)
        if refusal is not None:
            raise error_of(refusal, self.node)

    def expire_write(self) -> None:
        """End a write at the caller's timeout. It is not executed if it can be withdrawn."""
        if not self.future.done() and self.node.replica.withdraw(self):
            self.fail(NoLeader("no leader was known in time; the command was not executed"))
        else:
            self.fail(OutcomeUnknown("no answer in time; the command is executed once, or never"))

    def expire_read(self) -> None:
        """End a read at the caller's timeout."""
        no_leader = self.node.replica.leader == NOBODY
        self.fail(NoLeader("no leader is known") if no_leader else ReadTimeout("no answer in time"))

    def answer(self, answer: Answer) -> None:
        """Take the node's answer."""
        if self.future.done():
            return  # The caller has got an error already, or waits no longer.
        if answer.refusal is not None:
            self.future.set_exception(error_of(answer.refusal, self.node))
            return
        reply = answer.replies[0] if answer.replies else None
        self.future.set_result(reply)

    def abort(self) -> None:
        """End the call because `answer` has raised an exception."""
        self.fail(OutcomeUnknown("the answer was lost"))

    def fail(self, error: Error) -> None:
        """End the call with an error."""
        if not self.future.done():
            self.future.set_exception(error)


def error_of(refusal: Refusal, node: ConsensusNode[UserMachine] | None) -> Error:
    """Return the caller's error for a refusal."""
    if refusal is Refusal.NO_CLUSTER:
        refused = node.replica.status().refused if node is not None else None
        return NotMember(refused or "this node is not a member of a cluster")
    if refusal is Refusal.LOADING and node is not None and node.replica.snapshots.state_is_wrong:
        return Loading("this node is copying the state of the leader; nothing was executed")
    kind, text = _ERRORS[refusal]
    return kind(text)


def typed_error(reply: ReplyError) -> Error:
    """Return the caller's error for an error reply to a typed method. Its own refusals have another form."""
    is_unlogged = reply.code in (NOT_UPGRADED, NOT_YET)
    return NotUpgraded(reply.text) if is_unlogged else CommandError(reply.text, reply.code)


def node_failed(error: BaseException) -> NodeFailed:
    """Return the error for all calls to a node that has failed."""
    failed = NodeFailed(f"the node has failed and stopped: {str(error) or repr(error)}")
    failed.__cause__ = error
    return failed


_ERRORS: Final[Mapping[Refusal, tuple[type[Error], str]]] = {
    Refusal.NO_LEADER: (NoLeader, "no leader is known; nothing was executed"),
    Refusal.NO_SLOTS: (NotMember, "this group serves no slots; nothing was executed"),
    Refusal.BUSY: (Busy, "too many commands are in progress on this node; nothing was executed"),
    Refusal.LONG_WRITE: (Busy, "a long command is running; nothing was executed"),
    Refusal.LOADING: (Loading, "this node is still replaying its log; nothing was executed"),
    Refusal.STALLED: (Busy, "the disk of this node hangs; nothing was executed"),
    Refusal.REPLY_LOST: (
        ReplyLost,
        "the command was executed once, but its reply is lost; read the state to see the result",
    ),
    Refusal.OUTCOME_UNKNOWN: (OutcomeUnknown, "no answer in time; the command is executed once, or never"),
    Refusal.NOT_HANDED_OVER: (ChangeRefused, "no other node has become the leader in time"),
    Refusal.READ_UNCONFIRMED: (ReadTimeout, "no majority has confirmed the leader in time"),
}
