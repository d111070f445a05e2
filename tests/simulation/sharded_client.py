"""Clients of a sharded cluster. They start at any node, follow MOVED, and repeat what was not executed.

A *request* is a plain command, a transaction or a script on keys with one hash tag, perhaps within RAFT.ONCE.
Its commands are those of `model.py`, PUBLISH, or writes to collections, which `move_checks.py` follows. Each
value is used once, and contains a `TOKEN`.
"""

import random
import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING, Any, Final

from respraft.engine.multi import encode_transaction
from respraft.engine.slot_check import MOVED, SHELVED
from respraft.replica.answer import Answer, Refusal
from tests.simulation.client import NOT_EXECUTED, Command, is_write
from tests.simulation.linearizability import Operation
from tests.simulation.machine import DROPPED, as_sent
from tests.simulation.tasks import sleep

if TYPE_CHECKING:
    from tests.simulation.sharded import ShardedSimulation

TAGS: Final = tuple(b"{%c}" % letter for letter in b"abcdef")
REGISTER, COUNTER, FADING = b"r", b"c", b"e"
LEDGER: Final = b"once"
"""Only RAFT.ONCE appends to this key of a tag."""
KEYS: Final = tuple(tag + name for tag in TAGS for name in (REGISTER, COUNTER, FADING, LEDGER))

CHANNEL: Final = b"news"
TOKEN: Final = re.compile(rb"<\d+\.\d+>")
ONCE: Final = b"RAFT.ONCE"

AGAIN: Final = (MOVED, SHELVED.code)
"""Codes of the errors that mean: not executed, send it again."""

RETRY_US: Final = 20_000

PATIENCE_US: Final = 200_000
"""During the faults a client hangs up after this time, so that one group does not hold all clients."""

_SCRIPT: Final = b"""
local replies, at = {}, 1
while ARGV[at] do
    local last = at + tonumber(ARGV[at])
    replies[#replies + 1] = redis.call(unpack(ARGV, at + 1, last))
    at = last + 1
end
return replies
"""
"""Runs commands. Each has its number of words in front."""


@dataclass(slots=True)
class Request:
    """What a client sends as one command."""

    sent: Command
    commands: list[Command]
    is_plain: bool = True  # Otherwise its reply is an array.
    invoked: int = 0  # When the first copy was sent that may have run.
    first_reply: str | None = None  # Of a RAFT.ONCE that has its final reply.


def code_of(reply: Any) -> str:
    """Return the code of an error as `as_sent` returns it, or ""."""
    return str(reply).partition(" ")[0] if isinstance(reply, Exception) else ""


