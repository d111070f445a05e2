"""Deliberate errors in transactions, scripts and repeated requests. See `mutations.py`."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from respraft.commands.registry import KEYSPACE
from respraft.engine import executor
from respraft.engine.catalog.definition import Args
from respraft.engine.multi import Transaction, decode_transaction
from respraft.resp.replies import Reply
from tests.simulation.mutations import Mutation, Replacement

# Clients send almost only transactions and scripts.
_ACCOUNTS: Final = {"nodes": 3, "accounts": 0.9, "clients": 5, "loss": 0.0, "wipes": 0.0}
# Like `_ACCOUNTS`, and clients often close their connections before the reply comes.
_IMPATIENT: Final = {**_ACCOUNTS, "impatient": 0.3}


def _watched_keys_are_not_compared() -> Sequence[Replacement]:
    def decode(args: Args) -> Transaction:
        return decode_transaction(args)._replace(watched=[])

    return [(executor, "decode_transaction", decode)]


def _repeated_requests_are_executed() -> Sequence[Replacement]:
    def once(ctx: executor.CallingContext, args: Args) -> Reply:
        return ctx.executor.call_wrapped(args[3:])

    definition = KEYSPACE.by_name[b"RAFT.ONCE"]
    return [(KEYSPACE.by_name, b"RAFT.ONCE", replace(definition, function=once))]


COMMAND_MUTATIONS: Final = (
    Mutation("EXEC ignores that a watched key has changed", 10, _watched_keys_are_not_compared, _ACCOUNTS),
    Mutation("a repeated RAFT.ONCE is executed again", 10, _repeated_requests_are_executed, _IMPATIENT),
)
