"""Sets: SADD, SMEMBERS, SPOP, SINTER and the rest of the command group."""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from respraft.commands.keys import remove_all, remove_named, scan_elements
from respraft.costs import PACKED_PER_ELEMENT
from respraft.engine.catalog.definition import (
    ALL,
    DENY_OOM,
    DRAWS,
    FAST,
    FIRST,
    FIRST_TWO,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Args,
    command,
    counted,
)
from respraft.engine.charges import spend_on_draws, spend_on_pops
from respraft.engine.context import Context
from respraft.engine.effects import GENERIC_EVENT, SET_EVENT
from respraft.engine.long.sliced_reads import read_all
from respraft.engine.parsing.arguments import parse_from, parse_limit, parse_pop_count
from respraft.engine.parsing.numbers import INT64_MAX, parse_int64_within
from respraft.engine.sampling import draw
from respraft.keyspace.types.sets import Set, collected
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import Reply, SetReply

_LIMITED_AT_ONCE: Final = 1000
"""Members that SINTERCARD with a limit looks at before it checks the limit."""

_POPPED_PER_MOVED: Final = 5
"""If SPOP takes so many members for each one that stays, Redis builds a new set."""


@command("SADD", arity=-3, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def sadd(ctx: Context, args: Args) -> int:
    """Add members; return how many of them are new."""
    ctx.budget.spend(len(args) - 2)
    changed = ctx.open(Set, args[1])
    added = changed.add_all(args[2:])
    if added:
        ctx.save(args[1], changed, SET_EVENT, "sadd")
    return added


@command("SREM", arity=-3, flags=WRITE | FAST, keys=FIRST, work=5, work_each=5)
def srem(ctx: Context, args: Args) -> int:
    """Remove members; return how many of them were there."""
    ctx.budget.spend(len(args) - 2)
    return remove_named(ctx, args, Set, "srem")


@command("SMOVE", arity=4, flags=WRITE | FAST, keys=FIRST_TWO, work=12)
def smove(ctx: Context, args: Args) -> int:
    """Move a member to another set; return 1 if it was there."""
    _, source_key, target_key, member = args
    source = ctx.open(Set, source_key)
    if source.empty:
        return 0
    target = ctx.open(Set, target_key)
    if source_key == target_key:
        return int(member in source)
    if not source.remove(member):
        return 0
    ctx.save(source_key, source, SET_EVENT, "srem")
    if target.add_all([member]):
        ctx.save(target_key, target, SET_EVENT, "sadd")
    return 1


@command("SISMEMBER", arity=3, flags=READONLY | FAST, keys=FIRST)
def sismember(ctx: Context, args: Args) -> int:
    """Return 1 if a member is there."""
    return int(args[2] in ctx.open(Set, args[1]))


@command("SMISMEMBER", arity=-3, flags=READONLY | FAST, keys=FIRST)
def smismember(ctx: Context, args: Args) -> list[int]:
    """Return 1 for each member that is there, 0 for each other one."""
    ctx.budget.spend(len(args) - 2)
    return list(map(int, ctx.open(Set, args[1]).contains_each(args[2:])))


@command("SCARD", arity=2, flags=READONLY | FAST, keys=FIRST)
def scard(ctx: Context, args: Args) -> int:
    """Return the number of members."""
    return len(ctx.open(Set, args[1]))


@command("SMEMBERS", arity=2, flags=READONLY | RETURNS_DATA, keys=FIRST)
def smembers(ctx: Context, args: Args) -> Reply:
    """Return all members."""
    found = ctx.open(Set, args[1])
    if not found.collection:
        ctx.budget.spend(len(found) // PACKED_PER_ELEMENT)
        return SetReply(list(found.members()))
    ctx.budget.touch(found.size)
    return read_all(
        ctx, args, found, len(found), lambda first, last: SetReply(found.members_between(first, last))
    )


@command("SSCAN", arity=-3, flags=READONLY, keys=FIRST)
def sscan(ctx: Context, args: Args) -> list[bytes | list[bytes]]:
    """Return the next cursor, and some members."""
    cursor, members, _, _ = scan_elements(ctx, args, Set, bytes)
    return [cursor, members]


@command("SPOP", arity=-2, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=15)
def spop(ctx: Context, args: Args) -> bytes | SetReply | None:
    """Remove a random member, or several; return them."""
    if len(args) > 3:
        raise syntax_error()
    count = parse_pop_count(args[2]) if len(args) == 3 else 1
    changed = ctx.open(Set, args[1])
    members = _drawn(ctx, changed, count)
    if members:
        if len(members) == len(changed):
            members = _collected(ctx, members)[0]
            changed.fill([])
        else:
            spend_on_pops(ctx, changed, len(members))
            remove_all(ctx, changed, members)
            if _is_rebuilt(ctx, changed, len(members)):
                changed.fill(list(changed.members()), b"listpack")
        ctx.save(args[1], changed, SET_EVENT, "spop")
    if len(args) == 3:
        return SetReply(members)
    return members[0] if members else None


@command("SRANDMEMBER", arity=-2, flags=READONLY | RETURNS_DATA | DRAWS, keys=FIRST, work=4)
def srandmember(ctx: Context, args: Args) -> bytes | list[bytes] | None:
    """Return a random member, or several. With a negative count, they may repeat."""
    if len(args) > 3:
        raise syntax_error()
    if len(args) == 3:
        count = parse_int64_within(args[2], -INT64_MAX, INT64_MAX)
        return _drawn(ctx, ctx.open(Set, args[1]), count)
    members = _drawn(ctx, ctx.open(Set, args[1]), 1)
    return members[0] if members else None


@command("SUNION", arity=-2, flags=READONLY, keys=ALL)
def sunion(ctx: Context, args: Args) -> SetReply:
    """Return the members that any of the sets has."""
    return SetReply(_union(ctx, _open_all(ctx, args[1:]))[0])


@command("SUNIONSTORE", arity=-3, flags=WRITE | DENY_OOM, keys=ALL)
def sunionstore(ctx: Context, args: Args) -> int:
    """Store the members that any of the sets has; return how many they are."""
    return _store(ctx, args[1], *_union(ctx, _open_all(ctx, args[2:])), "sunionstore")


@command("SINTER", arity=-2, flags=READONLY, keys=ALL)
def sinter(ctx: Context, args: Args) -> SetReply:
    """Return the members that all sets have."""
    return SetReply(_intersection(ctx, _open_all(ctx, args[1:])))


@command("SINTERSTORE", arity=-3, flags=WRITE | DENY_OOM, keys=ALL)
def sinterstore(ctx: Context, args: Args) -> int:
    """Store the members that all sets have; return how many they are."""
    return _store(ctx, args[1], _intersection(ctx, _open_all(ctx, args[2:])), b"intset", "sinterstore")


@command("SINTERCARD", arity=-3, flags=READONLY, more_keys=counted(1))
def sintercard(ctx: Context, args: Args) -> int:
    """Return how many members all sets have. Stop counting at the limit."""
    number = parse_from(args[1], 1, "numkeys should be greater than 0")
    if number > len(args) - 2:
        raise ReplyError("ERR", "Number of keys can't be greater than number of args")
    limit = parse_limit(args[2 + number :])
    found = len(_intersection(ctx, _open_all(ctx, args[2 : 2 + number]), limit))
    return min(found, limit) if limit else found


@command("SDIFF", arity=-2, flags=READONLY, keys=ALL)
def sdiff(ctx: Context, args: Args) -> SetReply:
    """Return the members of the first set that no other set has."""
    return SetReply(_difference(ctx, _open_all(ctx, args[1:]))[0])


@command("SDIFFSTORE", arity=-3, flags=WRITE | DENY_OOM, keys=ALL)
def sdiffstore(ctx: Context, args: Args) -> int:
    """Store the members of the first set that no other set has; return how many they are."""
    return _store(ctx, args[1], *_difference(ctx, _open_all(ctx, args[2:])), "sdiffstore")


def _open_all(ctx: Context, keys: Sequence[bytes]) -> list[Set]:
    ctx.budget.spend(len(keys))
    return [ctx.open(Set, key) for key in keys]


def _members(ctx: Context, found: Set) -> list[bytes]:
    """Return all members, and charge for them."""
    ctx.budget.spend(len(found) // (1 if found.collection else PACKED_PER_ELEMENT))
    if found.collection:
        ctx.budget.touch(found.size)
    return list(found.members())


def _collected(ctx: Context, members: list[bytes]) -> tuple[list[bytes], bytes]:
    """Return order and encoding of a result, which Redis collects in a new set."""
    return collected(ctx.data.settings, members) if ctx.compat.listpacks else (members, b"intset")


def _is_rebuilt(ctx: Context, changed: Set, popped: int) -> bool:
    """Tell whether SPOP has left so little of a hash table that Redis moves the rest into a listpack."""
    few = len(changed) <= min(popped // _POPPED_PER_MOVED, ctx.data.settings.set_max_listpack_entries)
    return few and ctx.compat.listpacks and changed.encoding == b"hashtable"


def _union(ctx: Context, sets: list[Set]) -> tuple[list[bytes], bytes]:
    """Return the members that any of the sets has, and their encoding."""
    return _collected(ctx, list(dict.fromkeys([member for each in sets for member in _members(ctx, each)])))


def _intersection(ctx: Context, sets: list[Set], limit: int = 0) -> list[bytes]:
    """Return the members that all sets have. With a limit, stop soon after so many."""
    smallest, *others = sorted(sets, key=len)
    candidates = iter(smallest.members())
    at_once = max(limit, _LIMITED_AT_ONCE) if limit else len(smallest)
    common: list[bytes] = []
    while members := list(islice(candidates, at_once)):
        ctx.budget.spend(len(members))
        ctx.budget.touch(sum(map(len, members)))
        for other in others:
            members = _filtered(ctx, members, other, wanted=True)
        common += members
        if limit and len(common) >= limit:
            break
    return common


def _difference(ctx: Context, sets: list[Set]) -> tuple[list[bytes], bytes]:
    """Return the members of the first set that no other set has, and their encoding."""
    members = _members(ctx, sets[0])
    sizes = [len(each) for each in sets if not each.empty]
    # If the other sets are small, Redis copies the first one, and removes members from the copy.
    copies = len(members) * len(sizes) // 2 > sum(sizes)
    if copies:
        members, encoding = _collected(ctx, members)
    for other in sets[1:]:
        members = _filtered(ctx, members, other, wanted=False)
    return (members, encoding) if copies else _collected(ctx, members)


def _filtered(ctx: Context, members: list[bytes], other: Set, *, wanted: bool) -> list[bytes]:
    """Return the members that another set has, or those that it does not have."""
    ctx.budget.spend(len(members))
    if not other.collection and len(members) != 1:  # All its members are unpacked.
        ctx.budget.spend(len(other) // PACKED_PER_ELEMENT, as_steps=True)
    return [
        member for member, there in zip(members, other.contains_each(members), strict=True) if there == wanted
    ]


def _store(ctx: Context, key: bytes, members: list[bytes], encoding: bytes, event: str) -> int:
    """Replace the value of a key with a set of these members; return their number."""
    replaced = ctx.delete(key)
    ctx.budget.spend(len(members))
    if members:
        new = ctx.open(Set, key)
        new.fill(members, encoding)
        ctx.save(key, new, SET_EVENT, event)
    elif replaced:
        ctx.notify(GENERIC_EVENT, "del", key)
    return len(members)


def _drawn(ctx: Context, found: Set, count: int) -> list[bytes]:
    """Sample random members; see `engine/sampling.py` for the count."""
    size = len(found)
    spend_on_draws(ctx, found, count, size)
    if count >= size and ctx.compat.listpacks:
        return list(found.members())
    return draw(ctx.random, size, count, found.members_at) if size and count else []
