"""What long reads and long writes have in common: their names, their errors and their statistics."""

import enum
import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Final

import msgspec

from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import WRAPPER_ARGUMENTS, Args
from respraft.engine.command_stats import Meter, Usage
from respraft.engine.executor import Executor
from respraft.engine.key_stats import Extent
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction, is_slow_to_decode
from respraft.engine.quarantine import digests_of, keys_in, kind_of
from respraft.logs import repeatable
from respraft.replica.bad_entries.ruling import KEYS_MAX, Blame
from respraft.replica.state_machine import Verdict
from respraft.resp.errors import ReplyError
from respraft.worker.interface import TaskState

WRITE: Final = "write"
READ: Final = "read"

OUTCOMES: Final = {
    Verdict.KEEP: "completed",
    Verdict.KILLED: "killed",
    Verdict.TIMED_OUT: "timed_out",
    Verdict.OUT_OF_MEMORY: "out_of_memory",
    Verdict.WORKER_DIED: "worker_died",
}
"""How INFO and the metrics name the ends of a long command."""

_COUNTED_AS: Final = {Verdict.STARVED: Verdict.TIMED_OUT, Verdict.ENDED_NODE: Verdict.WORKER_DIED}

SHOWN_CALLS_MAX: Final = 10_000
SHOWN_BYTES_MAX: Final = 1 << 20
"""MONITOR shows only the first calls of a long script, because the event loop formats them at once."""

WRAPPERS: Final = (b"RAFT.IF", b"RAFT.ONCE", b"RAFT.IMPORT")
"""The names of the commands with the flag WRAPS."""

DROPPED: Final = {
    Verdict.KILLED: "a client has ended it",
    Verdict.TIMED_OUT: "it has reached long-command-timeout",
    Verdict.OUT_OF_MEMORY: "it needs too much memory",
    Verdict.WORKER_DIED: "its worker process has died",
    Verdict.STARVED: "it has reached long-command-timeout",
    Verdict.ENDED_NODE: "a node was killed repeatedly while a worker ran it",
}

_log: Final = logging.getLogger("respraft.long")


class Code(enum.Enum):
    """The Lua code that a command runs. The value is the command whose subcommand KILL ends it."""

    SCRIPT = b"SCRIPT"
    FUNCTION = b"FUNCTION"


_CODE: Final = {
    **dict.fromkeys((b"EVAL", b"EVALSHA", b"EVAL_RO", b"EVALSHA_RO"), Code.SCRIPT),
    **dict.fromkeys((b"FCALL", b"FCALL_RO", b"FUNCTION"), Code.FUNCTION),
}


def name_of(command: Args) -> str:
    """Return the name of a long command, which tells nothing about its arguments."""
    return original(command)[0].decode("ascii", "replace").upper()


def code_in(command: Args) -> set[Code]:
    """Return what a command runs, also inside a transaction, RAFT.IF or RAFT.ONCE."""
    names = {args[0].upper() for args in innermost(command)}
    return {_CODE[name] for name in names if name in _CODE}


def innermost(command: Args) -> Iterator[Args]:
    """Yield the commands inside a transaction, RAFT.IF or RAFT.ONCE, or else the command itself."""
    commands = [command]
    if command[0] == TRANSACTION and len(command) > 1:
        with suppress(msgspec.DecodeError):  # A faulty node has sent it.
            commands = decode_transaction(command).commands
    for args in filter(None, map(original, filter(None, commands))):
        at = 0
        while args[at].upper() in WRAPPERS and at + WRAPPER_ARGUMENTS < len(args):
            at += WRAPPER_ARGUMENTS
        yield args[at:] if at else args


def blame_of_long(executor: Executor, command: Args) -> Blame:
    """Return kind and keys of a whole long command. A transaction may be too large to decode."""
    if command[0] == TRANSACTION:
        inside = () if is_slow_to_decode(command) else islice(innermost(command), KEYS_MAX)
        keys = (key for args in inside for key in keys_in(executor.resolver.for_keys(args), args))
        return Blame(kind="EXEC", keys=tuple(islice(keys, KEYS_MAX)) or digests_of(command[-1:]))
    args = next(innermost(command), command)
    definition = executor.resolver.for_keys(args)
    return Blame(kind=kind_of(definition, args), keys=keys_in(definition, args))


def busy_with(code: Code) -> ReplyError:
    """Return the error that says how to end a script or a function."""
    text = f"You can only call {code.value.decode()} KILL or SHUTDOWN NOSAVE."
    return ReplyError("BUSY", f"Redis is busy running a script. {text}")


def error_of(command: Args, verdict: Verdict, timeout_ms: int, in_quarantine: bool = False) -> ReplyError:
    """Return the reply to a long command that was dropped. RAFT.ONCE stores it: a new text needs a switch."""
    if verdict is Verdict.KILLED:
        if code_in(command):
            return ReplyError("ERR", "Script killed by user with SCRIPT KILL... Nothing was changed")
        return ReplyError("ERR", "the command was killed with RAFT.KILL. Nothing was changed")
    if verdict in (Verdict.TIMED_OUT, Verdict.STARVED):
        limit = "its quarantine allows" if in_quarantine else f"long-command-timeout ({timeout_ms} ms)"
        return ReplyError(
            "ERR", f"the command ran longer than {limit}. It was stopped, and nothing was changed"
        )
    if verdict is Verdict.OUT_OF_MEMORY:
        return ReplyError(
            "OOM",
            "the command needs too much memory (node.memory_bytes). It was stopped, and nothing was changed",
        )
    if verdict is Verdict.ENDED_NODE:
        return ReplyError(
            "ERR",
            "a node was killed repeatedly while a worker ran such a command, so it is refused for a while "
            "(quarantine-time). Nothing was changed. Lower node.memory_bytes to what the hosts can give",
        )
    return ReplyError("ERR", "the worker process of the command has died. Nothing was changed. Try again")


