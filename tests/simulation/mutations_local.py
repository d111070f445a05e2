"""Deliberate errors in what only one node does: its caches, its blocked clients, its Lua state.

See `mutations.py`.
"""

from collections.abc import Sequence
from typing import Any, Final

from respraft.commands.registry import lookup
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.executor import Caller
from respraft.keyspace.database import Database
from respraft.keyspace.rows import ordered_map as rows_module
from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.record import ELEMENTS, ORDERS, VALUES, prefix_of
from respraft.lua.interpreter import Interpreter
from respraft.lua.state import ADDRESSES, State
from respraft.replica import applier
from respraft.replica.bundle import Client
from respraft.resp.errors import ReplyError
from respraft.resp.replies import NULL_ARRAY
from respraft.runtime.deferred import Deferred
from respraft.server.clients.blocked_client import BlockedClient, Name, WaitState
from respraft.server.clients.blocking import KEYS_BYTES_MAX, BlockedClients
from respraft.server.clients.remote_waiters import RemoteWaiters
from respraft.server.clients.wait_queues import WaitQueues
from tests.simulation.mutations import Mutation, Replacement

# A cluster that makes progress, and whose nodes have their own sizes.
_OWN_SIZES: Final = {
    "nodes": 3,
    "own_sizes": True,
    "clients": 5,
    "think_ms": 60,
    "readers": 0.0,
    **dict.fromkeys(("loss", "wipes", "changes", "partitions", "fences", "storage_crashes"), 0.0),
}
_CHURN: Final = {**_OWN_SIZES, "churn": 1.0}
_BUSY_CHURN: Final = {**_CHURN, "think_ms": 20, "clients": 10, "crashes": 0.0, "looks": 1.0, "delay_us": 100}
_RESTARTS: Final = {
    **_CHURN,
    "crashes": 10.0,
    "down_ms": 20,
    "flushes": 20.0,
    "leaders_share": 0.0,
}
WORKERS: Final = {**_OWN_SIZES, "workers": 6}
_REFUSING: Final = {**_OWN_SIZES, "workers": 15, "think_ms": 200}
_CROWD: Final = {**_OWN_SIZES, "nodes": 1, "workers": 30, "think_ms": 20}

# -- Caches ------------------------------------------------------------------------------------------


def with_dry_runs(*, undone_at_the_limit: bool) -> Replacement:
    """Run the commands of blocked clients on the node's own state before they are tried, and undo them."""

    def serve_queue(self: WaitQueues, name: Name, queue: dict[BlockedClient, None], index: int = 0) -> None:
        executor = self._owner._node.machine._executor
        context, keyspace = executor.context, executor._keyspace
        number, writable = keyspace.number, keyspace._tally.writable
        keyspace._tally.writable = True
        context.use(name[0])
        context.budget.may_be_long = False
        try:
            for blocked in queue:
                context.budget.begin_read(is_script=True)
                executor.call(lookup(blocked.args[0]), blocked.args, Caller.TRANSACTION)
        except ReplyError:
            if not undone_at_the_limit:
                number = keyspace.number
                keyspace.journal.clear()
        context.undo(0)
        keyspace.number, keyspace._tally.writable = number, writable
        original(self, name, queue, index)

    original = WaitQueues._serve_queue
    return WaitQueues, "_serve_queue", serve_queue


def _stale_maps_are_evicted_by_prefix() -> Sequence[Replacement]:
    def undo_create(self: Database, number: int) -> None:
        for kind in (ELEMENTS, ORDERS):
            self.collections.pop(prefix_of(kind, self.number, number), None)

    def evict(self: Database, rows: Rows) -> None:
        self._close_collection(rows.prefix)

    return [
        with_dry_runs(undone_at_the_limit=True),
        (Database, "undo_create", undo_create),
        (Database, "evict", evict),
    ]


def _dry_runs_stay_at_the_limit() -> Sequence[Replacement]:
    return [with_dry_runs(undone_at_the_limit=False)]


def _deleted_maps_keep_their_bytes() -> Sequence[Replacement]:
    def drop(self: Database, reference: bytes) -> None:
        maps = len(self.collections)
        original(self, reference)
        self._tally.read_bytes += (maps - len(self.collections)) * rows_module.MAP_BYTES

    original = Database.drop
    return [(Database, "drop", drop)]


def _undone_deletions_are_remembered() -> Sequence[Replacement]:
    def undo_change(self: Rows, key: bytes, before: bytes | None, *, created: bool) -> None:
        missed = self._read.get(key) is None
        original(self, key, before, created=created)
        if missed:
            self._drop_read([key])
            self._keep_one(key, None)

    original = Rows.undo_change
    return [(Rows, "undo_change", undo_change)]


def _bundles_are_overlooked_after_a_start() -> Sequence[Replacement]:
    """A database knows whether it has large values, but does not count the rows of consumer groups."""
    has_references: dict[int, bool] = {}

    def init(self: Database, store: Any, number: int, *others: Any) -> None:
        original_init(self, store, number, *others)
        ranges = [(prefix_of(kind, number), prefix_of(kind, number + 1)) for kind in (VALUES, ELEMENTS)]
        has_references[id(self)] = any(list(store.keys(*each)) for each in ranges)
        next_number = self._next_number

        def noted() -> int:
            has_references[id(self)] = True
            return next_number()

        self._next_number = noted

    def forget_replaced(self: Database, *arguments: Any) -> None:
        if has_references[id(self)] or self.expiring or self.first_entry:
            original_forget(self, *arguments)

    original_init, original_forget = Database.__init__, Database._forget_replaced
    return [(Database, "__init__", init), (Database, "_forget_replaced", forget_replaced)]


