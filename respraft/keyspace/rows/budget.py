"""What one command may do with rows: those of collections and large strings, and keys in iterations.

    held       read to be kept in memory: the elements of a range, the sources of a union
    stored     written, so that they stay in memory until a flush
    touched    copied or searched, also if they are dropped at once. This bounds the time
    steps      rows and packed elements that are read or written

Commands charge their work in advance, by the elements that they expect to touch. Steps are counted where the
rows pass, so they also bound a command that expects too few, or a new one that charges nothing.

`RowBudget` is a part of `Budget` (`engine/budget.py`), which sets its limit for each command.
`Rows` charges what is iterated and written, so commands need no line of their own. Who keeps the result of
`Rows.get`, or multiplies elements, calls `hold`.

A charge depends on the command and the data alone. It is the same whether a row is cached, flushed or not.
Records are not charged here (`Budget.touch`, `Keyspace.written_bytes`), so a series of SETs
charges the same as single ones: nothing.
"""

from typing import Final, TypeAlias

from respraft.costs import WRITE_STEPS

SMALL_ROW_BYTES: Final = 256
"""A row up to this size takes about as much memory as its bookkeeping, which the limits for work bound."""

LARGE_ROW_BYTES: Final = 64 << 10
"""A longer row takes longer to get than the limits for work allow for."""

PINNED_BYTES_MAX: Final = 128 << 20
"""Large rows that a command gets again for free, because the read cache keeps them until it ends. So 100,000
GETBIT on one large string count its bytes once."""

TOUCHED_PER_HELD: Final = 8
"""A command may touch so many times the bytes that it may hold."""

NO_STEPS_MAX: Final = 1 << 60

RowCharges: TypeAlias = tuple[int, int, int, int, int]
"""What `RowBudget.mark` returns."""


class OverBudget(Exception):
    """The command needs more bytes or steps than it may use. Command functions let it pass. Its argument is
    the limit."""


class RowBudget:
    """Outside of a command there is no limit."""

    __slots__ = (
        "_bytes_max",
        "_pinned",
        "_written",
        "held",
        "held_max",
        "index_steps_max",
        "pinned_bytes",
        "steps",
        "steps_max",
        "stored",
        "touched",
    )

    def __init__(self) -> None:
        self.held = 0
        """Begins anew for each command of a transaction or a script, because the earlier ones have let go."""
        self.held_max = 0
        """0: there is no limit. In a worker, this is the only one."""
        self.stored = 0
        self.touched = 0
        self.steps = 0
        self.steps_max = NO_STEPS_MAX
        self.index_steps_max = 0
        """What a command that may not be long has left when it first works on an index. 0: no such limit."""
        self.pinned_bytes = 0
        self._bytes_max = 0
        self._pinned: dict[tuple[bytes, bytes], int] = {}  # Sizes by prefix and key.
        self._written: dict[tuple[bytes, bytes, int], None] = {}  # Prefix, key and size class.

    def begin(self, bytes_max: int) -> None:
        """Begin a command that may hold so many bytes, and store as many. 0: there is no limit."""
        self._bytes_max = self.held_max = bytes_max
        self.held = self.stored = self.touched = self.steps = self.index_steps_max = 0
        self.steps_max = NO_STEPS_MAX
        if self._written:
            self._written = {}

    def end(self) -> None:
        """Lift the limit. The charges stay as they are."""
        self._bytes_max = self.held_max = self.index_steps_max = 0
        self.steps_max = NO_STEPS_MAX

    def unpin(self) -> None:
        """Forget the large rows that earlier commands have got."""
        self._pinned = {}
        self.pinned_bytes = 0

    @property
    def used(self) -> int:
        """Return what the command counts for in its log entry, or in its turn of reads."""
        return self.stored + self.touched // TOUCHED_PER_HELD

    def step(self, count: int) -> None:
        """Charge steps."""
        self.steps += count
        if self.steps > self.steps_max:
            raise OverBudget(self.steps_max)

    def enter_index(self) -> None:
        """Note that the command works on a search index."""
        if self.index_steps_max:
            self.steps_max = min(self.steps_max, self.steps + self.index_steps_max)

    def hold(self, size: int) -> None:
        """Charge bytes that stay in memory until the command ends."""
        self.held += size
        if 0 < self.held_max < self.held:
            raise OverBudget(self.held_max)
        self.touch(size)

    def touch(self, size: int) -> None:
        """Charge bytes that are copied or searched."""
        self.touched += size
        if 0 < self._bytes_max * TOUCHED_PER_HELD < self.touched:
            raise OverBudget(self._bytes_max * TOUCHED_PER_HELD)

    def touch_row(self, row: bytes) -> None:
        """Charge copying a row, or a part of one, if it is large."""
        if len(row) > LARGE_ROW_BYTES:
            self.touch(len(row))

    def get_large(self, prefix: bytes, key: bytes, size: int) -> bool:
        """Charge getting a large row. Return whether the read cache must keep it."""
        if (prefix, key) in self._pinned:
            return True
        self.touch(size)
        if self.pinned_bytes + size > PINNED_BYTES_MAX:
            return False
        self._pinned[prefix, key] = size
        self.pinned_bytes += size
        return True

    def write(self, prefix: bytes, key: bytes, size: int, *, new: bool) -> None:
        """Charge writing a row of `size` bytes, its key included.

        A row that is overwritten again and again is stored once, and again whenever it has doubled: the
        journal keeps few copies of it.
        """
        self.step(WRITE_STEPS)
        if not self._bytes_max:
            self.stored += size
            return
        if not new:
            if size <= SMALL_ROW_BYTES:
                return
            if size > LARGE_ROW_BYTES:
                self.touch(size)
            version = prefix, key, size.bit_length()
            if version in self._written:
                return
            self._written[version] = None
        self.stored += size
        if self.stored > self._bytes_max:
            raise OverBudget(self._bytes_max)

    def mark(self) -> RowCharges:
        """Return the charges so far, for `rewind`."""
        return self.stored, self.touched, self.steps, len(self._pinned), len(self._written)

    def rewind(self, mark: RowCharges) -> None:
        """Take back the charges since a mark, because a part of the command runs again on this node."""
        self.stored, self.touched, self.steps, pinned, written = mark
        while len(self._pinned) > pinned:
            self.pinned_bytes -= self._pinned.popitem()[1]
        while len(self._written) > written:
            self._written.popitem()
