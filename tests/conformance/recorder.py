"""Explains each step of a core by actions of the model, or raises `DoesNotConform`.

A step is one call of the core: a message, a tick, the end of a log write, a proposal. The model's server
takes the message first. Then the recorder looks at what else the core has done, and lets the model do the
same: start an election, lead, append, commit, remove old entries, send. The model refuses what the paper does
not allow. In the end both must have the same state.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from respraft.raft import message as wire
from respraft.raft.message import Message, NodeId
from respraft.raft.ready import LogWrite, Ready
from respraft.raft.state import RaftState
from tests.conformance import extensions, model, vouching
from tests.conformance.extensions import Campaign
from tests.conformance.log import Log
from tests.conformance.model import NotAllowed, Role, Server, Summary, require
from tests.conformance.properties import Properties
from tests.conformance.translation import (
    NO_CONFIGURATION,
    Entries,
    configuration,
    describe,
    snapshot,
    summary,
)

PERSISTENT: Final = "Figure 2 (persistent state)"

RULES: Final = {
    "role": "§5.2",
    "current_term": "§5.1",
    "voted_for": "§5.2 (one vote for each term)",
    "base_index": "§7",
    "last_index": "§5.3 (AppendEntries, steps 2 to 4)",
    "last_term": "§5.3 (AppendEntries, steps 2 to 4)",
    "commit_index": "§5.3 (AppendEntries, step 5)",
}
"""The rule that a core breaks if it differs from the model in this field."""


class DoesNotConform(AssertionError):
    """A step that the model does not allow."""


class Step(NamedTuple):
    """A call of a core that has ended."""

    call: str
    argument: Any = None  # None if the core has refused the call.
    sent: Sequence[tuple[NodeId, Message]] = ()  # The messages that the core has made in this call.
    ready: Ready | None = None


class Recorded:
    """One node: the model's server, and what the recorder must remember between two steps."""

    def __init__(self, name: NodeId) -> None:
        self.server = model.new_server(name, NO_CONFIGURATION)
        self.campaign = Campaign(0)
        self.write: LogWrite | None = None  # The write in flight.
        self.agreed = (0, 0)  # A term, and up to where this log matches the log of its leader.
        self.vouched = vouching.Vouch(0, 0)  # The highest notice of the newest term.
        self.vouched_to: dict[NodeId, vouching.Vouch] = {}
        self.configuration: object = None  # The core's newest configuration after the last step.


