"""The default snapshot restores what typed methods take, and digests ignore only what may differ."""

import enum
import sys
from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from typing import Any, AnyStr, Generic, NamedTuple
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.library.adapter import pieces_of
from respraft.library.canonical import digest_of, digests_of_state
from respraft.library.errors import SnapshotFailed
from respraft.library.machine import Machine
from respraft.library.plain import plain_parts
from respraft.library.values import MANY


class Holder(Machine):
    pass


@dataclass
class Job:
    first: Any
    second: Any = None

    @cached_property
    def cached(self):
        return 1


@dataclass(frozen=True, slots=True)
class Key:
    value: Any


class Row(msgspec.Struct, frozen=True):
    value: Any


class Checked(msgspec.Struct):
    amount: int

    def __post_init__(self):
        self.amount *= 100


class Pair(NamedTuple):
    left: Any
    right: Any = 0


class Rights(enum.Flag):
    READ = 1
    WRITE = 2


ZONES = st.sampled_from([None, UTC, timezone(timedelta(hours=-3), "west"), ZoneInfo("Europe/Oslo")])
KEYS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(allow_nan=False),
    st.text(max_size=3),
    st.just("\udc80"),
    st.binary(max_size=3),
    st.datetimes(datetime(1900, 1, 1), datetime(2200, 1, 1), timezones=ZONES),  # noqa: DTZ001
    st.dates(),
    st.times(),
    st.timedeltas(),
    st.decimals(allow_nan=False),
    st.uuids(),
    st.sampled_from([Rights.READ, Rights.READ | Rights.WRITE, Rights(0)]),
)
WRAPS = (Job, Key, Row, Pair, lambda each: [each], lambda each: (each, 1), lambda each: {"a": each})


def containers(inner):
    def alike(wrap, items):
        return [wrap(each) for each in items * MANY]  # Columns, whose objects share their content.

    few = st.lists(inner, max_size=3)
    return st.one_of(
        few,
        few.map(tuple),
        few.map(deque),
        st.dictionaries(KEYS, inner, max_size=2),
        st.builds(lambda wrap, each: wrap(each), st.sampled_from(WRAPS), inner),
        st.builds(alike, st.sampled_from(WRAPS), few),
        st.builds(alike, st.sampled_from(WRAPS), few).map(lambda items: OrderedDict(enumerate(items))),
    )


def restored(**attributes):
    before, after = Holder(), Holder()
    vars(before).update(attributes)
    after.restore(before.snapshot())
    return after


@given(st.recursive(KEYS, containers, max_leaves=6), st.frozensets(KEYS, max_size=3))
def test_a_value_comes_back_with_its_types(value, keys):
    after = restored(value=value, keys=keys)
    assert (repr(after.value), after.keys) == (repr(value), keys)
    assert digest_of(after.value, Holder) == digest_of(value, Holder)


@pytest.mark.parametrize("count", [1, 3 * MANY])
@pytest.mark.parametrize("make", [Job, lambda number: {"number": number}, lambda number: [number]])
def test_an_object_that_attributes_share_stays_one_object(make, count):
    queue = [make(number) for number in range(count)]
    after = restored(plain={"a": [1]}, queue=queue, by_id=dict(enumerate(queue)), same=queue, twice=queue * 2)
    assert after.queue == queue
    assert after.same is after.queue
    for others in (list(after.by_id.values()), after.twice[count:]):
        assert list(map(id, others)) == list(map(id, after.queue))


def test_cycles_and_keys_that_contain_earlier_keys_are_restored():
    jobs = [Job(number) for number in range(2 * MANY)]
    for job in jobs:
        job.second = jobs
    keys = [Key(0)]
    for _ in range(MANY):
        keys.append(Key(frozenset(keys[-1:])))
    itself = []
    itself.append(itself)
    after = restored(jobs=jobs, keys=keys, itself=itself)
    assert all(job.second is after.jobs for job in after.jobs)
    assert after.keys == keys
    assert after.itself[0] is after.itself


@dataclass(unsafe_hash=True)
class User:
    friends: Any = field(default=None, compare=False)
    name: str = ""


@pytest.mark.parametrize(
    "kind", [set, frozenset, dict.fromkeys, lambda users: [dict.fromkeys(users) for _ in range(MANY)]]
)
def test_objects_that_are_keys_in_each_other_are_found_there(kind):
    ada, bob = User(name="ada"), User(name="bob")
    ada.friends, bob.friends = kind([bob]), kind([ada])
    after = restored(ada=ada, bob=bob)
    assert (after.ada.friends, after.bob.friends) == (kind([after.bob]), kind([after.ada]))


