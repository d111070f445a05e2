"""What the dissertation adds to the paper: pre-vote, leadership transfer, and reads without log entries.

None of these changes a log, a vote or a commit index. They limit when the actions of `model.py` happen.
"""

from dataclasses import dataclass, field

from tests.conformance.log import Entry
from tests.conformance.model import Role, Server, require


@dataclass(slots=True)
class Campaign:
    """A round of pre-votes (§D9.6)."""

    term: int  # the term that the server would start
    granted: set[int] = field(default_factory=set)


def pre_vote_is_granted(server: Server, term: int, last_log_index: int, last_log_term: int) -> bool:
    """Return True if the server may say that it would vote for this log in this term (§D9.6)."""
    mine = (server.log.last_term, server.log.last_index)
    return term > server.current_term and (last_log_term, last_log_index) >= mine


def handle_pre_vote(server: Server, campaign: Campaign, term: int, sender: int) -> None:
    """Count a granted pre-vote, unless it belongs to an earlier term."""
    if term != server.current_term + 1:
        return
    if campaign.term != term:
        campaign.term, campaign.granted = term, set()
    campaign.granted.add(sender)


def pre_vote_succeeds(server: Server, campaign: Campaign) -> None:
    """ "A candidate only increments its term if it first learns from a majority of the cluster that they
    would be willing to grant the candidate their votes" (§D9.6)."""
    term = server.current_term + 1
    granted = {server.name} | (campaign.granted if campaign.term == term else set())
    text = f"an election starts in term {term} with the pre-votes of {sorted(granted)}"
    require(server.log.configuration.has_quorum(granted), "§D9.6", f"{text} of {server.log.configuration}")


def timeout_now(server: Server, target: int) -> None:
    """The leader tells a server to start an election at once, when that server has the whole log (§D3.10)."""
    require(server.role is Role.LEADER, "§D3.10", f"a {server.role.value} hands over the leadership")
    match, last = server.match_index.get(target, 0), server.log.last_index
    require(match == last, "§D3.10", f"server {target} takes over with the log up to {match} of {last}")


def read_index(server: Server) -> int:
    """Return the index at which the leader may serve a read that starts now (§D6.4, steps 1 and 2). Step 3,
    the round of heartbeats, confirms it later."""
    require(server.role is Role.LEADER, "§D6.4", f"a {server.role.value} serves reads")
    text = "a read starts before the leader has committed an entry of its term"
    require(server.log.term(server.commit_index) == server.current_term, "§D6.4", text)
    return server.commit_index


def found_cluster(server: Server, entry: Entry) -> None:
    """Begin the log with the first configuration (§D4.4). Only one server may do this."""
    require(server.current_term == 0 and server.log.last_index == 0, "§D4.4", "a cluster is founded again")
    server.current_term = 1
    server.log.append(entry)