def _fingerprints_count_reads() -> Sequence[Replacement]:
    return [(applier, "_of_writes", lambda replies, _reads: replies)]


# -- Lua ---------------------------------------------------------------------------------------------


def _an_overflowed_state_is_used_again() -> Sequence[Replacement]:
    return [(State, "_note_overflow", lambda _self: None)]


def _tables_are_hashed_by_address() -> Sequence[Replacement]:
    def use(self: Interpreter, _keys: bytes) -> Any:
        return original(self, ADDRESSES)

    original = Interpreter._use
    return [(Interpreter, "_use", use)]


# -- Blocked clients ---------------------------------------------------------------------------------


def _refused_consumers_stay() -> Sequence[Replacement]:
    def wait(
        self: BlockedClients, client: Client, database: int, definition: Definition, args: Args
    ) -> Deferred:
        if args[0] != b"XREADGROUP":
            return original(self, client, database, definition, args)
        most, self.keys_bytes_max = self.keys_bytes_max, KEYS_BYTES_MAX
        reply = original(self, client, database, definition, args)
        self.keys_bytes_max = most
        if self._keys_bytes > most:
            raise ReplyError("ERR", "clients of this node wait for too many keys")
        return reply

    original = BlockedClients.wait
    return [(BlockedClients, "wait", wait)]


def _a_try_has_one_key() -> Sequence[Replacement]:
    def try_one(
        self: BlockedClients, blocked: BlockedClient, name: Name | None = None, names: Any = None
    ) -> None:
        original(self, blocked, name, names if name is None else [name])

    original = BlockedClients._try
    return [(BlockedClients, "_try", try_one)]


def _nil_without_a_barrier() -> Sequence[Replacement]:
    def end(self: BlockedClients, blocked: BlockedClient) -> None:
        if blocked.state is WaitState.BLOCKED:
            self._finish(blocked, NULL_ARRAY)
        else:
            original(self, blocked)

    original = BlockedClients._end
    return [(BlockedClients, "_end", end)]


def _pushes_of_other_nodes_wake_nobody() -> Sequence[Replacement]:
    return [(WaitQueues, "on_effects", lambda _self, _effects: None)]


def _a_push_brings_a_try_for_a_newer_client() -> Sequence[Replacement]:
    return [(RemoteWaiters, "has_older", lambda _self, _line, _since_ms: False)]


def _nothing_is_left_for_other_nodes() -> Sequence[Replacement]:
    return [(RemoteWaiters, "waiters", lambda _self, _line: [])]


_RECOUNT: Final = "check_tally"
_DIFFERS: Final = "differs from the reference"
_NOT_LINEARIZABLE: Final = "none of these states explains"

LOCAL_MUTATIONS: Final = (
    Mutation(
        "an undone map stays, and evicts the live one",
        40,
        _stale_maps_are_evicted_by_prefix,
        WORKERS,
        shows=f"{_RECOUNT}|{_DIFFERS}",
    ),
    Mutation(
        "a deleted collection keeps its bytes in the cache",
        10,
        _deleted_maps_keep_their_bytes,
        _CHURN,
        shows=_RECOUNT,
    ),
    Mutation(
        "a node remembers a deletion that was undone",
        60,
        _undone_deletions_are_remembered,
        _BUSY_CHURN,
        shows=f"{_RECOUNT}|{_DIFFERS}|is miscounted",
    ),
    Mutation(
        "a dry run is not undone at the limit for work",
        40,
        _dry_runs_stay_at_the_limit,
        _CROWD,
        shows=_DIFFERS,
    ),
    Mutation(
        "SETs leave the rows of a consumer group",
        60,
        _bundles_are_overlooked_after_a_start,
        _RESTARTS,
        shows="in the row b.o",
    ),
    Mutation(
        "the fingerprint has the reads of one node",
        10,
        _fingerprints_count_reads,
        _OWN_SIZES,
        shows="different fingerprints",
    ),
    Mutation(
        "the depth of calls depends on earlier scripts",
        40,
        _an_overflowed_state_is_used_again,
        _CHURN,
        shows="stack overflow",
    ),
    Mutation(
        "the order of pairs depends on addresses",
        10,
        _tables_are_hashed_by_address,
        _CHURN,
        shows="reply to .*marks",
    ),
    Mutation(
        "a refused XREADGROUP stays blocked",
        40,
        _refused_consumers_stay,
        _REFUSING,
        shows="no client has received",
    ),
    Mutation(
        "a try names only the key that has changed",
        40,
        _a_try_has_one_key,
        WORKERS,
        shows=_NOT_LINEARIZABLE,
    ),
    Mutation(
        "a timeout returns nil without a barrier",
        60,
        _nil_without_a_barrier,
        WORKERS,
        shows=_NOT_LINEARIZABLE,
    ),
    Mutation(
        "a push on another node wakes nobody",
        20,
        _pushes_of_other_nodes_wake_nobody,
        WORKERS,
        shows="which would get|stays blocked",
    ),
    Mutation(
        "a push goes to a newer client of its own node",
        20,
        _a_push_brings_a_try_for_a_newer_client,
        WORKERS,
        shows="has overtaken",
    ),
    Mutation(
        "nodes race for an element",
        20,
        _nothing_is_left_for_other_nodes,
        WORKERS,
        shows="has overtaken",
    ),
)
