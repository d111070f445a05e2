"""What `respraft status` and the status page say about prepared situations."""

import re
from dataclasses import replace
from typing import Any

import pytest

from respraft.monitoring.diagnosis import judge, lag_ms
from respraft.monitoring.link_findings import LinkFindings
from respraft.peer.failure import Cause
from respraft.replica.status import SuspectStatus
from respraft.status.node_view import (
    CONNECTED,
    REFUSING,
    SILENT,
    STOPPED,
    UP,
    LinkFailure,
    LongCommand,
    NodeView,
)

REFUSES = "The cluster refuses writes."
NOT_ALL = "Not all nodes accept writes."

NODES = [
    NodeView(
        id=number, address=f"10.0.0.{number}:7001", state=UP, leader=1, last_index=5000, applied_index=5000
    )
    for number in (1, 2, 3)
]


def test_a_healthy_cluster_has_no_findings() -> None:
    verdict = judge(NODES)
    assert (verdict.works, verdict.findings, verdict.headline) == (True, [], "The cluster works.")


@pytest.mark.parametrize("stalled", [{1}, {2, 3}])
def test_writes_stop_if_the_disk_of_the_leader_or_of_a_majority_hangs(stalled: set[int]) -> None:
    verdict = judge([replace(node, stall="log" if node.id in stalled else "") for node in NODES])
    assert (verdict.headline, len(verdict.findings)) == (REFUSES, len(stalled))


def test_a_node_with_a_false_index_does_not_make_others_look_slow() -> None:
    assert not judge([*NODES[:2], replace(NODES[2], last_index=1 << 62)]).findings


@pytest.mark.parametrize(
    ("changes", "wrong", "remedy"),
    [
        (
            {"state": STOPPED},
            "Node 3 does not run: nothing listens at 10.0.0.3:7001. The cluster works without it, but no",
            "Start it.",
        ),
        ({"state": SILENT}, "Node 3 does not answer at 10.0.0.3:7001. The cluster works", "restart it"),
        ({"state": REFUSING}, "Node 3 refuses the user and the password", "client.requirepass_file"),
        ({"state": "loading"}, "Node 3 is starting", "Wait"),
        ({"state": "diverged"}, "Node 3 has different data than the majority", "Check the memory"),
        (
            {"data_differs": True},
            "The nodes have different data, and no majority has the same",
            "docs/recovery",
        ),
        (
            {"unloadable_items": 1},
            "A stored user, setting or function library cannot be loaded",
            "RAFT.EVENTS",
        ),
        ({"state": "refused"}, "Node 3 is refused by the other nodes", "respraft repair --rejoin"),
        ({"host_problems": ("dns",)}, "DNS lookups of node 3 fail or are slow", "name servers"),
        ({"host_problems": ("memory",)}, "Node 3 may use more memory than its container", "Raise the limit"),
        ({"state": "strange"}, "Node 3 is not ready: strange", ""),
        ({"leader": 0}, "Node 3 runs, but it is cut off from the leader", "Check the network"),
        ({"peers_down": (2,)}, "Nodes 2 and 3 cannot reach each other", "Check the network"),
        ({"disk_free_bytes": 500 << 20}, "Only 500 MiB are free on the disk of node 3", "Make room"),
        ({"stall": "log"}, "The disk of node 3 hangs: its log cannot be written", "dmesg"),
        ({"fsync_ms": 200.0}, "The disk of node 3 is slow: a write takes 200 ms", "iotop"),
        ({"clock_ms": 60_000}, "The clock of node 3 is 60 s ahead of the others", "NTP"),
        ({"clock_ms": -60_000}, "The clock of node 3 is 60 s behind the others", "NTP"),
        ({"applied_index": 100}, "Node 3 is 4900 entries behind", ""),
    ],
)
def test_each_situation_is_one_finding_with_a_remedy(
    changes: dict[str, object], wrong: str, remedy: str
) -> None:
    verdict = judge([*NODES[:2], replace(NODES[2], **changes)])  # type: ignore[arg-type]
    [finding] = verdict.findings
    assert finding.startswith(wrong)
    assert remedy in finding
    assert (verdict.works, verdict.headline) == (True, "The cluster works, but something is wrong.")


