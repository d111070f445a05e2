"""A KILL through one node finds the long commands of all nodes, and says OK only if one was dropped."""

from collections.abc import Callable

import pytest

from respraft.engine.catalog.definition import Args
from respraft.engine.long.commands import Code
from respraft.engine.multi import encode_transaction
from respraft.node.interface import NodeClient
from respraft.replica.answer import Answer, Refusal
from respraft.replica.state_machine import Verdict
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.runtime.deferred import Deferred
from respraft.server.remote.fanout import FanOut
from respraft.server.remote.kill import LOOK_S, LOOKS_MAX, Kills, LongCommands
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.commands.fakes import FakeTimers

EVAL, FCALL, SORT = [b"EVAL", b"", b"0"], [b"FCALL", b"f", b"0"], [b"SORT", b"k"]


class Node(LongCommands):
    def __init__(self, timers: FakeTimers, send: Callable[[int, bytes], None]) -> None:
        self.at_gate: Args | None = None
        self.proposed: list[Args] = []
        self.reads: list[Args] = []
        self.killers: list[NodeClient] = []
        self.fanout = FanOut(timers, send=send, answer=lambda args, _: (self.kills.run_for_peer(args), 0))
        self.kills = Kills(timers, self.fanout, self)

    def write(self) -> Args | None:
        return self.at_gate

    def own_writes(self) -> list[Args]:
        return self.proposed

    def kill_write(self, client: NodeClient) -> bool:
        self.killers.append(client)
        return True

    def kill_reads(self, matches: Callable[[Args], bool]) -> int:
        before, self.reads = self.reads, [read for read in self.reads if not matches(read)]
        return len(before) - len(self.reads)


class Pair:
    def __init__(self) -> None:
        self.timers = FakeTimers()
        self.here = Node(self.timers, lambda _to, data: self.there.fanout.on_bus_message(1, data))
        self.there = Node(self.timers, lambda _to, data: self.here.fanout.on_bus_message(2, data))
        self.here.fanout.link_up(2)


def code_of(reply: object) -> str:
    if isinstance(reply, Deferred):
        return code_of(reply.reply) if reply.resolved else "waits"
    assert reply is OK or isinstance(reply, ReplyError)
    return reply.code if isinstance(reply, ReplyError) else "OK"


@pytest.mark.parametrize(
    ("replies", "refusal", "code"),
    [
        ([Verdict.KILLED], None, "OK"),
        ([Verdict.KEEP], None, "NOTBUSY"),
        ([], Refusal.OUTCOME_UNKNOWN, "TIMEOUT"),
    ],
)
def test_the_verdict_decides_the_reply(replies: list[Verdict], refusal: Refusal | None, code: str) -> None:
    pair = Pair()
    pair.here.at_gate, pair.there.reads = EVAL, [EVAL]
    reply = pair.here.kills.kill(Code.SCRIPT)
    assert code_of(reply) == "waits"
    [killer] = pair.here.killers
    killer.answer(Answer(killer, 1, replies, refusal))
    assert code_of(reply) == code
    assert pair.there.reads == [EVAL]


@pytest.mark.parametrize(("command", "code"), [(SORT, "NOTBUSY"), (FCALL, "BUSY")])
def test_script_kill_leaves_other_writes_alone_and_does_not_wait_for_them(command: Args, code: str) -> None:
    pair = Pair()
    pair.here.at_gate, pair.there.proposed = command, [EVAL]
    assert code_of(pair.here.kills.kill(Code.SCRIPT)) == code
    assert not pair.here.killers


def test_a_script_that_is_on_its_way_from_another_node_is_killed_when_it_arrives() -> None:
    pair = Pair()
    pair.there.proposed = [EVAL]
    reply = pair.here.kills.kill(Code.SCRIPT)
    pair.timers.sleep(LOOK_S)
    assert (code_of(reply), pair.here.killers) == ("waits", [])
    pair.here.at_gate = EVAL
    pair.timers.sleep(LOOK_S)
    assert len(pair.here.killers) == 1


def test_the_wait_for_such_a_script_ends() -> None:
    pair = Pair()
    pair.there.proposed = [EVAL]
    reply = pair.here.kills.kill(Code.SCRIPT)
    for _ in range(LOOKS_MAX):
        pair.timers.sleep(LOOK_S)
    assert code_of(reply) == "NOTBUSY"


def test_only_matching_reads_of_all_nodes_end() -> None:
    pair = Pair()
    pair.here.reads, pair.there.reads = [SORT], [EVAL, FCALL]
    assert code_of(pair.here.kills.kill(Code.FUNCTION)) == "OK"
    assert (pair.here.reads, pair.there.reads) == ([SORT], [EVAL])
    assert code_of(pair.here.kills.kill(None)) == "OK"
    assert code_of(pair.here.kills.kill(None)) == "NOTBUSY"


def test_the_transaction_of_an_earlier_release_has_its_old_replies() -> None:
    commands = [[b"SCRIPT", b"KILL"], [b"function", b"kill"], [b"INCR", b"k"]]
    *kills, count = Keyspace().apply(encode_transaction(commands, [0, 0, 0]))
    assert (list(map(str, kills)), count) == (["NOTBUSY No scripts in execution right now."] * 2, 1)
