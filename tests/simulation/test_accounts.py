"""The check of accounts notices each kind of mistake."""

import random
from itertools import count

import pytest

from respraft.engine.multi import Watched, encode_transaction
from tests.simulation.client import as_sent
from tests.support.accounts import Accounts, Customer, Operation
from tests.unit.commands.keyspace import Keyspace

BUNDLES = 300
"""In them every kind of operation runs, and is refused."""


class Bank:
    """Customers who use one keyspace, one after the other."""

    def __init__(self) -> None:
        self.keyspace = Keyspace()
        self.accounts = Accounts()
        self.stamps = count(1)
        self.customers = [Customer(self.accounts, b"%d" % seed, random.Random(seed)) for seed in range(3)]

    def work(self) -> None:
        for number in range(BUNDLES):
            customer = self.customers[number % len(self.customers)]
            for operation in customer.draw(4, self.stamps.__next__):
                customer.answered(operation, self.run(operation), next(self.stamps))

    def run(self, operation: Operation) -> list[object] | None:
        commands = [list(command) for command in operation.commands]
        if not operation.atomic:
            return [as_sent(self.keyspace.run(commands[0]))]
        watched = [Watched(0, account, seen.revision) for account, seen in operation.watched.items()]
        reply = self.keyspace.apply(encode_transaction(commands, [0] * len(commands), watched))
        return as_sent(reply)  # type: ignore[no-any-return]

    def check(self) -> None:
        self.accounts.check(lambda account: as_sent(self.keyspace.run([b"LRANGE", account, b"0", b"-1"])))


@pytest.fixture
def bank() -> Bank:
    bank = Bank()
    bank.work()
    return bank


def test_correct_accounts_pass(bank: Bank) -> None:
    bank.check()
    operations = bank.accounts.operations
    outcomes = {(bool(operation.watched), operation.executed) for operation in operations}
    assert outcomes == {(watches, executed) for watches in (True, False) for executed in (True, False, None)}


@pytest.mark.parametrize("mistake", ["RPOP a1", "LPOP a2", "DEL a3", "RENAME a4 a5"])
def test_a_lost_change_is_found(bank: Bank, mistake: str) -> None:
    bank.keyspace(mistake)
    with pytest.raises(AssertionError, match="told otherwise|only a part|is lost"):
        bank.check()


def test_an_operation_that_runs_again_is_found(bank: Bank) -> None:
    [again, *_] = [each for each in bank.accounts.operations if each.commands[0][0] == b"RPUSH"]
    bank.run(again)
    with pytest.raises(AssertionError, match="twice"):
        bank.check()
