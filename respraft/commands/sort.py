"""SORT: orders the elements of a list, a set or a sorted set, by their value or by other keys."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from respraft.costs import REPEATED_BYTES, REVERSED_ELEMENTS_PER_STEP
from respraft.engine.catalog.definition import DENY_OOM, FIRST, MOVABLE_KEYS, READONLY, WRITE, Args, command
from respraft.engine.context import Context
from respraft.engine.effects import GENERIC_EVENT, LIST_EVENT
from respraft.engine.parsing.numbers import parse_int64, parse_limit
from respraft.engine.parsing.sort_options import sort_destination, sort_options
from respraft.keyspace.rows.record import HASH, LIST, SET, SORTED_SET, STRING, VALUE_AT
from respraft.keyspace.slots import slot_of
from respraft.keyspace.types.hashes import Hash
from respraft.keyspace.types.lists import List
from respraft.keyspace.types.packed_scores import SCORE_BYTES
from respraft.keyspace.types.sets import Set
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.resp.errors import ReplyError, syntax_error, wrong_type

_ELEMENT: Final = b"#"
"""GET # returns the element itself."""

_WILDCARD: Final = re.compile(rb"[*?[\\]")


@dataclass(slots=True)
class _Options:
    """The options of SORT."""

    by: bytes | None = None
    unsorted: bool = False
    """BY with a constant pattern leaves the elements in their stored order."""
    get: list[bytes] = field(default_factory=list)
    offset: int = 0
    count: int = -1
    descending: bool = False
    alphabetical: bool = False
    target: bytes | None = None


@command("SORT", arity=-2, flags=WRITE | DENY_OOM, keys=FIRST, more_keys=sort_destination)
@command("SORT_RO", arity=-2, flags=READONLY | MOVABLE_KEYS, keys=FIRST)
def sort(ctx: Context, args: Args) -> list[bytes | None] | int:
    """Return the elements of a key in order, or store them as a list."""
    options = _parse(args, is_sharded=ctx.keyspace.slots is not None)
    found = _sorted(ctx, args[1], options)
    ctx.budget.hold(len(found) * len(options.get) * REPEATED_BYTES, multiplied=True)
    ctx.budget.hold(len(found) * len(options.get) * REPEATED_BYTES)
    if options.get.count(_ELEMENT) > 1:
        ctx.budget.hold(sum(map(len, found)) * options.get.count(_ELEMENT), multiplied=True)
    columns = [_values(ctx, pattern, found) for pattern in options.get or [_ELEMENT]]
    values = list(chain.from_iterable(zip(*columns, strict=True)) if len(columns) > 1 else columns[0])
    if options.target is None:
        return values
    replaced = ctx.delete(options.target)
    if values:
        stored = ctx.open(List, options.target)
        stored.fill([value or b"" for value in values])
        ctx.save(options.target, stored, LIST_EVENT, "sortstore")
    elif replaced:
        ctx.notify(GENERIC_EVENT, "del", options.target)
    return len(values)


def _parse(args: Args, *, is_sharded: bool) -> _Options:
    options = _Options()
    for option, values in sort_options(args):
        if option in (b"ASC", b"DESC"):
            options.descending = option == b"DESC"
        elif option == b"ALPHA":
            options.alphabetical = True
        elif option == b"LIMIT":
            options.offset, options.count = parse_int64(values[0]), parse_int64(values[1])
        elif option == b"STORE" and args[0].upper() == b"SORT":
            options.target = values[0]
        elif option == b"BY":
            options.by = values[0]
            options.unsorted |= b"*" not in options.by
            if is_sharded and b"*" in options.by:
                _check_slot("BY", options.by, args[1])
        elif option == b"GET":
            options.get.append(values[0])
            if is_sharded and values[0] != _ELEMENT:
                _check_slot("GET", values[0], args[1])
        else:
            raise syntax_error()
    return options


def _check_slot(option: str, pattern: bytes, key: bytes) -> None:
    """Refuse a pattern unless all its keys are in the slot of `key`: by a hash tag before any wildcard."""
    front = _WILDCARD.split(pattern, maxsplit=1)[0]
    tag, closing, _ = front.partition(b"{")[2].partition(b"}")
    if not ((tag and closing) or front == pattern) or slot_of(front) != slot_of(key):
        reason = "when keys formed by the pattern may be in different slots."
        raise ReplyError("ERR", f"{option} option of SORT denied in Cluster mode {reason}")


