"""Checks that this node may write and delete in `backup.directory`. `backup/ownership.py` has the rules.

The schedule and the archiver get a permit before each write. It is a lease: it counts from the beginning of
the last comparison, and is shorter than a copy of this node waits for an objection.
"""

import asyncio
import logging
import math
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import Label, Saved
from respraft.backup.log_archive import BEGINNING, NodeArchive
from respraft.backup.ownership import Act, BackupOwnership, Mark, Memory, OwnLog, Sight
from respraft.backup.paths import BackupPath
from respraft.backup.place import Place
from respraft.backup.points import Stamp, history_of
from respraft.backup.reader import manifest_of
from respraft.backup.retention import OwnBackups
from respraft.bootstrap.empty_start import note_name
from respraft.config.buckets import is_in_bucket
from respraft.node.node import ConsensusNode
from respraft.services.backups.archiver import CHECK_S, Confirmed
from respraft.services.backups.environment import BackupEnvironment
from respraft.status.node_status import DETAIL_CHARACTERS_MAX
from respraft.status.node_view import BackupStatus
from respraft.storage.files import File
from respraft.storage.notes import DAMAGE, Note

DIRECTORY_S: Final = 2.0
BUCKET_S: Final = 20.0
"""How often a node lists `backup.directory`. A bucket charges for that."""

OBJECTION_S: Final = 2.0
"""How long a node may take to object after such a listing."""

AGREE_S: Final = 2.5
"""Members report once a second. So after this time, they know each other's branches."""

TURN_S: Final = 0.5
"""How often a node looks at these reports."""

UNCOMPARED_S_MAX: Final = 10.0
"""After a start, a node reports a problem if its first comparison takes longer."""

EXPIRY_S: Final = 86_400
"""No lifecycle rule deletes a younger object."""

REPORTED_MAX: Final = 32
"""Of the branches in a report."""

OWNERSHIP_NOTE: Final = Note(File.BACKUP_OWNERSHIP, Memory)
"""Its bytes go through the environment, which the simulator replaces."""

_log: Final = logging.getLogger("respraft.backup")


