"""What the random histories of hashes, lists, sets and sorted sets have in common."""

from copy import copy
from types import ModuleType

import pytest
from hypothesis.stateful import RuleBasedStateMachine, rule

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.ordered_map import undo
from respraft.keyspace.types.collection import Value
from respraft.storage.state_memory import MemoryStateStore


class CollectionMachine[V: Value, M](RuleBasedStateMachine):
    """Commands on one collection that are kept or undone, and writes to the store.

    A subclass adds rules that change `ours` and `model` alike, and compares them.
    """

    def __init__(self, kind: type[V], model: M, limits: list[tuple[ModuleType, str, int]]) -> None:
        """Begin with an empty collection.

        Args:
            kind: Of the collection.
            model: An empty Python object that behaves the same.
            limits: Constants to replace, so that a few elements are many.
        """
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        for module, name, value in limits:
            self.patch.setattr(module, name, value)
        self.keyspace = Keyspace(MemoryStateStore())
        self.kind = kind
        self.collection = 0
        self.value = b""
        self.model = model
        self.begin_command()

    def begin_command(self) -> None:
        self.keyspace.flusher.begin()
        self.before = copy(self.model)
        self.ours = self.kind(self.keyspace.databases[0], self.collection, self.value)

    def teardown(self) -> None:
        self.patch.undo()

    @rule()
    def end_command(self) -> None:
        self.keyspace.journal.clear()
        self.collection, self.value = self.ours.collection, self.ours.value
        self.begin_command()

    @rule()
    def undo_command(self) -> None:
        undo(self.keyspace.journal)
        self.model = self.before
        self.begin_command()

    @rule()
    def write_to_the_store(self) -> None:
        self.end_command()
        self.keyspace.flusher.commit({})
        self.keyspace.flusher.begin_flush()()
