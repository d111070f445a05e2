"""Clients that send transactions and scripts, with conditions and repetitions
(`tests/support/accounts.py`)."""

from itertools import chain
from typing import Any, Final

import hiredis

from tests.chaos.clients import Client, Command, Connection, Record, as_a_whole
from tests.chaos.world import World
from tests.support.accounts import Accounts, Customer, Operation, Seen

PIPELINE_MAX: Final = 4


class AccountClient(Client):
    """One client of the accounts."""

    def __init__(
        self, number: int, world: World, record: Record, seed: int, think_s: float, accounts: Accounts
    ) -> None:
        super().__init__(number, world, record, seed, think_s)
        self._customer = Customer(accounts, b"client-%d" % number, self._rng)

    def _bundle(self, connection: Connection) -> None:
        stamp = self._record.stamps.__next__
        operations = self._customer.draw(PIPELINE_MAX, stamp)
        sent = [_as_sent(operation) for operation in operations]
        replies = list(self._exchange(connection, list(chain.from_iterable(sent))))
        for operation, commands in zip(operations, sent, strict=True):
            heard, replies = replies[: len(commands)], replies[len(commands) :]
            if len(heard) == len(commands):
                self._hear(operation, commands[-1], heard)
            elif operation.atomic:
                operation.watched = {}  # Nobody knows which versions were watched.

    def _hear(self, operation: Operation, command: Command, replies: list[object]) -> None:
        """Take the replies to all commands of an operation. `command` is the last one."""
        reply: Any = replies[-1]
        if operation.atomic:
            reply = as_a_whole(reply)
            watched = list(operation.watched)
            for account, watch, length in zip(watched, replies[::2], replies[1::2], strict=False):
                if watch != b"OK" or not isinstance(length, int):
                    del operation.watched[account]  # A refused WATCH does not stop the transaction.
                elif reply is not None:
                    operation.watched[account] = Seen(length, 0)
        changed = isinstance(reply, hiredis.ReplyError) and str(reply).startswith("CHANGED ")
        executed = changed or self._executed(command, reply)
        if executed:
            heard = reply if operation.atomic else [reply]
            self._customer.answered(operation, heard, next(self._record.stamps))
        elif executed is False:
            self._customer.refused(operation)


def _as_sent(operation: Operation) -> list[Command]:
    """Return the commands of an operation with those that make a transaction of them."""
    if not operation.atomic:
        return operation.commands
    watches: list[Command] = [
        command for account in operation.watched for command in ((b"WATCH", account), (b"LLEN", account))
    ]
    return [*watches, (b"MULTI",), *operation.commands, (b"EXEC",)]
