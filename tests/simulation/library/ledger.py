"""What the user's program computes without respraft, if it gets the calls in the order of the log."""

import copy
from collections import Counter
from typing import Any, Final, NamedTuple

from respraft import CommandError, Context
from respraft.library.adapter import PLACE_BITS
from respraft.library.dispatch import NOT_UPGRADED, NOT_YET
from respraft.library.methods import CALL
from respraft.raft.message import Index
from respraft.resp.errors import ReplyError
from tests.simulation.client import Command, Outcome, SentBundle
from tests.simulation.library.programs import (
    NAMES,
    Extended,
    First,
    Payment,
    Second,
    methods_of,
    running,
    view_of,
)

UNLOGGED: Final = "not upgraded"
UNDONE: Final = "undone"


class Call(NamedTuple):
    method: str
    arguments: dict[str, Any]
    is_old: bool
    """Every release has it in this form."""


class Write(NamedTuple):
    place: tuple[Index, int]
    step: int
    """The number of states before it."""
    result: Any


def result_of(method: str, reply: Any) -> Any:
    """Return what a caller makes of a reply, which may be as a Redis client has parsed it."""
    if isinstance(reply, Exception):
        text = f"{reply.code} {reply.text}" if isinstance(reply, ReplyError) else str(reply)
        if text.startswith((NOT_UPGRADED, NOT_YET)):
            return UNLOGGED
        return UNDONE if text.startswith("ERR ValueError") else text
    try:
        return _comparable(methods_of(Second).by_name[method].outcome(reply))
    except CommandError as error:
        return _comparable(error)


def _comparable(result: Any) -> Any:
    """Return a copy that prints alike in each process."""
    if isinstance(result, CommandError):
        return type(result).__name__, result.text
    if isinstance(result, tuple):
        return tuple(map(_comparable, result))
    return sorted(result) if isinstance(result, set) else result


class Ledger:
    """Each write runs once, nodes agree with the program, and replies are linearizable in the log's order.

    The nodes decide only whether a write is refused as not upgraded, and where the version rises. All must
    decide as the first one has.
    """

    def __init__(self, counts: Counter[str]) -> None:
        self.calls: dict[Command, Call] = {}
        self.version = 0
        """0: the founders have not agreed on their code."""
        self._counts = counts
        self._machine: Second
        self._writes: dict[Command, Write] = {}
        self._refused: set[Command] = set()
        self._states: dict[Index, tuple[int, Any]] = {}  # Version and view.
        self._reads: list[dict[tuple[str, str], Any]] = []  # The results of all reads, after each step.
        self._openings = [_reads_of(program()) for program in (Extended, Second)]
        self.told = 0
        """The newest step that a caller has seen."""

    def command(self, program: type[First], method: str, **arguments: Any) -> Command:
        """Return a call as a release encodes it."""
        command = tuple(methods_of(program).by_name[method].pack((), arguments))
        is_old = hasattr(First, method) and not arguments.keys() & {"payment", "times"}
        if payment := arguments.get("payment"):
            arguments["payment"] = Payment(**vars(payment))
        self.calls[command] = Call(method, arguments, is_old)
        return command

    # -- Nodes ---------------------------------------------------------------------------------------

    def wrote(self, place: tuple[Index, int], time_ms: int, command: Command, reply: Any) -> str:
        """A node has applied a write. Return how its result is wrong, or ""."""
        call = self.calls[command]
        result = result_of(call.method, reply)
        if command not in self._writes:
            assert command not in self._refused, f"{call} was refused, but is applied later"
            is_logged = self.version and (call.is_old or result != UNLOGGED)
            right = self._execute(call, place, time_ms) if is_logged else UNLOGGED
            self._writes[command] = Write(place, len(self._reads) - 1, right)
            if right in (UNLOGGED, UNDONE):
                self._counts["undos" if right == UNDONE else "calls not upgraded"] += 1
            elif not call.is_old:
                self._counts["calls of new code"] += 1
        known = self._writes[command]
        assert known.place == place, f"{call} is applied twice: at {known.place} and at {place}"
        return "" if result == known.result else f"{call} returns {result!r} instead of {known.result!r}"

    def applied(self, index: Index, first_version: int, version: int) -> None:
        """A node whose founders have agreed on their code has applied an entry."""
        if index in self._states:
            return
        if not self.version:
            with running(Second):
                self._machine = Second()
                self._machine.accounts = (Second if first_version == 2 else Extended)().accounts
            self.version = first_version
            self._step()
        assert version >= self.version, f"the version goes back at entry {index}"
        if version > self.version:
            self._machine.use_cents(Context(index, 0))
            self.version = version
            self._counts["upgrades"] += 1
            self._step()
        self._states[index] = version, view_of(self._machine)

    def difference(self, index: Index, version: int, machine: First) -> str:
        """Return how a node's state after an entry is wrong, or ""."""
        own, right = (version, view_of(machine)), self._states.get(index)
        return "" if own == right else f"its state after entry {index} is {own} instead of {right}"

    def _execute(self, call: Call, place: tuple[Index, int], time_ms: int) -> Any:
        context = Context(place[0], time_ms, place[0] << PLACE_BITS | place[1], self.version)
        with running(Second):
            machine = copy.deepcopy(self._machine) if call.method == "fail" else self._machine
            try:
                result = getattr(machine, call.method)(context, **call.arguments)
            except CommandError as error:
                self._counts["refusals"] += 1
                result = error
            except ValueError:
                result = UNDONE
        self._step()
        return _comparable(result)

    def _step(self) -> None:
        self._reads.append(_reads_of(self._machine))

    # -- Callers -------------------------------------------------------------------------------------

    def ended(self, bundle: SentBundle, told: int, *, is_excused: bool) -> None:
        """Calls that began at the step `told` have ended. `is_excused`: their results may be wrong."""
        step = 0 if bundle.stale else told
        for place, (command, operation) in enumerate(zip(bundle.commands, bundle.operations, strict=True)):
            call, write = self.calls[command], self._writes.get(command)
            if command[0] == CALL and (bundle.outcome is Outcome.REFUSED or place in bundle.unexecuted):
                assert write is None, f"{call} was refused, but applied"
                self._refused.add(command)
            if bundle.outcome is not Outcome.ANSWERED:
                continue
            result = result_of(call.method, operation.reply)
            if command[0] == CALL:
                assert write is not None, f"{call} was acknowledged, but not applied"
                assert is_excused or result == write.result, f"{call} got {result!r}, not {write.result!r}"
                if write.result != UNLOGGED:
                    assert write.step > step, f"{call} is ordered before a call that had ended earlier"
                    step = write.step
            elif not is_excused and (call.is_old or result != UNLOGGED):
                step = self._step_of(call, result, step)
        if not bundle.stale:
            self.told = max(self.told, step)

    def _step_of(self, call: Call, result: Any, first: int) -> int:
        """Return the earliest step from `first` on at which a read has this result."""
        key = call.method, call.arguments["name"]
        if not first and any(reads[key] == result for reads in self._openings):
            return 0  # Until the founders have agreed, each one reads what its own `__init__` has made.
        found = next((at for at in range(first, len(self._reads)) if self._reads[at][key] == result), None)
        assert found is not None, f"{call} got {result!r}, which is not linearizable"
        return found


def _reads_of(machine: Second) -> dict[tuple[str, str], Any]:
    return {
        (method, name): _comparable(getattr(machine, method)(Context(0, 0), name))
        for method in ("get", "noted")
        for name in NAMES
    }
