"""Clients that wait for a key, and what their waiting costs."""

import asyncio
import random
import shlex
from collections.abc import Callable, Iterable
from typing import cast

import pytest

from respraft.commands.access_rules import User
from respraft.commands.limits import REHEARSAL_WORK_MAX
from respraft.commands.table import lookup
from respraft.commands.transactions import encode_transaction
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import Client, CommandGroup
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply, is_nil
from respraft.server.deferred import Deferred
from respraft.server.effects import EffectQueue
from respraft.server.refusals import refusal_error
from respraft.server.waiter import KEY_BYTES
from respraft.server.waiting import (
    CHECK_S,
    KEYS_BYTES_MAX,
    KEYS_MAX,
    RETRY_S,
    SERVE_S_MAX,
    TRIES_MAX,
    WaitingRoom,
)
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.local.fakes import FakeClient, FakeTimers


class Loop(FakeTimers):
    """An event loop whose passes the test makes."""

    def __init__(self) -> None:
        super().__init__()
        self.soon: list[Callable[[], None]] = []

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.soon.append(callback)


class _Pusher:
    """A client that does not care for replies."""

    def answer(self, answer: Answer) -> None: ...


class Node:
    """A node whose clients wait. It executes what they submit at the end of each pass."""

    def __init__(self, *, keys_max: int = KEYS_MAX, keys_bytes_max: int = KEYS_BYTES_MAX) -> None:
        self.keyspace = Keyspace()
        self.loop = Loop()
        self.tries = 0
        self.rehearsed = 0
        self.rehearsal_s = 0.0
        """How long it takes to rehearse a command."""
        self.refusal: Refusal | None = None
        """The answer to all groups."""
        self.stands_still = False
        """The event loop makes no pass, so groups and effects wait."""
        self._effects = EffectQueue(want=lambda _kinds: None, call_soon=self.loop.call_soon)
        loop = cast(asyncio.AbstractEventLoop, self.loop)
        self.room = WaitingRoom(
            self,
            self._effects,
            loop,
            self.keyspace.machine.meter,
            keys_max=keys_max,
            keys_bytes_max=keys_bytes_max,
            clock_s=lambda: self.rehearsed * self.rehearsal_s,
        )
        self._clients = 0
        self._withdrawn: list[Client] = []

    def wait(self, line: str, client: FakeClient | None = None) -> Deferred:
        """Send a command from a client: a new one, if none is given."""
        self._clients += 1
        args = [word.encode() for word in shlex.split(line)]
        definition = lookup(args[0])
        assert definition is not None
        reply = self.room.wait(client or FakeClient(self._clients), 0, definition, args)
        self.finish()
        return reply

    def push(self, *lines: str) -> None:
        """Submit a command of another client of this node, or a transaction of several commands."""
        commands = [[word.encode() for word in shlex.split(line)] for line in lines]
        command = encode_transaction(commands, [0] * len(commands)) if len(commands) > 1 else commands[0]
        self.submit(CommandGroup(_Pusher(), 0, [command], [], 0))
        self.finish()

    def __call__(self, *lines: str) -> None:
        """Run commands of another client in one log entry."""
        self.keyspace.apply_all([[word.encode() for word in shlex.split(line)] for line in lines])
        self.finish()

    def finish(self) -> None:
        """Make passes of the event loop until nothing is left to do."""
        while (self.keyspace.effects or self.loop.soon) and not self.stands_still:
            effects, self.keyspace.effects = self.keyspace.effects, []
            if effects:
                self._effects.on_effects(effects)
            soon, self.loop.soon = self.loop.soon, []
            for callback in soon:
                callback()

    def submit(self, group: CommandGroup) -> Refusal | None:
        self.tries += 1

        def execute() -> None:
            if group.client in self._withdrawn:
                return
            if self.refusal is not None:
                group.client.answer(Answer(group.client, group.count, (), self.refusal))
                return
            replies = [self.keyspace.apply(args) for args in group.writes]
            replies += [self.keyspace.run(args) for _, args in group.reads]
            group.client.answer(Answer(group.client, len(replies), replies))

        self.loop.call_soon(execute)
        self.room.submitted(group)
        return None

    def withdraw(self, client: Client) -> None:
        self._withdrawn.append(client)

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        return refusal_error(refusal, no_cluster="none")

    def rehearse(self, commands: Iterable[tuple[int, list[bytes]]]) -> list[Reply]:
        replies = self.keyspace.machine.rehearse(commands, self.keyspace.now_ms)
        self.rehearsed += len(replies)
        return replies

    def type_of(self, database: int, key: bytes) -> int:
        return self.keyspace.machine.type_of(database, key)


