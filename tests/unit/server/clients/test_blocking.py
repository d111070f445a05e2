"""Blocked clients, and what they cost."""

import asyncio
import random
import shlex
from collections.abc import Callable
from typing import cast

import pytest

from respraft.commands.registry import lookup
from respraft.engine.acl.rules import User
from respraft.engine.effects import ALL_EFFECTS, PENDING_CHANGED
from respraft.engine.multi import encode_transaction
from respraft.engine.ready_keys import ReadyKeys
from respraft.node.replies import give
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle, Client
from respraft.resp.errors import ReplyError
from respraft.resp.replies import NULL_ARRAY, PairMap, is_nil
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.refusals import refusal_error
from respraft.server.clients.blocked_client import KEY_BYTES
from respraft.server.clients.blocking import (
    BARRIER_PAUSE_S,
    BARRIERS_AT_ONCE,
    KEYS_BYTES_MAX,
    KEYS_MAX,
    RETRY_S,
    SEEN_LAG_MS,
    BlockedClients,
)
from respraft.server.clients.wait_queues import CHECK_S, PORTION_MAX, SERVE_S_MAX, TRIES_MAX
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.commands.fakes import FakeClient, FakeTimers


class Loop(FakeTimers):
    """An event loop whose passes the test makes."""

    def __init__(self) -> None:
        super().__init__()
        self.soon: list[Callable[[], None]] = []

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.soon.append(callback)


class Pusher:
    """A client that does not care for replies."""

    def answer(self, answer: Answer) -> None: ...


class Node:
    """A node whose clients wait. It executes what they submit at the end of each pass."""

    slots = None
    applied_index = 1

    def __init__(self, *, keys_max: int = KEYS_MAX, keys_bytes_max: int = KEYS_BYTES_MAX) -> None:
        self.keyspace = Keyspace()
        self.loop = Loop()
        self.tries = 0
        """Bundles with commands."""
        self.barriers = 0
        """Bundles without commands."""
        self.looks = 0
        self.look_s = 0.0
        """How long it takes to look at the keys."""
        self.behind: list[str] = []
        """Acknowledged commands. This node applies them when it has to: before a log entry or a barrier."""
        self.refusal: Refusal | None = None
        """The answer to all bundles."""
        self.has_long_write = False
        """Bundles with writes wait, until `refuse_held` or `withdraw`."""
        self.stands_still = False
        """The event loop makes no pass, so bundles and effects wait."""
        self.clock_error_ms = 0
        """How far this node's estimate of the log's time is ahead."""
        self.keyspace.machine.want_effects(ALL_EFFECTS | PENDING_CHANGED)
        self._effects = EffectQueue(want=lambda _kinds: None, call_soon=self.loop.call_soon)
        loop = cast(asyncio.AbstractEventLoop, self.loop)
        self.blocked = BlockedClients(
            self,
            self._effects,
            loop,
            self.keyspace.machine.meter,
            lookup,
            keys_max=keys_max,
            keys_bytes_max=keys_bytes_max,
            clock_s=lambda: self.looks * self.look_s,
        )
        self._clients = 0
        self._submitted: list[Client] = []

    def wait(self, line: str, client: FakeClient | None = None) -> Deferred:
        """Send a command from a client: a new one, if none is given."""
        self._clients += 1
        args = [word.encode() for word in shlex.split(line)]
        definition = lookup(args[0])
        assert definition is not None
        reply = self.blocked.wait(client or FakeClient(self._clients), 0, definition, args)
        self.finish()
        if not self.stands_still:
            self.sleep(BARRIER_PAUSE_S)
        return reply

    def push(self, *lines: str) -> None:
        """Submit a command of another client of this node, or a transaction of several commands."""
        commands = [[word.encode() for word in shlex.split(line)] for line in lines]
        command = encode_transaction(commands, [0] * len(commands)) if len(commands) > 1 else commands[0]
        self.submit(Bundle(Pusher(), 0, [command], [], 0))
        self.finish()

    def __call__(self, *lines: str) -> None:
        """Run commands of another client in one log entry."""
        self.keyspace.apply_all([[word.encode() for word in shlex.split(line)] for line in lines])
        self.finish()

    def sleep(self, seconds: float) -> None:
        """Let time pass."""
        self.loop.sleep(seconds)
        self.finish()

    def deliver_effects(self) -> None:
        """Give the blocked clients the effects so far, although the event loop stands still."""
        effects, self.keyspace.effects = self.keyspace.effects, []
        self.blocked.queues.on_effects(effects)

    def go_on(self) -> None:
        """Let the event loop make its passes again."""
        self.stands_still = False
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

    def submit(self, bundle: Bundle) -> Refusal | None:
        self.tries += bundle.count > 0
        self.barriers += bundle.count == 0

        def execute() -> None:
            if bundle.client not in self._submitted or (self.has_long_write and bundle.writes):
                return
            self._submitted.remove(bundle.client)
            if self.refusal is not None:
                give([Answer(bundle.client, bundle.count, (), self.refusal)])
                return
            while self.behind:
                self.keyspace.apply(self.behind.pop(0).encode().split())
            replies = [self.keyspace.apply(args) for args in bundle.writes]
            replies += [self.keyspace.run(args) for _, args in bundle.reads]
            give([Answer(bundle.client, len(replies), replies)])

        self._submitted.append(bundle.client)
        self.loop.call_soon(execute)
        self.blocked.queues.submitted(bundle)
        return None

    def withdraw(self, client: Client) -> bool:
        if client not in self._submitted:
            return False
        self._submitted.remove(client)
        return True

    def refuse_held(self) -> None:
        held, self._submitted = self._submitted, []
        give([Answer(client, 1, (), Refusal.LONG_WRITE) for client in held])
        self.sleep(RETRY_S)

    def holds_writes(self) -> bool:
        return self.has_long_write

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        return refusal_error(refusal, no_cluster="none")

    def ready_keys(self) -> ReadyKeys:
        self.looks += 1
        return self.keyspace.machine.ready_keys(self.keyspace.now_ms)

    def next_log_time_ms(self) -> int:
        return self.keyspace.now_ms + self.clock_error_ms


