"""Raft as the paper and the dissertation describe it, written to be read beside Figure 2.

Sources: "In Search of an Understandable Consensus Algorithm (Extended Version)" by Ongaro and Ousterhout,
Ongaro's dissertation "Consensus: Bridging Theory and Practice", and his TLA+ specification. The functions
have the names of the actions in the specification. "§5.3" means the paper, "§D4.1" means the dissertation.

An action changes one server. It raises `NotAllowed` if the paper does not allow it in this state. Nothing
here knows about time, so an action may happen whenever its conditions hold. A lost message is a message that
nobody handles. This module knows nothing about respraft, and imports nothing from it.
"""

from dataclasses import dataclass, field
from enum import Enum
from typing import Final, NamedTuple

from tests.conformance.log import Configuration, Entry, Log

NOBODY: Final = 0


class NotAllowed(AssertionError):
    """A step that Raft does not allow. `rule` names the place in the paper."""

    def __init__(self, rule: str, text: str) -> None:
        super().__init__(f"{rule}: {text}")
        self.rule = rule


def require(condition: bool, rule: str, text: str) -> None:
    if not condition:
        raise NotAllowed(rule, text)


class Role(Enum):
    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


# --- Figure 2: State ---------------------------------------------------------------------------------------


@dataclass(slots=True)
class Stable:
    """The persistent state as stable storage has it. A write may be on its way."""

    log: Log
    term: int = 0
    voted_for: int = NOBODY


@dataclass(slots=True)
class Server:
    name: int
    # Persistent state on all servers: "Updated on stable storage before responding to RPCs"
    log: Log
    stable: Stable
    current_term: int = 0
    voted_for: int = NOBODY
    # Volatile state on all servers
    role: Role = Role.FOLLOWER
    commit_index: int = 0
    # Volatile state on candidates and leaders. There is no nextIndex: a leader may send from any index,
    # because the consistency check of AppendEntries makes every start safe.
    votes_granted: set[int] = field(default_factory=set)
    match_index: dict[int, int] = field(default_factory=dict)

    def summary(self) -> Summary:
        """Return a short copy of the state, for error messages."""
        log, vote = self.log, self.voted_for
        range_ = log.base_index, log.last_index, log.last_term
        return Summary(self.role, self.current_term, vote, *range_, self.commit_index)


class Summary(NamedTuple):
    role: Role
    current_term: int
    voted_for: int
    base_index: int
    last_index: int
    last_term: int
    commit_index: int

    def __str__(self) -> str:
        vote = f"voted for n{self.voted_for}" if self.voted_for else "no vote"
        log = f"log {self.base_index + 1}..{self.last_index} ending with term {self.last_term}"
        return f"{self.role.value} in term {self.current_term}, {vote}, {log}, commit {self.commit_index}"


# --- Figure 2: messages ------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class RequestVote:
    term: int
    candidate: int
    last_log_index: int
    last_log_term: int


@dataclass(frozen=True, slots=True)
class RequestVoteReply:
    term: int
    sender: int
    vote_granted: bool


@dataclass(frozen=True, slots=True)
class AppendEntries:
    term: int
    leader: int
    prev_log_index: int
    prev_log_term: int
    entries: tuple[Entry, ...]
    leader_commit: int


@dataclass(frozen=True, slots=True)
class AppendEntriesReply:
    """`match_index` is that of the TLA+ specification: the last entry that is known to match the leader's
    log."""

    term: int
    sender: int
    success: bool
    match_index: int = 0


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """Figure 13, without the chunks: the snapshot arrives as a whole."""

    term: int
    leader: int
    last_included_index: int
    last_included_term: int
    configuration: Configuration


# --- Figure 2: Rules for Servers ---------------------------------------------------------------------------


def update_term(server: Server, term: int) -> None:
    """All servers: "If RPC request or response contains term T > currentTerm: set currentTerm = T, convert to
    follower" (§5.1)."""
    require(term > server.current_term, "§5.1", f"the term goes from {server.current_term} to {term}")
    server.current_term = term
    server.voted_for = NOBODY
    server.role = Role.FOLLOWER


