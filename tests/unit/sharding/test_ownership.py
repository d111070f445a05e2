"""Which maps prove that a group must stop, how long a restarted node waits, and whom a group trusts."""

from itertools import combinations_with_replacement, permutations

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from respraft.commands.shards import Versions
from respraft.keyspace.shard_map import NO_ORIGIN, VERSIONS_A_LIFE, Phase, Plan, SlotRange
from respraft.sharding.ownership import LISTEN_S, Ownership, is_trusted, may_take, verdict
from respraft.sharding.standing import Standing
from tests.unit.commands.test_moves import finish, shard, stage
from tests.unit.commands.test_shards import CARDS, MAP, Group


def map_of(group):
    return group.machine.slots.map


def judged(own, theirs):
    return verdict(own.cards[own.group], Versions.of(own), Versions.of(theirs))


def standing(own, origin):
    return Ownership(needs_map=False).standing(own, origin)


def with_card(known, number, **fields):
    return replace(known, cards=known.cards | {number: replace(known.cards[number], **fields)})


@pytest.fixture(scope="module", params=[4, 5])
def history(request):
    """The maps of both groups after each step of a move from 1 to 2, and of one back."""
    groups, maps = {1: Group(1, request.param), 2: Group(2, request.param)}, []

    def step(number, *words):
        [reply] = groups[number].all(
            [[b"SHARD", *[w if isinstance(w, bytes) else str(w).encode() for w in words]]]
        )
        assert not isinstance(reply, Exception), reply
        maps.append({number: map_of(group) for number, group in groups.items()})
        return reply

    for source, target in permutations(groups):
        step(source, "PLAN", msgpack.encode(Plan((SlotRange(10, 99, target),))))
        frozen = step(source, "FREEZE", 10, 99, target)
        libraries = msgpack.decode(step(source, "OFFER"))["libraries"]
        step(target, "STAGE", frozen, libraries, 0, msgpack.encode([]))
        move = map_of(groups[target]).move
        step(source, "GIVE", move.number, move.pieces, move.checksum)
        step(target, "TAKE", msgpack.encode(map_of(groups[source]).move))
        step(source, "END", move.number)
        step(target, "STEP"), step(source, "STEP")
    return maps


@pytest.mark.parametrize(("own", "theirs"), [(1, 2), (2, 1)])
def test_no_step_of_a_move_is_a_proof_against_a_later_one(history, own, theirs):
    for earlier, later in combinations_with_replacement(history, 2):
        assert judged(later[own], earlier[theirs]) is None