def code_of(reply: Deferred) -> str:
    assert isinstance(reply.reply, ReplyError), reply.reply
    return reply.reply.code


def test_a_blocked_client_for_a_stream_is_only_tried_when_there_is_an_entry() -> None:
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
    client.user = User(b"alice")  # Without any permissions.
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
    node.stands_still, node.tries = True, 0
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
    node.sleep(CHECK_S)
    assert list(map(code_of, replies)) == ["WRONGTYPE"] * 2
    node.sleep(CHECK_S)
    assert not node.loop.handles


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
    "line", ["XREAD BLOCK 5000 STREAMS s $", "XREADGROUP GROUP {} me BLOCK 5000 STREAMS s >"]
)
def test_the_work_for_a_client_does_not_grow_with_the_other_clients_of_its_stream(line: str) -> None:
    node, clients = Node(), 50
    node(*[f"XGROUP CREATE s {number} $ MKSTREAM" for number in range(clients)])
    node(*[f"XGROUP CREATECONSUMER s {number} me" for number in range(clients)])
    replies = [node.wait(line.format(number)) for number in range(clients)]
    node.sleep(5)
    assert all(reply.resolved for reply in replies)
    assert node.looks <= 10 * clients


def test_many_readers_of_a_stream_are_tried_in_portions() -> None:
    node = Node()
    replies = [node.wait("XREAD BLOCK 0 STREAMS s $") for _ in range(2 * TRIES_MAX + 1)]
    node.tries, node.stands_still = 0, True
    node("XADD s 1-1 a b")
    node.blocked.queues.on_effects(node.keyspace.effects)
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