def timeout(server: Server) -> None:
    """Followers and candidates: start an election (§5.2)."""
    require(server.role is not Role.LEADER, "§5.2", "a leader starts an election")
    possible = server.log.configurations_after(server.commit_index)
    is_voter = any(server.name in each.voters | each.old_voters for each in possible)
    require(is_voter, "§D4.2", "a server starts an election, but no configuration gives it a vote")
    server.role = Role.CANDIDATE
    server.current_term += 1
    server.voted_for = server.name
    server.votes_granted = {server.name}


def request_vote(server: Server) -> RequestVote:
    """Candidates: "Send RequestVote RPCs to all other servers" (§5.2)."""
    require(server.role is Role.CANDIDATE, "§5.2", f"a {server.role.value} asks for votes")
    return RequestVote(server.current_term, server.name, server.log.last_index, server.log.last_term)


def become_leader(server: Server) -> None:
    """Candidates: "If votes received from majority of servers: become leader" (§5.2)."""
    require(server.role is Role.CANDIDATE, "§5.2", f"a {server.role.value} becomes leader")
    voters = sorted(server.votes_granted)
    require(
        server.log.configuration.has_quorum(voters),
        "§5.2",
        f"the votes of {voters} are no majority of {server.log.configuration}",
    )
    text = f"the own vote counts, but stable storage has the term {server.stable.term}"
    require(server.stable.term == server.current_term, "Figure 2 (persistent state)", text)
    server.role = Role.LEADER
    server.match_index = {}


def client_request(server: Server, entry: Entry) -> None:
    """Leaders: "If command received from client: append entry to local log" (§5.3)."""
    require(server.role is Role.LEADER, "§5.3", f"a {server.role.value} adds an entry of its own")
    require(entry.term == server.current_term, "§5.3", f"a new entry has the term {entry.term}")
    if entry.configuration is not None:
        _change_configuration(server, entry.configuration)
    server.log.append(entry)


def _change_configuration(server: Server, new: Configuration) -> None:
    """A leader starts the next change only after the one before is committed (§D4.1). It also needs a
    committed entry of its own term. Ongaro added this rule after the dissertation (raft-dev, July 2015)."""
    log = server.log
    require(
        log.configuration_index <= server.commit_index, "§D4.1", "the last configuration is not committed"
    )
    require(log.configuration.may_become(new), "§D4.1", f"{log.configuration} must not become {new}")
    require(
        log.term(server.commit_index) == server.current_term,
        "§D4.1 (correction of 2015)",
        "the members change before an entry of this term is committed",
    )


def append_entries(server: Server, prev_log_index: int, last: int) -> AppendEntries:
    """Leaders: send the entries after `prev_log_index` up to `last`; none of them for a heartbeat (§5.3)."""
    require(server.role is Role.LEADER, "§5.3", f"a {server.role.value} sends AppendEntries")
    prev_log_term = server.log.term(prev_log_index)
    require(prev_log_term is not None, "§5.3", f"the leader does not have the entry {prev_log_index} before")
    assert prev_log_term is not None
    require(last <= server.log.last_index, "§5.3", f"the leader sends entry {last}, which it does not have")
    entries = tuple(server.log.between(prev_log_index, last))
    term, commit = server.current_term, server.commit_index
    return AppendEntries(term, server.name, prev_log_index, prev_log_term, entries, commit)


def advance_commit_index(server: Server, index: int) -> None:
    """Leaders: "If there exists an N such that N > commitIndex, a majority of matchIndex[i] >= N, and
    log[N].term == currentTerm: set commitIndex = N" (§5.3, §5.4)."""
    require(server.role is Role.LEADER, "§5.3", f"a {server.role.value} decides what is committed")
    require(
        index > server.commit_index, "§5.3", f"the commit index goes from {server.commit_index} to {index}"
    )
    term = server.log.term(index)
    require(
        term == server.current_term,
        "§5.4.2 (Figure 8)",
        f"entry {index} of term {term} is committed by counting, in term {server.current_term}",
    )
    # The leader counts itself only once the entry is on its own stable storage (§D10.2.1).
    matched = {peer for peer, match in server.match_index.items() if match >= index}
    if server.stable.log.has(index, term):
        matched.add(server.name)
    require(
        server.log.configuration.has_quorum(matched),
        "§5.3",
        f"entry {index} is committed, but only {sorted(matched)} have it, of {server.log.configuration}",
    )
    server.commit_index = index


