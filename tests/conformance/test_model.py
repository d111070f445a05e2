"""Tests of the model itself: clusters of model servers that take random steps keep the properties of Figure
3."""

import random
from collections.abc import Callable

import pytest

from tests.conformance import extensions, model
from tests.conformance.log import Configuration, Entry
from tests.conformance.model import NotAllowed, Role, Server
from tests.conformance.properties import Properties


class Cluster:
    """Model servers and a network that loses, repeats and reorders messages."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        first = Configuration(frozenset({1, 2, 3}))
        self.servers = {name: model.new_server(name, first) for name in range(1, 5)}
        self.properties = Properties()
        self.messages: list[tuple[int, object]] = []
        self.commits = self.elections = self.changes = 0

    def step(self) -> None:
        server = self.random.choice(list(self.servers.values()))
        actions: list[tuple[int, Callable[[Server], None]]] = [
            (1, self.time_out),
            (20, self.work),
            (60, self.receive),
            (1, self.restart),
            (3, self.compact),
        ]
        weights = [weight for weight, _ in actions]
        self.random.choices([action for _, action in actions], weights)[0](server)
        self.properties.check(server, server.log.base_index, server.log.base_index)

    def time_out(self, server: Server) -> None:
        if server.role is Role.LEADER or server.name not in server.log.configuration.voters:
            return
        model.timeout(server)
        model.flush(server)
        request = model.request_vote(server)
        self.messages += [(peer, request) for peer in self.servers if peer != server.name]

    def work(self, server: Server) -> None:
        if server.role is Role.CANDIDATE and server.log.configuration.has_quorum(server.votes_granted):
            model.become_leader(server)
            self.elections += 1
        if server.role is not Role.LEADER:
            return
        voters = frozenset(self.random.sample(range(1, 5), self.random.choice((3, 4))))
        try:
            configuration = Configuration(voters) if self.random.random() < 0.2 else None
            model.client_request(server, Entry(server.current_term, self.random.random(), configuration))
            self.changes += configuration is not None
        except NotAllowed:
            pass
        if self.random.random() < 0.5:
            model.flush(server)
        for index in range(server.log.last_index, server.commit_index, -1):
            try:
                model.advance_commit_index(server, index)
                self.commits += 1
                break
            except NotAllowed:
                pass
        for peer in self.servers.keys() - {server.name}:
            prev = self.random.randint(server.log.base_index, server.log.last_index)
            prev = min(prev, max(server.match_index.get(peer, 0), server.log.base_index))
            self.messages.append((peer, model.append_entries(server, prev, server.log.last_index)))
            if server.log.base_index > server.match_index.get(peer, 0):
                self.messages.append((peer, model.install_snapshot(server)))

    def receive(self, server: Server) -> None:
        waiting = [position for position, (to, _) in enumerate(self.messages) if to == server.name]
        if not waiting:
            return
        position = self.random.choice(waiting[-20:])
        message = self.messages[position][1]
        if self.random.random() < 0.9:
            self.messages.pop(position)
        match message:
            case model.RequestVote():
                self.answer(server, message.candidate, model.handle_request_vote(server, message))
            case model.AppendEntries():
                self.answer(server, message.leader, model.handle_append_entries(server, message))
            case model.InstallSnapshot():
                self.answer(server, message.leader, model.handle_install_snapshot(server, message))
            case model.RequestVoteReply():
                model.handle_request_vote_reply(server, message)
            case model.AppendEntriesReply():
                model.handle_append_entries_reply(server, message)

    def answer(
        self, server: Server, to: int, reply: model.RequestVoteReply | model.AppendEntriesReply
    ) -> None:
        model.flush(server)
        model.respond(server, reply)
        self.messages.append((to, reply))

    def restart(self, server: Server) -> None:
        model.restart(server)

    def compact(self, server: Server) -> None:
        if server.commit_index > server.log.base_index:
            model.take_snapshot(server, self.random.randint(server.log.base_index, server.commit_index))


@pytest.mark.parametrize("seed", range(10))
def test_random_steps_of_the_model_keep_the_properties_of_figure_3(seed: int) -> None:
    cluster = Cluster(seed)
    for _ in range(3_000):
        cluster.step()
    assert cluster.elections > 3
    assert cluster.commits > 5


def test_a_late_pre_vote_of_an_earlier_term_does_not_end_the_present_round() -> None:
    server = model.new_server(1, Configuration(frozenset(range(1, 6))))
    server.current_term, campaign = 7, extensions.Campaign(0)
    for term, sender in ((8, 2), (7, 3), (8, 3)):
        extensions.handle_pre_vote(server, campaign, term, sender)
    assert (campaign.term, campaign.granted) == (8, {2, 3})
    extensions.pre_vote_succeeds(server, campaign)


class Servers:
    """Servers whose messages arrive at once, or never."""

    def __init__(self, count: int) -> None:
        members = Configuration(frozenset(range(1, count + 1)))
        self.servers = {name: model.new_server(name, members) for name in sorted(members.voters)}

    def elect(self, name: int, voters: list[int]) -> Server:
        """Let a server win the votes of others."""
        candidate = self.servers[name]
        model.restart(candidate)
        while candidate.current_term <= max(self.servers[voter].current_term for voter in voters):
            model.timeout(candidate)
        model.flush(candidate)
        for voter in voters:
            reply = model.handle_request_vote(self.servers[voter], model.request_vote(candidate))
            model.handle_request_vote_reply(candidate, reply)
        model.become_leader(candidate)
        return candidate

    def replicate(self, leader: Server, followers: list[int]) -> None:
        """Bring followers up to date, and let them confirm that."""
        model.flush(leader)
        for name in followers:
            request = model.append_entries(leader, 0, leader.log.last_index)
            reply = model.handle_append_entries(self.servers[name], request)
            model.flush(self.servers[name])
            model.handle_append_entries_reply(leader, reply)


def test_an_entry_of_an_older_term_on_a_majority_can_still_be_replaced() -> None:
    """Figure 8 of the paper. Its terms 2, 3 and 4 are 1, 2 and 3 here."""
    cluster = Servers(5)
    s1 = cluster.elect(1, [2, 3])  # (a)
    model.client_request(s1, Entry(1, "from S1"))
    cluster.replicate(s1, [2])
    s5 = cluster.elect(5, [3, 4])  # (b)
    model.client_request(s5, Entry(2, "from S5"))
    model.flush(s5)
    cluster.elect(1, [2, 3])  # (c)
    cluster.replicate(s1, [2, 3])
    with pytest.raises(NotAllowed, match="Figure 8"):
        model.advance_commit_index(s1, 1)
    cluster.elect(5, [2, 3, 4])  # (d)
    cluster.replicate(s5, [2, 3, 4])
    assert cluster.servers[3].log.entries == [Entry(2, "from S5")]
