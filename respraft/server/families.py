"""How long the commands of each family keep this node busy, from what INFO commandstats shows.

COMMAND DOCS calls a family the `group` of a command.
"""

from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import Final

from respraft.commands.definition import Definition
from respraft.commands.documentation import group
from respraft.commands.meter import BUCKETS, Usage
from respraft.histograms import Counts

_OTHER: Final = "other"
"""Commands that no client can send, such as the notes of nodes about their disks."""

_SHOWN: Final = range(1, 22, 2)
"""Buckets of `Usage` whose bounds Prometheus gets: 2 us, 8 us, 32 us, up to 2 s. More buckets would take more
time on the event loop, which writes the metrics."""

assert _SHOWN[-1] < BUCKETS


class Families:
    """Adds up the commands of each family."""

    def __init__(self, commands: Iterable[Definition]) -> None:
        """Take all commands of the server."""
        self._groups = {definition.full_name: group(definition) for definition in commands}
        self._names = sorted({*self._groups.values(), _OTHER})

    def totals(self, usage: Mapping[str, Usage]) -> dict[str, Usage]:
        """Return how the commands of each family were used.

        Families without commands are there, too. If the series of a family began with its first command,
        Prometheus would not count this command.

        Args:
            usage: Of each command.
        """
        totals = {name: Usage() for name in self._names}
        for name, each in usage.items():
            totals[self._groups.get(name.partition("|")[0], _OTHER)].add(each)
        return totals


def histogram(usage: Usage) -> Counts:
    """Return how many calls took how many seconds."""
    calls = list(accumulate(usage.histogram))
    bounds = [(repr((1 << place) / 1_000_000), float(calls[place])) for place in _SHOWN]
    return [*bounds, ("+Inf", float(usage.calls))], usage.took_us / 1_000_000