@pytest.mark.parametrize("line", ["BLPOP a 0", "BLPOP empty 0", "XREAD BLOCK 0 STREAMS s $"])
def test_all_waits_end_without_a_leader_and_take_nothing(line: str) -> None:
    node = Node()
    node("RPUSH a 1")
    node.stands_still = True
    reply = node.wait(line)
    node.blocked.unblock_all(node.refusal_error(Refusal.NO_LEADER))
    assert code_of(reply) == "CLUSTERDOWN"
    node.go_on()
    assert node.keyspace("LLEN a") == 1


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


def test_readers_that_wait_for_the_same_entry_share_one_look() -> None:
    node = Node()
    replies = [node.wait(f"XREAD BLOCK {1000 + number} STREAMS other s 0 0") for number in range(10)]
    node.looks = 0
    node("XADD s 1-1 a b")
    assert all(reply.resolved for reply in replies) and node.looks == 1


def test_clients_that_take_many_elements_are_tried_in_portions() -> None:
    node, count = Node(), PORTION_MAX
    replies = [node.wait(f"BLMPOP 0 1 a LEFT COUNT {count}") for _ in range(3)]
    node.stands_still = True
    node("RPUSH a" + " x" * 3 * count)
    node.blocked.queues.on_effects(node.keyspace.effects)
    assert node.tries == 1
    node.keyspace.effects, node.stands_still = [], False
    node.finish()
    assert all(reply.resolved for reply in replies)


def test_queues_wait_for_the_next_pass_if_the_others_have_taken_long() -> None:
    node = Node()
    replies = [node.wait(f"BLPOP {key} 0") for key in "abc"]
    node.stands_still, node.look_s = True, 2 * SERVE_S_MAX
    node("RPUSH a 1", "RPUSH b 1", "RPUSH c 1")
    node.blocked.queues.on_effects(node.keyspace.effects)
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
    clients: list[tuple[FakeClient, str, Deferred]] = []
    for number, step in enumerate(rng.choices(["wait", "wait", "push", "other node", "leave"], k=1000)):
        node.stands_still = rng.random() < 0.7
        clients = [(client, line, reply) for client, line, reply in clients if not reply.resolved]
        if step == "wait":
            client, line = FakeClient(number), rng.choice(_WAITS)
            clients.append((client, line, node.wait(line, client)))
        elif step != "leave":
            (node.push if step == "push" else node)(rng.choice(_WRITES))
        elif clients:
            node.blocked.leave(rng.choice(clients)[0])
        node.finish()
        for _, line, reply in clients:
            if not reply.resolved and not node.stands_still:
                wanted = "zset" if line.startswith("BZ") else "list"
                keys = [word for word in line.split() if word in "ab"]
                for key in keys[:1] if line.startswith(("BLMOVE", "BRPOPLPUSH")) else keys:
                    assert node.keyspace(f"TYPE {key}") != wanted, line


# -- A node that is behind -----------------------------------------------------------------------------

_GROUPS = ["XGROUP CREATE high g $ MKSTREAM", "XGROUP CREATE low g $ MKSTREAM"]
_PRIORITIES = [
    ("BLPOP high low {}", "RPUSH {} x"),
    ("BRPOP high low {}", "RPUSH {} x"),
    ("BLMPOP {} 2 high low LEFT", "RPUSH {} x"),
    ("BZPOPMIN high low {}", "ZADD {} 1 x"),
    ("BZPOPMAX high low {}", "ZADD {} 1 x"),
    ("BZMPOP {} 2 high low MIN", "ZADD {} 1 x"),
    ("XREAD BLOCK {} STREAMS high low 0 0", "XADD {} 1-1 a b"),
    ("XREADGROUP GROUP g me BLOCK {} STREAMS high low > >", "XADD {} 1-1 a b"),
]
_ALL = [*_PRIORITIES, ("BLMOVE high to LEFT LEFT {}", "RPUSH {} x"), ("BRPOPLPUSH high to {}", "RPUSH {} x")]


def node_for(line: str) -> Node:
    node = Node()
    if line.startswith("X"):
        node(*_GROUPS)
    return node


def without_waiting(line: str, *writes: str) -> object:
    """Return the reply of a command that comes after these writes, on a node that is not behind."""
    node = node_for(line)
    node(*writes)
    return node.keyspace(line.format(0))


