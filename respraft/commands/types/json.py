"""The data type JSON. Redis has it in a module, and clients know it by the name of that module's type."""

from collections.abc import Container
from functools import partial
from typing import Any, ClassVar

from respraft.commands.json.document import Document
from respraft.commands.types.data_type import DataType
from respraft.engine.charges import touch_payload
from respraft.engine.context import Context
from respraft.json.text import normalized
from respraft.keyspace.rows.record import JSON, Record
from respraft.keyspace.types.strings import length_of
from respraft.rdb.foreign import decode_json, encode_json, is_json
from respraft.rdb.primitives import BadValue, Reader
from respraft.rdb.values import Form


class JsonType(DataType):
    number: ClassVar[int] = JSON
    name: ClassVar[str] = "ReJSON-RL"
    forms: ClassVar[Container[int]] = frozenset([Form.MODULE])

    def size(self, ctx: Context, key: bytes, record: Record, samples: int) -> int:
        return length_of(record)

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        return bytes((Form.MODULE,)) + encode_json(Document(ctx, key).text())

    def decode(self, ctx: Context, data: bytes, version: int) -> Any:
        if not (ctx.compat.json_and_search and is_json(data[1:10])):
            return super().decode(ctx, data, version)
        reader = Reader(data[1:], ctx.budget.spend, partial(touch_payload, ctx))
        text = decode_json(reader, takes_cbor=ctx.compat.json_of_redis_8_8)
        if reader.left:
            raise BadValue("bytes follow the value")
        return normalized(text, ctx.budget.spend, ctx.compat)

    def restore(self, ctx: Context, key: bytes, value: bytes, form: int) -> None:
        ctx.set_string(key, value, kind=JSON)