class Stopwatch:
    """Measures how long a worker runs, by looking at its state in each turn."""

    def __init__(self, clock_s: Callable[[], float]) -> None:
        self._clock_s = clock_s
        self._began_s = self._seen_s = clock_s()
        self._has_ended = False

    @property
    def took_us(self) -> float:
        return (self._seen_s - self._began_s) * 1_000_000

    def look(self, state: TaskState) -> TaskState:
        """Note the present state of the worker, and return it."""
        if not self._has_ended:
            self._seen_s = self._clock_s()
            if state is TaskState.PREPARING:
                self._began_s = self._seen_s
            self._has_ended = state not in (TaskState.PREPARING, TaskState.RUNNING)
        return state


@dataclass(frozen=True, slots=True)
class Counted:
    """What a worker has counted for one command."""

    usage: dict[str, Usage]
    """Without times."""
    internal_errors: int
    watch_fallbacks: int
    hits: int
    misses: int
    large: dict[tuple[int, bytes], Extent]
    shown: list[tuple[int, Args]]
    """Database and arguments of the first calls of its scripts."""


class WorkerMeter:
    """A node makes this for a job. In the worker, it counts what the node's meter would count."""

    def __init__(self, meter: Meter) -> None:
        self._shows = meter.show is not None
        self._large_max = meter.large.elements_max, meter.large.bytes_max
        self._shown: list[tuple[int, Args]] = []
        self._shown_bytes = 0

    def attach(self, executor: Executor, meter: Meter) -> None:
        """Prepare the worker's executor, which has this new meter."""
        self._shown, self._shown_bytes = [], 0  # The command may begin again.
        meter.large.elements_max, meter.large.bytes_max = self._large_max
        executor.scripting.show = self._show if self._shows else None

    def counted(self, meter: Meter, command: Args) -> Counted:
        """Return what that meter has counted. The command has ended."""
        meter.count([command], meter.clock_s())
        hits, misses = meter.lookups.hits, meter.lookups.misses
        return Counted(
            meter.usage(),
            meter.internal_errors,
            meter.watch_fallbacks,
            hits,
            misses,
            meter.large.take(),
            self._shown,
        )

    def _show(self, database: int, args: Args) -> None:
        if len(self._shown) < SHOWN_CALLS_MAX and self._shown_bytes <= SHOWN_BYTES_MAX:
            self._shown_bytes += sum(map(len, args))
            if self._shown_bytes <= SHOWN_BYTES_MAX:
                self._shown.append((database, args))


def count_completed(meter: Meter, kind: str, command: Args, took_us: float, counted: Counted) -> None:
    """Count a long READ or WRITE that has run to its end. The commands of a transaction share its time."""
    each_us = took_us / max(1, sum([usage.calls for usage in counted.usage.values()]))
    for name, usage in counted.usage.items():
        own = meter.of(name.encode("latin-1").upper())
        own.count(usage.calls, each_us)
        own.untimed += usage.untimed
        own.failed += usage.failed
    if counted.internal_errors:
        meter.internal_errors += counted.internal_errors
        _log.error(
            "internal error in the long %s %s. This is a defect of respraft: report it with the worker's "
            "traceback in this node's log",
            kind,
            name_of(command),
        )
    meter.watch_fallbacks += counted.watch_fallbacks
    meter.lookups.hits += counted.hits
    meter.lookups.misses += counted.misses
    for place, extent in counted.large.items():
        meter.large.note(place, extent)
    if meter.show is not None:
        for database, args in counted.shown:
            meter.show(database, args)
    _count_end(meter, kind, command, took_us, Verdict.KEEP)


def count_dropped(meter: Meter, kind: str, command: Args, took_us: float, verdict: Verdict) -> None:
    """Count a long READ or WRITE as one call that has failed."""
    args = original(command)
    definition = meter.lookup(args[0])
    usage = meter.of(b"|".join(args[: 2 if definition and definition.subcommands else 1]).upper())
    usage.count(1, took_us)
    usage.failed += 1
    _count_end(meter, kind, command, took_us, verdict)


def _count_end(meter: Meter, kind: str, command: Args, took_us: float, verdict: Verdict) -> None:
    meter.long_commands[kind, OUTCOMES[_COUNTED_AS.get(verdict, verdict)]] += 1
    if took_us >= meter.slow_us:
        meter.on_slow(original(command), round(took_us))
    name, took_s = name_of(command), took_us / 1_000_000
    about = repeatable(f"{kind} {name} {verdict.name}")
    if verdict is Verdict.KEEP:
        _log.info("the long %s %s has run for %.2f s in a worker", kind, name, took_s, extra=about)
    else:
        text = "the long %s %s was stopped after %.2f s, because %s. Nothing was changed"
        _log.warning(text, kind, name, took_s, DROPPED[verdict], extra=about)
