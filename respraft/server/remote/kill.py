"""SCRIPT KILL, FUNCTION KILL and RAFT.KILL end long commands, whichever node has got them.

The long write comes first, because it holds up all other writes. The leader decides about it
(`replica/gate.py`). If there is no such write, each node ends its long reads. A node also says whether one of
its clients has a long write that is not committed yet. Then the request waits a moment for that write.
"""

import enum
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

from respraft.engine.catalog.definition import Args
from respraft.engine.long.commands import Code, busy_with, code_in
from respraft.node.interface import NodeClient
from respraft.node.node import ConsensusNode
from respraft.replica.answer import Answer
from respraft.replica.state_machine import Verdict
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.runtime.deferred import Deferred
from respraft.server.remote.fanout import FanOut, Part
from respraft.services.wait_replicas import Loop

QUESTION: Final = b"RAFT.KILL"
"""First word of the question to other nodes. The second one is the value of a `Code`, or empty."""

LOOK_S: Final = 0.01
LOOKS_MAX: Final = 200
"""How often a request looks whether the long write has arrived."""

_UNKNOWN: Final = ReplyError(
    "TIMEOUT", "no leader has confirmed the kill in time. The long command may be stopped, or may complete"
)


class _Found(enum.IntFlag):
    """What nodes have found for a request."""

    NOTHING = 0
    KILLED = 1
    ON_ITS_WAY = 2
    OTHER_CODE = 4


class LongCommands(Protocol):
    """The long commands that one node knows."""

    def write(self) -> Args | None:
        """Return the long write in front of which this node waits."""
        ...

    def own_writes(self) -> list[Args]:
        """Return the long writes of this node's clients that are not applied."""
        ...

    def kill_write(self, client: NodeClient) -> bool:
        """See `Gate.kill`."""
        ...

    def kill_reads(self, matches: Callable[[Args], bool]) -> int:
        """End the matching long reads of this node. `matches` gets each one. Return how many have ended."""
        ...


class OfNode(LongCommands):
    def __init__(self, node: ConsensusNode[Any]) -> None:
        self._node = node
        self._replica = node.replica

    def write(self) -> Args | None:
        status = self._replica.gate.status(self._node.driver.now_ms)
        return None if status is None else status.command

    def own_writes(self) -> list[Args]:
        return self._replica.own_long_writes()

    def kill_write(self, client: NodeClient) -> bool:
        return self._node.kill_long_write(client)

    def kill_reads(self, matches: Callable[[Args], bool]) -> int:
        self._node.driver.wake()
        return self._replica.long_reads.kill(matches)


class _Request:
    """For the replica it is a client, which gets the verdict on the long write."""

    def __init__(self, code: Code | None) -> None:
        self.code = code
        self.found = _Found.NOTHING
        self.reply = Deferred()

    def matches(self, command: Args) -> bool:
        """Tell whether a command is to be killed. Note it if the other kind of KILL could do that."""
        if self.code is None:
            return True
        code = code_in(command)
        if code and self.code not in code:
            self.found |= _Found.OTHER_CODE
        return self.code in code

    def answer(self, answer: Answer) -> None:
        if answer.refusal is not None:
            self.reply.resolve(_UNKNOWN)
        elif answer.replies[0] is not Verdict.KEEP:
            self.found |= _Found.KILLED
        self.finish()

    def abort(self) -> None:
        self.reply.resolve(_UNKNOWN)

    def finish(self) -> None:
        if self.found & _Found.KILLED:
            self.reply.resolve(OK)
        elif self.found & _Found.OTHER_CODE:
            self.reply.resolve(busy_with(Code.FUNCTION if self.code is Code.SCRIPT else Code.SCRIPT))
        else:
            what = "long commands" if self.code is None else "scripts"
            self.reply.resolve(ReplyError("NOTBUSY", f"No {what} in execution right now."))


class Kills:
    def __init__(self, loop: Loop, fanout: FanOut, commands: LongCommands) -> None:
        self._loop = loop
        self._fanout = fanout
        self._commands = commands

    def kill(self, code: Code | None) -> Reply | Deferred:
        """End the long write, or else all long reads, that run this kind of code. None: of any kind."""
        request = _Request(code)
        if not self._kill_write(request):
            self._look_here(request)
            question = [QUESTION, b"" if code is None else code.value]
            self._fanout.ask(question, partial(self._peers_have_looked, request))
        return request.reply.reply if request.reply.resolved else request.reply

    def run_for_peer(self, question: Args) -> int:
        """Answer the question of another node."""
        request = _Request(next((code for code in Code if [code.value] == question[1:]), None))
        self._look_here(request)
        return int(request.found)

    def _kill_write(self, request: _Request) -> bool:
        write = self._commands.write()
        return write is not None and request.matches(write) and self._commands.kill_write(request)

    def _look_here(self, request: _Request) -> None:
        if self._commands.kill_reads(request.matches):
            request.found |= _Found.KILLED
        write = self._commands.write()
        if any(map(request.matches, [*self._commands.own_writes(), *([write] if write else [])])):
            request.found |= _Found.ON_ITS_WAY

    def _peers_have_looked(self, request: _Request, parts: list[Part]) -> None:
        for part in parts:
            if isinstance(part, int):
                request.found |= _Found(part & sum(_Found))
        self._await_write(request, LOOKS_MAX if request.found & _Found.ON_ITS_WAY else 0)

    def _await_write(self, request: _Request, looks_left: int) -> None:
        if self._kill_write(request):
            return
        if looks_left and self._commands.write() is None:
            self._loop.call_later(LOOK_S, self._await_write, request, looks_left - 1)
        else:
            request.finish()
