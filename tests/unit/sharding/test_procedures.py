"""When a group of a sharded cluster may be removed, and who gets a slot in a repair."""

import pytest
from msgspec.structs import replace

from respraft.cli.output import Failed
from respraft.keyspace.shard_map import Move, Phase, ShardMap, SlotRange
from respraft.sharding.description import Description
from respraft.sharding.membership import check_unneeded
from respraft.sharding.repair import repaired, with_newest_users
from respraft.sharding.tool import Group
from tests.unit.commands.test_shards import MAP


def test_a_group_that_is_down_is_needed_until_its_last_range_is_taken():
    before = ShardMap("name", (SlotRange(0, 0, 3), SlotRange(1, 16383, 1)), {}, group=2)
    after, move = before.assigned(SlotRange(0, 0, 2, epoch=1)), Move(Phase.STAGED, 0, 0, source=3, target=2)
    bystander = replace(after, group=1)
    with pytest.raises(Failed, match="has not ended its move to group 2"):
        check_unneeded([bystander, replace(before, move=move)], 3)
    check_unneeded([bystander, replace(after, move=replace(move, phase=Phase.UNPACKING))], 3)


def test_a_slot_on_its_way_does_not_go_to_a_backup_from_before_an_earlier_restore():
    def group(number, known, *, is_replaced=True):
        own = replace(known, group=number)
        return Group(None, Description(known.cards[number], 0, "", own, is_replaced, [], 0), own)

    def restored_with_moves(count, unix_ns):
        settled, _ = repaired([group(1, MAP), group(2, MAP)], unix_ns)
        return settled.assigned(SlotRange(0, 0, 2, settled.ranges[0].epoch + count))

    abandoned, present = restored_with_moves(3, 10**18), restored_with_moves(1, 10**18 + 100)
    given = replace(present, move=Move(Phase.GIVEN, 0, 0, epoch=present.ranges[0].epoch))
    assert repaired([group(1, given, is_replaced=False), group(2, abandoned)], 0)[0].ranges[0].group == 1


@pytest.mark.parametrize(
    ("versions", "has_map", "winner"), [((3, 7), True, 1), ((0, 7), True, 2), ((0, 0), False, 2)]
)
def test_an_empty_group_1_never_replaces_the_users_of_a_backup(versions, has_map, winner):
    one, two = [replace(MAP, group=n, shared_version=version) for n, version in enumerate(versions, start=1)]
    first = Group(None, Description(MAP.cards[1], 0, "", one if has_map else None, not has_map, [], 0), one)
    restored = Group(None, Description(MAP.cards[2], 0, "", two, True, [], 0), two)
    assert with_newest_users([first, restored]).map.group == winner
