"""What describes a data type. CONTRIBUTING.md says how to add one."""

from collections.abc import Container, Iterable
from functools import partial
from typing import Any, ClassVar

from respraft.engine.charges import touch_payload
from respraft.engine.context import Context
from respraft.engine.effects import MODULE_EVENT
from respraft.keyspace.rows.ordered_map import ROW_OVERHEAD_BYTES, Rows
from respraft.keyspace.rows.record import Record
from respraft.rdb.values import decode_value
from respraft.rdb.versions import REDIS_7_0


class DataType:
    """Each method with a key gets one that exists, and has this type."""

    number: ClassVar[int]
    """In its records (`keyspace/rows/record.py`)."""
    name: ClassVar[str]
    """In TYPE and SCAN."""
    forms: ClassVar[Container[int]]
    """The first bytes of its DUMP payloads."""
    letter: ClassVar[str] = "d"
    event: ClassVar[int] = MODULE_EVENT
    """Its class in `notify-keyspace-events`, and what its commands give to `Context.notify`."""

    def encoding(self, ctx: Context, key: bytes, record: Record) -> bytes:
        """Return the reply of OBJECT ENCODING."""
        return b"raw"

    def size(self, ctx: Context, key: bytes, record: Record, samples: int) -> int:
        """Return the memory of the value if all of it were cached, for MEMORY USAGE.

        This reads all rows. A type that can have many reads only `samples` of them, unless that is 0.
        """
        size = len(record.value)
        for rows in self._maps(ctx, int.from_bytes(record.reference[1:], "big")) if record.reference else ():
            for row, value in rows.items(held=False):
                ctx.budget.spend(1)
                size += ROW_OVERHEAD_BYTES + len(row) + len(value)
        return size

    def _maps(self, ctx: Context, collection: int) -> list[Rows]:
        return [ctx.data.rows(collection)]

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        """Return the value in the RDB format, without what this version of it cannot hold."""
        raise NotImplementedError

    def decode(self, ctx: Context, data: bytes, version: int) -> Any:
        """Return what `restore` needs of a payload. Raises BadValue."""
        touch = partial(touch_payload, ctx)
        return decode_value(
            data,
            ctx.budget.spend,
            touch,
            version,
            takes_wrapped=ctx.compat.redis_7_4,
            takes_both_lengths=ctx.compat.portable_listpacks,
        )

    def has_expired(self, ctx: Context, value: Any) -> bool:
        """Tell whether nothing is left of a decoded value, because its parts have expired."""
        return False

    def restore(self, ctx: Context, key: bytes, value: Any, form: int) -> None:
        """Create a key, which does not exist, with a decoded value. `form` is the payload's first byte."""
        raise NotImplementedError

    def export(self, ctx: Context, key: bytes, record: Record, version: int) -> Iterable[bytes]:
        """Return the value for an RDB file, in parts that need little memory.

        `record` comes from a scan. To open the key would read it from the store again.
        """
        return [self.dump(ctx, key, version)]

    def exported_as(self, ctx: Context, record: Record, newest: int) -> tuple[int, bool]:
        """Return the RDB version that the value needs, up to `newest`, and whether it loses something."""
        return REDIS_7_0, False
