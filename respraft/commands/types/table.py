"""The table of data types. TYPE, OBJECT, MEMORY USAGE, DUMP, RESTORE, export and notifications ask it."""

from typing import Final

from respraft.commands.types import of_redis
from respraft.commands.types.data_type import DataType
from respraft.commands.types.json import JsonType
from respraft.keyspace.rows.record import STRING

TYPES: Final[dict[int, DataType]] = {
    each.number: each
    for each in (
        of_redis.StringType(),
        of_redis.ListType(),
        of_redis.SetType(),
        of_redis.HashType(),
        of_redis.SortedSetType(),
        of_redis.StreamType(),
        JsonType(),
    )
}
"""By the number in their records."""


def type_of_payload(data: bytes) -> DataType:
    """Return the type that decodes a value. If none has its form, that of strings says what is wrong."""
    for each in TYPES.values():
        if len(data) and data[0] in each.forms:
            return each
    return TYPES[STRING]
