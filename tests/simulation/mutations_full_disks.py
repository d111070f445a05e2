"""Deliberate errors in what a nearly full disk refuses. See `mutations.py`."""

from collections.abc import Sequence
from typing import Final

from respraft.engine import disk_full
from respraft.engine.context import Context
from respraft.engine.executor import Executor
from respraft.engine.scripts.scripting import Scripting
from respraft.engine.state_machine import KeyspaceMachine
from respraft.resp.errors import ReplyError
from tests.simulation.full_disks import FullDiskSimulation
from tests.simulation.mutations import Mutation, Replacement

_CALM: Final = {"nodes": 3, "clients": 5, "loss": 0.0, "wipes": 0.0}


def _a_transaction_goes_on() -> Sequence[Replacement]:
    no_room = disk_full.no_room

    def only_this_command(ctx: Context) -> ReplyError:
        error = no_room(ctx)
        return ReplyError(error.code, error.text, refuses_whole=not ctx.in_transaction)

    return [(disk_full, "no_room", only_this_command), (Executor, "_check_room", lambda *_: None)]


def _a_script_catches_the_refusal() -> Sequence[Replacement]:
    return [(Scripting, "_may_catch_no_room", lambda self: not self._ctx.in_transaction)]


def _scripts_ignore_a_critical_shortage() -> Sequence[Replacement]:
    def may_add_data(self: Scripting) -> bool:
        return self._is_dirty if self._flags is None else "allow-oom" in self._flags

    return [(Scripting, "_may_add_data", may_add_data)]


def _the_leader_takes_reports_of_learners() -> Sequence[Replacement]:
    return [(KeyspaceMachine, "from_learner", lambda _self, commands: commands)]


def _an_expired_report_counts_as_standing() -> Sequence[Replacement]:
    return [
        (KeyspaceMachine, "has_live_report", lambda self, node_id, _ms: self.is_disk_full(node_id)),
        (disk_full, "LASTS_MS", 50),  # The log's time seldom jumps.
    ]


FULL_DISK_MUTATIONS: Final = tuple(
    Mutation(breaks, 30, replacements, _CALM, shows=shows, kind=FullDiskSimulation)
    for breaks, replacements, shows in (
        ("a transaction goes on after a full disk has refused a command", _a_transaction_goes_on, "has torn"),
        (
            "a script that has deleted catches the refusal of a full disk",
            _a_script_catches_the_refusal,
            "has torn",
        ),
        (
            "scripts add data although a shortage is critical",
            _scripts_ignore_a_critical_shortage,
            "adds data",
        ),
        ("a learner's full disk refuses writes", _the_leader_takes_reports_of_learners, "of a learner"),
        ("a report stays expired", _an_expired_report_counts_as_standing, "leaves its report expired"),
    )
)