class Recorder:
    """All nodes of one run."""

    def __init__(self) -> None:
        self.properties = Properties()
        self._nodes: dict[NodeId, Recorded] = {}
        self._entries = Entries()
        self._reads: dict[tuple[NodeId, object], int] = {}  # What was committed when each read was asked for.

    # -- Lives ---------------------------------------------------------------------------------------------

    def booted(self, name: NodeId, core: RaftState) -> None:
        """A process starts with what its disk has."""
        node = self._nodes.get(name)
        if node is None:
            node = self._nodes[name] = Recorded(name)
            self._adopt(node.server, core)
        before = node.server.summary()
        with_write = node.write
        node.write, node.agreed, node.campaign = None, (0, 0), Campaign(0)
        node.vouched = vouching.Vouch(0, 0)
        if with_write is not None and not _is_on_disk(core, node.server):
            self._store(node.server, with_write)  # The write had ended, but nobody was told.
        for read in [each for each in self._reads if each[0] == name]:
            del self._reads[read]  # The process counts its reads from the beginning again.

        def explain() -> None:
            server = node.server
            model.restart(server)
            stored = summary(core)
            require(
                stored.commit_index <= self.properties.commit_index, "§5.3", "more is committed than before"
            )
            server.commit_index = stored.commit_index  # The disk has a lower bound of it.
            if server.log.base_index < stored.base_index <= server.log.last_index:
                model.take_snapshot(server, stored.base_index)
            _compare(server, core, PERSISTENT)
            self.properties.check(server, server.log.base_index, server.log.base_index)

        self._checked(name, core, before, "restarts", explain)

    def lost(self, name: NodeId) -> None:
        """A node loses its disk. Its next life is another server."""
        if self._nodes.pop(name, None) is not None:
            logs = [log for node in self._nodes.values() for log in (node.server.log, node.server.stable.log)]
            self.properties.forget(name, logs)

    def _adopt(self, server: Server, core: RaftState) -> None:
        """Begin with the disk of a new server. It is empty, or an older copy."""
        base, known = core.log.base, core.configurations.known()
        first = configuration(known[0]) if known else NO_CONFIGURATION
        server.stable.log = log = Log(first, base.index, base.term)
        for entry in core.log.iterate(base.index + 1):
            log.append(self._entries.translate(entry))
        server.stable.term, server.stable.voted_for = core.term, core.vote

    # -- Steps ---------------------------------------------------------------------------------------------

    def stepped(self, name: NodeId, core: RaftState, step: Step) -> None:
        """A core has finished a call."""
        node = self._nodes[name]
        before = node.server.summary()
        self._checked(name, core, before, step, partial(self._explain, node, core, before, step))

    def _checked(
        self,
        name: NodeId,
        core: RaftState,
        before: Summary,
        step: Step | str,
        explain: Callable[[], None],
    ) -> None:
        try:
            explain()
        except NotAllowed as error:
            what = step if isinstance(step, str) else f"{step.call} {describe(step.argument)}"
            raise DoesNotConform(
                f"n{name} breaks a rule of Raft\n"
                f"  rule:   {error}\n"
                f"  step:   {what}\n"
                f"  before: {before}\n"
                f"  after:  {summary(core)}\n"
                f"  model:  {self._nodes[name].server.summary()}"
            ) from error

    def _explain(self, node: Recorded, core: RaftState, before: Summary, step: Step) -> None:
        server, argument, changed_after = node.server, step.argument, before.last_index
        reply: object = None
        if step.call == "step" and argument is not None:
            if isinstance(argument, wire.AppendRequest):
                changed_after = min(changed_after, argument.base_index)
            reply = self._receive(node, core, argument)
        elif step.call == "install_snapshot":
            self._install(node, argument)
        elif step.call == "bootstrap" and argument is not None:
            extensions.found_cluster(server, self._entries.translate(core.log.entries(1, 2, 0)[0]))
        self._act(node, core, transfer=isinstance(argument, wire.TimeoutNow))
        for to, message in step.sent:
            self._check_message(node, to, message, argument, reply)
        if server.role is not Role.FOLLOWER and summary(core).role is Role.FOLLOWER:
            model.step_down(server)
        _compare(server, core)
        if core.configuration is not node.configuration:
            node.configuration = core.configuration
            known = configuration(core.configuration)
            text = f"the configuration is {known}, and the newest in the log is {server.log.configuration}"
            require(known == server.log.configuration, "§6", text)
        self.properties.check(server, min(changed_after, server.log.last_index), before.commit_index)
        if step.ready is not None:
            self._check_ready(node, step.ready)

    def _act(self, node: Recorded, core: RaftState, *, transfer: bool) -> None:
        """Let the model do what the core has done by itself."""
        server, after = node.server, summary(core)
        if after.current_term == server.current_term + 1 and after.voted_for == server.name:
            if not transfer:
                extensions.pre_vote_succeeds(server, node.campaign)
            model.timeout(server)
        if after.role is Role.LEADER and server.role is not Role.LEADER:
            model.become_leader(server)
        if after.last_index > server.log.last_index and after.current_term == server.current_term:
            for entry in core.log.entries(server.log.last_index + 1, after.last_index + 1, 1 << 40):
                model.client_request(server, self._entries.translate(entry))
        if after.commit_index > server.commit_index and server.role is Role.LEADER:
            model.advance_commit_index(server, after.commit_index)
        elif after.commit_index > server.commit_index and node.vouched.term == server.current_term:
            vouching.commit(server, node.vouched, after.commit_index)
        if server.log.base_index < after.base_index <= server.log.last_index:
            model.take_snapshot(server, after.base_index)

    # -- Messages that arrive ------------------------------------------------------------------------------

    def _receive(self, node: Recorded, core: RaftState, message: Message) -> object:
        """Give a message to the model. Return the model's reply."""
        server, sender, term = node.server, message.sender, message.term
        match message:
            case wire.PreVoteRequest():
                return None
            case wire.PreVoteResponse(granted=True):
                extensions.handle_pre_vote(server, node.campaign, term, sender)
                return None
        if term > core.term:
            return None  # The core has ignored the message, as if it were lost.
        match message:
            case wire.VoteRequest():
                request = model.RequestVote(term, sender, message.last_index, message.last_term)
                return model.handle_request_vote(server, request, willing=core.vote == sender)
            case wire.VoteResponse():
                model.handle_request_vote_reply(server, model.RequestVoteReply(term, sender, message.granted))
            case wire.AppendRequest():
                entries = self._entries.all(message.entries)
                base = message.base_index, message.base_term
                self._follow(node, model.AppendEntries(term, sender, *base, entries, message.commit_index))
                if message.vouched_index:
                    node.vouched = max(node.vouched, vouching.Vouch(term, message.vouched_index))
            case wire.HeartbeatRequest():
                # The leader names only entries that this server has confirmed. So a heartbeat is an
                # AppendEntries without entries, after the last committed one.
                index = message.commit_index
                if core.log.last_term != term:  # It may doubt its log, and commit nothing.
                    index = min(index, core.commit_index)
                base = index, self.properties.committed_term(index)
                model.handle_append_entries(server, model.AppendEntries(term, sender, *base, (), index))
            case wire.AppendResponse():
                success, match_index = not message.reject_index, message.match_index
                reply = model.AppendEntriesReply(term, sender, success and match_index > 0, match_index)
                model.handle_append_entries_reply(server, reply)
            case _ if term > server.current_term:
                model.update_term(server, term)
        return None

    def _follow(self, node: Recorded, request: model.AppendEntries) -> None:
        reply = model.handle_append_entries(node.server, request)
        if reply.success:
            self._agree(node, reply.match_index)

    @staticmethod
    def _agree(node: Recorded, match_index: int) -> None:
        """Note up to where this log is known to match the leader's. Every leader has what is committed."""
        server, (term, index) = node.server, node.agreed
        known = index if term == server.current_term else 0
        node.agreed = server.current_term, max(known, match_index, server.commit_index)

    def _install(self, node: Recorded, install: wire.InstallSnapshot) -> None:
        server, point = node.server, install.point
        known = self.properties.committed_term(point.index)
        text = f"the snapshot's last entry {point.index} has term {point.term}, the committed one {known}"
        require(known == point.term, "§7", text)
        term = max(install.term, point.term)
        if term > server.current_term:
            model.update_term(server, term)
        if server.role is not Role.LEADER:
            model.use_snapshot(server, snapshot(install))
            self._agree(node, 0)

    # -- Messages that leave -------------------------------------------------------------------------------

    def _check_message(
        self, node: Recorded, to: NodeId, message: Message, cause: object, reply: object
    ) -> None:
        """Compare a message that the core has made in this step with the one that the model makes."""
        server = node.server
        match message:
            case wire.AppendRequest():
                base, entries = message.base_index, self._entries.all(message.entries)
                made: object = model.append_entries(server, base, base + len(entries))
                base_term, commit = message.base_term, message.commit_index
                said: object = model.AppendEntries(
                    message.term, message.sender, base, base_term, entries, commit
                )
                require(said == made, "§5.3", f"the leader sends {describe(message)}")
                vouched = vouching.Vouch(message.term, message.vouched_index)
                if vouched.index and vouched != node.vouched_to.get(to):  # It may repeat itself.
                    node.vouched_to[to] = vouching.vouch(server, to, vouched.index)
            case wire.HeartbeatRequest():
                require(server.role is Role.LEADER, "§5.2", f"a {server.role.value} sends heartbeats")
                known = min(server.match_index.get(to, 0), server.commit_index)
                text = (
                    f"a heartbeat commits entry {message.commit_index}, but n{to} has confirmed only {known}"
                )
                require(message.commit_index <= known, "§5.3", text)
            case wire.VoteRequest():
                said = model.RequestVote(message.term, message.sender, message.last_index, message.last_term)
                require(said == model.request_vote(server), "§5.2", f"a candidate sends {said}")
            case wire.VoteResponse(granted=True):
                granted = isinstance(reply, model.RequestVoteReply) and reply.vote_granted
                require(granted, "§5.4.1", f"the server votes for n{to}, and must not")
            case wire.PreVoteResponse(granted=True):
                assert isinstance(cause, wire.PreVoteRequest)
                asked = cause.term, cause.last_index, cause.last_term
                granted = extensions.pre_vote_is_granted(server, *asked)
                require(granted, "§D9.6", f"the server would vote for n{to}, and must not")
            case wire.TimeoutNow():
                extensions.timeout_now(server, to)

    def leaves(self, name: NodeId, core: RaftState, to: NodeId, message: object) -> None:
        """A message leaves the node. What it promises must be on disk."""
        node = self._nodes[name]

        def explain() -> None:
            server = node.server
            match message:
                case wire.VoteRequest():
                    asked = message.last_index, message.last_term
                    model.respond(server, model.RequestVote(message.term, name, *asked))
                case wire.VoteResponse(granted=True):
                    model.respond(server, model.RequestVoteReply(message.term, name, True))
                # The refusal of an older leader's append at index 0 has both indexes 0, and confirms nothing.
                case wire.AppendResponse(reject_index=0) if message.match_index:
                    term, match_index = message.term, message.match_index
                    known = node.agreed[1] if node.agreed[0] == term else 0
                    text = f"entry {match_index} is confirmed, but the logs match only up to {known}"
                    require(match_index <= known, "§5.3", text)
                    model.respond(server, model.AppendEntriesReply(term, name, True, match_index))
                case wire.ReadIndexRequest():
                    self.reads(name, message.token)
                case wire.ReadIndexResponse() if message.index:
                    self._check_read(to, message.token, message.index)

        self._checked(name, core, node.server.summary(), Step(f"sends to n{to}", message), explain)

    # -- Reads ---------------------------------------------------------------------------------------------

    def reads(self, name: NodeId, token: object) -> None:
        """A node asks for the index of a read. The read must see everything that is committed now."""
        self._reads.setdefault((name, token), self.properties.commit_index)

    def _check_read(self, name: NodeId, token: object, index: int) -> None:
        known = self._reads.get((name, token), 0)
        text = f"a read may run at entry {index}, but entry {known} was committed before it was asked for"
        require(index >= known, "§D6.4", text)

    # -- Stable storage ------------------------------------------------------------------------------------

    def _check_ready(self, node: Recorded, ready: Ready) -> None:
        server = node.server
        for token, index in ready.reads:
            self._check_read(server.name, token, index)
        for entry in ready.committed:
            text = f"entry {entry.index} is applied, but only {server.commit_index} entries are committed"
            require(entry.index <= server.commit_index, "§5.3", text)
        if ready.write is not None:
            node.write = ready.write
            if entries := ready.write.entries:
                kept = server.log.between(entries[0].index - 1, entries[-1].index)
                same = tuple(kept) == self._entries.all(entries)
                require(same, "§5.3", f"the written entries from {entries[0].index} on differ from the log")

    def durable(self, name: NodeId, write: LogWrite) -> None:
        """A log write has ended."""
        node = self._nodes[name]
        node.write = None
        self._store(node.server, write)

    def _store(self, server: Server, write: LogWrite) -> None:
        stable, state = server.stable, write.hard_state
        stable.term, stable.voted_for = state.term, state.vote
        if write.snapshot is not None and not write.keeps_log:
            received = snapshot(write.snapshot)
            last = received.last_included_index, received.last_included_term
            stable.log = Log(received.configuration, *last)
        if write.entries:
            stable.log.remove_after(write.entries[0].index - 1)
            for entry in write.entries:
                stable.log.append(self._entries.translate(entry))
        if write.first_index:
            stable.log.compact(write.first_index - 1)


def _is_on_disk(core: RaftState, server: Server) -> bool:
    """Return True if a process starts with what the model has on stable storage."""
    stable, found = server.stable, summary(core)
    known = stable.term, stable.voted_for, stable.log.last_index, stable.log.last_term
    return known == (found.current_term, found.voted_for, found.last_index, found.last_term)


def _compare(server: Server, core: RaftState, rule: str = "") -> None:
    known, found = server.summary(), summary(core)
    if known == found:
        return
    for name, expected, value in zip(Summary._fields, known, found, strict=True):
        text = f"{name} is {value}, and must be {expected}"
        require(value == expected, rule or RULES[name], text)
