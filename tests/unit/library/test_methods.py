"""Declaring typed methods, and encoding their calls and refusals."""

import enum
import math
import uuid
from collections import OrderedDict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, TypedDict
from zoneinfo import ZoneInfo

import msgspec
import pytest

import respraft
from respraft.library.methods import Methods
from respraft.library.refusals import flattened, rebuilt


class Shop(respraft.Machine):
    @respraft.write
    def order(self, context: respraft.Context, item: "Item", count: int = 1, *, note: str = "") -> int:
        return count * context.version


@dataclass
class Item:
    name: str
    parts: "list[Item]"


class Declined(respraft.CommandError):
    def __init__(self, missing, *, lock=None):
        super().__init__(f"{missing} is missing", "DECLINED")
        self.missing, self.lock = missing, lock


ORDER = Methods(Shop).by_name["order"]
ITEM = Item("a", [])


def test_a_method_stays_an_ordinary_one_for_unit_tests():
    assert Shop().order(respraft.Context(index=1, time_ms=0, version=2), ITEM, 3) == 6


def test_the_log_has_only_the_arguments_that_were_passed():
    name, method, payload, _ = ORDER.pack((ITEM,), {"note": "x"})
    assert (name, method) == (b"RAFT.CALL", b"order")
    assert msgspec.msgpack.decode(payload) == {"item": {"name": "a", "parts": []}, "note": "x"}


@pytest.mark.parametrize(
    ("args", "kwargs", "text"),
    [
        ((), {}, "needs the argument item"),
        ((ITEM, "1"), {}, r"Expected `int`, got `str` - at `\$.count`"),
        ((ITEM, 1 << 70), {}, "does not fit"),
        ((Item("a", [1]),), {}, r"item.parts\[0\]"),
        ((object(),), {}, "does not fit"),
        ((ITEM, 1, "x"), {}, "too many"),
        ((ITEM,), {"item": ITEM}, "twice"),
        ((ITEM,), {"colour": 1}, "no argument colour"),
    ],
)
def test_a_wrong_argument_is_a_type_error(args, kwargs, text):
    with pytest.raises(TypeError, match=text):
        ORDER.pack(args, kwargs)


def machine_with(annotation):
    def method(self, context, value) -> None: ...

    method.__annotations__["value"] = annotation
    return type("Any", (respraft.Machine,), {"method": respraft.write(method)})


def test_the_hash_of_a_type_changes_with_its_encoding_and_not_with_its_name():
    def hash_of(annotation):
        return Methods(machine_with(annotation)).by_name["method"].hashes["method.value"]

    one, renamed = make_dataclass("A", [("a", int)]), make_dataclass("B", [("a", int)])
    assert hash_of(one) == hash_of(renamed)
    assert hash_of(int | None) == hash_of(None | int)
    others = [one, make_dataclass("A", [("a", int), ("b", int, 0)]), make_dataclass("A", [("b", int)])]
    others += [int, str, list[int], list[str], Annotated[int, msgspec.Meta(ge=0)], int | None]
    assert len(set(map(hash_of, others))) == len(others)


def test_the_hashes_are_those_that_logs_contain():
    assert ORDER.pack((ITEM, 2), {})[3] == b"9f0cd3ec item=5546c050 count=536a39b7"


@pytest.mark.parametrize("annotation", [respraft.Node, "Missing", Item | make_dataclass("B", [])])
def test_a_type_that_cannot_be_decoded_is_refused_before_the_first_call(annotation):
    with pytest.raises(TypeError, match="the type of value of method cannot be used"):
        Methods(machine_with(annotation))


async def coroutine(self, context): ...


def generator(self, context):
    yield


def without_context(self, account: str): ...


def snapshot(self, context): ...


@pytest.mark.parametrize(
    ("function", "text"),
    [
        (coroutine, "must not be async"),
        (generator, "or a generator"),
        (without_context, "lacks the context"),
        (snapshot, "member of Machine"),
        ("BANK.ADD", "is not a method"),
    ],
)
def test_a_method_that_could_not_work_is_refused_where_it_is_declared(function, text):
    with pytest.raises(TypeError, match=text):
        respraft.write(function)


def test_an_apply_that_is_async_is_refused():
    with pytest.raises(TypeError, match="must not be async"):
        type("Any", (respraft.Machine,), {"apply": coroutine})


@pytest.mark.parametrize(
    ("options", "targets", "text"),
    [
        ({"version": 0}, (), "integers from 1"),
        ({"version": "2"}, (), "integers from 1"),
        ({"oldest_version": 2}, (), "no oldest_version above"),
        ({}, (2,), "the class has version 1"),
        ({"version": 2}, (2, 2), "several upgrades"),
    ],
)
def test_versions_that_do_not_fit_together_are_refused(options, targets, text):
    steps = {f"step{n}": respraft.upgrade(to=to)(lambda self, context: None) for n, to in enumerate(targets)}
    with pytest.raises(TypeError, match=text):
        type("Any", (respraft.Machine,), steps, **options)


def test_machine_takes_no_new_name_from_a_program():
    names = [name for name in dir(respraft.Machine) if not name.startswith("__")]
    assert names == ["apply", "own_commands", "read", "restore", "snapshot"]


def test_a_refusal_keeps_its_class_and_the_attributes_that_can_be_stored():
    error = rebuilt(flattened(Declined(Decimal("1.50"), lock=len), Shop), Shop)
    assert (type(error), str(error), error.code) == (Declined, "1.50 is missing", "DECLINED")
    assert (repr(error.missing), hasattr(error, "lock")) == ("Decimal('1.50')", False)


