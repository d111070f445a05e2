"""What the event loop of a node executes at this moment: which log entry, and which command.

The server keeps this record in a mapped file. So the watchdog can read it while the node hangs, and the next
start can read it after a crash. The shown index follows the record.
"""

import struct
from typing import Any, Final, NamedTuple

from respraft.watchdog.underway import Underway

_NAME_BYTES: Final = 32
_RECORD: Final = struct.Struct(f"<QQQB{_NAME_BYTES}s{_NAME_BYTES}s")
_write_name: Final = struct.Struct(f"{_NAME_BYTES}s").pack_into
_write_command: Final = struct.Struct(f"{_NAME_BYTES}s{_NAME_BYTES}x").pack_into
_PROGRESS_AT: Final = 3 * 8
_COMMAND_AT: Final = _PROGRESS_AT + 1
_CALLED_AT: Final = _COMMAND_AT + _NAME_BYTES

RECORD_BYTES: Final = _RECORD.size

SHOWN: Final = struct.Struct("<Q")

MAPPED_BYTES: Final = RECORD_BYTES + SHOWN.size

_IDLE: Final = struct.Struct(f"{RECORD_BYTES}x")
_write_record: Final = _RECORD.pack_into
_write_idle: Final = _IDLE.pack_into
_write_shown: Final = SHOWN.pack_into


class RunningStep(NamedTuple):
    """One log entry, or the reads of one turn."""

    number: int
    """Counts the steps of a process."""
    entry: int
    """The index of the log entry. 0: reads, which have none."""
    term: int
    command: str
    """Empty: no command is running."""
    called: str
    """The last command that a transaction or script has called."""
    progress: int = 0
    """Changes whenever a command begins, also inside a transaction or script."""

    def place(self) -> str:
        """Return where the node is, for a log line."""
        place = f"log entry {self.entry} of term {self.term}" if self.entry else "a read"
        command = f", in the command {self.command}" if self.command else ", outside of a command"
        return place + command + (f", which called {self.called} last" if self.called else "")

    def remedy(self) -> str:
        """Return what the operator does if this step ends the node."""
        then = ": it runs this entry in a worker, and the cluster drops the entry if no node can execute it"
        return f"Start the node again{then if self.entry else ''}"


def step_in(record: bytes) -> RunningStep | None:
    """Return the step that a record shows. None: the node is between steps."""
    if len(record) < RECORD_BYTES:
        return None
    number, entry, term, progress, command, called = _RECORD.unpack_from(record)
    return RunningStep(number, entry, term, _text(command), _text(called), progress) if number else None


def record_of(step: RunningStep) -> bytes:
    """Return the record that shows a step."""
    return _RECORD.pack(*step[:3], step.progress, step.command.encode(), step.called.encode())


def _text(name: bytes) -> str:
    return name.rstrip(b"\0").decode("ascii", "replace").replace("|", " ")


class Activity:
    """Writes the record. A command that follows an equal one writes one byte."""

    def __init__(self) -> None:
        """Begin with a record that only this process sees."""
        self.record: Any = bytearray(MAPPED_BYTES)
        """Any writable buffer of this size."""
        self.shown = 0
        """No process of this node has finished a later entry, so none has shown the result of one."""
        self.underway: Final = Underway()
        self._steps = 0
        self._progress = 0
        self._command = b""
        self._called = b""

    @property
    def step(self) -> RunningStep | None:
        """The present step."""
        return step_in(bytes(self.record))

    def begin(self, entry: int, term: int) -> None:
        """Begin a log entry, or reads (0, 0)."""
        self._steps += 1
        self._command = self._called = b""
        _write_record(self.record, 0, self._steps, entry, term, 0, b"", b"")

    def command(self, name: bytes) -> None:
        """Begin a command. `name` is that of its definition. Empty: the commands of the entry have run."""
        self._advance()
        if name is not self._command or self._called:
            self._command, self._called = name, b""
            _write_command(self.record, _COMMAND_AT, name)

    def call(self, name: bytes) -> None:
        """Begin a command inside a transaction or script."""
        self._advance()
        if name is not self._called:
            self._called = name
            _write_name(self.record, _CALLED_AT, name)

    def end(self) -> None:
        """End the step."""
        _write_idle(self.record, 0)

    def show(self, entry: int) -> None:
        """Note that the results up to a log entry may reach clients and peers from now on."""
        if entry > self.shown:
            self.shown = entry
            _write_shown(self.record, RECORD_BYTES, entry)

    def _advance(self) -> None:
        self._progress = (self._progress + 1) & 0xFF
        self.record[_PROGRESS_AT] = self._progress
