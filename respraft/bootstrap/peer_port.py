"""RAFT.STATUS and the request to join, on the peer port: under the cluster secret, so that no ACL applies.

A connection carries one `Request`, and the reply in RESP2. The commands are those of the client port.
"""

import contextlib
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import msgspec
from msgspec import msgpack

from respraft.engine.acl.rules import hash_of
from respraft.peer.group_link import GroupLink
from respraft.peer.task_link import LinkLost
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply, encode
from respraft.runtime.jobs import Tasks

REQUEST_S: Final = 5.0
"""How long the other side may take to send its request, and to close after the reply."""

REQUESTS_MAX: Final = 64
"""That are served at a time."""

ELSEWHERE: Final = "ELSEWHERE"
"""The code for a request that was meant for another node."""

OTHER_PASSWORD: Final = "WRONGPASS"


class Request(msgspec.Struct, frozen=True):
    words: list[bytes]
    passwords: list[str]
    """`digests_of` the asker's `client.requirepass`. Clients must not find a member with another one."""
    meant_for: tuple[int, int] | None = None
    """The id and the origin of the node, if it was named by its client address."""


def digests_of(passwords: Iterable[str]) -> list[str]:
    return [hash_of(each.encode()) for each in passwords if each]


class PeerPort:
    """The answering side."""

    def __init__(self, answer: Callable[[Request], Awaitable[Reply]]) -> None:
        self._answer = answer
        self._tasks = Tasks()

    def accept(self, link: GroupLink) -> None:
        """Serve a link whose dialer has proved the secret."""
        if len(self._tasks.running) >= REQUESTS_MAX:
            link.end(f"{REQUESTS_MAX} requests of other nodes are under way")
            return
        self._tasks.spawn(self._serve(link)).add_done_callback(lambda _task: link.end("no more requests"))

    def close(self) -> None:
        self._tasks.cancel()

    async def _serve(self, link: GroupLink) -> None:
        with contextlib.suppress(LinkLost, msgspec.DecodeError):
            request = msgpack.decode(await link.next(REQUEST_S), type=Request)
            try:
                reply = await self._answer(request)
            except ReplyError as error:
                reply = error.caught()
            link.write(encode(reply, 2))
            await link.next(REQUEST_S)