class ShardedClient:
    """One client. It has one pipeline under way at a time."""

    def __init__(self, cluster: ShardedSimulation, number: int) -> None:
        self._cluster = cluster
        self._number = number
        self._rng = rng = random.Random(f"client {cluster.seed} {number}")
        self._think_us = rng.choice(cluster.think_us)
        self._pipeline_max = rng.choice(cluster.pipelines)
        self._impatient = rng.choice((0.0, 0.2))
        self._address = ""  # Empty: any node.
        self._tokens = 0
        self._sequence = 0
        self._last_once: dict[bytes, Request] = {}  # By tag.

    async def work(self) -> None:
        """Send random requests until the faults end."""
        rng = self._rng
        while not self._cluster.is_calm:
            await sleep(self._cluster.schedule, rng.randint(0, self._think_us))
            if rng.random() < 0.1:
                self._address = ""
            tags = rng.sample(self._cluster.tags, min(len(self._cluster.tags), rng.choice((1, 1, 2))))
            if rng.random() < 0.2 and tags[0] in self._last_once:
                await self._complete([self._last_once[tags[0]]])
            elif rng.random() < 0.2:
                self._last_once[tags[0]] = self._draw_once(tags[0])
                await self._complete([self._last_once[tags[0]]])
            else:
                length = rng.randint(1, self._pipeline_max)
                await self._complete([self._draw(rng.choice(tags)) for _ in range(length)])

    async def fill(self) -> None:
        """Write some keys of each tag, so that the first moves have something to carry."""
        tags = self._cluster.tags
        await self._complete([_script(tag, [self._command(tag) for _ in range(8)]) for tag in tags])

    async def read(self, keys: Sequence[bytes], address: str = "") -> None:
        """Read some keys. Begin at the node with this address, or at any."""
        self._address = address
        await self._complete([Request((b"GET", key), [(b"GET", key)]) for key in keys])

    async def _complete(self, requests: list[Request]) -> None:
        """Send requests until each has a reply, or is a write with an unknown outcome."""
        cluster, rng = self._cluster, self._rng
        for tries in count(1):
            group, node = cluster.node_at(self._address) if self._address else cluster.any_node(rng)
            for request in requests:
                request.invoked = request.invoked or cluster.stamp()
            patience_us = rng.randint(1, 20_000) if rng.random() < self._impatient else PATIENCE_US
            group.say(f"client {self._number} -> n{node.id} {[each.commands for each in requests]}")
            sent = [each.sent for each in requests]
            answer = await group.submit(node, sent, 0 if cluster.is_calm else patience_us)
            replies = [as_sent(reply) for reply in answer.replies] if answer else []
            group.say(f"client {self._number} <- n{node.id} {replies!s:.500} {answer and answer.refusal}")
            requests = self._hear(requests, replies, answer)
            if not requests:
                return
            await sleep(cluster.schedule, rng.random() ** 4 * RETRY_US * min(tries**2, 50))

    def _hear(self, requests: list[Request], replies: list[Any], answer: Answer | None) -> list[Request]:
        """Record the results. Return the requests to send again, and note where to."""
        is_unknown = answer is None or answer.refusal not in (None, Refusal.READ_UNCONFIRMED, *NOT_EXECUTED)
        if answer is None or answer.refusal is not None:
            self._address = ""
        if answer is not None and answer.refusal is Refusal.REPLY_LOST:
            self._cluster.check_executed([each.sent for each in requests[len(replies) :]])
        again: list[Request] = []
        last: dict[bytes, Operation] = {}
        is_shelved = False
        for place, request in enumerate(requests):
            is_once = request.sent[0] == ONCE
            code = code_of(replies[place]) if place < len(replies) else None
            is_shelved |= code == SHELVED.code
            if is_shelved and code == "" and not is_write(request.sent):
                code = SHELVED.code  # As a connection does, send a read again behind its shelved write.
            if is_once and code in ("", DROPPED.code):
                reply, first = repr(replies[place]), request.first_reply
                assert first in (None, reply), f"RAFT.ONCE has run twice: {first}, and then {reply}"
                request.first_reply = reply
                if first is not None:
                    continue
            if code == "":
                self._record(request, [replies[place]] if request.is_plain else replies[place], last)
            elif code is None and is_unknown and not is_once and request.sent[0] != b"GET":
                self._record(request, None, {})
            elif code != DROPPED.code:  # That error is final: no copy has run, or will.
                assert code is None or code in AGAIN, f"{request.commands} got {replies[place]}"
                if code == MOVED and not again:
                    self._address = str(replies[place]).split()[2]
                request.invoked *= is_once
                again.append(request)
        return again

    def _record(self, request: Request, replies: list[Any] | None, last: dict[bytes, Operation]) -> None:
        """Add a request to the history. `last` has the answered operations of its pipeline, by key."""
        history = self._cluster.linearizability.operations
        for place, command in enumerate(request.commands):
            name, key = command[:2]
            assert replies is None or not code_of(replies[place]), f"{command} got {replies[place]!r}"
            if key not in KEYS or (name == b"GET" and replies is None):
                continue
            operation = Operation(command, request.invoked)
            history.setdefault(key, []).append(operation)
            if replies is not None:
                operation.reply, operation.returned = replies[place], self._cluster.stamp()
                operation.before, last[key] = last.get(key), operation
                if name == b"GET" and key.endswith(LEDGER):
                    tokens = TOKEN.findall(replies[place] or b"")
                    assert len(set(tokens)) == len(tokens), f"RAFT.ONCE has run twice: {key!r} has {tokens}"

    def _draw(self, tag: bytes) -> Request:
        rng = self._rng
        if rng.random() < 0.6:
            command = self._command(tag)
            return Request(command, [command])
        commands = [self._command(tag) for _ in range(rng.randint(1, 3))]
        if rng.random() < 0.5:
            return _script(tag, commands)
        transaction = encode_transaction([list(each) for each in commands], [0] * len(commands), [])
        return Request(tuple(transaction), commands, is_plain=False)

    def _draw_once(self, tag: bytes) -> Request:
        append = (b"APPEND", tag + LEDGER, self._value(tag))
        is_plain = self._rng.random() < 0.5
        request = Request(append, [append]) if is_plain else _script(tag, [append, self._command(tag)])
        self._sequence += 1
        request.sent = (ONCE, b"client-%d" % self._number, b"%d" % self._sequence, *request.sent)
        return request

    def _command(self, tag: bytes) -> Command:
        rng, value = self._rng, self._value(tag)
        if rng.random() < 0.25:
            return self._on_collection(tag, value)
        key = tag + rng.choice((REGISTER, FADING))
        return rng.choice(
            (
                *[(b"GET", tag + name) for name in (REGISTER, COUNTER, FADING, LEDGER)],
                (b"INCR", tag + COUNTER),
                (b"SET", tag + FADING, value, b"PX", b"%d" % rng.choice((20, 100, 400))),
                (b"SET", key, value),
                (b"SET", key, value),
                (b"SETNX", key, value),
                (b"GETSET", key, value),
                (b"APPEND", key, value),
                (b"DEL", key, value),  # No key has this name, so this removes at most one key.
                (b"PUBLISH", CHANNEL, value),
            )
        )

    def _on_collection(self, tag: bytes, value: bytes) -> Command:
        rng = self._rng
        names = [b"%d" % number for number in rng.sample(range(12), 3)]
        pairs = [word for name in names for word in (name, name)]
        ttl_ms = b"%d" % rng.choice((20, 100, 400))
        return rng.choice(
            (
                (b"RPUSH", tag + b"list", value, *names),
                (b"SADD", tag + b"set", value, *names),
                (b"ZADD", tag + b"zset", b"0", value, *pairs),
                (b"XADD", tag + b"stream", b"*", b"value", value),
                (b"HSET", tag + b"hash", b"value", value, *pairs),
                (b"HPEXPIRE", tag + b"hash", ttl_ms, b"FIELDS", b"3", *names),
                (b"PEXPIRE", tag + rng.choice((b"list", b"set", b"zset", b"stream", b"hash")), ttl_ms),
            )
        )

    def _value(self, tag: bytes) -> bytes:
        self._tokens += 1
        return b"%s<%d.%d>" % (tag, self._number, self._tokens)


def _script(tag: bytes, commands: list[Command]) -> Request:
    """Return a script that runs the commands. It declares only one key, which has their slot."""
    words = [word for command in commands for word in (b"%d" % len(command), *command)]
    return Request((b"EVAL", _SCRIPT, b"1", tag + REGISTER, *words), commands, is_plain=False)
