"""For whom the log is kept, at the sizes of a large cluster. An entry has 1 MB."""

import pytest

from respraft.config import ConfigError, RaftConfig
from respraft.node.retention_log import log_loss
from respraft.raft.message import KIND_NORMAL, Entry
from respraft.replica import retention
from respraft.replica.compaction import ENTRY_BYTES, Compaction
from respraft.replica.health import AWAY_MS
from respraft.replica.message import HealthReport
from respraft.replica.retention import Disk, Loss, Retention, room_for_log
from tests.unit.replica.cluster import Cluster

MB, GB = 10**6, 10**9
PAYLOAD = bytes(MB - ENTRY_BYTES)
PEER = 3


class Node:
    """It has compacted 100 entries, and its peer has them."""

    def __init__(self, state_gb, free_gb=1000, **settings):
        self.config = RaftConfig(**settings)
        self.state, self.space = int(state_gb * GB), free_gb * GB
        self.base, self.members = 100, [PEER]
        self.start(100)
        self.hear(100)

    def start(self, applied):
        self.log, self.retention = Compaction(self.config, applied), Retention(self.config, self.base)
        self.log.inherit(self.base, applied, (applied - self.base) * MB)

    def hear(self, index, snapshot=0, ready=True):
        self.retention.link_changed(PEER, is_up=True)
        self.retention.on_report(HealthReport(PEER, "", True, True, 0, ready, index, snapshot))

    def lose_link(self):
        self.retention.link_changed(PEER, is_up=False)
        return self

    def write(self, count, matched=None, archive=()):
        """Apply entries, compact, and return how many stay."""
        for _ in range(count):
            self.log.applied([Entry(self.log.index + 1, 1, 0, KIND_NORMAL, PAYLOAD)])
        size = (self.log.index - self.base) * MB
        self.retention.disk = Disk(self.state, size, room_for_log(size, self.space - size, 128 << 20))
        followers = {} if matched is None else {PEER: matched}
        self.base = self.retention.compactable_index(
            self.log, self.base, self.log.index, members=self.members, followers=followers, archive=archive
        )
        self.log.compacted(self.base)
        return self.log.index - self.base


@pytest.mark.parametrize(
    ("arguments", "kept", "reason"),
    [
        ({"state_gb": 5}, 4950, retention.CHEAPER),
        ({"state_gb": 100, "free_gb": 4}, 1900, retention.NO_ROOM),
        ({"state_gb": 100, "keep_bytes": 8 << 20}, 8, retention.ABOVE_MARGIN),
        ({"state_gb": 100, "keep_entries": 50}, 50, retention.ABOVE_MARGIN),
        ({"state_gb": 100, "keep_bytes_max": GB}, 1000, retention.ABOVE_MAX),
    ],
)
def test_the_log_stays_for_an_absent_member_up_to_a_limit_and_is_then_given_up_once(arguments, kept, reason):
    node = Node(**arguments).lose_link()
    assert node.write(kept) == kept
    assert node.write(100) == node.write(5) == 0
    assert node.retention.take_losses() == [Loss(PEER, reason, after_snapshot=False)]


def test_the_log_goes_as_the_member_catches_up_or_is_removed():
    node = Node(100).lose_link()
    assert node.write(3000) == 3000
    node.hear(2100)
    assert node.write(0) == 1000
    node.members = []
    assert node.write(0) == 0


def test_the_log_stays_for_a_follower_that_has_confirmed_more_than_its_last_report_says():
    node = Node(100)
    assert node.write(500, matched=200) == 400
    assert node.lose_link().write(100) == 500


def test_the_log_stays_for_a_member_that_returns_for_a_moment_with_an_older_commit_index():
    node = Node(100).lose_link()
    node.write(500)
    node.hear(98)
    assert node.lose_link().write(100) == 600


def test_a_restart_forgets_neither_the_absent_member_nor_the_size_of_the_log():
    node = Node(5).lose_link()
    node.write(4000)
    node.start(node.log.index)
    assert node.write(900) == 4900
    assert node.write(200) == 0


