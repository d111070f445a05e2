"""RAFT.SKIP drops a log entry that crashes or hangs nodes, even if a client may have seen its result.

`respraft skip` does that on stopped nodes, with the same file of commands and the same care for moves.
"""

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from respraft.backup.logged_commands import as_sent, commands_of
from respraft.engine.acl.users import original
from respraft.node.node import ConsensusNode
from respraft.presence import matching
from respraft.raft.message import Entry, Index, Term
from respraft.replica.answer import Answer
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.payload import (
    EMPTY,
    KIND_LONG,
    PACKED_BYTES_MAX,
    Body,
    marked_as_skipped,
    read_header,
)
from respraft.resp.errors import ReplyError
from respraft.resp.quoting import quote
from respraft.resp.replies import OK
from respraft.runtime.deferred import Deferred
from respraft.runtime.jobs import Tasks
from respraft.storage.directory import new_file
from respraft.storage.files import File, filled

_HARMLESS: Final = frozenset({b"CARD", b"LEARN", b"PAUSE", b"PUBLISH", b"SHARE"})
"""Subcommands of SHARD that never change which slots or rows the group has."""

_log: Final = logging.getLogger("respraft.server")


class Skipping:
    def __init__(self, node: ConsensusNode[Any]) -> None:
        self._node = node
        self._preparing = Tasks()

    def kill(self) -> Deferred | None:
        """Let all nodes give up their workers' results now. None: this node waits for no ruling."""
        request = _Request()
        return request.reply if self._ask(request, Ruling.DROP) else None

    def skip(self, index: Index, term: Term) -> Deferred:
        """Carry out RAFT.SKIP. Raises ReplyError."""
        replica = self._node.replica
        entry = replica.suspects.entry
        if entry is None or (entry.index, entry.term) != (index, term):
            found = "no entry" if entry is None else f"entry {entry.index} of term {entry.term}"
            raise _refused(f"this node is blocked at {found}. `respraft status` has the command")
        if not replica.compat.drops_bad_entries:
            raise _refused("RAFT.SKIP needs feature level 5. Stop all nodes, and use `respraft skip`")
        if replica.leader != self._node.node_id and self._node.machine.redirects():
            raise _refused("in a sharded cluster, send RAFT.SKIP to the leader. RAFT.LEADER names it")
        if any(not task.done() for task in self._preparing.running):
            raise _refused("another RAFT.SKIP is running on this node")
        request = _Request()
        self._preparing.spawn(self._skip(entry, request))
        return request.reply

    async def _skip(self, entry: Entry, request: _Request) -> None:
        suspects, data_dir = self._node.replica.suspects, self._node.config.node.data_dir
        try:
            index = entry.index
            while suspects.entry is entry and (entries := suspects.entries_from(index)):
                if moving := next(filter(concerns_slots, entries), None):
                    raise _refused(moves_prevent(entry.index, moving.index))
                index = entries[-1].index + 1
                await asyncio.sleep(0)
            path = await asyncio.to_thread(lambda: save_lines(data_dir, entry.index, lines_of(entry)))
            if suspects.entry is not entry or not self._ask(request, Ruling.SKIP):
                path.unlink()
                raise _refused(
                    f"the leader has already decided on entry {entry.index}. See `respraft status`"
                )
            _log.warning("RAFT.SKIP asks to drop log entry %d. Its commands are in %s", entry.index, path)
        except OSError as error:
            request.reply.resolve(_refused(f"the commands of the entry cannot be saved: {error}"))
        except ReplyError as error:
            request.reply.resolve(error)

    def _ask(self, request: _Request, ruling: Ruling) -> bool:
        self._node.driver.wake()
        return self._node.replica.suspects.ask(request, ruling, self._node.driver.now_ms)


class _Request:
    """For the replica it is a client, which gets the ruling."""

    def __init__(self) -> None:
        self.reply = Deferred()

    def answer(self, answer: Answer) -> None:
        if answer.refusal is not None:
            self.abort()
        elif answer.replies[0] is Ruling.KEEP:
            self.reply.resolve(_refused("a node has executed the entry, so it stays"))
        else:
            self.reply.resolve(OK)

    def abort(self) -> None:
        text = (
            "the entry is not dropped yet, and may be later. `respraft status` says what the nodes wait for"
        )
        self.reply.resolve(ReplyError("TIMEOUT", text))


def _refused(text: str) -> ReplyError:
    return ReplyError("ERR", f"{text}. Nothing was changed")


def concerns_slots(entry: Entry) -> bool:
    """Tell whether an entry may change which slots or rows a group has (`cli/node/logged_moves.py`)."""
    commands = commands_of(entry)[0]
    return any(
        len(each) > 1 and each[0].upper() == b"SHARD" and each[1].upper() not in _HARMLESS
        for each in commands
    )


def moves_prevent(index: Index, moved: Index) -> str:
    """Say why an entry cannot be skipped, and what to do."""
    return (
        f"entry {index} cannot be skipped yet: entry {moved} concerns the slots of this group, and another "
        "group may know of it. Two groups could then serve one slot. Run `respraft recover` on one member, "
        "run `respraft skip` there, start that node, and run `respraft shard repair`"
    )


def lines_of(entry: Entry) -> list[str]:
    """Return the commands of an entry, as redis-cli reads them."""
    commands, databases = commands_of(entry)
    lines = []
    selected = 0
    for database, args in as_sent(commands, databases or [0] * len(commands)):
        if database != selected:
            selected = database
            lines.append(quote([b"SELECT", b"%d" % database]).decode("ascii"))
        lines.append(quote(original(args)).decode("ascii"))
    return lines


def save_lines(data_dir: Path, index: Index, lines: Sequence[str]) -> Path:
    """Save the commands of an entry that is to be skipped, and return their file. Raises OSError."""
    path = data_dir / filled(File.SKIPPED, index)
    with new_file(path) as file:
        file.writelines(f"{line}\n".encode("ascii") for line in lines)
    return path


def skipped_indexes(data_dir: Path) -> list[Index]:
    """Return the entries that `save_lines` has saved."""
    numbers = [path.stem.partition("-")[2] for path in matching(data_dir, File.SKIPPED)]
    return sorted(int(number) for number in numbers if number.isdecimal())


def emptied(payload: bytes, *, is_marked: bool = True) -> bytes:
    """Return what `respraft skip` makes of a batch. Releases before 0.6.0 did not mark it."""
    kind, session, sequence = read_header(payload)
    # A long entry stays one, because that decides whether the batches up to its verdict run.
    body = Body([[b"DBSIZE"]], (), PACKED_BYTES_MAX) if kind == KIND_LONG else EMPTY
    plain = body.payload(session, sequence, kind)
    return marked_as_skipped(plain) if is_marked else plain