@pytest.mark.parametrize(("line", "push"), _PRIORITIES)
@pytest.mark.parametrize("low_is_applied", [True, False])
def test_a_new_client_sees_acknowledged_pushes_to_all_keys(
    line: str, push: str, low_is_applied: bool
) -> None:
    node, pushes = node_for(line), [push.format("low"), push.format("high")]
    node(*pushes[:low_is_applied])
    node.behind = pushes[low_is_applied:]
    assert node.wait(line.format(0)).reply == without_waiting(line, *pushes)


@pytest.mark.parametrize(("line", "push"), _PRIORITIES)
def test_a_push_does_not_let_a_blocked_client_miss_an_earlier_push_to_another_key(
    line: str, push: str
) -> None:
    node = node_for(line)
    reply = node.wait(line.format(0))
    node.behind = [push.format("high")]
    node.push(push.format("low"))
    assert reply.reply == without_waiting(line, push.format("high"), push.format("low"))


@pytest.mark.parametrize("line", [line for line, _ in _ALL])
def test_a_new_client_does_not_block_on_a_key_whose_wrong_type_is_acknowledged(line: str) -> None:
    node = node_for(line)
    node.behind = ["SET high x"]
    assert code_of(node.wait(line.format(0))) == "WRONGTYPE"
    assert not node.blocked


@pytest.mark.parametrize("line", [line for line, _ in _ALL])
def test_a_new_client_gets_no_error_for_a_key_that_has_the_right_type_again(line: str) -> None:
    node = Node()
    node("SET high x")
    node.behind = ["DEL high", *(_GROUPS if line.startswith("X") else [])]
    assert not node.wait(line.format(0)).resolved
    assert len(node.blocked) == 1


def test_a_new_consumer_is_not_ended_by_an_old_state_without_its_group() -> None:
    node = Node()
    node.stands_still, node.behind = True, ["XGROUP CREATE s g 0"]
    reply = node.wait("XREADGROUP GROUP g me BLOCK 0 STREAMS s >")
    node("XADD s 1-1 a b")
    node.deliver_effects()
    node.go_on()
    assert reply.reply == PairMap([(b"s", [[b"1-1", [b"a", b"b"]]])])


@pytest.mark.parametrize("gone", ["XGROUP DESTROY s g", "DEL s"])
def test_a_new_consumer_does_not_block_on_a_group_that_is_gone(gone: str) -> None:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM")
    node.behind = [gone]
    reply = node.wait("XREADGROUP GROUP g me BLOCK 0 STREAMS s >")
    assert str(reply.reply).startswith("NOGROUP No such key")


@pytest.mark.parametrize(("line", "push"), _ALL)
def test_a_timeout_gives_no_nil_after_an_acknowledged_push(line: str, push: str) -> None:
    node = node_for(line)
    reply = node.wait(line.format(100))
    node.behind = [push.format("high")]
    if not line.startswith("X"):  # For streams, that is an error.
        node.behind.append("SET low another-type")
    node.sleep(100)
    assert reply.resolved and not is_nil(reply.reply) and not isinstance(reply.reply, ReplyError)


def test_a_timeout_gives_no_nil_while_the_element_is_still_in_the_list() -> None:
    node, client = Node(), FakeClient(100)
    first, second = node.wait("BLPOP a 0", client), node.wait("BLPOP a 1")
    node.behind, node.stands_still = ["RPUSH a x"], True
    node.sleep(1)
    node.loop.soon.pop()()  # The barrier.
    node.blocked.leave(client)
    node.go_on()
    assert (first.reply, second.reply) == (None, [b"a", b"x"])


def test_client_unblock_gives_a_new_client_no_nil_after_an_acknowledged_push() -> None:
    node, client = Node(), FakeClient(100)
    node.behind, node.stands_still = ["RPUSH a x"], True
    reply = node.wait("BLPOP a 0", client)
    assert node.blocked.unblock(client, None)
    node.go_on()
    assert reply.reply == [b"a", b"x"]


