"""Annotations without quotes may name what is defined later, or only for a type checker."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest

import respraft
from respraft.library.methods import Methods
from respraft.testing import Cluster

if TYPE_CHECKING:
    from decimal import Decimal

    from respraft import Context


class Shop(respraft.Machine):
    orders: list[Order]

    def __init__(self):
        self.orders = []

    @respraft.write
    def order(self, context: Context, item: Item, gift: Item | None = None) -> list[Order]:
        self.orders.append(Order([item], gift))
        return self.orders

    @respraft.read
    def last(self, context: Context) -> Order:
        return self.orders[-1]

    @respraft.command("ORDERS", arity=2, kind="read")
    def count(self, context: Context, more: int) -> int:
        return len(self.orders) + more


class QuotedShop(respraft.Machine):
    @respraft.write
    def order(self, context: "Context", item: "Item", gift: "Item | None" = None) -> "list[Order]": ...


@dataclass
class Order:
    items: list[Item]
    gift: Item | None


@dataclass
class Item:
    name: str
    parts: list[Item]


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
