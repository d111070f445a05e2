"""The releases of a user's program. Each write takes a token that no other call has."""

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cache
from typing import Any, Final

import respraft
from respraft import Context
from respraft.library.methods import Methods

NAMES: Final = ("ada", "bob", "cy")
OPENING: Final = 5
CENTS: Final = 100


class Mistake(Enum):
    """What one call of `add` gets wrong."""

    RESULT = auto()
    STATE = auto()  # No result ever shows it.
    BOTH = auto()


MISTAKES: Final[list[Mistake]] = []
"""The next `add` takes one."""


class Overdrawn(respraft.CommandError):
    pass


@dataclass
class FirstAccount:
    balance: int = 0
    recent: tuple[str, ...] = ()
    tags: set[str] = field(default_factory=set)


@dataclass
class LaterAccount(FirstAccount):
    memo: str = ""


FirstAccount.__qualname__ = LaterAccount.__qualname__ = "Account"
Account: Any = LaterAccount
"""Snapshots name a class, so each release has its own one under the same name: see `running`."""


@dataclass(frozen=True)
class FirstPayment:
    amount: int


@dataclass(frozen=True)
class Payment:
    amount: int
    memo: str = ""


class First(respraft.Machine):
    def __init__(self) -> None:
        self.accounts = {NAMES[0]: Account(OPENING)}
        self.additions = 0

    @respraft.write
    def add(self, context: Context, token: str, name: str, amount: int) -> int:
        return self._add(context, token, name, amount)

    @respraft.write
    def pay(self, context: Context, token: str, name: str, payment: FirstPayment) -> FirstPayment:
        return FirstPayment(self._book(context, token, name, -payment.amount).balance)

    @respraft.write
    def toggle(self, context: Context, token: str, name: str) -> set[str]:
        account = self._book(context, token, name, 0)
        account.tags ^= {context.random.choice("abcdefgh")}
        return account.tags

    @respraft.write
    def fail(self, context: Context, token: str, name: str) -> None:
        self._book(context, token, name, 1000).tags.add("half")
        raise ValueError("only half of it")

    @respraft.read
    def get(self, context: Context, name: str) -> tuple[int, tuple[str, ...], set[str]]:
        account = self.accounts.get(name) or Account()
        return account.balance, account.recent, account.tags

    def _add(self, context: Context, token: str, name: str, amount: int) -> int:
        account = self._book(context, token, name, amount)
        mistake = MISTAKES.pop() if MISTAKES else None
        self.additions += 1 + (mistake is Mistake.STATE)
        account.balance += mistake is Mistake.BOTH
        return account.balance + (mistake is Mistake.RESULT)

    def _book(self, context: Context, token: str, name: str, amount: int) -> Any:
        account = self.accounts.get(name) or Account()
        if account.balance + amount < 0:
            raise Overdrawn(f"{-account.balance - amount} is missing")
        account.balance += amount
        account.recent = (*account.recent[-1:], token)
        return self.accounts.setdefault(name, account)


class Extended(First):
    """The same version with more methods, an optional argument, an attribute, and fields of records."""

    def __init__(self) -> None:
        super().__init__()
        self.notes: dict[str, tuple[str, int]] = {}

    @respraft.write
    def add(self, context: Context, token: str, name: str, amount: int, times: int = 1) -> int:
        return self._add(context, token, name, amount * times)

    @respraft.write
    def pay(self, context: Context, token: str, name: str, payment: Payment) -> Payment:
        account = self._book(context, token, name, -payment.amount)
        if payment.memo:
            account.memo = payment.memo
        return Payment(account.balance, payment.memo)

    @respraft.write
    def note(self, context: Context, token: str, name: str) -> tuple[str, int]:
        before = self.notes.get(name, ("", 0))
        self.notes[name] = token, context.time_ms
        return before

    @respraft.read
    def noted(self, context: Context, name: str) -> tuple[str, int]:
        return self.notes.get(name, ("", 0))


class Second(Extended, version=2):
    """It counts in cents."""

    def __init__(self) -> None:
        super().__init__()
        self.accounts[NAMES[0]].balance = OPENING * CENTS

    @respraft.upgrade(to=2)
    def use_cents(self, context: Context) -> None:
        for account in self.accounts.values():
            account.balance *= CENTS

    def _book(self, context: Context, token: str, name: str, amount: int) -> Any:
        return super()._book(context, token, name, amount * (CENTS if context.version >= 2 else 1))


class Faulty(Second):
    @respraft.upgrade(to=2)
    def use_cents(self, context: Context) -> None:
        self.accounts[NAMES[0]].balance += 7
        raise KeyError("only half of the upgrade")


methods_of: Final = cache(Methods)


@contextmanager
def running(program: type[First]) -> Iterator[None]:
    """Let this module be that of a release for a while."""
    before = Account
    globals()["Account"] = FirstAccount if program is First else LaterAccount
    try:
        yield
    finally:
        globals()["Account"] = before


def view_of(machine: First) -> Any:
    """Return a copy of the whole state. It is the same for all releases."""
    names = [each.name for each in dataclasses.fields(LaterAccount)]
    accounts = {
        name: [_frozen(getattr(account, each, "")) for each in names]
        for name, account in machine.accounts.items()
    }
    return accounts, machine.additions, dict(getattr(machine, "notes", {}))


def _frozen(value: object) -> object:
    return sorted(value) if type(value) is set else value
