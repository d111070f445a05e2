"""What all runs with a user's state machine need in place of the keyspace."""

from respraft.library.adapter import UserMachine
from respraft.replica.state_machine import CommittedBatch, Reply
from tests.simulation.machine import Batch

ONLY_OWN_CALLS = {"all_types": 0.0, "accounts": 0.0, "churn": 0.0, "workers": 0}
"""Switches off the clients that need a keyspace."""


class WatchedUserMachine(UserMachine):
    """Reports each entry, as `WatchedMachine` does."""

    batch = None

    def apply(self, batch: CommittedBatch) -> list[Reply]:
        replies = self.execute(batch)
        self.batch = Batch(batch.commands, batch.databases, [b""] * len(batch.commands), [], (0, 0))
        return replies

    def execute(self, batch: CommittedBatch) -> list[Reply]:
        return super().apply(batch)

    def expire(self, index, time_ms):
        batch, self.batch = self.batch, None
        self.watch_entry(index, time_ms, batch)
        return super().expire(index, time_ms)

    def check_tally(self):
        """A user's state machine has no caches to recount."""


class NoReference:
    """The reference is a keyspace, so it cannot check a user's state machine."""

    def __init__(self, *_args, **_options):
        self.index = 0

    def applied(self, _node, index, _time_ms, _batch):
        self.index = max(self.index, index)

    def reported(self, _node, _indexes, effects):
        assert not effects

    def compare_rows(self, _node, _index):
        pass

    def compare_replays(self, _entries):
        pass
