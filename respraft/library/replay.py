"""The process that replays recorded calls for `determinism.py`. Standard input and output are MessagePack."""

import contextlib
import importlib
import importlib.util
import logging
import os
import sys
import time
from collections.abc import Callable, Iterator
from functools import reduce
from types import ModuleType
from typing import Any

import msgspec

from respraft.library.adapter import Fresh, UserMachine
from respraft.library.attributes import ClassWatch
from respraft.library.canonical import digest_of
from respraft.library.code import Logged, encode
from respraft.library.divergence import digests_of
from respraft.library.errors import SnapshotFailed
from respraft.library.machine import Machine
from respraft.library.methods import REFUSED
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.storage.state_memory import MemoryStateStore

_is_importing = False


class Recorded(msgspec.Struct):
    args: list[bytes]
    index: int
    time_ms: int
    is_write: bool


class Task(msgspec.Struct):
    module: str
    file: str
    name: str
    path: list[str]
    calls: list[Recorded]
    offset_s: float = 0.0
    restores: bool = False


class Seen(msgspec.Struct):
    """After `__init__`, or after a call."""

    state: dict[str, bytes]
    outcome: bytes = b""
    problem: str = ""


class _ScriptChecks(BaseException):
    """The file of the state machine calls `check_machine` when it is imported."""


def leave_script_if_replaying() -> None:
    if _is_importing:
        raise _ScriptChecks


def main() -> None:
    task = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Task)
    with os.fdopen(os.dup(1), "wb") as output:
        os.dup2(2, 1)  # For what the program prints.
        logging.disable()
        for name in ("time", "monotonic", "perf_counter"):
            _shift(name, task.offset_s)
            _shift(f"{name}_ns", int(task.offset_s * 1e9))
        kind: Any = reduce(getattr, task.name.split("."), _imported(task))
        seen = list(_replayed(kind, task))
        output.write(encode(seen + seen[-1:] * (len(task.calls) + 1 - len(seen))))


def _shift(name: str, offset: float) -> None:
    clock: Callable[[], float] = getattr(time, name)
    setattr(time, name, lambda: clock() + offset)


def _imported(task: Task) -> ModuleType:
    """Import by name if that finds the file. pytest has other ways, and a script has no name."""
    global _is_importing  # noqa: PLW0603
    name = "__checked__" if task.module == "__main__" else task.module
    try:
        spec = importlib.util.find_spec(name)
    except ImportError, ValueError:
        spec = None
    if spec is None or spec.origin != task.file:
        spec = importlib.util.spec_from_file_location(name, task.file)
    if name not in sys.modules:
        assert spec is not None and spec.loader is not None, "it is a Python file"
        sys.modules[name] = importlib.util.module_from_spec(spec)
        _is_importing = True
        with contextlib.suppress(_ScriptChecks):
            spec.loader.exec_module(sys.modules[name])
    return sys.modules[name]


def _replayed(kind: type[Machine], task: Task) -> Iterator[Seen]:
    """Yield what each call has done, up to the first problem."""
    store, user = MemoryStateStore(), kind()
    fresh = Fresh.of(user)
    fresh.store_as_first(store, kind.__code_version__)
    machine = _opened(store, user, fresh)
    names = {name: [each] for name, each in machine.dispatch.names.items()}
    version = kind.__code_version__
    machine.use_code(0, 0, encode(Logged(1, version, names, machine.dispatch.results, first_version=version)))
    before = digests_of(machine, is_strict=True)
    yield Seen(before)
    of_class = ClassWatch(kind)
    for place, call in enumerate(task.calls):
        try:
            outcome, is_refused = _run(machine, call)
            state = digests_of(machine, is_strict=True)
            changed = ", ".join(
                sorted(name for name in {*before, *state} if before.get(name) != state.get(name))
            )
            if changed and (is_refused or not call.is_write):
                why = "is refused" if call.is_write else "is a read"
                remedy = (
                    "Raise CommandError before any change" if call.is_write else "Only a write may do that"
                )
                yield Seen(state, problem=f"{why}, but changes {changed}. {remedy}")
                return
            if call.is_write and (changed := ", ".join(of_class.changed())):
                yield Seen(state, problem=f"changes {changed} in the class, which is no part of the state")
                return
            if task.restores and call.is_write:
                machine.commit({b"place": b"%d" % place})
                machine.flush()
                machine = _opened(store, kind(), fresh)
                state = digests_of(machine, is_strict=True)
        except SnapshotFailed as error:
            yield Seen({}, problem=f"leaves a state without a snapshot: {error.__cause__}")
            return
        except Exception as error:
            yield Seen({}, problem=f"would stop the node: {error!r}")
            return
        yield Seen(before := state, outcome)


def _opened(store: MemoryStateStore, user: Machine, fresh: Fresh) -> UserMachine:
    machine = UserMachine(store, user, fresh=fresh)
    machine.use_level(sys.maxsize)
    return machine


def _run(machine: UserMachine, call: Recorded) -> tuple[bytes, bool]:
    """Return the digest of a write's result, and whether it has failed. Results of reads may differ."""
    if not call.is_write:
        machine.expire(call.index, call.time_ms)
        machine.read([(0, call.args)], call.time_ms, call.time_ms)
        return b"", False
    reply: Any = machine.apply(CommittedBatch(call.index, call.time_ms, [call.args]))[0]
    is_typed = machine.dispatch.is_typed(call.args, is_write=True)
    if isinstance(reply, ReplyError) or (is_typed and reply[:1] == REFUSED):
        return REFUSED, True
    return b"%d" % machine.checksum([], 0) if is_typed else digest_of(reply, machine.kind), False
