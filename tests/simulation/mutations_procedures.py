"""Deliberate errors in the rules of `sharding/ownership.py`, and in the procedures. See `mutations.py`."""

from collections.abc import Callable, Sequence
from typing import Final

from respraft.services.groups import Groups
from respraft.sharding import addresses, directory, ownership, repair
from respraft.sharding.ownership import Ownership
from tests.simulation.mutations import Mutation, Replacement
from tests.simulation.mutations_sharded import _edit
from tests.simulation.procedures import CUT_S, ProcedureSimulation


class _LongCuts(ProcedureSimulation):
    cuts_s = (CUT_S,)


def _mutation(
    breaks: str,
    edit: Callable[[], Sequence[Replacement]],
    shows: str,
    kind: type[ProcedureSimulation] = ProcedureSimulation,
) -> Mutation:
    return Mutation(breaks, 300, edit, shows=shows, kind=kind)


def _never(owner: object, name: str) -> Callable[[], Sequence[Replacement]]:
    return lambda: [(owner, name, lambda *_: ())]


PROCEDURE_MUTATIONS: Final = (
    _mutation(
        "a group discards the proof of a newer owner",
        _never(ownership, "is_set_back"),
        "two owners",
    ),
    _mutation(
        "a restarted group serves without asking",
        _edit(Ownership.standing, "if self.is_confirmed", "if True"),
        "two owners|without an answer",
    ),
    _mutation(
        "a group gives up on silent ones",
        _edit(
            Ownership.decide, "self.awaited(present)", "(self.awaited(present) and now_s < self.asked_s + 6)"
        ),
        "two owners|without an answer",
        kind=_LongCuts,
    ),
    _mutation("an emptied group serves although others call it", _never(Ownership, "claim"), "two owners"),
    _mutation("a replaced group does not give way", _never(ownership, "is_displaced"), "two owners|goes on"),
    _mutation("a group does not learn of its removal", _never(ownership, "is_removed"), "goes on"),
    _mutation("a removed or replaced group is trusted", _never(Groups, "_check_sender"), "is trusted"),
    _mutation(
        "a group that stops keeps its blocked clients",
        _never(Groups, "_report_standing"),
        "keeps a client waiting",
        kind=_LongCuts,
    ),
    _mutation(
        "a repair forgets the keys of a range on its way",
        _edit(repair.repaired, "_unconfirmed(known)", "()"),
        "a write is lost",
    ),
    _mutation("a source serves while its TAKE is on the way", _never(directory, "may_take"), "two owners"),
    _mutation("a copy from before a repair goes on", _never(directory, "lacks_repair"), "No group serves"),
    _mutation("a repair tells no addresses", _never(addresses, "outdated"), "has old addresses"),
)