def test_the_key_that_was_filled_first_loses_its_place_when_it_changes_before_the_try() -> None:
    node = Node()
    reply = node.wait("BLPOP high low 0")
    node.behind = ["LPOP low", "RPUSH low later"]
    node("RPUSH low 1", "RPUSH high 2")
    assert reply.reply == [b"high", b"2"]


def test_clients_get_from_their_first_key_that_a_transaction_has_filled() -> None:
    node = Node()
    replies = [node.wait("BLPOP a b 0") for _ in range(3)]
    node.push("RPUSH b 1 2", "RPUSH a 3")
    assert [reply.reply for reply in replies] == [[b"a", b"3"], [b"b", b"1"], [b"b", b"2"]]


# -- Cost ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("line", [line for line, _ in _ALL])
def test_a_blocked_client_needs_one_barrier_and_then_nothing(line: str) -> None:
    node = node_for(line)
    if "GROUP" in line:
        node("XGROUP CREATECONSUMER high g me", "XGROUP CREATECONSUMER low g me")
    state = node.keyspace.machine.digest()
    node.wait(line.format(0))
    for _ in range(5):
        node.sleep(CHECK_S)
    assert node.tries + node.barriers == 1 and len(node.blocked) == 1
    assert node.keyspace.machine.digest() == state


def test_workers_of_a_busy_queue_need_one_try_for_each_element_and_few_barriers() -> None:
    node = Node()
    for _ in range(3 * BARRIERS_AT_ONCE):
        node.stands_still = True
        reply = node.wait("BLPOP a 0")
        node.go_on()
        node.push("RPUSH a x")
        assert reply.reply == [b"a", b"x"]
    assert (node.tries, node.barriers) == (6 * BARRIERS_AT_ONCE, BARRIERS_AT_ONCE)


def test_clients_count_as_blocked_without_a_pause_unless_very_many_arrive() -> None:
    node = Node()
    for _ in range(2):
        before = len(node.blocked)
        for number in range(1, BARRIERS_AT_ONCE + 3):
            node.stands_still = True
            node.wait("BLPOP a 0")
            node.go_on()
            assert len(node.blocked) == before + min(number, BARRIERS_AT_ONCE)
        node.sleep(BARRIER_PAUSE_S)
        assert len(node.blocked) == before + BARRIERS_AT_ONCE + 2
        for _ in range(2 * BARRIERS_AT_ONCE):
            node.sleep(BARRIER_PAUSE_S)


def test_only_consumers_for_whom_there_are_entries_are_tried() -> None:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM")
    replies = [node.wait(f"XREADGROUP GROUP g {name} COUNT 2 BLOCK 0 STREAMS s >") for name in "abcd"]
    node.tries = 0
    node(*[f"XADD s 1-{number} a b" for number in (1, 2, 3, 4)], "XDEL s 1-2")
    assert [reply.resolved for reply in replies] == [True, True, False, False] and node.tries == 2


def test_a_list_that_has_expired_and_is_not_removed_yet_needs_no_try() -> None:
    node = Node()
    node("RPUSH a x", "PEXPIRE a 10")
    node.keyspace.now_ms += 10
    assert not node.wait("BLPOP a 0").resolved and node.tries == 0


# -- Clients that have their reply take nothing ------------------------------------------------------


def assert_nobody_takes_entries(node: Node) -> None:
    node.refusal = None
    node("XADD s 9-1 a b")
    node.sleep(CHECK_S)
    assert node.keyspace("XPENDING s g - + 10") == [] and not node.blocked


@pytest.mark.parametrize(
    "options",
    [
        "BLOCK 0 STREAMS s $",
        "BLOCK 0 STREAMS s x",
        "BLOCK 0 STREAMS s s > 0",
        "BLOCK 0 COUNT x STREAMS s >",
        "BLOCK 0 STREAMS s none > >",
        "GROUP none me BLOCK 0 STREAMS s >",
    ],
)
def test_a_consumer_that_gets_its_reply_at_once_is_forgotten(options: str) -> None:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM")
    reader = node.wait("XREAD BLOCK 0 STREAMS s $")
    assert node.wait(f"XREADGROUP GROUP g me {options}").resolved
    assert_nobody_takes_entries(node)
    assert reader.resolved