def _sorted(ctx: Context, key: bytes, options: _Options) -> list[bytes]:
    """Return the part of the elements that LIMIT leaves, in order."""
    record = ctx.find(key)
    if record is None:
        return []
    if record.type not in (LIST, SET, SORTED_SET):
        raise wrong_type()
    unsorted = options.unsorted
    in_script = ctx.in_script and ctx.compat.redis_edge_replies
    if unsorted and record.type == SET and (in_script or options.target is not None):
        # A set has no order, and what is stored must not depend on chance.
        unsorted, options.by, options.alphabetical = False, None, True
    size, elements = _elements(ctx, key, record.type, reverse=unsorted and options.descending)
    start = min(max(options.offset, 0), size)
    stop = size if options.count < 0 else min(start + options.count, size)
    if unsorted:
        ctx.budget.spend(stop)
        return list(islice(elements, start, stop))
    ctx.budget.spend(size)
    items = list(elements)
    values = _values(ctx, options.by or _ELEMENT, items)
    if not options.alphabetical:
        order = _order(list(map(_number, values)), items, descending=options.descending)
    elif options.by is None:
        return sorted(items, reverse=options.descending)[start:stop]
    else:  # A missing key sorts first. Equal values leave their elements in the stored order.
        texts = [b"" if value is None else b"+" + value for value in values]
        order = sorted(range(size), key=texts.__getitem__, reverse=options.descending)
    return [items[at] for at in order[start:stop]]


def _order(weights: list[float], elements: list[bytes], *, descending: bool) -> list[int]:
    """Return the positions of elements in the order of their weights, and then of the elements themselves."""
    order = list(range(len(weights)))
    if len(set(weights)) < len(weights):
        order.sort(key=elements.__getitem__, reverse=descending)
    order.sort(key=weights.__getitem__, reverse=descending)
    return order


def _elements(ctx: Context, key: bytes, kind: int, *, reverse: bool) -> tuple[int, Iterator[bytes]]:
    """Return how many elements a key has, and the elements."""
    if kind == LIST:
        elements = ctx.open(List, key)
        if reverse:
            ctx.budget.spend(len(elements) // REVERSED_ELEMENTS_PER_STEP, as_steps=True)
            return len(elements), reversed(list(elements.elements()))
        return len(elements), iter(elements.elements())
    if kind == SET:
        members = ctx.open(Set, key)
        return len(members), iter(members.members())
    ordered = ctx.open(SortedSet, key)
    entries = (entry[SCORE_BYTES:] for entry in ordered.entries(reverse=reverse))
    return len(ordered), entries


def _number(value: bytes | None) -> float:
    """Return the weight of a value. A missing key counts as 0."""
    if value is None:
        return 0.0
    try:
        return float(value) if value.isdigit() else parse_limit(value)
    except ReplyError:
        raise ReplyError("ERR", "One or more scores can't be converted into double") from None


def _values(ctx: Context, pattern: bytes, elements: list[bytes]) -> Iterator[bytes | None]:
    """Yield the value of the key, or of the field `key->field`, that a pattern names for each element."""
    ctx.budget.spend(len(elements), as_steps=True)
    if pattern == _ELEMENT:
        yield from elements
        return
    front, star, back = pattern.partition(b"*")
    key_end, arrow, name = back.partition(b"->")
    if not (arrow and name):
        key_end, name = back, b""
    budget = ctx.budget
    for element in elements:
        budget.touch(len(pattern) + len(element), briefly=True)
        if not star:
            yield None
            continue
        key = front + element + key_end
        budget.spend(1)
        stored = ctx.data.get(key)
        if stored is not None and stored[0] == STRING and not name:  # Neither a TTL nor a reference.
            budget.touch(2 * len(stored))  # As below.
            budget.hold(len(stored), multiplied=True)
            ctx.lookups.found += 2
            yield stored[VALUE_AT:]
        elif (record := ctx.find(key)) is None or record.type != (HASH if name else STRING):
            yield None
        else:
            value = ctx.open(Hash, key).hold(name) if name else ctx.get_string(key)
            budget.hold(len(value or b""), multiplied=True)
            yield value