@pytest.mark.parametrize(
    ("changes", "headline", "cause"),
    [
        ({"disk_free_bytes": 5 << 20, "disk_full": True}, REFUSES, "disk of node 3 is nearly full (5 MiB"),
        ({"full_disks": (2,)}, REFUSES, "disk of node 2 was nearly full"),
        ({"full_disks": (9,)}, REFUSES, "disk of node 9 was nearly full"),
        ({"long_commands": (LongCommand("write", "SORT", 6000),)}, REFUSES, "SORT"),
        ({"long_commands": (LongCommand("write", "SORT", 90),), "refusal": "LONG_WRITE"}, REFUSES, "SORT"),
        ({"pause_ms": 1}, NOT_ALL, "CLIENT PAUSE holds the writes of the clients of node 3 for another 1 s"),
        ({"refusal": "BUSY"}, NOT_ALL, "Node 3 refuses its clients with BUSY"),
        ({"refusal": "OUTCOME_UNKNOWN"}, NOT_ALL, "Node 3 refuses its clients with TIMEOUT"),
        ({"refusal": "NO_LEADER"}, NOT_ALL, "Node 3 refuses its clients with CLUSTERDOWN"),
        ({"clients_full": True}, NOT_ALL, "Node 3 refuses new connections"),
    ],
)
def test_nothing_says_works_while_writes_are_refused(
    changes: dict[str, Any], headline: str, cause: str
) -> None:
    verdict = judge([NODES[0], replace(NODES[1], state=STOPPED), replace(NODES[2], **changes)])
    assert (verdict.works, verdict.headline) == (False, headline)
    assert cause in verdict.findings[0]
    assert "works" not in " ".join(verdict.findings)


def failing(node: NodeView, cause: str, *peers: int) -> NodeView:
    return replace(node, peers_down=peers, link_failures=tuple(LinkFailure(peer, cause) for peer in peers))


@pytest.mark.parametrize(
    "cause", [each for each in Cause if each not in (Cause.NO_ANSWER, Cause.PORT_CLOSED)]
)
def test_a_known_cause_is_blamed_neither_on_the_network_nor_on_lost_nodes(cause: Cause) -> None:
    majority = [failing(node, cause, 3) for node in NODES[:2]]
    alone = failing(replace(NODES[2], leader=0), cause, 1, 2)
    silent = [NodeView(node.id, node.address) for node in NODES]
    leaderless = [failing(replace(node, leader=0), cause, *{1, 2, 3} - {node.id}) for node in NODES]
    views = [[*majority, alone], [*majority, silent[2]], [*silent[:2], alone], leaderless]
    for view, works in zip(views, (True, True, False, False), strict=True):
        outage = ("dns",) if cause is Cause.DNS else ()
        nodes = [replace(each, host_problems=outage) if each.answers else each for each in view]
        verdict = judge(nodes)
        assert verdict.works == works
        assert next(iter(LinkFindings(nodes))) in verdict.found
        assert not re.search("firewall|network|recover|Start", " ".join(verdict.findings))


def test_the_node_that_knows_the_cause_is_believed() -> None:
    nodes = [failing(node, Cause.CERTIFICATE_EXPIRED, 3) for node in NODES[:2]]
    cause, absence = judge([*nodes, failing(replace(NODES[2], leader=0), Cause.CLOSED, 1, 2)]).findings
    assert cause.startswith("The TLS certificate of node 3 has expired")
    assert absence.startswith("Node 3 takes no part")


def test_tls_on_one_side_only_is_named() -> None:
    nodes = [failing(replace(node, peer_tls="off"), Cause.CLOSED, 3) for node in NODES[:2]]
    odd = failing(replace(NODES[2], leader=0, peer_tls="required"), Cause.CLOSED, 1, 2)
    assert judge([*nodes, odd]).findings[0].startswith("The TLS settings of node 3 and nodes 1 and 2")


def test_a_node_that_the_others_refuse_does_not_speak_for_them() -> None:
    alone = failing(replace(NODES[2], leader=0, level=1, level_max=3), Cause.SECRET, 1, 2)
    verdict = judge([NodeView(1, ""), NodeView(2, ""), alone])
    assert verdict.headline == "The nodes that answer serve no clients. The others may."
    assert (len(verdict.findings), verdict.notes) == (2, [])