class OwnershipCheck:
    """Create it before the node starts. Its coroutines raise OSError."""

    def __init__(
        self,
        node: ConsensusNode[Any],
        environment: BackupEnvironment,
        directory: BackupPath,
        confirmed: Confirmed,
    ) -> None:
        self.own: OwnBackups
        """The backups of the present history, from `begin` on."""
        self.changes = 0
        """Rises when the directory has other backups of this node."""
        self.on_other_disk: Callable[[Sequence[Saved]], None] = lambda _: None
        """Gets the backups there when a mount has come or gone, before the next permit."""
        self._node = node
        self._environment = environment
        self._directory = directory
        self._confirmed = confirmed
        self._config = config = node.config.backup
        self._log = node.replica.applied_log
        self._first_index = node.log_store.last_index() + 1
        self._clock = asyncio.get_running_loop().time
        self._outside = environment.outside(f"backup.directory ({config.directory})")
        self._disk = environment.outside(str(environment.memory()))
        self._lease_s = BUCKET_S if is_in_bucket(config.directory) else DIRECTORY_S
        self._ownership: BackupOwnership | None = None
        self._stored: Memory | None = None
        self._home = ""
        self._place: Place = {}
        self._sight: Sight | None = None  # None: the next one looks at everything.
        self._seen_mark: Mark | None = None  # The last own one that was in a listing.
        self._act = Act.WAIT
        self._begun_s = self._agreed_s = self._due_s = self._thorough_s = -math.inf
        self._has_stopped = False
        self._one_comparison, self._one_store = asyncio.Lock(), asyncio.Lock()
        if not config.archive:  # An archiver keeps these entries, too.
            node.replica.snapshots.attach_archive(self._needed)

    async def load(self) -> None:
        """Read the memory. A damaged one is like none: the entries in the backups still tell."""

        def read() -> Memory | None:
            with suppress(FileNotFoundError, *DAMAGE):
                return OWNERSHIP_NOTE.decode(self._environment.memory().read_bytes())
            return None

        self._stored = await self._disk.call(read)
        environment, config = self._environment, self._node.config
        self._home, self._place = await self._disk.call(
            lambda: (environment.home(), environment.place(config))
        )

    def begin(self) -> None:
        """Begin behind a read barrier, when the origin is certain."""
        self._ownership, self._begun_s = self._new_ownership(), self._clock()
        self._ownership.arrive(self._place, self._stamp(self._log.last_index))
        self._enter(self._ownership)

    async def watch(self, own: OwnBackups) -> None:
        """Compare again and again. Return when the node goes on in another history."""
        while self.own is own:
            try:
                await self.permits(own)
            except OSError:  # The schedule gets the error too, and reports it.
                await asyncio.sleep(DIRECTORY_S)
            await asyncio.sleep(TURN_S)

    async def permits(self, own: OwnBackups) -> bool:
        """Tell whether the node may write in this history now."""
        async with self._one_comparison:
            if await self._has_agreed() and self._clock() >= self._due_s:
                await self._compare()
            return self._act is Act.WRITE and self.own is own

    async def permits_backup(self, own: OwnBackups, last: Stamp) -> bool:
        """Leave a mark for a backup that ends with this entry, since its upload may take hours."""
        async with self._one_comparison:
            self._deciding.will_save(last)
            if await self._has_agreed():
                await self._compare(last)
            return self._act is Act.WRITE and self.own is own

    async def has_right(self, own: OwnBackups) -> bool:
        """Compare all that is there, before a deletion. Write no mark, because the directory may be full."""
        async with self._one_comparison:
            if not await self._has_agreed():
                return False
            self._sight = None
            await self._decide()
            return self._act in (Act.MARK, Act.WRITE) and self.own is own

    def is_same_place(self) -> bool:
        """Tell whether no mount has come or gone since the permit, which ends otherwise. This blocks."""
        mark = self._deciding.mark
        if mark is None or is_in_bucket(self._config.directory):
            return True
        with suppress(PermissionError):
            if not (self._directory / mark.name).is_file():
                self._due_s = -math.inf
                return False
        return True

    @property
    def is_in_conflict(self) -> bool:
        return self._ownership is not None and self._ownership.is_in_conflict

    @property
    def prunes_since(self) -> Stamp:
        return self._deciding.prunes_since

    async def accept(self) -> None:
        if self._ownership is None:
            raise OSError("it has not compared its backups yet, which needs a leader")
        self._ownership.accept()
        await self._store()

    async def stop(self) -> None:
        """Note a clean stop. Scripts expect only backups in a directory without an archive or a branch."""
        async with self._one_comparison:
            if self._config.archive and self._sight is not None and self._act is not Act.WRITE:
                _log.warning(
                    "this node stops before it could archive its last entries. Its next start does that"
                )
            self._has_stopped, self._act = True, Act.WAIT
            if (ownership := self._ownership) is not None and (mark := ownership.mark) is not None:
                ownership.stop()
                await self._store()
                if not self._config.archive and not ownership.memory.branchings:
                    await self._outside.call((self._directory / mark.name).delete)

    def described(self, status: BackupStatus) -> BackupStatus:
        """Add what the operator and the other members must know."""
        if self._ownership is None and self._stored is None:
            return status
        ownership = self._ownership or self._new_ownership()
        memory = ownership.memory
        is_unseen = self._ownership and not self.changes and self._clock() - self._begun_s > UNCOMPARED_S_MAX
        return replace(
            status,
            failure=status.failure or ("the directory does not answer" if is_unseen else ""),
            history=memory.history if memory.marks or memory.branchings else "",
            branchings=memory.branchings,
            unanswered=tuple(ownership.unanswered[:REPORTED_MAX]),
            accepted=memory.accepted[-REPORTED_MAX:],
            missing=memory.missing,
            moved=memory.moved[:DETAIL_CHARACTERS_MAX] if memory.inherits else "",
            is_shared=self._ownership is not None and self.own.is_shared and self._node.machine.slots is None,
        )

    @property
    def _deciding(self) -> BackupOwnership:
        assert self._ownership is not None, "`begin` comes first"
        return self._ownership

    def _new_ownership(self) -> BackupOwnership:
        node, stored = self._node, self._stored
        trunk, address = (
            history_of(node.origin(), node.cluster_id),
            self._environment.address(self._config.directory),
        )
        memory = stored or Memory(trunk, trunk)
        if memory.trunk != trunk:  # A copy is still one after `recover`.
            memory = Memory(trunk, trunk, place=memory.place, moved=memory.moved)
        return BackupOwnership(
            memory, node.node_id, address, self._home, self._lease_s + TURN_S + OBJECTION_S
        )

    def _enter(self, ownership: BackupOwnership) -> None:
        """Begin to use the history that this node owns."""
        node, memory = self._node, ownership.memory
        first = min(self._first_index, self._log.last_index)
        ownership.remember([self._stamp(first), self._stamp(self._log.last_index)])
        self.own = OwnBackups(
            self._directory,
            node.cluster_id,
            node.node_id,
            memory.history,
            names_history=self._config.archive,
            trunk=memory.trunk if memory.branchings else "",
        )
        self._sight, self._act, self._due_s = None, Act.WAIT, -math.inf

    def _needed(self) -> list[int]:
        """Hold log compaction back until `begin` has remembered the first entry of this start."""
        return [] if self._ownership else [max(self._log.base_index, self._first_index - 1)]

    def _stamp(self, index: int) -> Stamp:
        return Stamp(*self._log.time_and_index(index))

    def _is_replicated(self) -> bool:
        configuration = self._node.replica.status().raft.configuration
        return configuration is None or len(configuration.members) > 1

    async def _has_agreed(self) -> bool:
        """Follow the other members. Tell whether they have had the time to name their history."""
        ownership, fellows = self._deciding, self._environment.fellows()
        for each in fellows or ():
            ownership.learn_answers(each.accepted)
            if re.fullmatch("[0-9a-f]{16}", each.history) and ownership.follow(each.branchings, each.history):
                _log.info("the backups go on in history %s, as those of another member do", each.history)
                self._enter_branch()
        await self._store()
        is_informed = fellows is not None or self._clock() >= self._begun_s + AGREE_S
        return is_informed and self._clock() >= self._agreed_s and not self._has_stopped

    def _enter_branch(self) -> None:
        self._enter(self._deciding)
        if self._is_replicated() or self._node.machine.slots is not None:
            self._agreed_s = self._clock() + AGREE_S

    async def _compare(self, backup_end: Stamp | None = None) -> None:
        ownership, sight = self._deciding, await self._decide()
        if backup_end is not None and self._act is Act.WRITE:
            self._act = Act.MARK
        if self._act is Act.ASK:
            await self._mark(sight, BEGINNING)
            _log.info("the backups wait a moment, in case this data directory is a copy of a running node's")
        elif self._act is Act.MARK:
            await self._mark(sight, backup_end or BEGINNING)
            sight = await self._decide()
            if ownership.mark is not None:
                await self._outside.call(partial(self._tidy, ownership.mark, ownership.outdated(sight)))
        if self._act is not Act.MARK:
            self._due_s = sight.began_s + (self._lease_s if self._act is Act.WRITE else DIRECTORY_S / 2)

    async def _decide(self) -> Sight:
        ownership, before = self._deciding, self._sight
        self._sight, self._act, self._due_s = None, Act.WAIT, -math.inf
        sight = await self._outside.call(partial(self._look, before, ownership.mark, self._clock()))
        self.changes += before is None or sight.backups != before.backups
        self._compare_marks(ownership.mark, sight)
        is_ahead = any(each.entry > self._log.last_index for each in ownership.stamps_in(sight))
        is_current = is_ahead and await self._confirmed.catch_up()
        ends = self._stamp(self._log.base_index), self._stamp(self._log.last_index)
        log = OwnLog(*ends, self._log.continues, is_current, self._is_replicated())
        was_missing = ownership.memory.missing
        act = ownership.decide(
            sight, log, has_guide=any(each.history for each in self._environment.fellows() or ())
        )
        if ownership.memory.missing != was_missing and (was_missing or not sight.backups):
            self.own.latest = None  # This is another disk, which owes no backup of the one before.
        self._sight = sight
        if act is Act.BRANCH:
            ownership.follow(ownership.memory.branchings + 1, self._environment.nonce())
            _log.warning(
                "backup.directory = %s %s, as after disks were cloned or rolled back. The backups go on in a "
                "branch",
                self._directory,
                ownership.evidence,
            )
            self._enter_branch()
        await self._store()
        self._act = act
        return sight

    def _compare_marks(self, mark: Mark | None, sight: Sight) -> None:
        """The newest mark alone does not tell: it may have been written just after the disk had changed."""
        if any(each.name not in sight.names for each in (mark, self._seen_mark) if each):
            self.on_other_disk(sight.backups)
        if mark is not None and mark.name in sight.names:
            self._seen_mark = mark

    def _look(self, before: Sight | None, mark: Mark | None, now_s: float) -> Sight:
        """List the directory. That is all, unless something has changed. This blocks."""
        own, names = self.own, set(self._directory.files())
        is_usual = mark is not None and mark.name in names and now_s - self._thorough_s < CHECK_S
        if before is not None and is_usual and not any(map(own.has_prefix, names ^ set(before.names))):
            return before._replace(began_s=now_s, names=names)
        if mark is not None and mark.name not in names:
            own.read_anew()
        backups, ends = own.among(names, self._outside.note_progress), []
        archives: list[NodeArchive] = []
        with suppress(PermissionError, NotADirectoryError):  # The archiver reports that. Backups go on.
            archives += NodeArchive.all_of(self._directory, own.history)
        for archive in archives:
            self._outside.note_progress()
            with suppress(PermissionError):  # Another node may run as another user.
                ends.append(archive.end())
        self._thorough_s = now_s
        later = max(own.foreign_after(backups[-1], names), default="") if backups else ""
        namesake, arrived = later and self._namesake(later), self._deciding.memory.arrived or BEGINNING
        older = [each for each in backups if each.point.last < arrived]
        return Sight(
            now_s,
            names,
            backups,
            ends,
            may_have_expired=self._may_have_expired(),
            later=later,
            namesake=namesake,
            began_empty=note_name(namesake) in names,
            other_peer=self._other_peer(backups),
            has_older=bool(older) or own.has_older(backups, self.prunes_since),
            older_peer=self._last_peer(older),
        )

    def _last_peer(self, backups: list[Saved]) -> str:
        for each in () if self._deciding.memory.moved else reversed(backups):
            self._outside.note_progress()
            with suppress(BadBackup):
                return manifest_of(each.file).peer
        return ""

    def _other_peer(self, backups: list[Saved]) -> str:
        if backups and backups[-1].point.promise is None and not self._deciding.memory.marks:
            with suppress(BadBackup):
                peer = manifest_of(backups[-1].file).peer
                return "" if peer == self._node.config.announced[0] else peer
        return ""

    def _namesake(self, name: str) -> str:
        with suppress(BadBackup):
            manifest, trunk = manifest_of(self._directory / name), self._deciding.memory.trunk
            if (point := manifest.point) and manifest.peer == self._node.config.announced[0]:
                return "" if trunk in (point.trunk, point.history) else point.history
        return ""

    def _may_have_expired(self) -> bool:
        """Tell whether the node has made no backup for a day too long. A bucket has no mount to miss."""
        if not is_in_bucket(self._config.directory) or not (name := self._deciding.memory.backup):
            return False
        age_s = self._environment.now().timestamp() - Label.of(self._directory / name).unix_ms / 1000
        return age_s > self._config.interval_s + EXPIRY_S

    async def _mark(self, sight: Sight, least: Stamp) -> None:
        ownership, stamp = self._deciding, max(least, self._stamp(self._log.last_index))
        mark = ownership.new_mark(sight, stamp, self._environment.nonce(), asks=self._act is Act.ASK)
        await self._store()
        content = f"{self._node.config.announced[0]}\n".encode()
        is_bare = mark.serial > 1 and not mark.has_kin(sight.names)

        def write() -> bool:
            if is_bare and mark.has_kin(self._directory.files()):  # The mount has just come.
                return False
            (self._directory / mark.name).write_bytes(content)
            return True

        if await self._outside.call(write):
            ownership.wrote(mark, sight, self._clock())
        else:
            ownership.doubt()

    def _tidy(self, present: Mark, outdated: list[Mark]) -> None:
        with suppress(OSError):  # A protected bucket keeps them.
            for mark in reversed(outdated):
                (self._directory / mark.name).delete()
            self._directory.remove_unfinished(f"{re.escape(present.prefix)}.*")

    async def _store(self) -> None:
        async with self._one_store:
            if (memory := self._deciding.memory) != self._stored:
                await self._disk.call(
                    partial(self._environment.memory().write_bytes, OWNERSHIP_NOTE.encode(memory))
                )
                self._stored = memory
