"""WATCH: the keys that the connections of this node watch.

EXEC compares the revisions of the keys in the log (`multi.py`). An absent key has no revision, so
`AbsentKeys` tells a connection when something happens to such a key.
"""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import ALL_EFFECTS, DATABASE_CHANGED, SLOTS_TAKEN
from respraft.keyspace.slots import slot_of
from respraft.node.interface import EffectReceiver
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients.multi import Watch

STEPS_MAX: Final = 20_000
"""Steps for following keys through SWAPDB and FLUSHDB in one call. If more are needed, the log decides
for the connections concerned."""

_REMOVALS: Final = frozenset(["del", "expired", "rename_from", "move_from"])
"""Events after which the key is absent."""


class _Absence:
    """One connection watches an absent key."""

    __slots__ = ("database", "holders", "revision", "watch")

    def __init__(self, watch: Watch, database: int, revision: int) -> None:
        self.watch = watch
        self.database = database
        self.revision = revision
        """The key was absent at this revision."""
        self.holders: set[int] = set()
        """The databases that have a key of this name. SWAPDB can bring it from there."""


class AbsentKeys(EffectReceiver):
    """The absent keys that connections of this node watch."""

    def __init__(self, effects: EffectQueue, holders_of: Callable[[bytes], set[int]]) -> None:
        """Begin without keys. Effects are only collected while there are some.

        Args:
            effects: Of this node.
            holders_of: Returns the databases that have a key of some name now.
        """
        self._effects = effects
        self._holders_of = holders_of
        self._by_key: dict[bytes, dict[tuple[Watch, int], _Absence]] = {}
        self._held: dict[_Absence, None] = {}  # Those that have holders, and may still succeed.
        self._swapping: KeyEffect | None = None  # The first of the two effects of SWAPDB.

    def add(self, watch: Watch, database: int, key: bytes, revision: int) -> None:
        """Note that a connection watches an absent key.

        Args:
            watch: The connection's. Its `changed` becomes true when something happens to the key.
            database: Of the key.
            key: WATCH has not found it.
            revision: The newest one of this node. Its effects and earlier ones do not count.
        """
        if not self._by_key:
            self._effects.listen(self, ALL_EFFECTS)
        absences = self._by_key.setdefault(key, {})
        if (watch, database) not in absences:
            absences[watch, database] = absence = _Absence(watch, database, revision)
            self._set_holders(absence, self._holders_of(key))

    def remove(self, watch: Watch) -> None:
        """Forget the keys of a connection."""
        if not self._by_key:
            return
        for (database, key), revision in watch.revisions.items():
            absences = self._by_key.get(key)
            if not revision and absences is not None:
                self._held.pop(absences.pop((watch, database)), None)
                if not absences:
                    del self._by_key[key]
        if not self._by_key:
            self._effects.listen(self, 0)

    def on_effects(self, effects: Sequence[KeyEffect]) -> None:
        """Mark the connections that watch a key which has come, by a write or by SWAPDB."""
        steps = 0
        for effect in effects:
            if effect.event == SLOTS_TAKEN:  # Anything may have happened to its keys in another group.
                first, last = map(int, effect.key.split(b"-"))
                for key, absences in self._by_key.items():
                    for watch, _ in absences if first <= slot_of(key) <= last else ():
                        watch.has_gap = True
            elif effect.kind == DATABASE_CHANGED:
                steps += len(self._held)
                if steps > STEPS_MAX:
                    for absence in self._held:
                        absence.watch.has_gap = True
                    self._held.clear()
                self._database_changed(effect)
            # Only a key that has come can lose fields. Otherwise the hash had expired before WATCH.
            elif effect.key in self._by_key and effect.event != "hexpired":
                self._key_changed(effect)

    def on_effects_missed(self) -> None:
        """Leave all connections to the log, because any key may have come and gone."""
        self._swapping = None
        for absences in self._by_key.values():
            for watch, _ in absences:
                watch.has_gap = True

    def _key_changed(self, effect: KeyEffect) -> None:
        change = set.difference if effect.event in _REMOVALS else set.union
        for absence in self._by_key[effect.key].values():
            if effect.revision > absence.revision:
                self._set_holders(absence, change(absence.holders, {effect.database}))

    def _database_changed(self, effect: KeyEffect) -> None:
        first, self._swapping = self._swapping, None
        if effect.event != "swapdb":
            moves: dict[int, int | None] = {effect.database: None}
        elif first is None or first.revision != effect.revision:
            self._swapping = effect
            return
        else:
            moves = {first.database: effect.database, effect.database: first.database}
        for absence in list(self._held):
            if effect.revision > absence.revision:
                moved = [moves.get(holder, holder) for holder in absence.holders]
                self._set_holders(absence, {holder for holder in moved if holder is not None})

    def _set_holders(self, absence: _Absence, holders: set[int]) -> None:
        """Note where a key is. If it is in the watched database, it has come."""
        absence.holders, watch = holders, absence.watch
        if absence.database in holders and not watch.has_gap:  # After a gap, the holders may be wrong.
            watch.changed = True
        if holders and not (watch.changed or watch.has_gap):
            self._held[absence] = None
        else:
            self._held.pop(absence, None)


class Watcher(Protocol):
    """A connection that can watch keys."""

    database: int
    watch: Watch


class WatchedKeys:
    def __init__(
        self,
        effects: EffectQueue,
        *,
        holders_of: Callable[[bytes], set[int]],
        newest_revision: Callable[[], int],
        time_ms: Callable[[], int] = int,
        leads_and_has_applied: Callable[[], bool] = bool,
        withholds_effects: Callable[[], bool] = lambda: True,
    ) -> None:
        """Begin without keys.

        Args:
            effects: Of this node.
            holders_of: See `AbsentKeys`.
            newest_revision: Of this node.
            time_ms: Returns `Watched.time_ms` for the next revision.
            leads_and_has_applied: See `Replica.leads_and_has_applied`.
            withholds_effects: See `Driver.withholds_effects`.
        """
        self._leads_and_has_applied = leads_and_has_applied
        self._withholds_effects = withholds_effects
        self._effects = effects
        self._absent = AbsentKeys(effects, holders_of)
        self._newest_revision = newest_revision
        self._time_ms = time_ms

    def add(self, client: Watcher, key: bytes, revision: int) -> None:
        """Watch a key whose revision was just read, unless the client watches it already."""
        watch, name = client.watch, (client.database, key)
        if name not in watch.revisions:
            watch.revisions[name] = revision
            if not revision:
                newest = self._newest_revision()
                watch.absent_since[name] = newest + 1, self._time_ms()
                self._absent.add(watch, client.database, key, newest)

    def needs_barrier(self, client: Watcher) -> bool:
        """Tell whether this node must catch up before `settle`, so that the log has little left to check.

        A leader that has been replaced unawares is behind, too. The log then checks more, and still exactly.
        """
        return 0 in client.watch.revisions.values() and not self._leads_and_has_applied()

    def settle(self, client: Watcher) -> Deferred | None:
        """Return a reply that comes when `client.watch` shows all applied entries. None: it does."""
        if 0 not in client.watch.revisions.values():
            return None
        client.watch.unseen, client.watch.unseen_ms = self._newest_revision() + 1, self._time_ms()
        is_settled = self._effects.has_delivered and not self._withholds_effects()
        return None if is_settled else self._effects.when_delivered()

    def forget(self, client: Watcher) -> None:
        """Carry out UNWATCH."""
        if client.watch.revisions:
            self._absent.remove(client.watch)
            client.watch = Watch()
