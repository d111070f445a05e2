"""The stages in which a connection ends: each stage with each event, and what follows from them."""

from itertools import product

import pytest

from respraft.server.connections.ending import TRANSITIONS, Ending, Event, Stage

FACTS = ("is_closing", "expects_input", "is_leaving", "has_given_up", "lingers")

WAYS = {
    Stage.OPEN: ("", "expects_input"),
    Stage.LEAVING: ("ASK_TO_LEAVE", "expects_input is_leaving"),
    Stage.GIVEN_UP: ("GIVE_UP", "expects_input has_given_up"),
    Stage.FINISHING: ("FINISH", ""),
    Stage.FINISHING_LEAVING: ("ASK_TO_LEAVE FINISH", "is_leaving"),
    Stage.FINISHING_GIVEN_UP: ("GIVE_UP FINISH", "has_given_up"),
    Stage.SENT_AWAY: ("SEND_AWAY", "lingers"),
    Stage.SENT_AWAY_LEAVING: ("ASK_TO_LEAVE SEND_AWAY", "is_leaving lingers"),
    Stage.CLOSING: ("CLOSE", "is_closing expects_input"),
    Stage.LINGERING: ("ASK_TO_LEAVE LEAVE", "is_closing expects_input lingers"),
    Stage.FINISHED: ("FINISH CLOSE", "is_closing"),
    Stage.FINISHED_LINGERING: ("SEND_AWAY CLOSE", "is_closing lingers"),
}
"""For each stage, events that lead to it, and what is true there."""

EFFECTS = {
    Event.FINISH: {"expects_input": False},
    Event.SEND_AWAY: {"expects_input": False, "lingers": True},
    Event.CLOSE: {"is_closing": True},
    Event.ASK_TO_LEAVE: {"is_leaving": True},
    Event.LEAVE: {"is_closing": True, "lingers": True},
    Event.GIVE_UP: {"has_given_up": True},
    Event.SEND_MORE: {"has_given_up": False},
}


def at(stage: Stage) -> Ending:
    ending = Ending()
    for name in WAYS[stage][0].split():
        ending.take(Event[name])
    return ending


def facts_of(ending: Ending) -> dict[str, bool]:
    return {name: getattr(ending, name) for name in FACTS}


@pytest.mark.parametrize("stage", Stage)
def test_each_stage_is_reached_and_has_its_facts(stage: Stage) -> None:
    ending = at(stage)
    assert ending.stage is stage
    assert {name for name, is_true in facts_of(ending).items() if is_true} == set(WAYS[stage][1].split())
    assert ending.runs_commands != ending.is_closing
    assert ending.is_for_good == (stage not in (Stage.OPEN, Stage.LEAVING))


def test_an_event_changes_only_the_facts_that_it_is_about() -> None:
    for stage, event in product(Stage, Event):
        ending = at(stage)
        expected = facts_of(ending)
        if not (event is Event.LEAVE and ending.is_closing):  # It is too late to leave.
            expected |= EFFECTS[event]
        if expected["is_closing"]:  # No command follows for which these would matter.
            expected |= {"is_leaving": False, "has_given_up": False}
        elif expected["has_given_up"]:  # It is the link of a proxy.
            expected |= {"is_leaving": False, "lingers": False}
        ending.take(event)
        assert facts_of(ending) == expected, (stage, event)


def test_the_table_lists_each_stage_and_only_real_changes() -> None:
    assert list(TRANSITIONS) == list(Stage)
    assert not [stage for stage, row in TRANSITIONS.items() if stage in row.values()]


def test_an_interruption_stops_the_commands_and_loses_no_event() -> None:
    for stage, event in product(Stage, Event):
        interrupted, plain = at(stage), at(stage)
        interrupted.interrupt()
        assert not interrupted.runs_commands
        for each in (interrupted, plain):
            each.take(event)
        assert interrupted.is_interrupted and not interrupted.runs_commands
        interrupted.go_on()
        assert not interrupted.is_interrupted
        assert (interrupted.stage, interrupted.runs_commands) == (plain.stage, plain.runs_commands)
