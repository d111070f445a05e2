"""What a node with `cluster.join` asks for, and which addresses a member announces."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from respraft.bootstrap import client_port, inquiry, joining
from respraft.bootstrap.client_port import CannotConnect, NoAnswer
from respraft.bootstrap.decision import Act
from respraft.bootstrap.joining import Dropped, NotYet, SelfJoining
from respraft.config.loader import parse
from respraft.net.resolver import Resolver
from respraft.raft.configuration import Configuration, Member
from respraft.resp.errors import ReplyError
from respraft.services.announce import Addresses, changed_addresses
from tests.unit.bootstrap.fakes import FakeNode, row, status

PEER, CLIENT = "127.0.0.1:7102", "127.0.0.1:7002"
SETTINGS = f"""
[node]
id = 2
data_dir = "DIR"
[client]
listen = "{CLIENT}"
[peer]
listen = "{PEER}"
[http]
listen = "127.0.0.1:7202"
[cluster]
id = "test"
join = ["127.0.0.1:7001"]
"""


class EmptyNode(FakeNode):
    """Node 2 without data, and a member that gives it prepared replies."""

    def __init__(self, directory: Path, members: list[list[Any]], replies: list[str]) -> None:
        self.config = parse(SETTINGS.replace("DIR", str(directory)))
        self.node_id, self.cluster_id, self.certificates, self.term = 2, "test", None, 0
        super().__init__(replaces=0, incarnation=0xAB)
        self.asked: list[str] = []
        self._members, self._replies = members, replies

    def status(self) -> Any:
        added = Configuration((Member(self.node_id, PEER, CLIENT, 0xAB, voter=True),))
        raft = SimpleNamespace(configuration=None, last_index=0, term=self.term)
        return SimpleNamespace(
            raft=raft, applied_configuration=None if self._replies else added, removed=False
        )

    def adopt(self, node_id: int, cluster_id: str, *, replaces: int) -> None:
        assert replaces == 2, "later starts must accept the id in the settings"
        self.node_id = node_id

    def contact(self, members: dict[int, str]) -> None:
        pass

    async def ask(self, address: str, *words: str, **login: object) -> Any:
        if words == ("RAFT.STATUS",):
            return status(self._members)
        self.asked.append(" ".join(words[1:]).replace(f" {PEER} {CLIENT} INCARNATION ab", ""))
        if (code := self._replies.pop(0)) != "OK":
            raise ReplyError(code, "refused")
        return b"OK"

    def join(self, monkeypatch: pytest.MonkeyPatch) -> list[str]:
        monkeypatch.setattr(client_port, "ask", self.ask)
        monkeypatch.setattr(joining, "RETRY_S", 0)
        asyncio.run(SelfJoining(cast(Any, self)).join())
        return self.asked


def test_a_node_gives_up_its_id_only_when_the_leader_refuses_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert EmptyNode(tmp_path, [row(2, PEER)], ["OK"]).join(monkeypatch) == ["ADD 2"]
    assert EmptyNode(tmp_path, [row(2, PEER)], ["IDUSED", "OK"]).join(monkeypatch)[1] == "ADD 5 REPLACES 2"


def test_a_node_does_not_replace_the_member_that_has_its_id_at_another_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = EmptyNode(tmp_path, [row(2, "127.0.0.1:7109")], ["IDUSED", "OK"])
    with pytest.raises(ReplyError, match="Leave node.id out"):
        node.join(monkeypatch)
    assert node.asked == ["ADD 2"]


def test_a_replacement_that_was_lost_while_it_caught_up_is_withdrawn(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    members = [row(2, PEER), row(3, "127.0.0.1:7103", voter=False), row(4, PEER, voter=False)]
    node = EmptyNode(tmp_path, members, ["IDUSED", "INPROG", "OK", "OK"])
    assert node.join(monkeypatch)[1:] == ["ADD 5 REPLACES 2", "REMOVE 4", "ADD 5 REPLACES 2"]


def test_a_node_that_is_removed_while_it_waits_for_a_snapshot_stays_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = EmptyNode(tmp_path, [row(1, "127.0.0.1:7101")], ["IDUSED", "OK"])
    node.term = 3
    with pytest.raises(Dropped):
        node.join(monkeypatch)


def test_a_member_announces_only_what_has_changed_in_its_settings() -> None:
    plain = parse(SETTINGS)
    announcing = parse(SETTINGS.replace("[client]", '[client]\nannounce = "public:1"'))
    on_all_addresses = parse(SETTINGS.replace(CLIENT, "0.0.0.0:7002"))
    before = Addresses(PEER, CLIENT)
    for config, noted, changed in (
        (plain, None, Addresses()),
        (plain, before, Addresses()),
        (plain, Addresses("127.0.0.1:1", CLIENT), Addresses(peer=PEER)),
        (announcing, None, Addresses(client="public:1")),
        (announcing, before, Addresses(client="public:1")),
        (announcing, Addresses(PEER, "public:1"), Addresses()),
        (on_all_addresses, before, Addresses()),
    ):
        assert changed_addresses(config, noted) == changed


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_silent_node_may_have_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_silent: bool
) -> None:
    async def ask(address: str, *words: str, **login: object) -> Any:
        raise (NoAnswer if is_silent else CannotConnect)(address) from TimeoutError()

    monkeypatch.setattr(client_port, "ask", ask)
    with pytest.raises(NotYet, match="no member of a cluster answers") as error:
        asyncio.run(SelfJoining(cast(Any, EmptyNode(tmp_path, [], [""]))).ask_a_member())
    assert (error.value.act is Act.FOUND) != is_silent


@pytest.mark.parametrize(("other", "waits"), [("127.0.0.2", False), ("127.0.0.3", True), ("::1", False)])
def test_no_cluster_forms_while_a_pod_of_the_headless_service_does_not_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, other: str, waits: bool
) -> None:
    async def ask(address: str, *words: str, **login: object) -> Any:
        if address not in ("127.0.0.1:7001", "127.0.0.2:7001"):
            raise CannotConnect(f"cannot connect to {address}")
        return status([])

    node = EmptyNode(tmp_path, [], [""])
    node.config = parse(SETTINGS.replace("DIR", str(tmp_path)).replace("127.0.0.1:7001", "pods:7001"))
    monkeypatch.setattr(client_port, "ask", ask)
    monkeypatch.setattr(inquiry, "RESOLVER", Resolver(lambda _name: ["127.0.0.1", other], timeout_s=60))
    with pytest.raises(NotYet, match="no member of a cluster answers") as error:
        asyncio.run(SelfJoining(cast(Any, node)).ask_a_member())
    assert (error.value.act is Act.FOUND) != waits
    assert (f"while {other}:7001 may have the data" in error.value.text) == waits
