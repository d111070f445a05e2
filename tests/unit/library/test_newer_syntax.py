"""Annotations without quotes, `type` aliases, type parameters and protocols in the classes of users."""

from collections.abc import Collection
from typing import TYPE_CHECKING, Protocol

import pytest

import respraft
from respraft.library.methods import Methods
from respraft.testing import Cluster
from tests.unit.library.shop import Item, Order, Shop

if TYPE_CHECKING:
    from decimal import Decimal

    from respraft import Context


class QuotedShop(respraft.Machine):
    @respraft.write
    def order(self, context: "Context", item: "Item", gift: "Item | None" = None) -> "list[Order]": ...


def test_calls_and_snapshots_have_the_later_classes():
    item = Item("lamp", [Item("bulb", [])])
    respraft.testing.check_machine(Shop, lambda shop: shop.call(Shop.order, item))
    with Cluster(Shop, 1) as cluster:
        assert cluster[1].call(Shop.order, item, gift=item) == [Order([item], item)]
        assert cluster[1].call(Shop.last) == Order([item], item)


def test_a_program_that_drops_its_quotes_can_replay_its_log():
    bare, quoted = (Methods(each).by_name["order"] for each in (Shop, QuotedShop))
    assert (bare.hashes, bare.result_hash) == (quoted.hashes, quoted.result_hash)


def test_the_type_of_an_argument_must_exist_before_the_first_call():
    class Till(respraft.Machine):
        @respraft.write
        def pay(self, context: Context, amount: Decimal) -> None: ...

    with pytest.raises(TypeError, match="the type of amount of pay cannot be used: name 'Decimal'"):
        Methods(Till)


type Names = Collection[str]
type Several[T] = Collection[T]


@pytest.mark.parametrize("annotation", [Names, list[Names], Several[str]])
def test_the_order_of_a_set_is_no_difference_behind_an_alias(annotation):
    class Team(respraft.Machine):
        @respraft.write
        def names(self, context: Context) -> annotation: ...

    assert Methods(Team).by_name["names"].result_hash.endswith("c")


class Shape(Protocol):
    def area(self) -> int: ...


class Square(Shape):
    def __init__(self, side):
        self.side = side

    def area(self):
        return self.side**2


class Drawing[T](respraft.Machine):
    def __init__(self):
        self.shapes = [Square(2)]


def test_a_generic_machine_stores_objects_that_inherit_from_a_protocol():
    drawing, other = Drawing[Square](), Drawing()
    drawing.shapes.append(Square(3))
    other.restore(drawing.snapshot())
    assert [each.area() for each in other.shapes] == [4, 9]


def test_an_optional_argument_of_a_redis_command_needs_no_quotes():
    class Counter(respraft.Machine):
        @respraft.command("STEP", arity=-1)
        def step(self, context: Context, size: int | None = None): ...

    assert list(Methods(Counter).by_name) == ["step"]
    with pytest.raises(ValueError, match="has the type Decimal: use bytes"):

        @respraft.command("PAY", arity=2)
        def pay(self, context: Context, amount: Decimal): ...