def test_a_client_that_waits_for_a_stream_is_only_tried_when_there_is_an_entry() -> None:
    node = Node()
    reply = node.wait("XREAD BLOCK 0 STREAMS s $")
    assert node.tries == 1  # To learn what `$` means.
    node("XADD other 1-1 a b", "XGROUP CREATE s g $ MKSTREAM")
    assert node.tries == 1 and not reply.resolved
    node("XADD s 1-1 a b")
    assert node.tries == 2 and reply.resolved


def test_a_client_gets_nothing_from_a_stream_that_it_may_not_read_any_more() -> None:
    node, client = Node(), FakeClient(1)
    reply = node.wait("XREAD BLOCK 0 STREAMS s $", client)
    client.user = User(b"alice")  # Without any rights.
    node("XADD s 1-1 a b")
    assert isinstance(reply.reply, ReplyError) and reply.reply.code == "NOPERM"


def test_a_client_gets_what_is_in_the_key_that_has_changed_first() -> None:
    node = Node()
    reply = node.wait("BLPOP a b 0")
    node("RPUSH b 1", "RPUSH a 2")
    assert reply.reply == [b"b", b"1"]


def test_a_push_brings_a_try_for_the_client_that_has_waited_longest() -> None:
    node = Node()
    first, second = node.wait("BLPOP a b 0"), node.wait("BLPOP b 0")
    node.push("RPUSH b 1")
    assert first.reply == [b"b", b"1"] and not second.resolved
    assert node.tries == 2, "the push and the try"
    node.push("SET x 1", "RPUSH b 2")
    assert second.reply == [b"b", b"2"]
    assert node.tries == 4, "the transaction and the try"


def test_a_client_gets_what_the_first_of_several_pushes_leaves_for_it() -> None:
    node = Node()
    replies = [node.wait(f"BLMPOP 0 2 a b LEFT COUNT {count}") for count in (1, 10, 10)]
    node.push("RPUSH a 1 2 3", "RPUSH b 4 5")
    assert [reply.resolved and reply.reply for reply in replies] == [
        [b"a", [b"1"]],
        [b"a", [b"2", b"3"]],
        [b"b", [b"4", b"5"]],
    ]


@pytest.mark.parametrize(
    ("waits", "push"),
    [
        (["BLMOVE a b LEFT LEFT 0", "BRPOPLPUSH b c 0", "BLPOP c 0"], "RPUSH a 1"),
        ([f"XREADGROUP GROUP {group} me BLOCK 0 STREAMS s >" for group in "gh"], "XADD s * a b"),
    ],
)
def test_a_push_brings_tries_for_all_clients_that_get_its_element(waits: list[str], push: str) -> None:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM", "XGROUP CREATE s h $")
    replies = [node.wait(line) for line in waits]
    node.stands_still = True
    node.push(push)
    assert node.tries == 1 + len(waits)
    node.stands_still = False
    node.finish()
    assert not any(is_nil(reply.reply) for reply in replies)


def test_a_push_that_fails_brings_no_try() -> None:
    node = Node()
    reply = node.wait("BLMOVE a b LEFT LEFT 0")
    node("SET a x")
    node.push("RPUSH a 1")
    assert node.tries == 1 and not reply.resolved


def test_each_client_gets_something_when_several_keys_change_at_once() -> None:
    node = Node()
    replies = [node.wait("BLPOP a b 0") for _ in range(3)]
    node("RPUSH a 1", "RPUSH b 2")
    assert [reply.resolved and reply.reply for reply in replies] == [[b"a", b"1"], [b"b", b"2"], False]