def test_a_consumer_that_reaches_the_limit_for_work_is_forgotten() -> None:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM")
    for number in range(1, 4):
        node(f"XADD s {number}-1" + " a b" * 40_000)
    node("ACL SETUSER default 'on nopass ~* &* +@all' -@long")
    assert "too much work" in str(node.wait("XREADGROUP GROUP g me BLOCK 0 STREAMS s >").reply)
    node("XTRIM s MAXLEN 0")
    assert_nobody_takes_entries(node)


@pytest.mark.parametrize("refusal", [Refusal.NO_CLUSTER, Refusal.LOADING, Refusal.NO_LEADER])
def test_a_consumer_that_the_node_refuses_is_forgotten(refusal: Refusal) -> None:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM")
    node.refusal = refusal
    reply = node.wait("XREADGROUP GROUP g me BLOCK 1000 STREAMS s >")
    node.sleep(1)
    assert reply.reply == node.refusal_error(refusal)
    assert_nobody_takes_entries(node)


@pytest.mark.parametrize("good_looks", [0, 1])
def test_a_consumer_is_forgotten_after_an_exception(good_looks: int) -> None:
    class Failing(Node):
        def ready_keys(self) -> ReadyKeys:
            if self.looks == good_looks:
                self.looks += 1
                raise OSError("the disk has failed")
            return super().ready_keys()

    node, line = Failing(), "XREADGROUP GROUP g me BLOCK 0 STREAMS s >"
    node("XGROUP CREATE s g $ MKSTREAM")
    if good_looks:
        assert "internal error" in str(node.wait(line).reply)
    else:
        with pytest.raises(OSError, match="the disk"):
            node.wait(line)
    assert_nobody_takes_entries(node)


def test_the_try_of_a_client_that_is_unblocked_is_withdrawn() -> None:
    node, client = Node(), FakeClient(100)
    reply = node.wait("BLPOP a 0", client)
    node.stands_still = True
    node("RPUSH a x")
    node.deliver_effects()
    node.blocked.unblock(client, None)
    node.go_on()
    assert reply.reply is NULL_ARRAY and node.keyspace("LLEN a") == 1


def test_a_new_client_whose_user_has_lost_its_permissions_does_not_block() -> None:
    node, client = Node(), FakeClient(100)
    node.stands_still = True
    reply = node.wait("BLPOP a 0", client)
    client.user = User(b"alice")
    node.go_on()
    assert code_of(reply) == "NOPERM"


def test_a_move_does_not_block_while_a_disk_is_nearly_full() -> None:
    node = Node()
    node.behind = ["SHORTAGE BEGIN 1"]
    assert code_of(node.wait("BLMOVE a b LEFT LEFT 0")) == "OOM"
    assert not node.wait("BLPOP a 0").resolved


def test_a_move_that_a_full_disk_refuses_does_not_keep_another_client_from_its_element() -> None:
    node = Node()
    node("RPUSH source x y", "RPUSH other z")
    move, pop = node.wait("BLMOVE b target LEFT LEFT 0"), node.wait("BLPOP a b 0")
    node("SHORTAGE BEGIN 1")
    node("RENAME source b", "RENAME other a")
    assert code_of(move) == "OOM" and pop.resolved and not isinstance(pop.reply, ReplyError)
    assert node.keyspace("LLEN a") + node.keyspace("LLEN b") == 2


# -- First come, first served ----------------------------------------------------------------------------


@pytest.mark.parametrize(("line", "push"), [each for each in _ALL if not each[0].startswith("XREAD ")])
@pytest.mark.parametrize("is_applied", [True, False])
def test_a_new_client_does_not_overtake_a_blocked_one_before_the_effects_of_a_push_arrive(
    line: str, push: str, is_applied: bool
) -> None:
    node = node_for(line)
    blocked = node.wait(line.format(0))
    node.sleep(BARRIER_PAUSE_S)
    if is_applied:
        node.keyspace(push.format("high"))
    else:
        node.behind = [push.format("high")]
    new = node.wait(line.format(0))
    assert blocked.resolved and not new.resolved


