"""A machine whose annotations name later classes. Each process of `check_machine` imports this module."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import respraft

if TYPE_CHECKING:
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


@dataclass
class Order:
    items: list[Item]
    gift: Item | None


@dataclass
class Item:
    name: str
    parts: list[Item]