def test_a_caller_without_the_class_of_a_refusal_gets_the_nearest_one():
    names, attributes = msgspec.msgpack.decode(flattened(Declined(1), Shop))
    unknown = msgspec.msgpack.encode([[("this", "Zen"), ("builtins", "SystemExit"), *names], attributes])
    assert type(rebuilt(unknown, Shop)) is Declined


def test_a_refusal_may_be_an_error_of_the_system_too():
    class Denied(respraft.CommandError, PermissionError): ...

    assert type(rebuilt(flattened(Denied("no"), Shop), Shop)) is Denied


@dataclass
class Gift(Item):
    card: str


@dataclass
class Favourite(Item):
    pass


def test_an_object_of_a_subclass_is_refused_if_it_would_lose_a_field():
    for item in (Gift("a", [], "hello"), Item("box", [Gift("a", [], "hello")])):
        with pytest.raises(TypeError, match="a Gift would arrive as Item, without its field card"):
            ORDER.pack((item,), {})
    assert ORDER.pack((Favourite("a", []),), {}) == ORDER.pack((ITEM,), {})


@dataclass
class Team:
    names: Collection[str]


def test_the_order_of_a_set_that_is_returned_as_a_collection_is_no_difference():
    class Teams(respraft.Machine):
        @respraft.write
        def join(self, context) -> list[Team]: ...

    join, results = Methods(Teams).by_name["join"], [[Team({"a", "b"})], [Team({"a", "b"})], [Team({"a"})]]
    replies = [b"+" + msgspec.msgpack.encode([Team(list(each))]) for each in ("ab", "ba", "a")]
    first, second, third = map(join.digest, results, replies, strict=False)
    assert first == second != third


@dataclass(frozen=True)
class Price:
    cents: int

    def __post_init__(self):
        object.__setattr__(self, "cents", self.cents * 100)


class Ticket(msgspec.Struct):
    id: str = ""

    def __post_init__(self):
        self.id = uuid.uuid4().hex


@dataclass
class Tidy:
    name: str
    id: uuid.UUID | None = None

    def __post_init__(self):
        self.name, self.id = self.name.strip(), self.id or uuid.uuid4()
        self.words, self.itself = self.name.split(), self


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Event:
    tags: Sequence[str] | None
    details: Any


class Named(TypedDict):
    name: str


def labelled():
    item = Item("a", [])
    item.label = "fragile"
    return item


UNDER_ANY = [Decimal("1.5"), uuid.UUID(int=1), date(2030, 1, 1), Colour.RED, (1, 2), {1}, ITEM]
CHANGING = [
    *[(Any, each) for each in UNDER_ANY],
    *[(dict[str, list], {"a": [1, each]}) for each in UNDER_ANY],
    (list[Event], [Event([], (1, 2))]),
    (Annotated[list, msgspec.Meta(title="rows")] | None, [[(1, 2)]]),
    (Price, Price(5)),
    (dict[Price, int], {Price(5): 1}),
    (frozenset[Price], frozenset([Price(5)])),
    (list[Ticket | None], [None, Ticket()]),
]


@pytest.mark.parametrize(("annotation", "value"), [*CHANGING, (Item, labelled())])
def test_an_argument_that_would_arrive_as_another_value_is_refused(annotation, value):
    with pytest.raises(TypeError, match="would arrive"):
        Methods(machine_with(annotation)).by_name["method"].pack((value,), {})


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Any, {"a": [1, None, b"", math.nan], (1, 2): 3}),
        (dict[str, Any], OrderedDict(a=1)),
        (tuple[Decimal, Any], (Decimal("sNaN"), [1])),
        (Sequence[float], (1, math.nan)),
        (Sequence[Any], (1, "a")),
        (dict[str, Event], {"a": Event(("b",), {})}),
        (Collection[Item], [Favourite("a", [])]),
        (Collection[Colour], {Colour.RED}),
        (set[float], [1, 1, 2]),
        (list[datetime], [datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Oslo"))]),
        (Price, {"cents": 5}),
        (list[Tidy], [Tidy(" a b ")]),
    ],
)
def test_an_argument_may_be_converted_as_its_annotation_says(annotation, value):
    payload = Methods(machine_with(annotation)).by_name["method"].pack((value,), {})[2]
    assert payload == msgspec.msgpack.encode({"value": value})


def test_a_key_that_a_typed_dict_would_lose_is_named():
    with pytest.raises(TypeError, match="without its key 'age'"):
        Methods(machine_with(Named)).by_name["method"].pack(({"name": "a", "age": 1},), {})


def returning(annotation):
    def method(self, context): ...

    method.__annotations__["return"] = annotation
    return Methods(type("Any", (respraft.Machine,), {"method": respraft.write(method)})).by_name["method"]


@pytest.mark.parametrize(("annotation", "value"), CHANGING)
def test_a_result_arrives_as_it_was_returned(annotation, value):
    method = returning(annotation)
    reply = method.reply(value)
    assert repr(method.outcome(reply)) == repr(value)
    assert method.digest(value, reply) == method.digest(value, reply)


def test_a_result_that_cannot_arrive_as_it_was_returned_is_reported():
    method = returning(Any)
    with pytest.raises(respraft.ReplyLost, match="was executed, .* a Local would arrive as a dict"):
        method.outcome(method.reply(make_dataclass("Local", [])()))
