"""The leader reports a commit at once to the followers whose clients wait for its effects."""

import pytest

from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import LIST_EVENT, STRING_EVENT
from respraft.raft.message import NOBODY, NodeId
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.remote.commit_hints import READERS_TICKS, CommitHints
from tests.unit.runtime.test_effect_queue import Listener


class Nodes:
    """Node 1 leads, and node 2 follows. Notices and effects arrive at once."""

    def __init__(self) -> None:
        self.notices = 0
        self.with_readers = {}
        self.reported: list[NodeId] = []
        self.effects: dict[NodeId, EffectQueue] = {}
        self.leader, self.follower = self._make(1, NOBODY), self._make(2, 1)
        self._listener = Listener()

    def _make(self, node_id: NodeId, leader: NodeId) -> CommitHints:
        def tell(_to: NodeId, data: bytes) -> None:
            self.notices += 1
            self.leader.on_bus_message(node_id, data)

        def hint(kinds: int) -> None:
            hints.tell_leader(kinds)

        self.effects[node_id] = EffectQueue(
            want=lambda _kinds: None, call_soon=lambda call: call(), on_awaited=hint
        )
        hints = CommitHints(
            self.effects[node_id],
            send=tell,
            other_leader=lambda: leader,
            report_commit=self.reported.append,
            report_all=lambda followers: self.with_readers.update({node_id: followers}),
        )
        return hints

    def listen(self, kinds: int, *, for_clients: bool = True) -> None:
        self.effects[2].listen(self._listener, kinds, for_clients=for_clients)

    def is_reported(self, kind: int) -> bool:
        self.reported.clear()
        self.effects[1].on_effects([KeyEffect(kind, "event", b"k", 0, 1 << 20)])
        return self.reported == [2]

    def tick(self) -> None:
        self.leader.tick()
        self.follower.tick()


def test_only_effects_that_clients_wait_for_are_reported() -> None:
    nodes = Nodes()
    nodes.listen(LIST_EVENT, for_clients=False)
    assert not nodes.is_reported(LIST_EVENT)
    nodes.listen(LIST_EVENT)
    assert nodes.is_reported(LIST_EVENT)
    assert not nodes.is_reported(STRING_EVENT)


def test_a_client_that_blocks_again_and_again_causes_one_hint() -> None:
    nodes = Nodes()
    for kinds in (LIST_EVENT, 0) * 3:
        nodes.listen(kinds)
    assert nodes.notices == 1


@pytest.mark.parametrize("kinds", [LIST_EVENT, 0])
def test_a_hint_lasts_as_long_as_clients_wait(kinds: int) -> None:
    nodes = Nodes()
    nodes.listen(LIST_EVENT)
    nodes.listen(kinds)
    nodes.tick()
    nodes.tick()
    assert nodes.is_reported(LIST_EVENT) == bool(kinds)


def test_a_bus_message_that_makes_no_sense_is_refused() -> None:
    with pytest.raises(ValueError, match="1 bytes instead of 4"):
        Nodes().leader.on_bus_message(2, b"x")


def test_a_follower_gets_all_commits_until_a_while_after_its_last_stale_read():
    nodes = Nodes()
    assert [nodes.follower.note_stale_read() for _ in range(2)] == [True, False]
    for _ in range(READERS_TICKS):
        assert nodes.with_readers[1] == [2]
        nodes.tick()
    for _ in range(3):
        nodes.tick()
    assert nodes.with_readers[1] == []
    assert nodes.follower.note_stale_read()
