"""The commands of a command group together, as Prometheus gets them."""

from respraft.engine.command_stats import Usage
from respraft.monitoring.collector import GroupTimes, histogram
from respraft.server.commands.table import COMMANDS


def usage(calls: int, us: int) -> Usage:
    used = Usage()
    used.calls = calls
    used.took_us = calls * us
    used.histogram[us.bit_length()] = calls
    return used


def test_a_command_group_has_the_calls_of_its_commands() -> None:
    families = GroupTimes(COMMANDS.commands)
    used = {"get": usage(5, 3), "set": usage(2, 10), "xgroup": usage(1, 9), "shortage": usage(1, 1)}
    totals = families.totals(used)
    calls = {name: each.calls for name, each in totals.items()}
    assert {name: number for name, number in calls.items() if number} == {
        "string": 7,
        "stream": 1,
        "other": 1,
    }
    assert calls["hash"] == 0, "a family that was not used is there as well"
    assert totals["string"].took_us == 35


def test_the_histogram_has_seconds_and_adds_up() -> None:
    used = usage(5, 3)
    used.add(usage(2, 100))
    used.add(usage(1, 60_000_000))
    bounds, total_s = histogram(used)
    calls = dict(bounds)
    assert [calls[bound] for bound in ("2e-06", "8e-06", "3.2e-05", "0.000128", "2.097152")] == [
        0,
        5,
        5,
        7,
        7,
    ]
    assert (calls["2.097152"], calls["+Inf"]) == (7, 8)
    assert total_s == 60.000215
