"""Reads pass on a network where a barrier takes longer than the election timeout."""

from respraft.config import ClientConfig, RaftConfig
from respraft.replica.bundle import Bundle
from respraft.replica.reads.read_barrier import ReadBarrier


def test_a_read_passes_although_each_answer_comes_after_its_request_was_repeated():
    barrier = ReadBarrier(
        client=ClientConfig(listen="127.0.0.1:1"), raft=RaftConfig(heartbeat_ms=10, election_timeout_ms=50)
    )
    bundle, answers, passed = Bundle(None, 0, [], [(0, [b"GET", b"k"])], 1), {}, []
    barrier.submit(bundle)
    for now_ms in range(0, 1000, 10):
        if now_ms in answers:
            barrier.confirmed(answers[now_ms], 1, now_ms)
        if number := barrier.ask(2, 1, 1, now_ms):
            answers[now_ms + 60] = number
        passed += barrier.due(1, now_ms)
    assert passed == [bundle]
