"""A rule that neither the paper nor the dissertation has: a follower counts the copies of an entry.

An entry of the leader's term is committed once a quorum has stored it in that term, whoever knows it (§5.4).
So a leader *vouches* for its own copy to a follower with which it is a quorum, and the follower adds its own.
`test_vouching.py` shows that each condition is needed.
"""

from dataclasses import dataclass
from typing import Final

from tests.conformance.model import Role, Server, require

RULE: Final = "vouching"


@dataclass(frozen=True, order=True, slots=True)
class Vouch:
    term: int
    index: int


def vouch(server: Server, follower: int, index: int) -> Vouch:
    """Leaders: tell a follower that stable storage has the log up to `index`."""
    log, term = server.log, server.current_term
    require(server.role is Role.LEADER, RULE, f"a {server.role.value} vouches")
    require(server.stable.log.has(index, log.term(index)), RULE, f"entry {index} is not on the leader's disk")
    is_simple = not log.configuration.old_voters and log.configuration_index <= server.commit_index
    require(is_simple, RULE, f"the members are changing: {log.configuration}")
    is_quorum = log.configuration.has_quorum({server.name, follower})
    require(is_quorum, RULE, f"the leader and n{follower} are no quorum of {log.configuration}")
    return Vouch(term, index)


def commit(server: Server, vouched: Vouch, index: int) -> None:
    """Followers: commit up to `index`. By Log Matching, an entry of the leader's term is the leader's."""
    term = server.log.term(index)
    require(vouched.term == server.current_term, RULE, f"term {vouched.term} is over")
    require(index <= vouched.index, RULE, f"the leader has vouched for {vouched.index}, and not for {index}")
    require(term == vouched.term, "§5.4.2 (Figure 8)", f"a follower commits entry {index} of term {term}")
    require(server.stable.log.has(index, term), RULE, f"entry {index} is not on the follower's disk")
    server.commit_index = max(server.commit_index, index)