def test_a_new_node_with_a_wrong_secret_is_not_told_to_repair_its_data() -> None:
    findings = judge([failing(replace(NODES[2], state="refused", leader=0), Cause.SECRET, 1, 2)]).findings
    assert "The cluster secrets of node 3 and nodes 1 and 2 differ" in findings[1]
    assert "repair" not in " ".join(findings)


@pytest.mark.parametrize(
    ("down", "others", "advised"),
    [
        ((2, 3), (STOPPED, SILENT), True),
        ((), (SILENT, SILENT), False),
        ((3,), ("loading", STOPPED), False),
        ((3,), (CONNECTED, STOPPED), False),
        ((2, 3), (REFUSING, STOPPED), False),
    ],
)
def test_recover_is_named_only_if_the_nodes_miss_a_majority(
    down: tuple[int, ...], others: tuple[str, str], *, advised: bool
) -> None:
    rest = [NodeView(number, "", state=state) for number, state in enumerate(others, 2)]
    said = " ".join(judge([replace(NODES[0], leader=0, peers_down=down), *rest]).findings)
    assert ("respraft recover" in said, "can lose acknowledged writes" in said) == (advised, advised)


def test_an_unfinished_upgrade_is_a_note() -> None:
    new = [replace(node, version="0.9.0", level=8, level_max=9) for node in NODES]
    mixed = [*new[:2], replace(new[2], version="0.8.0", level_max=8)]
    verdict = judge(mixed)
    assert not verdict.findings
    assert verdict.notes[0].startswith("An upgrade is unfinished: 0.8.0 on node 3; 0.9.0 on nodes 1 and 2.")
    assert "Upgrade the older nodes" in verdict.notes[0]
    assert "Upgrade no further node" in judge([replace(node, level=7) for node in mixed]).notes[0]
    assert "the feature level is 8. It rises to 9" in judge(new).notes[0]
    assert not judge([replace(node, level=9) for node in new]).notes


def test_five_nodes_can_lose_another_one() -> None:
    more = [replace(NODES[0], id=number) for number in (4, 5)]
    [finding] = judge([*NODES[:2], replace(NODES[2], state=STOPPED), *more]).findings
    assert "The cluster works without it, and 1 more may fail." in finding


def test_without_a_majority_nothing_works() -> None:
    verdict = judge([NODES[0], *(replace(node, state=STOPPED) for node in NODES[1:])])
    assert (verdict.works, verdict.headline) == (False, "The cluster does not work.")
    assert verdict.findings[0].startswith("The cluster needs 2 of its 3 voting nodes, and has only 1.")
    assert verdict.findings[1] == (
        "Node 2 does not run: nothing listens at 10.0.0.2:7001. Start it. If it stops again, the last line "
        "of its log says why."
    )


def test_a_partition_between_all_nodes_is_one_finding() -> None:
    others = {1: (2, 3), 2: (1, 3), 3: (1, 2)}
    verdict = judge([replace(node, leader=0, peers_down=others[node.id]) for node in NODES])
    assert not verdict.works
    [finding] = verdict.findings
    assert finding.startswith("A majority of the nodes is up, but has no leader.")
    assert "cannot reach each other (nodes 1 and 2, 1 and 3, 2 and 3): check the network" in finding


def test_one_node_that_knows_a_leader_is_no_working_cluster() -> None:
    assert not judge([NODES[0], *(replace(node, leader=0) for node in NODES[1:])]).works


def test_with_two_clocks_nobody_knows_which_one_is_wrong() -> None:
    nodes = [NODES[0], replace(NODES[1], clock_ms=-90_000), replace(NODES[2], state=STOPPED)]
    assert judge(nodes).findings[-1].startswith("The clocks of nodes 2 and 1 differ by 90 s.")


