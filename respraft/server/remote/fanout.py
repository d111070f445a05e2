"""CLIENT LIST, KILL and UNBLOCK concern the clients of all nodes. So does SCRIPT KILL (`kill.py`).

The node that gets such a command runs it for its own clients, and asks the other nodes to run it for
theirs. A long list comes in parts. Each part is asked for, so that a list does not delay the other messages
of a link.
"""

from collections.abc import Callable
from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta

from respraft.engine.catalog.definition import Args
from respraft.node.interface import BusReceiver
from respraft.raft.message import Count, NodeId
from respraft.resp.replies import Reply
from respraft.runtime.bus import Send, decoded
from respraft.runtime.deferred import Deferred
from respraft.services.wait_replicas import Loop

WAIT_S: Final = 1.0
"""How long to wait for the other nodes. A node may hang while its link is up."""

SHORT_IDS: Final = 1000
"""If a node id is below this limit, client ids end with the node id. Otherwise, client ids are long."""

QUESTION: Final = 0
ANSWER: Final = 1

Part: TypeAlias = int | bytes
"""What a node replies: a number of clients, or some lines of CLIENT LIST."""

_Message = tuple[Annotated[int, Meta(ge=QUESTION, le=ANSWER)], Count, Count, list[bytes] | Count | bytes]
"""QUESTION or ANSWER, the question's number, the client after which the next part begins, and the command or
the part. In an answer, client 0 means that this is the last part."""

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Message).decode


def client_id(number: int, node_id: NodeId) -> int:
    """Return an id that no client of another node has: the client 7 of node 2 is 7002."""
    return SHORT_IDS * number + node_id if node_id < SHORT_IDS else (node_id << 32) + number


class _Question:
    """A command of a client, which other nodes run."""

    def __init__(self, args: Args, peers: set[NodeId], make_reply: Callable[[list[Part]], Reply]) -> None:
        self.args = args
        self.peers = peers  # Have not answered yet.
        self.parts: list[Part] = []
        self.make_reply = make_reply
        self.reply = Deferred()


class FanOut(BusReceiver):
    topic = b"q"

    def __init__(
        self,
        loop: Loop,
        *,
        send: Send,
        answer: Callable[[Args, int], tuple[Part, int]],
        is_awaited: Callable[[NodeId], bool] = lambda _peer: True,
    ) -> None:
        """Begin without other nodes.

        Args:
            loop: For timeouts.
            send: Sends a bus message.
            answer: Runs a command of another node's client for the clients of this node, beginning after the
                client with an id. Returns a part of the reply, and the id after which the next part begins;
                0: this was the last part.
            is_awaited: Whether the reply waits for a node. Others run the command, too.
        """
        self._loop = loop
        self._send_to = send
        self._answer = answer
        self._is_awaited = is_awaited
        self._peers: set[NodeId] = set()
        self._questions: dict[int, _Question] = {}
        self._last = 0

    def ask(self, args: Args, make_reply: Callable[[list[Part]], Reply]) -> Reply | Deferred:
        """Let all other nodes run a command.

        Args:
            args: The command. It has been checked.
            make_reply: Gets what the other nodes reply, and returns the reply to the client.
        """
        if not self._peers:
            return make_reply([])
        self._last += 1
        awaited = set(filter(self._is_awaited, self._peers))
        question = self._questions[self._last] = _Question(args, set(awaited), make_reply)
        for peer in self._peers:
            self._send_to(peer, _encode((QUESTION, self._last, 0, args)))
        if not awaited:
            del self._questions[self._last]
            return make_reply([])
        self._loop.call_later(WAIT_S, self._finish, self._last)
        return question.reply

    # -- BusReceiver ---------------------------------------------------------------------------------

    def link_up(self, peer: NodeId) -> None:
        self._peers.add(peer)

    def link_down(self, peer: NodeId) -> None:
        self._peers.discard(peer)
        for number in list(self._questions):
            self._has_answered(number, peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Answer the question of another node, or take its answer."""
        kind, number, after, content = decoded(_decode, data)
        if isinstance(content, list):
            part, after = self._answer(content, after)
            self._send_to(sender, _encode((ANSWER, number, after, part)))
            return
        question = self._questions.get(number)
        if kind != ANSWER or question is None or sender not in question.peers:
            return
        question.parts.append(content)
        if after:
            self._send_to(sender, _encode((QUESTION, number, after, question.args)))
        else:
            self._has_answered(number, sender)

    # -- Private -------------------------------------------------------------------------------------

    def _has_answered(self, number: int, peer: NodeId) -> None:
        question = self._questions[number]
        question.peers.discard(peer)
        if not question.peers:
            self._finish(number)

    def _finish(self, number: int) -> None:
        question = self._questions.pop(number, None)
        if question is not None:
            question.reply.resolve(question.make_reply(question.parts))
