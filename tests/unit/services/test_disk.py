"""A node watches its disk, and tells the others when it has little room."""

from pathlib import Path

import pytest

from respraft.config import StorageConfig
from respraft.net.limited_log import GRACE_S
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.services.disk import GONE_S, RENEW_S, DiskWatch

LEAST = 100 << 20


class Node:
    def __init__(self) -> None:
        self.free = 10 * LEAST
        self.write_ms = 1.0
        self.now_s = 0.0
        self.said: list[bytes] = []
        self.refusal: Refusal | None = None
        self.reported: set[int] = set()
        self.has_expired = False
        self.gone: set[int] = set()
        self.is_learner = False
        self.watch = DiskWatch(
            Path("/data"),
            StorageConfig(free_bytes_min=LEAST, free_bytes_warn=2 * LEAST),
            node_id=lambda: 7,
            reported=lambda: sorted(self.reported),
            has_live_report=lambda: 7 in self.reported and not self.has_expired,
            is_gone=self.gone.__contains__,
            is_learner=lambda: self.is_learner,
            submit=self.submit,
            write_ms=lambda: self.write_ms,
            free_bytes=lambda _: self.free,
            clock=lambda: self.now_s,
        )

    def submit(self, bundle: Bundle) -> Refusal | None:
        self.said += [b" ".join(command) for command in bundle.writes]
        [(_, subcommand, node_id)] = bundle.writes
        (self.reported.discard if subcommand == b"END" else self.reported.add)(int(node_id))
        self.has_expired = False
        return self.refusal

    def check(self, now_s: float, free: int) -> list[bytes]:
        """Return what the node has said in one check, which is then answered."""
        self.said, self.free = [], free
        self.watch.check(now_s)
        self.watch.answer(Answer(self, 1, ()))
        return self.said


def test_a_node_with_little_room_repeats_it_until_there_is_enough() -> None:
    node = Node()
    assert node.check(100, 2 * LEAST) == []
    assert node.check(101, LEAST - 1) == [b"SHORTAGE BEGIN 7"]
    assert node.check(102, LEAST - 1) == []
    assert node.check(101 + RENEW_S, LEAST - 1) == [b"SHORTAGE BEGIN 7"]
    assert node.check(130, LEAST + 1) == [], "it needs some more, so that it does not change its mind at once"
    assert node.check(131, 2 * LEAST) == [b"SHORTAGE END 7"]
    assert node.check(132, 2 * LEAST) == []


def test_below_half_the_reserve_the_shortage_is_critical_at_once() -> None:
    node = Node()
    assert node.check(100, LEAST // 2) == [b"SHORTAGE BEGIN 7"]
    assert node.check(101, LEAST // 2 - 1) == [b"SHORTAGE CRITICAL 7"]
    assert node.check(102, LEAST // 2 + 1) == []
    assert node.check(101 + RENEW_S, LEAST // 2 + 1) == [b"SHORTAGE CRITICAL 7"]
    assert node.check(130, LEAST - 1) == [b"SHORTAGE BEGIN 7"]
    assert node.check(131, 0) == [b"SHORTAGE CRITICAL 7"]
    assert node.check(132, LEAST + 1) == [b"SHORTAGE BEGIN 7"]
    assert node.check(133, 0) == [b"SHORTAGE CRITICAL 7"]
    assert node.check(134, 2 * LEAST) == [b"SHORTAGE END 7"]
    assert node.check(135, LEAST + 1) == []


def test_the_leader_ends_the_report_of_a_node_that_stays_away() -> None:
    node = Node()
    node.reported.update((2, 3))
    node.gone.add(2)
    assert node.check(100, 2 * LEAST) == []
    node.gone.clear()
    assert node.check(101, 2 * LEAST) == []
    node.gone.add(2)
    assert node.check(110, 2 * LEAST) == []
    assert node.check(110 + GONE_S, 2 * LEAST) == [b"SHORTAGE END 2"]
    assert node.check(120, 2 * LEAST) == []


def test_a_node_repeats_a_report_that_the_leader_has_ended() -> None:
    node = Node()
    assert node.check(100, LEAST - 1) == [b"SHORTAGE BEGIN 7"]
    node.reported.clear()
    assert node.check(101, LEAST - 1) == [b"SHORTAGE BEGIN 7"]


def test_a_node_repeats_a_report_that_has_expired_early() -> None:
    node = Node()
    assert node.check(100, LEAST - 1) == [b"SHORTAGE BEGIN 7"]
    node.has_expired = True
    assert node.check(101, LEAST - 1) == [b"SHORTAGE BEGIN 7"]
    assert node.check(102, LEAST - 1) == []
    node.has_expired = True
    assert node.check(103, 2 * LEAST) == [b"SHORTAGE END 7"]


def test_it_waits_for_the_answer() -> None:
    node = Node()
    node.free = LEAST - 1
    node.watch.check(100)
    node.watch.check(100 + 10 * RENEW_S)
    assert node.said == [b"SHORTAGE BEGIN 7"]


def test_a_slow_disk_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    node = Node()
    for node.write_ms in (1, 80, 90, 40, 80, 20, 5):
        node.watch.check(100)
    assert caplog.messages == [
        "the disk of /data is slow: a write to the log takes 80 ms. Look for programs that use the disk",
        "the disk of /data is fast again: a write to the log takes 20 ms",
    ]


def test_a_disk_that_is_slow_at_the_start_is_warned_of_if_it_stays_so(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level("INFO")
    node = Node()
    node.write_ms = 80
    for node.now_s in (0, 1, GRACE_S, GRACE_S + 1):
        node.watch.check(100)
    assert [each.levelname for each in caplog.records] == ["INFO", "WARNING"]


def test_a_report_that_was_refused_is_repeated_at_once() -> None:
    node = Node()
    node.free = LEAST - 1
    node.watch.check(100)
    node.watch.answer(Answer(node, 1, (), Refusal.LONG_WRITE))
    assert node.check(105, LEAST - 1) == [b"SHORTAGE BEGIN 7"]
    assert node.check(106, LEAST - 1) == []


def test_a_report_begins_with_a_promotion_and_ends_with_a_demotion() -> None:
    node = Node()
    for now_s in (100, 110):
        node.is_learner = True
        assert node.check(now_s, 0) == ([] if now_s == 100 else [b"SHORTAGE END 7"])
        assert node.check(now_s + 1, 0) == []
        assert [each.kind.label for each in node.watch.findings()] == ["learner_disk_full"]
        node.is_learner = False
        assert node.check(now_s + 2, 0) == [b"SHORTAGE CRITICAL 7"]
        assert not list(node.watch.findings())