def test_a_step_of_all_clocks_and_their_distance_from_this_host_are_notes() -> None:
    verdict = judge([replace(node, clock_ms=3_600_000, clock_step_ms=-7_200_000) for node in NODES])
    assert verdict.findings == []
    assert verdict.notes[0].startswith("The clocks of most nodes were set back by 7200 s")
    assert verdict.notes[1].startswith("The clocks of the nodes are 3600 s ahead of the clock of this host")


def test_a_slow_reply_says_nothing_about_a_clock() -> None:
    assert judge([*NODES[:2], replace(NODES[2], clock_ms=2500, reply_ms=2600.0)]).findings == []


def test_long_commands_are_shown_and_only_an_old_write_is_a_problem() -> None:
    young = (LongCommand("write", "SORT", 1200),)
    nodes = [replace(node, long_commands=young) for node in NODES[:2]]
    nodes.append(replace(NODES[2], long_commands=(*young, LongCommand("read", "KEYS", 9000))))
    verdict = judge(nodes)
    assert not verdict.findings
    read, write = verdict.notes
    assert "KEYS, has been running on node 3 for 9.0 s" in read
    assert "SORT, has been running for 1.2 s" in write
    [finding] = judge(
        [replace(NODES[0], long_commands=(LongCommand("write", "SORT", 6000),)), *nodes[1:]]
    ).findings
    assert "for 6.0 s" in finding
    assert "RAFT.KILL" in finding


@pytest.mark.parametrize(
    ("size", "changes", "survives"),
    [
        (1, {}, 0),
        (2, {}, 0),
        (3, {}, 1),
        (4, {}, 1),
        (5, {}, 2),
        (4, {"voter": False}, 1),
        (5, {"state": STOPPED}, 1),
        (3, {"unready": "is stopping"}, 0),
        (3, {"stall": "log"}, 0),
        (3, {"applied_index": 1}, 0),
        (2, {"state": STOPPED}, None),
    ],
)
def test_only_voters_that_are_ready_and_keep_up_make_up_for_a_failure(
    size: int, changes: dict[str, Any], survives: int | None
) -> None:
    nodes = [replace(NODES[0], id=number) for number in range(1, size + 1)]
    assert judge([*nodes[:-1], replace(nodes[-1], **changes)]).survives == survives


def test_two_voters_get_a_warning_that_does_not_change_the_exit_code() -> None:
    verdict = judge([*NODES[:2], replace(NODES[2], voter=False)])
    assert not verdict.findings
    assert "the cluster stops if either fails. Add a third voter." in verdict.notes[0]


def test_a_node_that_knows_the_leader_and_is_not_ready_is_a_finding() -> None:
    unready = [replace(node, unready="behind: 1 of 9 entries applied") for node in NODES]
    [finding] = judge([*NODES[:2], unready[2]]).findings
    assert finding.startswith("Node 3 is not ready: behind: 1 of 9 entries applied.")
    assert "no further node may fail" in finding
    assert judge(unready).headline == "The cluster does not work."


@pytest.mark.parametrize(
    ("level", "third", "advice"),
    [
        (5, {"state": STOPPED, "applied_index": 0}, "`RAFT.SKIP 812 3` to node 1"),
        (4, {"state": STOPPED, "applied_index": 0}, "`respraft skip --config FILE --index 812 --term 3`"),
        (5, {"voter": False}, "`RAFT.NODE PROMOTE 3`"),
        (5, {}, "its data is copied"),
    ],
)
def test_a_wait_for_a_bad_entry_comes_first_with_what_ends_it(level, third, advice):
    entry = SuspectStatus(812, 3, "APPEND", "app", is_waiting=True, has_failed=True, silent=(3,))
    waiting = [
        replace(node, bad_entry=entry, applied_index=811, level=level, unready="waits") for node in NODES
    ]
    first = judge([*waiting[:2], replace(NODES[2], **third)]).findings[0]
    assert "log entry 812 (APPEND, user app)" in first and advice in first


def test_the_headline_names_a_quarantine():
    first, second, third = NODES
    first = replace(first, quarantined=("ZADD",))
    assert judge([first, second, third]).headline == "The cluster works, but ZADD is in quarantine."
    verdict = judge([first, replace(second, quarantined=("GET", "ZADD")), replace(third, state=STOPPED)])
    assert verdict.headline.endswith("something is wrong, and GET and 1 more are in quarantine.")


