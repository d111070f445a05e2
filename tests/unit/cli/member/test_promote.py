"""`member promote` outlasts a stall of the learner."""

from types import SimpleNamespace

import pytest

from respraft.cli.member.actions import CATCH_UP_S, promote
from respraft.cli.output import Failed
from respraft.net.client import ServerError

BEHIND = ServerError("ERR node 4 has not caught up with the leader's log yet, or does not answer")


def test_it_waits_until_the_learner_keeps_up():
    replies, slept = [BEHIND, BEHIND, b"OK"], []
    promote(SimpleNamespace(ask=lambda _: replies.pop(0)), 4, slept.append)
    assert not replies and len(slept) == 2


@pytest.mark.parametrize(
    ("refusal", "waits_s"), [(BEHIND, CATCH_UP_S), (ServerError("ERR its disk is full"), 0)]
)
def test_it_gives_up_with_the_reason(refusal, waits_s):
    slept = []
    with pytest.raises(Failed, match=f"cannot promote node 4: {str(refusal)[4:]}"):
        promote(SimpleNamespace(ask=lambda _: refusal), 4, slept.append)
    assert sum(slept) == pytest.approx(waits_s, rel=0.02)
