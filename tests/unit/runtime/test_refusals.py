"""Programs tell refused changes of the members apart by the code of the error reply."""

import pytest

from respraft.raft.membership import ChangeInProgress, ChangeRefused, IdUsed, QuorumAtRisk
from respraft.raft.message import NOBODY
from respraft.replica.membership.conf_change import Unreachable
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.runtime.refusals import change_error


@pytest.mark.parametrize(
    ("refusal", "code"),
    [(ChangeInProgress, "INPROG"), (IdUsed, "IDUSED"), (Unreachable, "UNREACHABLE"), (QuorumAtRisk, "ERR")],
)
def test_a_refused_change_has_its_code(refusal: type[ChangeRefused], code: str) -> None:
    error = change_error(ChangeDone(NOBODY, refusal.__name__, "any text"))
    assert (error.code, error.text) == (code, "any text")
