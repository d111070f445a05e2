"""A data type that exists only in tests. This file and a line in the table are all that it needs."""

from respraft.commands.types.data_type import DataType
from respraft.engine.catalog.definition import FIRST, WRITE
from respraft.engine.catalog.documentation import own_command
from respraft.keyspace.types.collection import Value
from respraft.rdb.primitives import BadValue


class Counter(Value):
    TYPE = 13

    def __init__(self, database, collection, value):
        super().__init__(database, collection, value)
        self.count = int(value or b"0")

    value = property(lambda self: b"%d" % self.count)
    extent = property(lambda self: (1, len(self.value)))
    empty = False


class CounterType(DataType):
    number, name, forms = Counter.TYPE, "counter", {200}

    def dump(self, ctx, key, version):
        return bytes([200]) + ctx.open(Counter, key).value

    def decode(self, ctx, data, version):
        if not data[1:].isdigit():
            raise BadValue("a counter has only digits")
        return int(data[1:])

    def restore(self, ctx, key, value, form):
        new = ctx.open(Counter, key)
        new.count = value
        ctx.save(key, new)


@own_command("COUNTER.ADD", complexity="O(1)", arity=2, flags=WRITE, keys=FIRST)
def add(ctx, args):
    """Add 1 to a counter."""
    counter = ctx.open(Counter, args[1])
    counter.count += 1
    ctx.save(args[1], counter, CounterType.event, "counter.add")
    return counter.count
