"""Reconfiguration: changes the membership. A client asks any node, and the leader carries the change out.

    asking node                                      leader
      ask(client, action)
        │  AdminRequest ──(to each new leader, and again after an election timeout)──>
        │                                              check whether the change is allowed
        │                                              connect to new members
        │                                              core.change_membership(...)
        │  <──────────────────────── AdminResponse(index or refusal)
        └─ done when the configuration that is applied *on this node* fulfils the action

**Each action is carried out at most once**, although a request may reach several leaders, and each of them
several times. Otherwise a late copy could undo a newer change. Three rules ensure that:

* A request is valid for one term only. The asking node sends a new one to each new leader.
* Within a term, the leader remembers its answers and repeats them. So after a refusal nothing changes.
* The configuration remembers the requests that it fulfils (`raft/configuration.py`). A new leader finds them
  in its log and does not repeat the change. It answers only when it knows what is committed.

If nothing needs to change when an action is accepted, the configuration does not remember the request. A new
leader may then carry it out, if its client still waits.

The client is told that the outcome is unknown if no answer comes in time, or if the leader may have forgotten
the request.

The leader connects to a new member before it changes the configuration. So a wrong address is an error, and
not a member that nobody can reach. The handshake also provides the incarnation if the action does not have
it. Until the node is a member, it is *invited*: the leader accepts it although no configuration has it
(`bootstrap.check_peer`). A new node never replaces a member that still answers the leader.

A promotion or demotion waits until each future voter has answered the leader again, or counts as dead. So a
node that has failed just before the request is not taken for alive.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from respraft.raft.configuration import ChangeId, Configuration, Member
from respraft.raft.membership import (
    ChangeForgotten,
    ChangeInProgress,
    ChangeRefused,
    LeaderNotReady,
    check_measured,
)
from respraft.raft.message import NOBODY, Index, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Client
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.conf_change import (
    Action,
    AddMember,
    DemoteMember,
    NotCaughtUp,
    PromoteMember,
    RemoveMember,
    StillAlive,
    Unreachable,
    added_member,
    is_fulfilled,
    is_under_way,
    next_id,
    wanted_members,
)
from respraft.replica.message import AdminRequest, AdminResponse

INVITATION_MS: Final = 3000.0
"""How long a leader tries to connect to new members."""

ACTIONS_MAX: Final = 64
"""Limit on the actions that wait at a time, on the asking node and on the leader. Operators ask for few."""

ANSWERS_MAX: Final = 256
"""Answers that a leader remembers. A request that is older than a forgotten answer is refused, because it may
be a repeat."""


class ChangeDone(msgspec.Struct, frozen=True):
    """The reply to an action: it is complete, or nothing was changed."""

    node_id: NodeId  # The id of an added member; otherwise NOBODY.
    code: str  # Name of the refusal's class; "" if the change is complete.
    text: str


_WITHDRAWN: Final = ChangeDone(
    NOBODY, "ChangeWithdrawn", "the change was withdrawn by a later one, before its new voters had caught up"
)


class _Asked(msgspec.Struct):
    client: Client
    action: Action
    asked_ms: float
    deadline_ms: float
    target: tuple[NodeId, Term] = (NOBODY, 0)  # The leader that got the last request.
    sent_ms: float = 0.0  # When that was.
    index: Index = 0  # Where the leader has accepted it; 0: it has not.
    node_id: NodeId = NOBODY  # The member that it adds. The leader may have chosen the id.


class Asker:
    """The asking node's part: the actions that its clients wait for."""

    def __init__(self, start_counter: int, *, park_ms: float, resend_ms: float) -> None:
        """Begin without actions.

        Args:
            start_counter: The start counter of this process. Answers to an earlier process are ignored.
            park_ms: How long an action waits for a leader.
            resend_ms: A request is sent again if it has no answer after this time.
        """
        self._start_counter = start_counter
        self._park_ms = park_ms
        self._resend_ms = resend_ms
        self.asked: Final[dict[int, _Asked]] = {}
        """The actions that wait for their answers."""
        self._number = 0

    def ask(self, client: Client, action: Action, now_ms: float, timeout_ms: float) -> Refusal | None:
        """Accept an action. The client gets an `Answer` later, unless a refusal is returned."""
        if len(self.asked) >= ACTIONS_MAX:
            return Refusal.BUSY
        self._number += 1
        self.asked[self._number] = _Asked(client, action, now_ms, now_ms + timeout_ms)
        return None

    def due(self, leader: NodeId, term: Term, now_ms: float) -> list[tuple[tuple[int, int], Action]]:
        """Return the actions to send to the leader now, each with its token."""
        if leader == NOBODY:
            return []
        due = []
        for number, asked in self.asked.items():
            if asked.target != (leader, term):
                asked.index = 0  # The new leader may not have what the last one has accepted.
            elif asked.index or now_ms - asked.sent_ms < self._resend_ms:
                continue
            asked.target, asked.sent_ms = (leader, term), now_ms
            due.append(((self._start_counter, number), asked.action))
        return due

    def answered(self, sender: NodeId, response: AdminResponse) -> list[Answer]:
        """Take the leader's answer. Return the answer for the client if the action was refused."""
        start_counter, number = response.token
        asked = self.asked.get(number)
        if asked is None or start_counter != self._start_counter or asked.target != (sender, response.term):
            return []
        if response.code:
            del self.asked[number]
            if response.code == ChangeForgotten.__name__:
                return [Answer(asked.client, 1, (), Refusal.OUTCOME_UNKNOWN)]
            return [_answer(asked, ChangeDone(NOBODY, response.code, response.text))]
        asked.index, asked.node_id = response.index, response.node_id
        return []

    def applied(self, node_id: NodeId, index: Index, configuration: Configuration | None) -> list[Answer]:
        """Return answers for the actions that are complete.

        Args:
            node_id: This node.
            index: The last applied entry.
            configuration: The configuration of the applied state.
        """
        if configuration is None:
            return []
        answers = []
        for number, asked in list(self.asked.items()):
            change = configuration.change((node_id, self._start_counter, number))
            if change is None and not 0 < asked.index <= index:
                continue  # The leader has not accepted it yet.
            # A later change begins only when this one is complete or withdrawn.
            followed = change is not None and change != configuration.changes[-1]
            if not followed and not is_fulfilled(configuration, asked.action):
                continue
            del self.asked[number]
            done = ChangeDone(_added_id(configuration, asked.action) or asked.node_id, "", "")
            answers.append(_answer(asked, _WITHDRAWN if change is not None and change.withdrawn else done))
        return answers

    def tick(self, now_ms: float) -> list[Answer]:
        """Refuse the actions that have waited too long."""
        answers = []
        for number, asked in list(self.asked.items()):
            never_sent = asked.target[0] == NOBODY
            if now_ms >= asked.deadline_ms or (never_sent and now_ms - asked.asked_ms >= self._park_ms):
                del self.asked[number]
                reason = Refusal.NO_LEADER if never_sent else Refusal.OUTCOME_UNKNOWN
                answers.append(Answer(asked.client, 1, (), reason))
        return answers

    def refuse_all(self, reason: Refusal) -> list[Answer]:
        """Refuse all actions, because this node has no place in the cluster."""
        asked = list(self.asked.values())
        self.asked.clear()
        return [Answer(each.client, 1, (), reason) for each in asked]