def test_a_node_that_has_installed_a_snapshot_does_not_trust_its_old_reports():
    node = Node(5).lose_link()
    node.base, node.log = 500, Compaction(node.config, 500)
    node.retention.log_replaced(500)
    assert node.write(100) == 100


@pytest.mark.parametrize("leads", [True, False])
def test_all_that_is_written_during_a_snapshot_stays_until_the_member_has_caught_up(leads):
    node = Node(0.5)
    node.hear(0, snapshot=0 if leads else 100)
    if leads:
        node.retention.transfer_begun(PEER, 100)
    assert node.write(5000) == 5000
    node.retention.transfer_ended(PEER)
    node.hear(600)
    assert node.write(200, matched=600 if leads else None) == 4700
    assert node.write(2000, matched=600 if leads else None) == 0
    assert node.retention.take_losses() == [Loss(PEER, retention.TOO_SLOW, after_snapshot=True)]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [({"free_gb": 2}, retention.NO_ROOM), ({"keep_bytes_max": GB}, retention.ABOVE_MAX)],
)
def test_a_transfer_learns_why_its_log_was_given_up(arguments, reason):
    node = Node(100, **arguments)
    node.retention.transfer_begun(PEER, 100)
    assert (node.write(900), node.retention.obstacle(PEER)) == (900, "")
    assert (node.write(200), node.retention.obstacle(PEER)) == (0, reason)


def test_a_follower_that_gets_a_snapshot_for_its_wrong_state_keeps_its_place_in_the_log():
    node = Node(100)
    assert node.write(10, matched=100) == 10
    node.retention.transfer_begun(PEER, 110)
    assert node.write(10, matched=105) == 15
    assert node.write(0, matched=120) == 10


@pytest.mark.parametrize(
    "matched", [0, None], ids=["it has confirmed nothing to a new leader", "it is silent"]
)
def test_such_a_follower_keeps_the_place_that_it_has_reported(matched):
    node = Node(100)
    node.retention.transfer_begun(PEER, 110)
    assert node.write(10, matched=matched) == 10


def test_a_receiver_that_hangs_with_open_links_gets_the_limit_of_an_absent_member():
    cluster = Cluster(3, level=3, raft=RaftConfig(keep_entries=0, compact_entries=1))
    leader, (hung, other) = cluster.leader(), cluster.followers()
    cluster.advance(3000)
    hung.replica.health.snapshot_index = index = leader.replica.applied_index
    cluster.advance(300)
    hung.up = False
    for silent_ms, is_kept in ((AWAY_MS // 2, True), (AWAY_MS, False)):
        cluster.advance(silent_ms)
        for _ in range(5):
            cluster.ask(leader.id, "INCR n")
        for node in (leader, other):
            assert (node.replica.status().raft.first_index <= index + 1) == is_kept
            assert len(node.replica.snapshots.retention.take_losses()) == (not is_kept)


def test_a_full_disk_still_sends_a_snapshot_if_little_is_written():
    node = Node(100, free_gb=0)
    node.retention.transfer_begun(PEER, 100)
    assert node.write(5) == 5


@pytest.mark.parametrize(("arguments", "kept"), [((2,), 3950), ((0.01,), 1000), ((100, 4), 1900)])
def test_the_archive_has_the_limit_of_a_connected_follower(arguments, kept):
    archiving, leading = Node(*arguments), Node(*arguments)
    archiving.members = []
    assert archiving.write(kept, archive=[100]) == leading.write(kept, matched=100) == kept
    assert archiving.write(100, archive=[100]) == leading.write(100, matched=100) == 0


def test_one_warning_for_each_outage_says_why_the_log_is_not_kept_for_the_archive(caplog):
    node = Node(100, keep_bytes_max=10 * MB)
    node.members = []
    for archived in (0, 0, 0, 1, 0):
        node.write(20, archive=[node.base + archived])
        for loss in node.retention.take_losses():
            log_loss(loss)
    assert [each.partition("the archive lacks, because ")[2] for each in caplog.messages] == [
        retention.ABOVE_MAX
    ] * 2


def test_a_limit_of_zero_is_refused_with_the_automatic_value():
    with pytest.raises(ConfigError, match="at least 1024, or -1"):
        RaftConfig(keep_bytes_max=0)