def step_down(server: Server) -> None:
    """A leader that no longer hears from a majority (§D6.2), or that is no longer a member (§6), ends its
    rule. A candidate may give up. Both keep the term and the vote."""
    server.role = Role.FOLLOWER


# --- Figure 2: RequestVote RPC -----------------------------------------------------------------------------


def handle_request_vote(server: Server, request: RequestVote, willing: bool = True) -> RequestVoteReply:
    """Receiver implementation (§5.2, §5.4).

    A server that is not willing keeps a vote that it could give. This is as safe as a lost message.
    """
    if request.term > server.current_term:
        update_term(server, request.term)
    log_is_up_to_date = (request.last_log_term, request.last_log_index) >= (
        server.log.last_term,
        server.log.last_index,
    )
    granted = (
        willing
        and request.term == server.current_term
        and server.voted_for in (NOBODY, request.candidate)
        and log_is_up_to_date
    )
    if granted:
        server.voted_for = request.candidate
    return RequestVoteReply(server.current_term, server.name, granted)


def handle_request_vote_reply(server: Server, reply: RequestVoteReply) -> None:
    if reply.term > server.current_term:
        update_term(server, reply.term)
    elif reply.term == server.current_term and server.role is Role.CANDIDATE and reply.vote_granted:
        server.votes_granted.add(reply.sender)


# --- Figure 2: AppendEntries RPC ---------------------------------------------------------------------------


def _follow(server: Server, term: int) -> bool:
    """Accept the leader of a term. Return False if the term is over."""
    if term < server.current_term:
        return False
    if term > server.current_term:
        update_term(server, term)
    require(server.role is not Role.LEADER, "Election Safety (§5.2)", f"term {term} has a second leader")
    server.role = Role.FOLLOWER
    return True


def handle_append_entries(server: Server, request: AppendEntries) -> AppendEntriesReply:
    """Receiver implementation (§5.3)."""
    # 1. "Reply false if term < currentTerm"
    if not _follow(server, request.term):
        return AppendEntriesReply(server.current_term, server.name, success=False)
    log = server.log
    prev, entries = request.prev_log_index, request.entries
    last_new = prev + len(entries)
    # What a snapshot replaced is committed, so it matches every leader's log (§7).
    skipped = max(0, min(log.base_index, last_new) - prev)
    # 2. "Reply false if log doesn't contain an entry at prevLogIndex whose term matches prevLogTerm"
    if not skipped and prev >= log.base_index and log.term(prev) != request.prev_log_term:
        return AppendEntriesReply(server.current_term, server.name, success=False)
    for index, entry in enumerate(entries[skipped:], start=prev + skipped + 1):
        # 3. "If an existing entry conflicts with a new one, delete the existing entry and all that follow it"
        if index <= log.last_index and log.term(index) != entry.term:
            require(index > server.commit_index, "§5.4", f"the committed entry {index} is replaced")
            log.remove_after(index - 1)
        # 4. "Append any new entries not already in the log"
        if index > log.last_index:
            log.append(entry)
    # 5. "If leaderCommit > commitIndex, set commitIndex = min(leaderCommit, index of last new entry)"
    server.commit_index = max(server.commit_index, min(request.leader_commit, last_new))
    return AppendEntriesReply(server.current_term, server.name, success=True, match_index=last_new)