@pytest.mark.parametrize(("own", "theirs"), [(1, 2), (2, 1)])
@pytest.mark.parametrize("moves", [1, 2])
def test_a_group_that_has_forgotten_a_move_was_set_back(history, own, theirs, moves):
    *earlier, last = history[: len(history) * moves // 2]
    for old in [each[own] for each in earlier]:
        has_forgotten = old.ranges != last[own].ranges
        waits = last[theirs].begun and old.move is not None and old.move.phase is Phase.STAGED
        is_harmless = not (old.owns(10, 99) or last[own].owns(10, 99) or waits)
        card = judged(old, last[theirs])
        assert (card is not None and card.origin == NO_ORIGIN) == (has_forgotten and not is_harmless)


def cancel(source, target, number):
    shard(source, "CANCEL", number)
    shard(target, "DROP", msgpack.encode(map_of(source).move))
    shard(source, "END", number)


def test_of_two_groups_that_disagree_about_a_move_only_the_older_one_stops():
    source, target = Group(1, level=5), Group(2, level=5)
    before = map_of(source)
    number, *_ = stage(source, target, 2)
    frozen, staged = map_of(source), map_of(target)
    cancel(source, target, number)
    after = map_of(source)
    assert (judged(before, staged).origin, judged(staged, before)) == (NO_ORIGIN, None)
    assert (judged(staged, after).origin, judged(after, staged)) == (NO_ORIGIN, None)
    assert may_take(frozen, Versions.of(staged)) and not may_take(after, Versions.of(map_of(target)))


@pytest.mark.parametrize("news", [{"is_removed": True}, {"origin": 7, "version": VERSIONS_A_LIFE}])
def test_a_group_that_waits_for_a_partner_which_has_left_was_set_back(news):
    source, target = Group(1), Group(2)
    shard(source, "GIVE", *stage(source, target, 2))
    bystander = replace(map_of(source), group=3, move=None)
    for own, partner in (map_of(source), 2), (map_of(target), 1):
        assert judged(own, bystander) is None
        assert judged(own, with_card(bystander, partner, **news)).origin == NO_ORIGIN


def test_a_source_that_has_forgotten_a_cancelled_move_can_begin_another_one():
    source, old_copy, target = Group(1, level=5), Group(1, level=5), Group(2, level=5)
    source.index += 100
    cancel(source, target, stage(source, target, 2)[0])
    old_copy.time_ms += 1
    finish(old_copy, target, stage(old_copy, target, 2))


def test_a_group_learns_of_a_removal_that_follows_admit_at_once():
    first, card = Group(1, level=5), replace(CARDS[2], group=3, origin=3, version=10**18)
    assert first("SHARD ADMIT", card) == card.version
    added = replace(map_of(first), group=3)
    first("SHARD LEAVE 3")
    assert judged(added, map_of(first)).is_removed


def test_a_repair_that_has_reached_only_the_witness_is_no_proof():
    ranges = tuple(replace(each, epoch=VERSIONS_A_LIFE) for each in MAP.ranges)
    assert judged(MAP, replace(with_card(MAP, 1, version=VERSIONS_A_LIFE), ranges=ranges, group=2)) is None


@pytest.mark.parametrize(
    ("theirs", "level", "expected"),
    [
        (MAP.assigned(SlotRange(9000, 9000, 1, epoch=1)), 4, Standing.SET_BACK),
        (MAP.assigned(SlotRange(9000, 9000, 1, epoch=1)), 5, Standing.SET_BACK),
        (with_card(MAP, 2, is_removed=True), 5, Standing.REMOVED),
        (with_card(MAP, 2, origin=7, version=9), 4, Standing.RESTORED),
        (with_card(MAP, 2, origin=7, version=9), 5, Standing.DISPLACED),
    ],
)
def test_a_verdict_is_stored_until_a_repair(theirs, level, expected):
    group = Group(2)
    group.machine.use_level(level)
    card = judged(map_of(group), theirs)
    group("SHARD LEARN", [card], [])
    group("SHARD CARD", CARDS[2], ())
    assert standing(map_of(group), origin=2) is expected
    assert standing(map_of(group), origin=99).awaits_repair, "its backup can be restored"
    assert level > 4 or b"displaces" not in group.machine.slots.encode()

    settled = with_card(replace(MAP, group=2), 2, version=VERSIONS_A_LIFE)
    group.all([[b"SHARD", b"SETTLE", msgpack.encode(settled), b"%d" % map_of(group).cards[2].version]])
    group("SHARD LEARN", [card], [])
    assert standing(map_of(group), origin=2).has_slots


ALONE = replace(MAP, cards={1: CARDS[1]})


@pytest.mark.parametrize(
    ("known", "named", "now_s", "serves", "awaited"),
    [
        (MAP, [1, 2], 0, True, []),
        (MAP, [1, 2, 3], 1e9, False, [3]),
        (MAP, None, 1e9, False, [2]),
        (with_card(MAP, 2, is_removed=True), None, LISTEN_S, True, []),
        (ALONE, None, 0, False, []),
        (ALONE, None, LISTEN_S, True, []),
    ],
)
def test_a_restarted_node_waits_for_all_groups(*, known, named, now_s, serves, awaited):
    ownership = Ownership(needs_map=False)
    ownership.asked_s = 0.0
    if named:
        ownership.answered(2, named)
    ownership.decide(known, now_s)
    assert ownership.standing(known, 1) is (Standing.SERVING if serves else Standing.ASKING)
    assert ownership.awaited(known) == awaited


def test_only_a_member_or_its_successor_is_trusted():
    card = replace(CARDS[2], version=5)
    removed = replace(card, is_removed=True)
    assert is_trusted(card, 2, 1)
    assert is_trusted(card, 7, VERSIONS_A_LIFE) and is_trusted(removed, 7, VERSIONS_A_LIFE)
    assert not (is_trusted(card, 7, 4) or is_trusted(None, 2, 5))
    assert not (is_trusted(removed, 2, 9) or is_trusted(card, NO_ORIGIN, 0))


@pytest.mark.parametrize("needs_map", [False, True])
@pytest.mark.parametrize("events", ["", "confirm", "claim", "confirm claim", "claim confirm"])
def test_only_a_confirmed_node_that_nobody_claims_serves_without_a_map(needs_map, events):
    ownership = Ownership(needs_map=needs_map)
    for event in events.split():
        getattr(ownership, event)()
    assert ownership.serves_without_map == (events == "confirm" and not needs_map)
