"""Messages that no correct peer sends. The node ends the link that brought them, and ignores them.

The core asserts what its own code guarantees, and a failed assertion stops the process. But a message comes
from another host, which may be broken or hostile. So `check` tests everything in a message that the core
relies on, before the message changes anything. `message.py` declares the range of each number.

`check` cannot detect every lie. A voter can claim to have entries that it lost, or can lead the cluster and
append what it likes. Raft assumes that members are honest.
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec

from respraft.raft.configuration import Configuration
from respraft.raft.message import (
    KIND_CONFIGURATION,
    NOBODY,
    AppendRequest,
    AppendResponse,
    Entry,
    HeartbeatRequest,
    HeartbeatResponse,
    Message,
    TimeoutNow,
    VoteResponse,
)
from respraft.raft.state import RaftState

TERMS_AHEAD_MAX: Final = 1 << 32
"""How far the term of a message may be ahead of this node's. To get there, a correct peer would need ten
elections a second for 13 years. Without this limit, one message could use up all terms."""


class Violation(Exception):
    """No correct peer sends this message now. The text says why, for the log."""


def check(state: RaftState, message: Message) -> None:
    """Return if a correct peer may have sent `message` to this node in its present state.

    Raises:
        Violation: No correct peer sends this message now.
    """
    term = message.term
    if term > state.term + TERMS_AHEAD_MAX:
        raise Violation(f"term {term} is too far ahead of term {state.term}")
    check_kind = _CHECKS.get(type(message))
    if check_kind is not None and term >= state.term:  # Of an older message only the term counts.
        check_kind(state, message)


def _check_leader(state: RaftState, message: AppendRequest | HeartbeatRequest | TimeoutNow) -> None:
    """Each term has at most one leader (Raft paper, figure 3: election safety)."""
    if message.term == state.term and state.leader not in (NOBODY, message.sender):
        raise Violation(
            f"node {message.sender} claims to lead term {message.term}, but node {state.leader} leads it"
        )


def _check_append(state: RaftState, request: AppendRequest) -> None:
    _check_leader(state, request)
    entries = request.entries
    if not entries:
        return
    index, term, time_ms = request.base_index, request.base_term, 0
    for entry in entries:
        index += 1
        if entry.index != index or not term <= entry.term <= request.term or entry.time_ms < time_ms:
            raise Violation(f"the entries after {request.base_index} are not in order at {index}")
        if entry.kind == KIND_CONFIGURATION:
            _check_configuration(entry)
        term, time_ms = entry.term, entry.time_ms
    log = state.log
    known = log.commit_index - request.base_index
    if 0 < known <= len(entries) and entries[known - 1].term != log.term(log.commit_index):
        raise Violation(f"entry {log.commit_index} is committed here with another term")


def _check_configuration(entry: Entry) -> None:
    try:
        configuration = Configuration.decode(entry.payload)
    except msgspec.DecodeError as error:
        raise Violation(f"entry {entry.index} holds no configuration: {error}") from error
    if not configuration.voters():
        raise Violation(f"the configuration in entry {entry.index} has no voters")


def _check_append_response(state: RaftState, response: AppendResponse) -> None:
    if response.sender in state.peers and response.match_index > state.last_index:
        raise Violation(
            f"the answer confirms entry {response.match_index}, but the log ends at {state.last_index}"
        )


def _check_heartbeat_response(state: RaftState, response: HeartbeatResponse) -> None:
    if response.sender in state.peers and response.term == state.term and response.round > state.reads.round:
        raise Violation(
            f"the answer echoes round {response.round}, but the last round was {state.reads.round}"
        )


def _check_vote(_state: RaftState, response: VoteResponse) -> None:
    if response.log_time.term > response.term:
        raise Violation(f"the vote of term {response.term} names a leader of term {response.log_time.term}")


_CHECKS: Final[dict[type, Callable[[RaftState, Any], None]]] = {
    AppendRequest: _check_append,
    AppendResponse: _check_append_response,
    HeartbeatRequest: _check_leader,
    HeartbeatResponse: _check_heartbeat_response,
    TimeoutNow: _check_leader,
    VoteResponse: _check_vote,
}
