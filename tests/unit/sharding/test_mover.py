"""A group that is displaced while it begins a move does not speak for the one that has its place."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from respraft.keyspace.shard_map import Plan, SlotRange
from respraft.resp.errors import ReplyError
from respraft.services.groups import Groups
from respraft.sharding.mover import Mover
from respraft.sharding.ownership import Ownership
from tests.unit.commands.test_shards import CARDS, Group


def test_a_displaced_group_stages_nothing():
    old, target, restored = Group(1), Group(2), replace(CARDS[1], origin=7, version=9)
    old("SHARD PLAN", Plan((SlotRange(0, 99, 2),)))
    target("SHARD LEARN", [restored], [])

    class Host(Groups):
        async def run(self, command):
            if command[1] == b"FREEZE":
                old("SHARD LEARN", [restored], [])
            return old.all([command])[0]

        async def _ask(self, _route, _card, request):
            return target.all([request.command])[0]

    node = SimpleNamespace(origin=lambda: CARDS[1].origin)
    ownership = Ownership(needs_map=False)
    host = Host(
        node,
        None,
        None,
        ownership=ownership,
        slots=lambda: old.machine.slots,
        status=None,
    )
    with pytest.raises(ReplyError, match="has its place"):
        asyncio.run(Mover(host)._begin(host.shard_map()))
    assert target.machine.slots.map.move is None
