"""A node that joins asks again until its membership is committed. What its own log says does not count."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from respraft.bootstrap import client_port, joining
from respraft.bootstrap.joining import Joining
from respraft.bootstrap.own import is_listed
from respraft.config.loader import parse
from respraft.raft.configuration import Configuration, Member
from respraft.resp.errors import ReplyError
from tests.unit.bootstrap.fakes import FakeNode, row, status

US, THEM = Member(4, "127.0.0.1:2", "127.0.0.1:1", 44, voter=True), Member(1, "a:1", "a:2", 11, voter=True)
BEFORE, AFTER = Configuration(members=(THEM,)), Configuration(members=(THEM, US))


class JoiningNode(FakeNode):
    """A node with a chosen id and the configurations in its log."""

    def __init__(self) -> None:
        self.applied: Configuration | None = None
        self.logged: Configuration | None = None
        self.removed = False
        self.node_id, self.cluster_id = US.id, "test"
        self.config = parse(
            f'[client]\nlisten = "{US.client}"\nrequirepass = "pa55"\n[peer]\nlisten = "{US.peer}"'
        )
        super().__init__(replaces=2, incarnation=US.incarnation)

    def status(self) -> Any:
        raft = SimpleNamespace(configuration=self.logged, last_index=3, term=2)
        return SimpleNamespace(
            raft=raft, applied_configuration=self.applied, removed=self.removed, refused="removed"
        )

    def contact(self, members: dict[int, str]) -> None:
        assert members == {THEM.id: THEM.peer}


def join(node: JoiningNode, monkeypatch: pytest.MonkeyPatch, added: list[Configuration | None]) -> int:
    """Join through a member that accepts each request. Return the number of requests.

    What `added` has for each time is then in the node's log, and the last of it is committed there.
    """
    asked = 0

    async def ask(address: str, *words: str, password: str, **login: object) -> Any:
        nonlocal asked
        assert password == "pa55"
        if words == ("RAFT.STATUS",):
            return status([row(THEM.id, THEM.peer)])
        assert words[:5] == ("RAFT.NODE", "ADD", "4", US.peer, US.client)
        assert words[-2:] == ("REPLACES", "2")
        node.logged = added[asked]
        asked += 1
        if asked == len(added):
            node.applied = node.logged
        return b"OK"

    monkeypatch.setattr(client_port, "ask", ask)
    monkeypatch.setattr(joining, "ADD_S", 0.05)
    asyncio.run(Joining(cast(Any, node), ["127.0.0.1:3"]).join())
    return asked


def test_a_node_joins_with_one_request(monkeypatch: pytest.MonkeyPatch) -> None:
    assert join(JoiningNode(), monkeypatch, [AFTER]) == 1


def test_a_node_that_is_a_member_only_in_its_own_log_asks_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader died before a majority had the entry, so the other nodes do not know this node."""
    assert join(JoiningNode(), monkeypatch, [AFTER, BEFORE, AFTER]) == 3


def test_a_node_that_restarts_while_it_joins_asks_again(monkeypatch: pytest.MonkeyPatch) -> None:
    node = JoiningNode()
    node.logged, node.applied = AFTER, BEFORE
    assert not is_listed(cast(Any, node))
    assert join(node, monkeypatch, [AFTER]) == 1


def test_a_member_does_not_join() -> None:
    node = JoiningNode()
    node.logged = node.applied = AFTER
    with pytest.raises(ReplyError, match="Already cluster member"):
        Joining(cast(Any, node), ["127.0.0.1:3"])


def test_a_node_that_is_removed_while_it_joins_gives_up() -> None:
    node = JoiningNode()
    node.logged, node.applied, node.removed = BEFORE, BEFORE, True
    with pytest.raises(ReplyError, match="removed") as refused:
        Joining(cast(Any, node), ["127.0.0.1:3"])
    assert refused.value.code == "NOCLUSTER"
