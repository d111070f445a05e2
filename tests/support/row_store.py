"""A store in memory for tests that count what is read."""

from respraft.storage.state_memory import MemoryStateStore


class RowByRowStore(MemoryStateStore):
    """Reads each row with `get`, so that a subclass sees all reads there."""

    def get_many(self, keys):
        return list(map(self.get, keys))

    def iterate(self, low, high, *, reverse=False):
        return ((key, self.get(key)) for key in super().keys(low, high, reverse=reverse))

    def keys(self, low, high, *, reverse=False):
        return (key for key, _ in self.iterate(low, high, reverse=reverse))
