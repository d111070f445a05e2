"""The figures of the status page, and who may see them."""

import base64
import json
import logging
import re
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from typing import Any

import pytest

from respraft.config import ClientConfig
from respraft.keyspace.shard_map import Card, GroupNode, Move, Phase, Plan, ShardMap, SlotRange
from respraft.monitoring.cluster_events import ClusterEvents
from respraft.monitoring.status_page import HISTORY_S, PERIOD_S, StatusPage, Visitors
from respraft.resp.replies import OK
from respraft.server.clients.login_check import LoginCheck
from respraft.server.commands.table import COMMANDS
from respraft.services.node_reports import Reports
from respraft.status import metrics
from respraft.status.events import EventLog
from respraft.status.node_status import view_of
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.commands.fakes import STATUS, make_accounts, member


class Page:
    """A page of node 1, which has heard of no other node."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.writes = 0
        self.fsync_ms = 0.0
        self.status = STATUS
        self.log = EventLog()
        self.map: ShardMap | None = None
        self.page = StatusPage(
            Reports(lambda _to, _data: None, applied_index=lambda: self.status.applied_index),
            ClusterEvents(self.log, lambda _to, _data: None),
            status=lambda: self.status,
            view=lambda status: replace(view_of(status), fsync_ms=self.fsync_ms),
            peers=dict,
            writes=lambda: self.writes,
            admits=lambda _host, _site, _authorization: True,
            monotonic_s=lambda: self.now_s,
            shard_map=lambda: self.map,
            wall_ms=lambda: round(1000 * self.now_s),
        )

    def shard(self, plan: Plan, move: Move | None = None) -> None:
        """Let the node be in group 1, which has all slots. A second passes."""
        cards = {n: Card(n, STATUS.origin, 1, 1, (GroupNode(1, "h:1", "h:2", True),)) for n in (1, 2)}
        self.map = ShardMap("name", (SlotRange(0, 16383, 1),), cards, group=1, plan=plan, move=move)
        self.tick()

    def tick(self, writes: int = 0) -> None:
        self.now_s += PERIOD_S
        self.writes += writes
        self.page.tick()

    def figures(self, *, everything: bool = True) -> dict[str, Any]:
        figures: dict[str, Any] = json.loads(self.page.figures(everything=everything))
        return figures


def test_the_page_shows_all_members_and_the_verdict() -> None:
    figures = Page().figures()
    assert [row["id"] for row in figures["nodes"]] == [1, 2, 3]
    assert [row["behind"] for row in figures["nodes"]] == [2, None, None]
    assert figures["headline"] == "The cluster does not work."
    assert "Start the missing nodes" in figures["findings"][0]
    assert "If node 2 or node 3 runs" in figures["findings"][-1]


def test_the_progress_of_a_plan_counts_from_its_beginning() -> None:
    page, seen = Page(), []
    for ranges in ([SlotRange(0, 99, 2)], [SlotRange(70, 99, 2)], [], [SlotRange(0, 9, 2)]):
        page.shard(Plan(tuple(ranges)))
        seen.append((page.figures()["moves"]["left"], page.figures()["moves"]["total"]))
    assert seen == [(100, 100), (30, 100), (0, 0), (10, 10)]


def test_only_users_see_why_a_move_waits() -> None:
    page = Page()
    page.now_s = 7.0
    page.shard(Plan(obstacle="10.0.0.2:7101: no answer"), Move(Phase.GIVEN, 0, 9, 1, 1, 2, began_ms=1000))
    moves = page.figures()["moves"]
    assert (moves["obstacle"], moves["open"]["age_s"]) == ("10.0.0.2:7101: no answer", 7)
    assert "10.0.0.2" not in json.dumps(page.figures(everything=False))


def test_unauthenticated_visitors_see_no_address_and_no_event() -> None:
    page = Page()
    page.log.handle(logging.LogRecord("respraft.raft", logging.INFO, "", 0, "node 1 leads", (), None))
    assert page.figures()["events"][0]["text"] == "node 1 leads"
    assert "127.0.0.1" in page.page.figures(everything=True).decode()
    shown = page.figures(everything=False)
    assert (shown["events"], shown["cluster"]) == (None, "")
    assert "127.0.0.1" not in json.dumps(shown)


def test_a_node_without_a_cluster_says_so() -> None:
    page = Page()
    page.status = replace(STATUS, members=(), unready="belongs to no cluster")
    assert page.figures()["findings"] == ["This node is not ready: belongs to no cluster."]


def test_the_history_has_rates_and_is_limited() -> None:
    page = Page()
    page.tick(writes=500)
    metrics.COMMAND_SECONDS.add([0.010, 0.030])
    page.tick(writes=20)
    page.tick()
    figures = page.figures()
    assert figures["writes"] == [500, 20, 0]
    assert figures["write_ms"] == [None, 20.0, None]
    for _ in range(HISTORY_S):
        page.tick()
    assert len(page.figures()["writes"]) == HISTORY_S


def test_the_figures_are_made_once_in_a_period() -> None:
    page = Page()
    first = page.figures()
    page.status = replace(STATUS, members=(member(1),))
    assert page.figures() == first
    page.tick()
    assert len(page.figures()["nodes"]) == 1


def test_the_browser_may_run_the_own_script_and_nothing_else() -> None:
    html, policy = Page().page.html()
    [script] = re.findall(b"<script>(.*?)</script>", html, re.DOTALL)
    assert f"script-src 'sha256-{base64.b64encode(sha256(script).digest()).decode()}';" in policy
    assert policy.startswith("default-src 'none';")
    assert "unsafe" not in policy
    assert not re.findall(rb"innerHTML|insertAdjacentHTML|document\.write|https?://(?!www\.w3\.org)", html)


def login(name: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()


def visitors(
    requirepass: str, *, site: str = "10.0.0.1:7201", warn: Callable[[str], None] = print
) -> Callable[[str, str], bool]:
    """Return who may see everything of the page at `site`. The user `reader` may only read."""
    keyspace = Keyspace()
    assert keyspace.apply([b"ACL", b"SETUSER", b"reader", b"on", b">secret", b"+@read", b"~*"]) == OK
    accounts = make_accounts(requirepass, users=keyspace.machine.users)
    found = Visitors(
        accounts, LoginCheck(ClientConfig(listen="0.0.0.0:7001"), lambda: COMMANDS, accounts), warn
    )
    return lambda host, authorization: found.admits(host, site, authorization)


def test_without_a_password_only_this_host_sees_everything() -> None:
    admits = visitors("")
    assert admits("127.0.0.1", "")
    assert not admits("10.0.0.9", "")
    assert not admits("10.0.0.9", login("default", "x"))


@pytest.mark.parametrize(
    ("site", "admitted"),
    [
        ("127.0.0.1:7201", True),
        ("127.0.0.1", True),
        ("[::1]:7201", True),
        ("[::1]", True),
        ("localhost:7201", True),
        ("", True),  # HTTP/1.0. No browser sends this.
        ("page.example.com:7201", False),
        ("page.example.com", False),
        ("127.0.0.1.example.com:7201", False),
        ("localhost.:7201", False),
    ],
)
def test_without_a_password_another_website_cannot_read_the_events(site: str, admitted: bool) -> None:
    assert visitors("", site=site)("127.0.0.1", "") is admitted
    assert visitors("", site=site)("127.0.0.1", login("default", "x")) is admitted
    assert visitors("secret", site=site)("127.0.0.1", login("default", "secret"))


def test_with_a_password_everybody_must_log_in() -> None:
    warnings: list[str] = []
    admits = visitors("secret", warn=warnings.append)
    assert not admits("127.0.0.1", "")
    assert admits("10.0.0.9", login("default", "secret"))
    assert admits("10.0.0.9", login("", "secret"))
    assert warnings == []
    assert not admits("10.0.0.9", login("default", "wrong"))
    assert not admits("10.0.0.9", login("nobody", "secret"))
    assert warnings == ["a visitor of the status page at 10.0.0.9 has sent a wrong password"] * 2


@pytest.mark.parametrize("sent", ["Basic", "Basic !", "Basic w6", "Bearer secret", "Digest x=y"])
def test_a_login_that_makes_no_sense_is_refused(sent: str) -> None:
    assert not visitors("secret")("127.0.0.1", sent)


def test_a_user_without_the_right_to_run_the_command_sees_no_events() -> None:
    assert not visitors("secret")("127.0.0.1", login("reader", "secret"))


@pytest.mark.parametrize("fsync_ms", [0.0, 0.02])
def test_the_write_time_of_a_node_that_answers_is_a_number_and_0_only_without_writes(fsync_ms: float) -> None:
    page = Page()
    page.fsync_ms = fsync_ms
    assert page.figures()["nodes"][0]["disk_ms"] == fsync_ms
