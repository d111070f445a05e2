"""The commands that `rename-command NAME ""` turns off.

Every node runs a script, and may replay it after its file has changed. So the file cannot decide what a
script may call. Each member stores its names with DISABLE, and a command is off on all nodes while any member
has stored it. A node whose names are not stored yet takes no scripts.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from respraft.engine.catalog.definition import CALLS, Args
from respraft.engine.catalog.table import CommandTable
from respraft.node.interface import EffectReceiver
from respraft.resp.errors import unknown_command

_NOT_STORED: Final = (
    "the cluster has not stored the rename-command lines of this node yet. That needs a leader. Try "
    "again, or remove the lines"
)


class DisabledCommands(EffectReceiver):
    def __init__(
        self,
        own: frozenset[bytes],
        stored: Callable[[], Mapping[int, frozenset[bytes]]],
        allows: Callable[[int], bool],
        when_changed: Callable[[], None],
    ) -> None:
        """Follow the replicated state.

        Args:
            own: The names in the configuration of this node, in upper case.
            stored: Returns those of each node.
            allows: See `CommandTable`.
            when_changed: Called when earlier results of `usable` are outdated.
        """
        self._own = own
        self._stored = stored
        self._allows = allows
        self._when_changed = when_changed
        self._of_cluster = frozenset[bytes]().union(*stored().values())
        self._tables: dict[CommandTable, CommandTable] = {}

    @property
    def is_pending(self) -> bool:
        """Whether scripts could still call a command that this node has turned off."""
        return not self._own <= self._of_cluster

    def changes(self, node_id: int, members: Collection[int]) -> list[Args]:
        """Return the commands that store the names of this node, and drop those of former members."""
        stored, commands = self._stored(), []
        if stored.get(node_id, frozenset()) != self._own:
            commands.append([b"DISABLE", b"%d" % node_id, *sorted(self._own)])
        return commands + [[b"DISABLE", b"%d" % each] for each in stored if each not in members]

    def usable(self, table: CommandTable) -> CommandTable:
        """Return a table without the commands that clients may not send."""
        if not (self._own or self._of_cluster):
            return table
        if table not in self._tables:
            self._tables[table] = self._without(table, self._own | self._of_cluster)
        return self._tables[table]

    def _without(self, table: CommandTable, names: frozenset[bytes]) -> CommandTable:
        waiting = {
            each.name: _NOT_STORED for each in table.commands if self.is_pending and each.flags & CALLS
        }
        kept = [each for each in table.commands if each.name not in names and each.name not in waiting]
        if b"INFO" in names:
            info = table.by_name[b"INFO"]
            assert info.function is not None
            kept.append(replace(info, function=partial(_only_reports, info.function)))
        refused = {name: why for name, why in {**table.refused, **waiting}.items() if name not in names}
        return CommandTable(kept, self._allows, refused=refused, absent=table.absent)

    def on_effects(self, _effects: Sequence[Any]) -> None:
        self.on_effects_missed()

    def on_effects_missed(self) -> None:
        before, self._of_cluster = self._of_cluster, frozenset[bytes]().union(*self._stored().values())
        if self._of_cluster != before:
            self._tables.clear()
            self._when_changed()


def _only_reports(info: Callable[..., Any], server: object, client: object, args: Args) -> Any:
    """`respraft status` needs these sections of INFO, which Redis does not have."""
    if args[1:] != [b"raft", b"reports"]:
        raise unknown_command(args[0], args[1:])
    return info(server, client, args)
