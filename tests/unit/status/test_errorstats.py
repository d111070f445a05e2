"""INFO errorstats: how often clients got which error."""

from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2, Reply, encode_all
from respraft.status.errorstats import CODES_MAX, ErrorCounts


def counted(*replies: Reply) -> ErrorCounts:
    counts = ErrorCounts()
    counts.count(replies, encode_all(replies, RESP2))
    return counts


def test_errors_are_counted_by_their_code() -> None:
    failed = ReplyError("ERR", "syntax error")
    counts = counted(1, failed, b"-ERR is no error here", [1, ReplyError("WRONGTYPE", "x"), failed])
    assert counts.by_code() == {"ERR": 2, "WRONGTYPE": 1}
    assert counts.total == 3


def test_codes_that_scripts_make_up_do_not_fill_the_memory() -> None:
    counts = counted(*(ReplyError(f"CODE{number}", "") for number in range(2 * CODES_MAX)))
    assert len(counts.by_code()) == CODES_MAX
    assert counts.total == 2 * CODES_MAX
    counts = counted(ReplyError("X" * 100_000, ""))
    assert (counts.by_code(), counts.total) == ({}, 1)


def test_reset_begins_again() -> None:
    counts = counted(ReplyError("ERR", "x"))
    counts.reset()
    assert (counts.by_code(), counts.total) == ({}, 0)