def test_a_command_that_is_wrong_does_not_wait() -> None:
    node = Node()
    for line in ("BLMOVE a b LEFT UP 0", "BLMPOP 0 1 a UP", "XREADGROUP GROUP g me BLOCK 0 STREAMS s >"):
        assert isinstance(node.wait(line).reply, ReplyError)
    node("SET a 1")
    assert isinstance(node.wait("BLPOP b a 0").reply, ReplyError)


def test_consumers_learn_soon_that_another_type_has_replaced_their_stream() -> None:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM")
    replies = [node.wait(f"XREADGROUP GROUP g {name} BLOCK 0 STREAMS s >") for name in ("one", "two")]
    node.keyspace("SET s x")
    node.loop.sleep(CHECK_S)
    assert [str(reply.reply).split()[0] for reply in replies] == ["UNBLOCKED"] * 2
    node.loop.sleep(CHECK_S)
    assert not node.loop.handles and node.tries == 0


def test_the_number_of_keys_that_clients_wait_for_is_limited() -> None:
    node = Node(keys_max=2, keys_bytes_max=4 * KEY_BYTES)
    with pytest.raises(ReplyError, match="at most 2"):
        node.wait("BLPOP a b c 0")
    reply = node.wait("BLPOP a b 0")
    with pytest.raises(ReplyError, match="too many keys"):
        node.wait("BLPOP c d 0")
    node("RPUSH a 1")
    assert reply.resolved
    node.wait("BLPOP c d 0")


@pytest.mark.parametrize("move", ["BLMOVE a b LEFT LEFT 0", "BRPOPLPUSH a b 0"])
def test_a_client_that_moves_elements_does_not_hold_up_those_of_its_destination(move: str) -> None:
    node = Node()
    node.wait(move)
    reply = node.wait("BLPOP b 0")
    node("RPUSH b 1")
    assert reply.reply == [b"b", b"1"]


def test_the_next_client_gets_the_element_of_a_try_that_fails() -> None:
    node, client = Node(), FakeClient(100)
    client.user = User(b"alice")  # The keyspace does not know this user.
    first, second = node.wait("BLPOP a 0", client), node.wait("BLPOP a 0")
    node("RPUSH a 1")
    assert isinstance(first.reply, ReplyError)
    assert second.reply == [b"a", b"1"]


def test_a_client_that_begins_to_wait_without_a_leader_gets_the_next_entry() -> None:
    node = Node()
    node.refusal = Refusal.NO_LEADER
    reply = node.wait("XREAD BLOCK 0 STREAMS s $")
    node.refusal = None
    node.loop.sleep(RETRY_S)
    node.finish()
    node("XADD s 1-1 a b")
    assert reply.resolved


@pytest.mark.parametrize(
    "line", ["XREAD BLOCK 500 STREAMS s $", "XREADGROUP GROUP {} me BLOCK 500 STREAMS s >"]
)
def test_the_work_for_a_client_does_not_grow_with_the_other_clients_of_its_stream(line: str) -> None:
    node, clients = Node(), 50
    node(*[f"XGROUP CREATE s {number} $ MKSTREAM" for number in range(clients)])
    replies = [node.wait(line.format(number)) for number in range(clients)]
    node.loop.sleep(0.5)
    node.finish()
    assert all(reply.resolved for reply in replies)
    assert node.rehearsed <= 3 * clients


def test_many_readers_of_a_stream_are_tried_in_portions() -> None:
    node = Node()
    replies = [node.wait("XREAD BLOCK 0 STREAMS s $") for _ in range(2 * TRIES_MAX + 1)]
    node.tries, node.stands_still = 0, True
    node("XADD s 1-1 a b")
    node.room.on_effects(node.keyspace.effects)
    assert node.tries == TRIES_MAX
    node.keyspace.effects, node.stands_still = [], False
    node.finish()
    assert all(reply.resolved for reply in replies)


def test_a_node_without_a_leader_does_not_say_that_there_is_no_element() -> None:
    node = Node()
    node("RPUSH a 1")
    node.refusal = Refusal.NO_LEADER
    reply = node.wait("BLPOP a 1")
    node.loop.sleep(1)
    node.finish()
    assert isinstance(reply.reply, ReplyError) and reply.reply.code == "CLUSTERDOWN"


