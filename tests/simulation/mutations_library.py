"""Deliberate errors in the library's rolling upgrades, and in how it notices nodes that differ.

See `mutations.py`.
"""

from collections.abc import Callable, Sequence
from typing import Final

from respraft.library import code, dispatch
from respraft.library.adapter import UserMachine
from respraft.library.agreement import Agreement
from respraft.library.dispatch import NOT_UPGRADED, Dispatch
from respraft.library.divergence import StateCheck
from respraft.resp.errors import ReplyError
from respraft.services.integrity.fingerprint_check import FingerprintCheck
from tests.simulation.library.run import LibrarySimulation
from tests.simulation.mutations import Mutation, Replacement
from tests.simulation.mutations_sharded import _edit

_CALM: Final = {"nodes": 3, "clients": 5, "think_ms": 60, "loss": 0.0, "wipes": 0.0}


def _mutation(breaks: str, shows: str, replacements: Callable[[], Sequence[Replacement]]) -> Mutation:
    return Mutation(breaks, 150, replacements, _CALM, shows=shows, kind=LibrarySimulation)


LIBRARY_MUTATIONS: Final = (
    # Rolling upgrades.
    _mutation(
        "the version rises before all members have it",
        "has never gone back",
        _edit(code.next_code, "min(code.version for", "max(code.version for"),
    ),
    _mutation(
        "new code executes a call that is not logged",
        "diverges",
        _edit(
            Dispatch._typed,
            "in called if is_write else others:",
            "in others if self._logged.number else called:",
        ),
    ),
    _mutation(
        "old code refuses a call that the others execute",
        "diverges",
        lambda: [(dispatch, "_cannot_execute", lambda name: ReplyError(NOT_UPGRADED, name))],
    ),
    _mutation(
        "an undo forgets the upgrade",
        "diverges|stops without a mistake",
        _edit(UserMachine._upgrade, "self._journal.append(", "list("),
    ),
    _mutation(
        "an upgrade that raises is not undone",
        "diverges",
        _edit(UserMachine._upgrade, "self._undo()", "pass"),
    ),
    _mutation(
        "a corrected upgrade runs while a restarted member has the faulty one",
        "diverges|does not upgrade",
        _edit(code.next_code, "are_alike and ", ""),
    ),
    _mutation(
        "a failed upgrade is not stored",
        "failed upgrade again",
        _edit(Agreement._look_at_known, "replica.snapshots.want_flush(compact_all=False)", "pass"),
    ),
    # Nodes that differ.
    _mutation(
        "the fingerprint lacks the results of typed methods",
        "is not noticed",
        _edit(Dispatch._caller, "if compared is None:", "if True:"),
    ),
    _mutation(
        "the fingerprint has results whose types differ between members",
        "false alarm",
        _edit(Dispatch._caller, "return reply, RETURNED", "return reply, reply"),
    ),
    _mutation(
        "the state hash lacks an attribute",
        "is not noticed|is not healed",
        _edit(StateCheck._rows, "self._machine.foreign_names()", "frozenset(['additions'])"),
    ),
    _mutation(
        "nodes with different code compare their state hashes",
        "false alarm",
        _edit(StateCheck._version_of_rows, "{zlib.crc32(repr(code).encode())}", ""),
    ),
    _mutation(
        "a node gives up its state without a majority against it",
        "false alarm|in a tie|is not noticed",
        _edit(FingerprintCheck._judge, "if node_id in wrong:", "if len(set(values.values())) > 1:"),
    ),
)
