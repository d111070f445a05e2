"""A node watches its disk, and tells the others when it has little room."""

from pathlib import Path

import pytest

from respraft.config import StorageConfig
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import CommandGroup
from respraft.server.stats.disk import RENEW_S, DiskWatch

LEAST = 100 << 20


class Node:
    def __init__(self) -> None:
        self.free = 10 * LEAST
        self.write_ms = 1.0
        self.said: list[bytes] = []
        self.refusal: Refusal | None = None
        self.is_disk_full = False
        self.watch = DiskWatch(
            Path("/data"),
            StorageConfig(free_bytes_min=LEAST, free_bytes_warn=2 * LEAST),
            node_id=lambda: 7,
            is_disk_full=lambda _: self.is_disk_full,
            submit=self.submit,
            write_ms=lambda: self.write_ms,
            free_bytes=lambda _: self.free,
        )

    def submit(self, group: CommandGroup) -> Refusal | None:
        self.said += [b" ".join(command) for command in group.writes]
        self.is_disk_full = b"BEGIN" in self.said[-1]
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


def test_it_waits_for_the_answer() -> None:
    node = Node()
    node.free = 0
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


def test_a_report_that_was_refused_is_repeated_at_once() -> None:
    node = Node()
    node.free = 0
    node.watch.check(100)
    node.watch.answer(Answer(node, 1, (), Refusal.LONG_WRITE))
    assert node.check(105, 0) == [b"SHORTAGE BEGIN 7"]
    assert node.check(106, 0) == []