def test_a_replacement_that_takes_long_is_no_wrong_configuration() -> None:
    first, old, third = (replace(node, link_failures=(LinkFailure(2, Cause.NODE_ID),)) for node in NODES)
    heir = replace(old, id=4, voter=False, state="joining")
    findings = judge([first, NodeView(2, old.address), third, heir]).findings
    assert [each.partition(".")[0] for each in findings] == [
        "Node 2 is being replaced by node 4",
        "Node 4 is joining the cluster",
    ]


@pytest.mark.parametrize(
    ("changes", "label"),
    [
        ({"long_commands": (LongCommand("write", "EVAL", 60_000),), "refusal": "LONG_WRITE"}, "long_write"),
        ({"lags_ms": ((4, 10_001),), "full_disks": (2,)}, "learner_lags"),
        ({"fsync_ms": 700.0}, "disk_slow"),
    ],
)
def test_a_slow_learner_has_a_finding_and_the_cluster_works(changes: dict[str, Any], label: str) -> None:
    verdict = judge([*NODES, replace(NODES[0], id=4, voter=False, **changes)])
    assert verdict.works
    assert [each.kind.label for each in verdict.found if each.about == "node 4"] == [label]


def test_slow_replies_of_most_nodes_do_not_blame_the_clock_of_the_near_one() -> None:
    far = [replace(node, clock_ms=1400, reply_ms=2800) for node in NODES]
    assert not judge([*far, replace(NODES[0], id=4, voter=False)]).findings


def test_the_clocks_of_learners_are_compared_with_those_of_the_voters() -> None:
    standby = [replace(NODES[0], id=each, voter=False, clock_ms=600_000) for each in (4, 5, 6)]
    blamed = [each.about for each in judge([*NODES, *standby]).found if each.kind.label == "clock_skew"]
    assert blamed == ["node 4", "node 5", "node 6"]


def test_a_node_without_a_leader_knows_best_how_old_its_data_is() -> None:
    """The others remember what it had before its disk was rolled back."""
    voter, learner = replace(NODES[0], lags_ms=((4, 2000),)), replace(NODES[0], id=4, lags_ms=((4, 19_000),))
    assert lag_ms([voter, learner], 4) == 2000
    assert lag_ms([voter, replace(learner, leader=0)], 4) == 19_000


def kinds_of(nodes: list[NodeView]) -> list[str]:
    return [each.kind.label for each in judge(nodes).found if each.kind.is_problem]


@pytest.mark.parametrize(
    "failure", [LinkFailure(3, Cause.DNS), LinkFailure(3, Cause.NO_ANSWER, unresolved=True)]
)
def test_the_name_of_an_absent_member_is_part_of_its_finding(failure: LinkFailure) -> None:
    nodes = [replace(NODES[0], link_failures=(failure,)), NODES[1], replace(NODES[2], state=SILENT)]
    assert kinds_of(nodes) == ["node_silent"]
    assert "Its name does not resolve" in judge(nodes).findings[0]
    nodes[1] = replace(NODES[1], host_problems=("dns",))
    assert kinds_of(nodes) == ["dns_failing", "node_silent"]


def test_members_without_an_address_are_to_be_started_and_not_given_up() -> None:
    alone = failing(replace(NODES[0], leader=0), Cause.DNS, 2, 3)
    first = judge([alone, *[NodeView(node.id, node.address) for node in NODES[1:]]]).findings[0]
    assert first.endswith("Start the missing nodes.")


def test_the_name_of_a_member_that_answers_is_a_failing_link() -> None:
    assert kinds_of([replace(NODES[0], link_failures=(LinkFailure(3, Cause.DNS),)), *NODES[1:]]) == [
        "link_failing"
    ]


@pytest.mark.parametrize("states", [[UP], ["loading"], [UP, "loading", STOPPED], ["loading"] * 3])
def test_a_quorum_that_runs_is_not_called_missing_or_cut_off(states: list[str]) -> None:
    first = judge(
        [replace(node, state=state, leader=0) for node, state in zip(NODES, states, strict=False)]
    ).found[0]
    assert first.kind.label == "no_leader"
    assert "network" not in first.text