def test_a_timeout_ends_the_wait_for_an_empty_key_during_a_long_write() -> None:
    node = Node()
    reply = node.wait("BLPOP k 1")
    node.stands_still = True
    node.push("RPUSH k a")  # Its try comes with it, and both wait.
    node.has_long_write = True
    node.go_on()
    node.sleep(1)
    assert reply.resolved
    assert reply.reply is NULL_ARRAY


@pytest.mark.parametrize("timeout", [0, 1])
def test_a_client_gets_its_element_after_a_long_write_and_never_busy(timeout: int) -> None:
    node = Node()
    node("RPUSH k a")
    node.has_long_write = True
    reply = node.wait(f"BLPOP k {timeout}")
    for _ in range(3):
        node.sleep(5)
        node.refuse_held()
    assert not reply.resolved
    node.has_long_write = False
    node.refuse_held()
    assert reply.reply == [b"k", b"a"]


def node_with_group() -> Node:
    node = Node()
    node("XGROUP CREATE s g $ MKSTREAM")
    return node


def test_a_consumer_that_waits_again_and_again_seldom_needs_a_log_entry() -> None:
    node = node_with_group()
    for _ in range(2 * SEEN_LAG_MS // 1000):
        reply = node.wait("XREADGROUP GROUP g me BLOCK 1000 STREAMS s >")
        [consumer] = node.keyspace("XINFO CONSUMERS s g")
        assert consumer[b"idle"] <= SEEN_LAG_MS and consumer[b"inactive"] == -1
        node.keyspace.now_ms += 1000
        node.sleep(1)
        assert reply.reply is NULL_ARRAY
    assert node.tries == 2


def test_a_new_consumer_gets_nil_at_its_timeout_during_a_long_write() -> None:
    node = node_with_group()
    node.has_long_write = True
    reply = node.wait("XREADGROUP GROUP g me BLOCK 1000 STREAMS s >")
    node.sleep(1)
    assert reply.reply is NULL_ARRAY


@pytest.mark.parametrize(("change", "code"), [("DEL s", "NOGROUP"), ("SET s x", "WRONGTYPE")])
def test_all_consumers_of_a_stream_that_goes_get_the_error_of_their_command(change: str, code: str) -> None:
    node = node_with_group()
    replies = [node.wait("XREADGROUP GROUP g me BLOCK 0 STREAMS s >") for _ in range(TRIES_MAX + 1)]
    node(change)
    node.sleep(CHECK_S)
    assert set(map(code_of, replies)) == {code}


def test_the_order_of_keys_decides_after_a_transaction() -> None:
    node = node_with_group()
    reply = node.wait("BLPOP a b 0")
    node.push("RPUSH b 1", "RPUSH a 2")
    assert reply.reply == [b"a", b"2"]
    reply = node.wait("BLPOP c d 0")
    node("RPUSH d 1", "RPUSH c 2")
    assert reply.reply == [b"d", b"1"]


@pytest.mark.parametrize(
    "line", ["XREADGROUP GROUP g me BLOCK 1000 STREAMS s >", "XREAD BLOCK 1000 STREAMS s $"]
)
@pytest.mark.parametrize("other", ["XADD s 1-1 a b", "DEL s", "SET other 1"])
def test_a_blocking_command_counts_as_one_call_however_often_it_is_tried(line: str, other: str) -> None:
    node = node_with_group()
    reply = node.wait(line)
    assert node.blocked.queues.count_keys() == (1, int("GROUP" in line))
    node(other)
    node.sleep(1)
    assert reply.resolved and node.blocked.queues.count_keys() == (0, 0)
    usage = node.keyspace.machine.meter.of(line.split(maxsplit=1)[0].encode())
    assert usage.calls + usage.untimed == 1
