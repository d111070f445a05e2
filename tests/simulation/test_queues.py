"""The check of blocked clients accepts what Redis may answer, and nothing else."""

from typing import Any

import pytest

from tests.simulation.queues import NOGROUP, WRONGTYPE, Call, Queues, run

BOTH = (b"BLPOP", b"high", b"low", b"0")


def _log(queues: Queues, index: int, *lines: str) -> Any:
    """Execute the commands of an entry, and return the last reply."""
    for line in lines:
        command = tuple(line.encode().split())
        reply = run(queues.states[-1], command)[1]
        queues.executed(index, command, reply)
    return reply


def test_a_client_must_not_skip_its_first_key() -> None:
    queues = Queues()
    call = Call(BOTH, queues.newest)
    _log(queues, 1, "RPUSH low b")
    _log(queues, 2, "RPUSH high a")
    with pytest.raises(AssertionError, match="none of these states"):
        queues.answered(call, _log(queues, 3, "BLPOP low 0"), queues.newest)


def test_only_a_blocked_client_gets_the_key_that_one_entry_has_filled_first() -> None:
    for start, fits in ((0, True), (2, False)):
        queues = Queues()
        _log(queues, 1, "RPUSH low b", "RPUSH high a")
        reply = _log(queues, 2, "BLPOP low 0")
        if fits:
            queues.answered(Call(BOTH, start), reply, queues.newest)
        else:
            with pytest.raises(AssertionError, match="none of these states"):
                queues.answered(Call(BOTH, start), reply, queues.newest)


def test_an_element_goes_to_one_client() -> None:
    queues = Queues()
    reply = _log(queues, 1, "RPUSH high a", "BLPOP high low 0")
    queues.answered(Call(BOTH, 0), reply, queues.newest)
    with pytest.raises(AssertionError, match="another client has got"):
        queues.answered(Call(BOTH, 0), reply, queues.newest)


def test_a_client_without_a_reply_explains_one_lost_element() -> None:
    queues = Queues()
    queues.unknown(Call(BOTH, 0))
    _log(queues, 1, "RPUSH high a b", "BLPOP high low 0")
    queues.finish()
    _log(queues, 2, "BLPOP high low 0")
    with pytest.raises(AssertionError, match="no client has received"):
        queues.finish()


@pytest.mark.parametrize("reply", [None, WRONGTYPE, NOGROUP])
def test_a_reply_of_an_older_state_is_refused(reply: object) -> None:
    queues = Queues()
    _log(queues, 1, "SET high 1", "DEL high", "RPUSH high a")
    with pytest.raises(AssertionError, match="none of these states"):
        queues.answered(Call(BOTH, queues.newest, late=queues.newest), reply, queues.newest)
