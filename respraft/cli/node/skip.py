"""`respraft skip`: drop the commands of a log entry that crashes or hangs every node.

The command replaces the entry in the log of a stopped node by an empty batch. Index, term, time, session and
sequence stay. So the session goes on, and the next start applies the entry without effect.

Raft cannot see the difference between the two forms of the entry, so every member that has the entry needs
the same change. A member that lacks the entry gets the empty one from the leader, whereas a list of
entries to skip would have to reach every future member.

In a sharded cluster, no entry is skipped that may change the outcome of a move (`logged_moves.py`).
"""

from contextlib import closing
from dataclasses import dataclass
from typing import Final

from respraft.cli.node.entry_time import written_at
from respraft.cli.node.logged_moves import logged_moves
from respraft.config import Config, ConfigError
from respraft.presence import is_dir
from respraft.raft.message import KIND_CONFIGURATION, Entry
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.replica.payload import (
    UnknownPayload,
    has_commands,
    parse_commands,
    read_header,
)
from respraft.replica.state_machine import META_PREFIX
from respraft.services.integrity.skipping import emptied, lines_of, moves_prevent, save_lines
from respraft.storage.files import File
from respraft.storage.log import RocksLog, open_log
from respraft.storage.state_files import read_stopped

LINE_CHARACTERS_MAX: Final = 200
"""The length of a command on the terminal. The file has the whole command."""


class SkipRefused(ConfigError):
    """The entry cannot be skipped on this node. Nothing was changed. The message says why."""


@dataclass(frozen=True, slots=True)
class Poison:
    """An entry that is to be skipped."""

    entry: Entry
    lines: list[str]
    """Its commands, as redis-cli reads them."""
    written_at: str

    def report(self) -> str:
        """Return what an operator must know to decide."""
        entry = self.entry
        shown = [
            line if len(line) <= LINE_CHARACTERS_MAX else f"{line[:LINE_CHARACTERS_MAX]} ..."
            for line in self.lines
        ]
        return (
            f"Entry {entry.index} of term {entry.term}, from {self.written_at}, has these commands:\n\n"
            + "".join([f"    {line}\n" for line in shown])
            + "\nAll of them will be DROPPED. They may have been acknowledged, if some node has applied them."
        )


def look(config: Config, index: int, term: int) -> Poison:
    """Return an entry in the log of a stopped node. It has no commands if it was skipped already.

    Raises:
        SkipRefused: The log has no such entry, the node has applied it, or a move may depend on it.
        StartRefused, StorageFailed: The data directory cannot be used.
    """
    with closing(_open(config)) as log:
        return _look(config, log, index, term)


def skip(config: Config, index: int, term: int) -> str:
    """Save the commands of an entry in a file, and drop them from the log. Return a message for the operator.

    Raises:
        SkipRefused, StartRefused, StorageFailed: See `look`.
        OSError: The file cannot be written. The log is unchanged.
    """
    with closing(_open(config)) as log:
        poison = _look(config, log, index, term)
        path = save_lines(config.node.data_dir, index, poison.lines)
        log.replace_payload(index, emptied(poison.entry.payload))
    return (
        f"This node skips entry {index}. The commands are saved in {path}, in the form that redis-cli "
        "reads.\nNext: run the same command on every other member, and start the nodes only after that. A "
        "member on which you cannot run it now must not start with its data: run `respraft repair --rejoin "
        "--even-if-whole` there first."
    )


def _open(config: Config) -> RocksLog:
    if not is_dir(config.node.data_dir / File.LOG):
        raise SkipRefused(
            f"{config.node.data_dir} has no Raft log. Check node.data_dir, and the working directory if the "
            "path is relative. Nothing was changed"
        )
    return open_log(config.node.data_dir, config.node.id, config.cluster.id)


def _look(config: Config, log: RocksLog, index: int, term: int) -> Poison:
    stored = read_stopped(config.node.data_dir, log.state_number(), META_PREFIX + META_APPLIED)
    if index <= max(decode_applied(stored)[0], log.first_index() - 1):
        raise SkipRefused(
            f"this node has applied entry {index}, so it cannot skip it. Check the index in the last line of "
            "the node's log. If other members skip this entry, run `respraft repair --rejoin "
            "--even-if-whole` here. Nothing was changed"
        )
    if index > log.last_index() or log.term(index) != term:
        found = (
            f"it ends at entry {log.last_index()}"
            if index > log.last_index()
            else f"its entry {index} has term {log.term(index)}"
        )
        raise SkipRefused(
            f"the log of this node has no entry {index} of term {term}: {found}. Check both numbers. If they "
            "are right, this node needs nothing: it gets the empty entry from the leader. Nothing was changed"
        )
    [entry] = log.entries(index, index + 1, 0)
    try:
        if entry.kind == KIND_CONFIGURATION or not has_commands(read_header(entry.payload)[0]):
            raise UnknownPayload("it has no commands of clients")
        parse_commands(entry.payload)
    except UnknownPayload as error:
        reason = error if entry.payload else "it is empty"
        raise SkipRefused(f"entry {index} cannot be skipped: {reason}. Nothing was changed") from error
    lines = lines_of(entry)
    if lines and (moved := logged_moves(config, log).last_index) >= index:
        raise SkipRefused(f"{moves_prevent(index, moved)}. Nothing was changed")
    return Poison(entry, lines, written_at(config, log, index, entry.time_ms))