@pytest.mark.parametrize("wrap", [Job, lambda inner: (inner,), lambda inner: Job([inner] * MANY)])
def test_whatever_depth_can_be_stored_can_be_restored(wrap):
    value, limit = None, sys.getrecursionlimit()
    for _ in range(limit // 20):
        for _ in range(20):
            value = wrap(value)
        machine = Holder()
        machine.value = value
        try:
            pieces = list(pieces_of(machine))
        except SnapshotFailed:
            break
        Holder().restore(pieces)
    assert sys.getrecursionlimit() == limit


def test_a_digest_runs_no_factory_of_the_program():
    numbers = iter(range(9))
    stamped = make_dataclass("Stamped", [("at", int, field(default_factory=numbers.__next__))])
    assert len({digest_of(stamped(1), Holder) for _ in range(3)}) == 1


class Box(msgspec.Struct):
    content: Any = msgspec.UNSET


@dataclass
class Crate(Generic[AnyStr]):
    content: AnyStr


@pytest.mark.parametrize("count", [1, MANY])
def test_the_rarer_types_of_msgspec_are_stored(count):
    values = [Box(), Box(msgspec.Raw(b"\x01")), Box(msgspec.msgpack.Ext(1, b"a")), Box(memoryview(b"a"))]
    crates = [Crate[str]("a") for _ in range(count)]
    after = restored(values=values, crates=crates, alone=values[2].content)
    assert (after.values, after.crates, after.alone) == (values, crates, values[2].content)


def test_a_default_of_the_class_that_another_attribute_shares_is_stored():
    class Queues(Machine):
        queue = []  # noqa: RUF012

    before, after = Queues(), Queues()
    before.active = before.queue
    after.restore(pieces_of(before))
    assert after.active is after.queue


def test_a_digest_leaves_out_what_a_dataclass_does_not_declare():
    job = Job(1)
    job.of_other_code = ""
    assert digest_of(job, Holder) == digest_of(Job(1), Holder)


def test_no_constructor_runs_at_a_restore():
    assert restored(rows=[Checked(1)] + [Checked(2) for _ in range(MANY)]).rows[0].amount == 100


@pytest.mark.parametrize("count", [1, MANY])
@pytest.mark.parametrize(
    "define",
    [
        lambda more: make_dataclass("Growing", ["a", *[("b", list, field(default_factory=list))] * more]),
        lambda more: make_dataclass(
            "Growing", ["a", *[("b", list, field(default_factory=list))] * more], slots=True
        ),
        lambda more: attrs.make_class(
            "Growing", {"a": attrs.field()} | dict.fromkeys("b" * more, attrs.field(factory=list))
        ),
        lambda more: msgspec.defstruct("Growing", ["a", *[("b", list, [])] * more]),
    ],
)
def test_a_record_gets_the_default_of_a_field_that_its_class_has_gained(define, count, monkeypatch):
    def defined(more):
        kind = define(more)
        kind.__module__ = __name__
        monkeypatch.setattr(sys.modules[__name__], "Growing", kind, raising=False)
        return kind

    before, after, old = Holder(), Holder(), defined(0)
    before.rows = [old(number) for number in range(count)]
    pieces, digest = list(before.snapshot()), digest_of(before.rows, Holder)
    new = defined(1)
    after.restore(pieces)
    assert after.rows == [new(number, []) for number in range(count)]
    assert len({id(row.b) for row in after.rows}) == count
    assert digest_of(after.rows, Holder) == digest


def test_below_level_8_an_attribute_of_the_instance_must_be_plain():
    machine = Holder()
    machine.first = machine.second = [1]
    assert msgspec.msgpack.decode(b"".join(pieces_of(machine, newer=False))) == {"first": [1], "second": [1]}
    machine.seen = set()
    with pytest.raises(SnapshotFailed, match="attribute seen .* needs feature level 8"):
        list(pieces_of(machine, newer=False))


@pytest.mark.parametrize("value", [[[{"a": [(1,)]}]], {(1,): 2}, [1, defaultdict()], [{1: {2: Decimal(1)}}]])
def test_the_check_by_levels_finds_what_is_not_plain_at_any_depth(value):
    assert plain_parts(value) is None


def test_a_digest_ignores_order_sharing_and_caches():
    edges, job = [frozenset({1, 9}), frozenset({17}), frozenset({9, 25})], Job([1])
    first = {"edges": set(edges), 1: job, 2: job}
    assert job.cached
    second = {2: Job([1]), 1: Job([1]), "edges": {edges[2], edges[1], edges[0]}}
    assert digest_of(first, Holder) == digest_of(second, Holder)


def test_a_digest_shows_each_difference():
    values = [0.1 + 0.2, 0.3, 1, True, "1", b"1", [1, 2], [2, 1], [[1], 2], {1: 2}, {2: 1}, {1, 2}]
    values += [Job(1), Job(1, 1), Job(None, 1), Pair(1, 1), Pair(1), Rights.READ, Rights.WRITE, Decimal(1)]
    assert len({digest_of([each], Holder) for each in values}) == len(values)


def test_an_attribute_that_equals_its_class_default_is_left_out_of_the_digests():
    class Defaults(Machine):
        count = 0

    assert digests_of_state({"count": 0}, Defaults) == {}
    assert digests_of_state({"count": 1}, Defaults).keys() == {"count"}


def test_a_digest_shows_a_difference_in_a_value_with_a_cycle_and_still_ignores_order():
    def tree(*names):
        root = Job({})
        root.first.update({name: Job(Decimal(ord(name)), root) for name in names})
        return root

    assert digest_of(tree("a", "b"), Holder) == digest_of(tree("b", "a"), Holder)
    other = tree("a", "b")
    other.first["b"].first += 1
    assert len({digest_of(each, Holder) for each in (tree("a", "b"), tree("a", "c"), other)}) == 3


def test_a_digest_shows_other_links_between_the_objects_of_a_cycle():
    def ring(*names):
        jobs = {name: Job(name, []) for name in names}
        for name, following in zip(names, names[1:] + names[:1], strict=True):
            jobs[name].second.append(jobs[following])
        return jobs

    assert digest_of(ring(*"abc"), Holder) == digest_of(ring(*"bca"), Holder)
    assert digest_of(ring(*"abc"), Holder) != digest_of(ring(*"acb"), Holder)


def test_a_value_that_is_too_deep_is_named():
    machine = Holder()
    machine.chain = None
    for _ in range(sys.getrecursionlimit()):
        machine.chain = Job(machine.chain)
    with pytest.raises(SnapshotFailed, match="attribute chain is nested too deeply"):
        list(pieces_of(machine))