class _Invited(msgspec.Struct):
    id: ChangeId
    action: Action
    new_members: tuple[Member, ...]
    deadline_ms: float
    asked_tick: int


Respond = Callable[[NodeId, AdminResponse], None]
"""Sends a response to the asking node, which may be this one."""


class Reconfigurator:
    """The leader's part: carries actions out, and connects to new members."""

    def __init__(self, core: RaftNode, respond: Respond) -> None:
        """Begin without actions."""
        self._core = core
        self._respond = respond
        self._invited: list[_Invited] = []
        self._answers: dict[ChangeId, AdminResponse] = {}
        self._forgotten: dict[NodeId, ChangeId] = {}  # For each node, the newest forgotten request.
        self._term: Term = 0  # In which this node leads, and to which these belong; 0: it does not lead.

    @property
    def invited(self) -> dict[NodeId, Member]:
        """Return the nodes that this leader connects to and accepts although they are not members yet."""
        return {member.id: member for each in self._invited for member in each.new_members}

    def execute(self, request: AdminRequest, linked: Mapping[NodeId, PeerIdentity], now_ms: float) -> None:
        """Carry out an action or refuse it. One response follows, now or later.

        If this node does not lead, or does not know yet what is committed, it does not respond. The asking
        node sends the request again."""
        core = self._core
        configuration = core.configuration
        if core.role is not Role.LEADER or configuration is None:
            return
        if request.term != core.term or not core.knows_commits:
            return
        self._enter_term()
        change_id = (request.sender, *request.token)
        if any(each.id == change_id for each in self._invited):
            return  # A repeat. The response follows when the new members are connected.
        answer = self._answers.get(change_id)
        if answer is not None:
            self._respond(request.sender, answer)
            return
        if configuration.change(change_id) is not None:
            self._accept(change_id, request.action)
            return
        try:
            forgotten = self._forgotten.get(request.sender)
            if forgotten is not None and change_id <= forgotten:
                raise ChangeForgotten("outcome unknown: too many requests since; see RAFT.NODE LIST")
            action = self._with_id(configuration, request.action)
            if is_under_way(configuration, action):
                self._accept(change_id, action)
                return
            self._check(configuration, action, change_id)
            new_members = _new_members(configuration, action)
            if not new_members and not isinstance(action, PromoteMember | DemoteMember):
                self._change(change_id, action, linked)
                return
            for member in new_members:
                if member.id in self.invited:
                    # It must keep its id: the earlier request may be its own, or may fail.
                    raise ChangeInProgress(f"node {member.id} is being added already; try again")
            if len(self._invited) >= ACTIONS_MAX:
                raise ChangeInProgress("too many changes wait for their nodes to be reached; try again")
            deadline_ms = now_ms + INVITATION_MS if new_members else math.inf
            invited = _Invited(change_id, action, new_members, deadline_ms, core.ticks)
            self._invited.append(invited)
        except ChangeRefused as refusal:
            self._refuse(change_id, refusal)
        else:
            self._try(invited, linked)

    def would_remove(self, node_id: NodeId) -> bool:
        """Tell whether this node leads, and would begin to remove a member now."""
        if self._core.role is not Role.LEADER or (configuration := self._core.configuration) is None:
            return False
        try:
            self._check(configuration, RemoveMember(node_id), None)
        except ChangeRefused:
            return False
        return True

    def linked(self, linked: Mapping[NodeId, PeerIdentity]) -> None:
        """Carry out the actions whose new members are all connected now."""
        self._enter_term()
        for invited in list(self._invited):
            self._try(invited, linked)

    def link_refused(self, peer: NodeId, text: str) -> None:
        """Refuse the actions that need this node, because it refuses the connection."""
        for invited in list(self._invited):
            for member in invited.new_members:
                if member.id == peer:
                    self._drop(invited, Unreachable(f"the node at {member.peer} refuses to be added: {text}"))

    def tick(self, now_ms: float) -> None:
        """Refuse the actions whose new members could not be reached in time. Go on with changes of a role."""
        self._enter_term()
        for invited in list(self._invited):
            if not invited.new_members:
                self._try(invited, {})
            elif now_ms >= invited.deadline_ms:
                places = ", ".join(f"node {each.id} at {each.peer}" for each in invited.new_members)
                self._drop(
                    invited,
                    Unreachable(
                        f"the leader, node {self._core.node_id}, cannot reach {places}. Nothing was changed. "
                        "Check the address, and that a node with this id waits there to be added"
                    ),
                )

    def _enter_term(self) -> None:
        """Forget everything from an earlier term. The asking nodes send their requests again."""
        term = self._core.term if self._core.role is Role.LEADER else 0
        if term != self._term:
            self._term = term
            self._invited.clear()
            self._answers.clear()
            self._forgotten.clear()

    def _with_id(self, configuration: Configuration, action: Action) -> Action:
        if not isinstance(action, AddMember) or action.member.id != NOBODY:
            return action
        known = added_member(configuration, action.member)
        node_id = known.id if known is not None else next_id(configuration, tuple(self.invited))
        return AddMember(replace(action.member, id=node_id), action.replaces)

    def _check(self, configuration: Configuration, action: Action, change_id: ChangeId | None) -> None:
        """Raise ChangeRefused if the change is not allowed, before new members are connected."""
        if isinstance(action, PromoteMember):
            member = configuration.member(action.id)
            if member is not None and not member.voter and not self._core.has_caught_up(action.id):
                check_measured(self._core, [action.id])
                raise NotCaughtUp(
                    f"node {action.id} has not caught up with the leader's log yet, or does not answer. As a "
                    "voter, it would delay every write. Try again"
                )
        self._core.check_change(_with_any_incarnation(wanted_members(configuration, action)), change_id)

    def _try(self, invited: _Invited, linked: Mapping[NodeId, PeerIdentity]) -> None:
        """Carry an action out if its new members are all connected."""
        try:
            self._proceed(invited, linked)
        except ChangeRefused as refusal:
            self._drop(invited, refusal)

    def _proceed(self, invited: _Invited, linked: Mapping[NodeId, PeerIdentity]) -> None:
        if not invited.new_members and not self._has_heard_voters(invited):
            return
        for member in invited.new_members:
            peer = linked.get(member.id)
            if peer is None:
                return
            if member.incarnation not in (0, peer.incarnation):
                raise Unreachable(
                    f"the node at {member.peer} is not the one that asked to be added: it has another data "
                    "directory. Check the address"
                )
        self._change(invited.id, invited.action, linked)
        self._invited.remove(invited)

    def _has_heard_voters(self, invited: _Invited) -> bool:
        """Tell whether each future voter has answered since the request, or is dead. Raises ChangeRefused."""
        core = self._core
        configuration = core.configuration
        assert configuration is not None, "a leader has a configuration"
        self._check(configuration, invited.action, invited.id)
        voters = [each.id for each in wanted_members(configuration, invited.action) if each.voter]
        return not any(
            peer.heard_tick <= invited.asked_tick and peer.is_alive(core.ticks - core.election_ticks)
            for node_id, peer in core.peers.items()
            if node_id in voters
        )

    def _change(self, change_id: ChangeId, action: Action, linked: Mapping[NodeId, PeerIdentity]) -> None:
        core = self._core
        configuration = core.configuration
        if core.role is not Role.LEADER or configuration is None:
            return  # The asking node sends the request to the next leader.
        wanted = [_with_incarnation(each, linked) for each in wanted_members(configuration, action)]
        if isinstance(action, AddMember):
            self._check_gone(configuration.ids() - {member.id for member in wanted}, linked)
        core.change_membership(wanted, change_id)
        self._accept(change_id, action)

    def _check_gone(self, replaced: Iterable[NodeId], linked: Mapping[NodeId, PeerIdentity]) -> None:
        """Raise StillAlive if one of these members is this leader, or answers it."""
        core = self._core
        for node_id in sorted(replaced):
            peer = core.peers.get(node_id)
            answers = peer is not None and peer.is_alive(core.ticks - core.election_ticks)
            if node_id == core.node_id or (answers and node_id in linked):
                raise StillAlive(
                    f"node {node_id} still runs, so no other node can take its place. Nothing was changed. "
                    "Stop it, or give the new node addresses of its own"
                )

    def _accept(self, change_id: ChangeId, action: Action) -> None:
        core = self._core
        configuration = core.configuration
        assert configuration is not None, "a leader has a configuration"
        index = core.configurations.index
        core.expect_commit(change_id[0], index)
        self._answer(change_id, index, _added_id(configuration, action), "", "")

    def _refuse(self, change_id: ChangeId, refusal: ChangeRefused) -> None:
        if isinstance(refusal, LeaderNotReady):
            return  # The asking node sends the request again.
        self._answer(change_id, 0, NOBODY, type(refusal).__name__, str(refusal))

    def _answer(self, change_id: ChangeId, index: Index, node_id: NodeId, code: str, text: str) -> None:
        """Send a response, and remember it for repeated requests."""
        asker, *token = change_id
        core = self._core
        answer = AdminResponse(core.node_id, core.term, (token[0], token[1]), index, node_id, code, text)
        answers = self._answers
        answers[change_id] = answer
        if len(answers) > ANSWERS_MAX:
            oldest = next(iter(answers))
            del answers[oldest]
            self._forgotten[oldest[0]] = max(oldest, self._forgotten.get(oldest[0], oldest))
        self._respond(asker, answer)

    def _drop(self, invited: _Invited, refusal: ChangeRefused) -> None:
        if invited in self._invited:
            self._invited.remove(invited)
            self._refuse(invited.id, refusal)


def _added_id(configuration: Configuration, action: Action) -> NodeId:
    """Return the id of the member that `action` adds; NOBODY if it adds none."""
    if not isinstance(action, AddMember):
        return NOBODY
    member = added_member(configuration, action.member)
    return member.id if member is not None else action.member.id


def _new_members(configuration: Configuration, action: Action) -> tuple[Member, ...]:
    wanted = wanted_members(configuration, action)
    return tuple([member for member in wanted if configuration.member(member.id) is None])


def _with_incarnation(member: Member, linked: Mapping[NodeId, PeerIdentity]) -> Member:
    if member.incarnation:
        return member
    peer = linked.get(member.id)
    return replace(member, incarnation=peer.incarnation) if peer is not None else member


def _with_any_incarnation(members: Iterable[Member]) -> list[Member]:
    """Replace unknown incarnations by numbers that no node has, so that the core can check the members."""
    return [each if each.incarnation else replace(each, incarnation=-each.id) for each in members]


def _answer(asked: _Asked, done: ChangeDone) -> Answer:
    return Answer(asked.client, 1, (done,))