def test_a_key_takes_memory_each_time_that_a_command_names_it() -> None:
    node = Node(keys_bytes_max=4 * KEY_BYTES)
    with pytest.raises(ReplyError, match="too many keys"):
        node.wait("BLPOP a a a a 0")


def test_a_command_with_very_many_options_does_not_wait() -> None:
    with pytest.raises(ReplyError, match="syntax error"):
        Node().wait(f"XREAD {'COUNT 1 ' * 100} BLOCK 0 STREAMS s $")


def test_a_reader_does_not_stand_behind_the_consumers_of_a_group_without_a_name() -> None:
    node = Node()
    node("XGROUP CREATE s '' $ MKSTREAM")
    for name in ("one", "two"):
        node.wait(f"XREADGROUP GROUP '' {name} BLOCK 0 STREAMS s >")
    reply = node.wait("XREAD BLOCK 0 STREAMS s $")
    node("XADD s 1-1 a b")
    assert reply.resolved


def test_readers_that_wait_for_the_same_entry_share_one_rehearsal() -> None:
    node = Node()
    replies = [node.wait(f"XREAD BLOCK {1000 + number} STREAMS other s 0 0") for number in range(10)]
    node("XADD s 1-1 a b")
    assert all(reply.resolved for reply in replies) and node.rehearsed == 1


def test_clients_that_take_many_elements_are_tried_in_portions() -> None:
    node, count = Node(), REHEARSAL_WORK_MAX
    replies = [node.wait(f"BLMPOP 0 1 a LEFT COUNT {count}") for _ in range(3)]
    node.stands_still = True
    node("RPUSH a" + " x" * 3 * count)
    node.room.on_effects(node.keyspace.effects)
    assert node.tries == 1
    node.keyspace.effects, node.stands_still = [], False
    node.finish()
    assert all(reply.resolved for reply in replies)


def test_queues_wait_for_the_next_pass_if_the_others_have_taken_long() -> None:
    node = Node()
    replies = [node.wait(f"BLPOP {key} 0") for key in "abc"]
    node.stands_still, node.rehearsal_s = True, 2 * SERVE_S_MAX
    node("RPUSH a 1", "RPUSH b 1", "RPUSH c 1")
    node.room.on_effects(node.keyspace.effects)
    assert node.tries == 1
    node.keyspace.effects, node.stands_still = [], False
    node.finish()
    assert all(reply.resolved for reply in replies)


_WAITS = [
    "BLPOP a 0",
    "BLPOP b 0",
    "BRPOP a b 0",
    "BLMPOP 0 2 b a LEFT COUNT 2",
    "BLMOVE a b LEFT LEFT 0",
    "BRPOPLPUSH b a 0",
    "BZPOPMIN a b 0",
]
_WRITES = ["RPUSH a 1", "RPUSH b 1", "RPUSH a 1 2", "LPOP a", "DEL b", "RENAME a b", "ZADD a 1 x"]


@pytest.mark.parametrize("seed", range(5))
def test_no_client_waits_while_there_is_an_element_for_it(seed: int) -> None:
    node, rng = Node(), random.Random(seed)
    clients: list[tuple[FakeClient, str]] = []
    for number, step in enumerate(rng.choices(["wait", "wait", "push", "other node", "leave"], k=1000)):
        node.stands_still = rng.random() < 0.7
        clients = [(client, line) for client, line in clients if client in node.room]
        if step == "wait":
            clients.append((FakeClient(number), rng.choice(_WAITS)))
            node.wait(clients[-1][1], clients[-1][0])
        elif step != "leave":
            (node.push if step == "push" else node)(rng.choice(_WRITES))
        elif clients:
            node.room.leave(rng.choice(clients)[0])
        node.finish()
        for client, line in clients:
            if client in node.room and not node.stands_still:
                [reply] = node.rehearse([(0, line.encode().split())])
                assert is_nil(reply) or isinstance(reply, ReplyError), line