def handle_append_entries_reply(server: Server, reply: AppendEntriesReply) -> None:
    """Leaders: "If successful: update nextIndex and matchIndex for follower" (§5.3)."""
    if reply.term > server.current_term:
        update_term(server, reply.term)
    elif reply.term == server.current_term and server.role is Role.LEADER and reply.success:
        server.match_index[reply.sender] = max(server.match_index.get(reply.sender, 0), reply.match_index)


# --- §7 and Figure 13: log compaction ----------------------------------------------------------------------


def take_snapshot(server: Server, index: int) -> None:
    """Replace the log up to `index` by a snapshot."""
    require(index <= server.commit_index, "§7", f"a snapshot covers entry {index}, which is not committed")
    server.log.compact(index)


def install_snapshot(server: Server) -> InstallSnapshot:
    """Leaders: send the snapshot to a follower that needs entries which the log no longer has."""
    require(server.role is Role.LEADER, "§7", f"a {server.role.value} sends a snapshot")
    log = server.log
    configuration = log.configuration_at(log.base_index)
    return InstallSnapshot(server.current_term, server.name, log.base_index, log.base_term, configuration)


def handle_install_snapshot(server: Server, request: InstallSnapshot) -> AppendEntriesReply:
    """Receiver implementation. The reply confirms everything up to the snapshot's last entry."""
    if not _follow(server, request.term):
        return AppendEntriesReply(server.current_term, server.name, success=False)
    use_snapshot(server, request)
    return AppendEntriesReply(server.current_term, server.name, True, request.last_included_index)


def use_snapshot(server: Server, snapshot: InstallSnapshot) -> None:
    """Steps 6 to 8 of the receiver. A snapshot that ends at or before the commit index has nothing new."""
    index, term = snapshot.last_included_index, snapshot.last_included_term
    if index <= server.commit_index:
        return
    # 6. "If existing log entry has same index and term as snapshot's last included entry, retain log entries
    #    following it and reply"
    if server.log.term(index) != term:
        # 7. "Discard the entire log"
        server.log = Log(snapshot.configuration, index, term)
    # 8. "Reset state machine using snapshot contents (and load snapshot's cluster configuration)"
    server.commit_index = index


# --- Stable storage and restarts ---------------------------------------------------------------------------


def flush(server: Server) -> None:
    """Bring the persistent state to stable storage."""
    server.stable = Stable(server.log.copy(), server.current_term, server.voted_for)


def respond(server: Server, message: RequestVote | RequestVoteReply | AppendEntriesReply) -> None:
    """Figure 2: "Persistent state: updated on stable storage before responding to RPCs". A candidate's
    request is a promise, too: the candidate has voted for itself.

    A message of an earlier term promised something then. What stable storage has of this term keeps it.
    """
    stable, rule = server.stable, "Figure 2 (persistent state)"
    text = f"{message} leaves, but stable storage has the term {stable.term}"
    require(stable.term >= message.term, rule, text)
    if message.term < server.current_term:
        return
    if isinstance(message, AppendEntriesReply):
        match, last = message.match_index, stable.log.last_index
        # A snapshot that is not on stable storage yet may have replaced this entry in the log.
        replaced = match < server.log.base_index
        held = match <= last and (replaced or stable.log.has(match, server.log.term(match)))
        text = f"{message} leaves, but stable storage has the log up to {last}"
        require(not message.success or held, rule, text)
    elif isinstance(message, RequestVote) or message.vote_granted:
        text = f"{message} leaves, but the vote on stable storage is {stable.voted_for}"
        require(stable.voted_for != NOBODY and stable.voted_for == server.voted_for, rule, text)


def restart(server: Server) -> None:
    """Start again with the persistent state, and with the end of the snapshot as commitIndex."""
    stable = server.stable
    server.current_term, server.voted_for, server.log = stable.term, stable.voted_for, stable.log.copy()
    server.role = Role.FOLLOWER
    server.commit_index = server.log.base_index
    server.votes_granted, server.match_index = set(), {}


def new_server(name: int, configuration: Configuration) -> Server:
    """Return a server with an empty log."""
    return Server(name, Log(configuration), Stable(Log(configuration)))
