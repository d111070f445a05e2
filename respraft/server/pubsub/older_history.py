"""Fetches earlier key changes for RAFT.WATCH from peers that run a release before 0.6.0.

This node watches all keys there, as a client. Nothing marks the end of such a history. So the changes count
only when one follows that this node gets from its own log, too, or when the peer has had every chance to
send one more (`_Watcher.has_all`).
"""

import asyncio
import logging
import re
from functools import partial
from typing import Any, Final

from respraft.bootstrap.client_port import NoAnswer, ask, login_of, sent
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import GENERIC_EVENT
from respraft.engine.long.packed_effects import PACK_EFFECTS, pack
from respraft.net.client import ServerError, fields_of
from respraft.net.stream import Stream
from respraft.node.node import ConsensusNode
from respraft.raft.configuration import Member
from respraft.resp.errors import ReplyError
from respraft.server.pubsub.change_feed import SETTING, Change, ChangeFeed, Piece, change_of
from respraft.server.pubsub.history_fetch import HistoryFetch

LEVEL_THAT_ANSWERS: Final = 6
ANSWER_S: Final = 5.0
QUIET_S: Final = 0.3
"""Longer than the pause of those releases for a client that does not read."""

_log: Final = logging.getLogger("respraft.server")


class OlderHistory:
    def __init__(self, node: ConsensusNode[Any], feed: ChangeFeed, fetch: HistoryFetch) -> None:
        self._node = node
        self._feed = feed
        self._fetch = fetch
        self._running: tuple[Member, asyncio.Task[None]] | None = None

    def tick(self) -> None:
        """Begin with the next older peer, unless one is being asked."""
        replica, sources = self._node.replica, self._fetch.sources
        if self._running is not None:
            member, task = self._running
            if member.id in sources and not task.done():
                return
            self._running = None
            if not task.cancel():
                task.result()  # The job reports its exception.
        configuration = replica.status().raft.configuration if sources else None
        for member in configuration.members if configuration else ():
            peer = replica.membership.linked.get(member.id)
            if member.id in sources and peer is not None and peer.level < LEVEL_THAT_ANSWERS:
                self._running = member, asyncio.create_task(self._take_from(member))
                return

    async def _take_from(self, member: Member) -> None:
        try:
            await self._take(member.client, await self._oldest_position(member.client))
        except (NoAnswer, ReplyError, ServerError, TypeError, ValueError, KeyError) as error:
            _log.warning("node %d has not given its history of RAFT.WATCH: %s", member.id, error)
        self._fetch.exhausted(member.id)
        self._running = None
        self.tick()

    async def _oldest_position(self, address: str) -> int:
        at_peer = partial(self._ask, address)
        if fields_of(await at_peer("ACL", "GETUSER", "default"))["keys"] != b"~*":
            raise ValueError("the user default may not read all keys")
        if b"0" in await at_peer("CONFIG", "GET", SETTING):  # RAFT.WATCH would turn it on.
            raise ValueError("it is turned off")
        try:
            await at_peer("RAFT.WATCH", "*", "FROM", "0")
        except ReplyError as error:
            if (found := re.search(r"after revision (\d+)", error.text)) is None:
                raise
            return int(found[1])
        return 0

    async def _take(self, address: str, after: int) -> None:
        command, complete = ("RAFT.WATCH", "*", "FROM", str(after)), after
        async with sent(address, *command, timeout_s=None, bytes_max=None, **login_of(self._node)) as stream:
            watcher = _Watcher(stream)
            while after + 1 < (before := self._feed.wanted_before or 0):
                if max([complete, *[each.revision for each in watcher.changes[-1:]]]) + 1 >= before:
                    earlier = [each for each in watcher.changes if each.revision < before]
                    self._feed.prepend(Piece(after + 1, before, earlier))
                    return
                try:
                    await asyncio.wait_for(watcher.read(), QUIET_S)
                    self._fetch.progressed()
                except TimeoutError:
                    newest = (await self._ask(address, "RAFT.WATCH", "*"))[2]
                    if await watcher.has_all(await self._ask(address, "INFO", "clients", "raft")):
                        complete = newest

    async def _ask(self, address: str, *args: str) -> Any:
        return await ask(address, *args, timeout_s=ANSWER_S, **login_of(self._node))


class _Watcher:
    """The connection that gets the changes."""

    def __init__(self, stream: Stream) -> None:
        self.changes: list[Change] = []
        self._stream = stream
        self._awaits_pong = False

    async def read(self) -> None:
        """Take the next bytes."""
        await asyncio.sleep(0)
        await self._stream.receive()
        for reply in iter(self._stream.replies.next, False):
            if isinstance(reply, Exception):
                raise reply
            if reply[0] == b"pong":
                self._awaits_pong = False
            elif reply[0] == b"change" and reply[2]:
                self.changes.append(_change(*reply[1:]))

    async def has_all(self, info: bytes) -> bool:
        """Tell whether the peer is sure to have sent all changes from before this reply to INFO.

        It serves its watchers in turn, at least one in each pass of its event loop, and a PING takes a pass.
        Only the message for a long write takes more passes.
        """
        clients, count = re.search(rb"connected_clients:(\d+)", info), len(self.changes)
        if clients is None or b"long_writes:completed=0," not in info:
            return False
        await self._ping()  # Now nothing is unread.
        await asyncio.sleep(QUIET_S)
        for _ in range(2 * int(clients[1])):
            await self._ping()
        return len(self.changes) == count

    async def _ping(self) -> None:
        self._stream.send(["PING"])
        self._awaits_pong = True
        while self._awaits_pong:
            await self.read()


def _change(revision: int, events: list[tuple[bytes, int, bytes]]) -> Change:
    effects = [
        KeyEffect(GENERIC_EVENT, name.decode(), key, database, revision) for name, database, key in events
    ]
    return change_of(revision, pack(effects) if len(effects) > PACK_EFFECTS else effects)
