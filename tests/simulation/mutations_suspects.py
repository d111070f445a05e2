"""Deliberate errors in the protocol of suspect entries. See `mutations.py`."""

from respraft.replica.bad_entries.judge import Judge
from respraft.replica.bad_entries.suspects import Suspects
from tests.simulation.bad_entries import BadEntrySimulation
from tests.simulation.mutations import Mutation

SHORT_OUTAGES = {"down_ms": 20, "worker_us": 5000, "loss": 0.0}

REPLAYS = {"nodes": 1, "changes": 0.0, "crashes": 4.0, "flushes": 0.0, "looks": 0.0, "gathered": 300}


def _majority_drops():
    def is_unanimous(self, promises):
        return self._core.quorum.has_quorum([node for node in promises if not promises[node].may_have_shown])

    return [(Judge, "_is_unanimous", is_unanimous)]


def _shown_is(wrong):
    def resume(self, store, step, shown, *, has_hung, right=Suspects.resume):
        right(self, store, step, wrong(shown), has_hung=has_hung)

    return lambda: [(Suspects, "resume", resume)]


def _mutation(breaks, replacements, overrides):
    shows = "has executed the dropped"
    return Mutation(
        breaks, 300, replacements, SHORT_OUTAGES | overrides, shows=shows, kind=BadEntrySimulation
    )


SUSPECT_MUTATIONS = (
    _mutation("a majority may drop", _majority_drops, {"nodes": 3, "partitions": 2.0}),
    _mutation("the shown index ends with its process", _shown_is(lambda _: 0), REPLAYS | {"kills": 1.0}),
    _mutation("a new boot has shown nothing", _shown_is(lambda shown: shown or 0), REPLAYS | {"kills": 0.0}),
)
