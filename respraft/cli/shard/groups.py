"""The connections, clocks and threads of the procedures in `sharding/`. They speak RAFT.SHARD."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager, suppress
from threading import Event, Lock, Thread
from typing import Final, cast

import msgspec

from respraft.cli.connect import first_answer, raft_status
from respraft.cli.progress import counted
from respraft.cli.survey import at
from respraft.exit_codes import Failed
from respraft.keyspace.shard_map import Card, ShardMap
from respraft.net.client import CONNECT_S, Connection, Server, ServerError, ServerFailed, ServerRefused
from respraft.sharding import membership
from respraft.sharding.description import Description
from respraft.sharding.tool import (
    PROBE_S,
    SILENCE_S,
    UNCHANGED,
    Group,
    Tool,
    Unanswered,
    refuse_replaced,
    seed_of,
)

LEASE_MS: Final = 20_000
RENEW_S: Final = 2.0

_REFUSALS: Final = ("ERR", "NOPERM")


def finish[T](procedure: Awaitable[T]) -> T:
    """Run a procedure on a `BlockingTool`, which needs no event loop."""
    try:
        next(procedure.__await__())
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a procedure awaits only its tool")


class BlockingTool(Tool):
    """Prefers the addresses that the operator has given: behind NAT, the announced ones lead nowhere."""

    def __init__(self, given: Sequence[Server]) -> None:
        self.given: Final = list(given)
        self._cards: dict[
            str, Card | None
        ] = {}  # What each address has last said. None: it has not answered.
        self._probing = Lock()

    def first_group(self) -> Group:
        """Return the group of the first given node that answers. Raises Failed if it is not sharded."""
        server, about = first_answer(self.given, lambda server: (server, finish(self.describe(server))))
        return finish(seed_of(self, server, about))

    def now_s(self) -> float:
        return time.monotonic()

    def unix_ns(self) -> int:
        return time.time_ns()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    def node_at(self, login: Server, address: str) -> Server:
        return at(login, address)

    async def describe(
        self, server: Server, silence_s: float = SILENCE_S, *, is_current: bool = False
    ) -> Description:
        self._cards.setdefault(server.address, None)
        about = describe(server, silence_s, is_current=is_current)
        self._cards[server.address] = about.card
        return about

    async def send(self, server: Server, *args: object, outcome: str = UNCHANGED) -> None:
        send(server, *args, outcome=outcome)

    async def ask_any[T](self, seed: Group, card: Card, ask: Callable[[Server], Awaitable[T]]) -> T:
        # A given node that was down may be in any group. One with another origin may be a restored group.
        nodes = self._nodes_of(seed, card)
        nodes += [
            each
            for each in self.given
            if (seen := self._cards.get(each.address)) is None or seen.group == card.group
        ]
        return first_answer(_distinct(nodes), lambda server: finish(ask(server)))

    async def gather[T](self, calls: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
        with ThreadPoolExecutor(len(calls)) as threads:
            return list(threads.map(lambda call: finish(call()), calls))

    def progress(self, title: str, total: int) -> AbstractContextManager[Callable[[int], object]]:
        return counted(title, total)

    @asynccontextmanager
    async def paused(self, groups: Iterable[Group]) -> AsyncIterator[None]:
        with self.leases(groups):
            yield

    @contextmanager
    def leases(self, groups: Iterable[Group]) -> Iterator[None]:
        """Do what `paused` does, outside a procedure. Raises Failed and ServerFailed."""
        ended, threads = Event(), []
        try:
            for group in groups:
                refuse_replaced([group])
                nodes = _distinct(self._nodes_of(group, group.about.card))
                _pause(nodes, LEASE_MS)
                threads.append(Thread(target=_renew, args=(nodes, ended), name="respraft-pause", daemon=True))
                threads[-1].start()
            yield
        finally:
            ended.set()
            for thread in threads:
                thread.join()

    def _nodes_of(self, seed: Group, card: Card) -> list[Server]:
        """Return the nodes of a group, in the order in which to try them."""
        with self._probing:
            if unasked := [each for each in self.given if each.address not in self._cards]:
                with ThreadPoolExecutor(len(unasked)) as threads:
                    list(threads.map(self._probe, unasked))
        own = [seed.server] if card.group == seed.map.group else []
        given = [
            each for each in self.given if (seen := self._cards[each.address]) and seen.origin == card.origin
        ]
        return [*own, *given, *[at(seed.server, node.client) for node in card.leader_first()]]

    def _probe(self, server: Server) -> None:
        with suppress(ServerFailed):
            finish(self.describe(msgspec.structs.replace(server, login_s=CONNECT_S), PROBE_S))


def create(servers: Sequence[Server], slots: Sequence[str] = ()) -> ShardMap:
    """Form a sharded cluster of the groups of these nodes. Raises Failed and ServerFailed."""
    return finish(membership.create(BlockingTool(servers), servers, slots))


def describe(server: Server, silence_s: float = SILENCE_S, *, is_current: bool = False) -> Description:
    """Return the group of a node. `is_current`: after a read barrier. Raises ServerFailed."""
    with Connection(server, silence_s=silence_s) as connection:
        raft_status(connection)
        reply = connection.ask(["RAFT.SHARD", "CURRENT" if is_current else "STATUS"])
    if isinstance(reply, ServerError):
        kind = ServerRefused if str(reply).startswith(_REFUSALS) else ServerFailed
        raise kind(f"{server.address} cannot describe its group: {reply}")
    return msgspec.json.decode(reply, type=Description)


def send(server: Server, *args: object, outcome: str = UNCHANGED) -> None:
    """Send RAFT.SHARD. Structs go as JSON. Raises Failed, with `outcome` at the end of its text."""
    words = [msgspec.json.encode(arg) if isinstance(arg, msgspec.Struct) else str(arg) for arg in args]
    try:
        with Connection(server) as connection:
            reply = connection.ask(["RAFT.SHARD", *words])
    except ServerFailed as error:
        raise (Failed if isinstance(error, ServerRefused) else Unanswered)(f"{error}. {outcome}") from error
    if isinstance(reply, ServerError):
        kind = Failed if str(reply).startswith(_REFUSALS) else Unanswered
        raise kind(f"{server.address}: {str(reply).removeprefix('ERR ')}. {outcome}")


def _distinct(servers: Iterable[Server]) -> list[Server]:
    found: dict[str, Server] = {}
    for server in servers:
        found.setdefault(server.address, server)
    return list(found.values())


def _renew(nodes: Sequence[Server], ended: Event) -> None:
    while not ended.wait(RENEW_S):
        with suppress(ServerFailed):
            _pause(nodes, LEASE_MS)
    with suppress(ServerFailed):
        _pause(nodes, 0)


def _pause(nodes: Sequence[Server], duration_ms: int) -> None:
    def ask(server: Server) -> None:
        with Connection(server, silence_s=CONNECT_S) as connection:
            if isinstance(reply := connection.ask(["RAFT.SHARD", "PAUSE", duration_ms]), ServerError):
                raise ServerFailed(f"{server.address} cannot pause the moves of slots: {reply}")

    first_answer(nodes, ask)
