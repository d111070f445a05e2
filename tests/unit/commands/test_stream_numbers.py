"""The stored numbers of consumers and groups have 32 bits. A stream outlives them."""

import pytest

from respraft.keyspace.types.streams import Stream
from respraft.resp.replies import OK
from tests.unit.commands.keyspace import Keyspace


def aged(level):
    """Return a keyspace with a stream that has one number left for a group, and one for a consumer."""
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    keyspace("XADD s 1 f v"), keyspace("XGROUP CREATE s g 0"), keyspace("XREADGROUP GROUP g old STREAMS s >")
    context = keyspace.machine._executor.context
    context.allow_writes(allowed=True)
    stream = context.open(Stream, b"s")
    group = stream.group(b"g")
    stream._last_group = group._last_consumer = (1 << 32) - 2
    group.save()
    context.save(b"s", stream)
    context.allow_writes(allowed=False)
    return keyspace


@pytest.mark.parametrize(
    ("create", "delete"),
    [("CREATECONSUMER s g {}", "DELCONSUMER s g {}"), ("CREATE s {} 0", "DESTROY s {}")],
)
def test_free_numbers_are_used_again_from_level_5(create, delete):
    keyspace = aged(4)
    before = keyspace("DUMP s")
    assert keyspace("XGROUP " + create.format("a")) in (1, OK)
    assert "internal error" in keyspace.refusal("XGROUP " + create.format("b"))
    keyspace.machine.use_level(5)
    assert all(keyspace("XGROUP " + create.format(name)) in (1, OK) for name in "bc")
    assert all(keyspace("XGROUP " + delete.format(name)) in (0, 1) for name in "abc")
    assert keyspace("DUMP s") == before
