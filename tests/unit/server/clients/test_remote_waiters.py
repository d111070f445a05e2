"""Blocked clients of several nodes are served in the order in which they have come."""

import asyncio
import shlex
from collections.abc import Callable
from functools import partial
from itertools import product
from typing import cast

import pytest

from respraft.commands.registry import lookup
from respraft.engine.effects import ALL_EFFECTS
from respraft.engine.multi import encode_transaction
from respraft.engine.ready_keys import ReadyKeys
from respraft.node.replies import give
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.replica.stamp import Stamp
from respraft.resp.replies import NULL_ARRAY
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients.blocking import BlockedClients
from respraft.server.clients.remote_waiters import (
    LINES_MAX,
    MESSAGE_BYTES,
    NAME_BYTES_MAX,
    PATIENCE_S,
    TICK_S,
)
from respraft.server.clients.unlocks import Unlocks
from respraft.server.clients.wait_queues import WAITERS_MAX
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.commands.fakes import FakeClient, FakeTimers

STEP_S = 0.01
PUSH = "return redis.call('RPUSH', KEYS[1], 'x')"
UNLOCK = "redis.call('DEL', KEYS[2]) redis.call('LPUSH', KEYS[2], 1) redis.call('DEL', KEYS[1])"


def words(line: str) -> list[bytes]:
    return [word.encode() for word in shlex.split(line)]


class Writer:
    replies = None

    def answer(self, answer: Answer) -> None:
        self.replies = answer.replies


class Moved:
    """A proxied connection whose command has waited on another node."""

    def __init__(self, waited_ms: int) -> None:
        self.waited_ms = lambda: waited_ms

    def stamp(self, _kind: int) -> Stamp:
        return cast(Stamp, None)

    def has_blocked(self) -> None: ...

    def is_acknowledged(self) -> bool:
        return True


class Node(FakeTimers):
    """A server and its event loop."""

    slots = None

    def __init__(self, cluster: Cluster, number: int) -> None:
        super().__init__()
        self.cluster, self.number = cluster, number
        self.soon: list[Callable[[], None]] = []
        self.is_hung = False
        self.is_cut_off = False
        """It talks to the other nodes, but its commands do not reach the log."""
        self.loses_messages = False
        self.applied_index = 1
        self.effects = EffectQueue(want=lambda _kinds: None, call_soon=self.call_soon)
        loop = cast(asyncio.AbstractEventLoop, self)
        meter = cluster.keyspace.machine.meter
        self.blocked = BlockedClients(self, self.effects, loop, meter, lookup, send=self._send, clock_s=float)
        self.remote = self.blocked.queues.remote
        self.unlocks = Unlocks(loop, self.remote, lookup, self.ready_keys, give)

    def wait(self, line: str, *, waited_ms: int = 0, pause_s: float = STEP_S) -> Deferred:
        client, args = FakeClient(1), words(line)
        if waited_ms:
            self.blocked.proxied[client] = Moved(waited_ms)
        reply = self.blocked.wait(client, 0, lookup(args[0]), args)
        self.cluster.sleep(pause_s)
        return reply

    def write(self, *lines: str, pause_s: float = STEP_S) -> Writer:
        """Submit a command, or a transaction of several."""
        commands, writer = list(map(words, lines)), Writer()
        command = encode_transaction(commands, [0] * len(commands)) if len(commands) > 1 else commands[0]
        self.submit(Bundle(writer, 0, [command], [], 0))
        self.cluster.sleep(pause_s)
        return writer

    def _send(self, to: int, data: bytes) -> None:
        self.cluster.messages.append(data)
        if not self.loses_messages:
            receiver = self.cluster.nodes[to]
            receiver.call_soon(partial(receiver.remote.on_bus_message, self.number, data))

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.soon.append(callback)

    def time(self) -> float:
        return self.now_s

    def submit(self, bundle: Bundle) -> None:
        if not self.is_cut_off:
            self.call_soon(partial(self._execute, bundle))
        self.blocked.queues.submitted(bundle)
        self.unlocks.submitted(bundle)

    def _execute(self, bundle: Bundle) -> None:
        keyspace = self.cluster.keyspace
        self.cluster.writes += len(bundle.writes)
        replies = [keyspace.apply(args) for args in bundle.writes]
        effects, keyspace.effects = keyspace.effects, []
        for node in self.cluster.nodes:
            if not node.is_cut_off:
                node.applied_index = 1 + self.cluster.writes
                node.call_soon(partial(node.effects.on_effects, effects))
        give(self.unlocks.take_answers([Answer(bundle.client, len(replies), replies)]))

    def withdraw(self, _client: object) -> bool:
        return False

    def holds_writes(self) -> bool:
        return False

    def ready_keys(self) -> ReadyKeys:
        return self.cluster.keyspace.machine.ready_keys(self.cluster.keyspace.now_ms)

    def next_log_time_ms(self) -> int:
        return self.cluster.keyspace.now_ms + round(1000 * self.cluster.now_s)


class Cluster:
    """Nodes that share one keyspace. In each pass, those with lower numbers are faster."""

    def __init__(self, count: int = 3) -> None:
        self.keyspace = Keyspace()
        self.keyspace.machine.want_effects(ALL_EFFECTS)
        self.now_s = 0.0
        self.writes = 0
        self.messages: list[bytes] = []
        self.nodes = [Node(self, number) for number in range(count)]
        for node, other in product(self.nodes, self.nodes):
            if node is not other:
                node.remote.link_up(other.number)
        self.sleep(2 * TICK_S)

    def sleep(self, seconds: float) -> None:
        """Let time pass in steps. With 0, not even the event loops run."""
        for _ in range(round(seconds / STEP_S)):
            self.finish()
            self.now_s += STEP_S
            for node in self.nodes:
                if not node.is_hung:
                    node.sleep(STEP_S)
            self.finish()

    def finish(self) -> None:
        while busy := [node for node in self.nodes if node.soon and not node.is_hung]:
            for node in busy:
                soon, node.soon = node.soon, []
                for callback in soon:
                    callback()


def served(replies: list[Deferred]) -> list[int]:
    return [number for number, reply in enumerate(replies) if reply.resolved]


KINDS = [
    ("BLPOP k 0", ["RPUSH k x"]),
    ("BRPOP other k 0", ["LPUSH k x", "EXPIRE k 60"]),
    ("BLPOP k other 0", [f'EVAL "{PUSH}" 1 k']),
    ("BLMOVE k to LEFT LEFT 0", ["RPUSH k x"]),
    ("BRPOPLPUSH k to 0", [f'EVAL "{PUSH}" 1 k']),
    ("BLMPOP 0 1 k LEFT COUNT 5", ["RPUSH k x y"]),
    ("BZPOPMIN k 0", ["ZADD k 1 x"]),
    ("BZPOPMAX k 0", ["ZADD k 1 x"]),
    ("BZMPOP 0 1 k MIN", ["ZADD k 1 x"]),
    ("XREADGROUP GROUP g me BLOCK 0 STREAMS s >", ["XADD s * a b"]),
]


@pytest.mark.parametrize("pusher", [0, 1, 4])
@pytest.mark.parametrize(("wait", "push"), KINDS)
def test_the_client_that_has_waited_longest_is_served_first(wait: str, push: list[str], pusher: int) -> None:
    nodes = Cluster(5).nodes
    nodes[0].write("XGROUP CREATE s g $ MKSTREAM")
    replies = [nodes[number].wait(wait) for number in (3, 1, 0, 3, 2, 0, 0, 1)]
    for count in range(1, len(replies) + 1):
        nodes[pusher].write(*push)
        assert served(replies) == list(range(count))


@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize(("wait", "push"), KINDS)
def test_a_client_that_blocks_right_behind_its_push_does_not_overtake(
    wait: str, push: list[str], place: int
) -> None:
    cluster = Cluster()
    fast, slow = cluster.nodes[0], cluster.nodes[place]
    fast.write("XGROUP CREATE s g $ MKSTREAM")
    older = slow.wait(wait)
    for line in push:
        cluster.keyspace.apply(words(line))
    newer = fast.wait(wait)
    fast.write("SET delivers effects")
    cluster.sleep(2 * STEP_S)
    assert older.resolved and not newer.resolved
    assert len(fast.blocked) == 1


def test_a_new_client_is_not_tried_for_an_element_that_goes_to_an_older_one() -> None:
    cluster = Cluster()
    node = cluster.nodes[0]
    replies = [node.wait("BLPOP k 0") for _ in range(2)]
    cluster.keyspace.apply(words("RPUSH k x"))
    replies.append(node.wait("BLPOP k 0", pause_s=0))
    cluster.keyspace.apply(words("RPUSH k y"))  # From another node, in front of the tries.
    cluster.sleep(STEP_S)
    assert served(replies) == [0, 1]


def test_a_client_with_a_count_leaves_enough_for_an_older_one() -> None:
    fast, slow, _ = Cluster().nodes
    older, newer = slow.wait("BLPOP k 0"), fast.wait("BLMPOP 0 1 k LEFT COUNT 9")
    fast.write("RPUSH k x y")
    assert (older.reply, newer.reply) == ([b"k", b"x"], [b"k", [b"y"]])


def test_clients_that_pass_a_signal_on_do_not_wait_for_each_other() -> None:
    """django-cacheops wakes all its waiters so, with a signal that expires after a second."""
    nodes = Cluster().nodes
    replies = [node.wait("BRPOPLPUSH signal signal 0") for node in nodes * 3]
    taker = nodes[0].wait("BLPOP signal 0")
    nodes[1].is_hung = True
    nodes[0].write("LPUSH signal 1")
    assert served(replies) == [0, 2, 3, 5, 6, 8] and not taker.resolved
    nodes[1].is_hung = False
    nodes[0].cluster.finish()
    assert all(reply.resolved for reply in replies) and taker.resolved


def test_the_order_holds_for_more_clients_than_are_announced_one_by_one() -> None:
    fast, slow, _ = Cluster().nodes
    count = 3 * WAITERS_MAX
    replies = [node.wait("BLPOP k 0") for node in (slow, fast) for _ in range(count)]
    fast.write("RPUSH k" + " x" * (count + 1))
    assert served(replies) == list(range(count + 1))


@pytest.mark.parametrize("place", [0, 1])
def test_a_try_for_a_busy_key_takes_nothing_from_an_older_client_of_another_key(place: int) -> None:
    cluster = Cluster()
    older = cluster.nodes[place].wait("BLPOP high 0")
    cluster.nodes[0].write("RPUSH low x")
    newer = cluster.nodes[0].wait("BLPOP high low 0", pause_s=0)
    cluster.keyspace.apply(words("RPUSH high y"))  # In front of its try.
    cluster.sleep(3 * STEP_S)
    assert (older.reply, newer.reply) == ([b"high", b"y"], [b"low", b"x"])


def test_a_try_for_a_busy_stream_takes_nothing_from_an_older_consumer_of_another_stream() -> None:
    cluster = Cluster()
    fast, slow, _ = cluster.nodes
    fast.write("XGROUP CREATE a g $ MKSTREAM", "XGROUP CREATE b g $ MKSTREAM", "XADD a 1 f v")
    older = slow.wait("XREADGROUP GROUP g one BLOCK 0 STREAMS b >")
    newer = fast.wait("XREADGROUP GROUP g two BLOCK 0 STREAMS a b > >", pause_s=0)
    cluster.keyspace.apply(words("XADD b 1 f v"))
    cluster.sleep(STEP_S)
    assert older.resolved and newer.resolved


@pytest.mark.parametrize("place", [0, 1])
def test_a_client_that_a_proxy_has_moved_keeps_its_place(place: int) -> None:
    nodes = Cluster().nodes
    replies = [nodes[0].wait("BLPOP k 0"), nodes[place].wait("BLPOP k 0", waited_ms=500)]
    nodes[0].write("RPUSH k x")
    assert served(replies) == [1]


def test_a_client_with_a_short_timeout_gets_nil_and_not_the_element_of_an_older_one() -> None:
    cluster = Cluster()
    fast, slow, _ = cluster.nodes
    older = slow.wait("BLPOP k 0")
    slow.is_hung = True
    fast.write("RPUSH k x")
    newer = fast.wait("BLPOP k 0.01", pause_s=PATIENCE_S / 2)
    slow.is_hung = False
    cluster.sleep(3 * STEP_S)
    assert (older.reply, newer.reply) == ([b"k", b"x"], NULL_ARRAY)


@pytest.mark.parametrize("fault", ["is_hung", "is_cut_off"])
def test_a_node_that_takes_nothing_delays_the_others_once_and_counts_again_later(fault: str) -> None:
    cluster = Cluster()
    good, bad, _ = cluster.nodes
    bad.wait("BLPOP a 0")
    older = bad.wait("BLPOP b 0")
    setattr(bad, fault, True)
    reply = good.wait("BLPOP a 0")
    good.write("RPUSH a x", pause_s=PATIENCE_S - 2 * STEP_S)
    assert not reply.resolved
    cluster.sleep(4 * STEP_S)
    assert reply.resolved
    cluster.sleep(3 * TICK_S)
    reply = good.wait("BLPOP b 0")
    good.write("RPUSH b x")
    assert reply.resolved

    setattr(bad, fault, False)
    good.write("SET applied by all", pause_s=3 * TICK_S)
    reply = good.wait("BLPOP b 0")
    good.write("RPUSH b x")
    assert older.resolved and not reply.resolved


def test_the_waiters_of_a_dead_node_delay_nobody() -> None:
    cluster = Cluster()
    good, dead, _ = cluster.nodes
    dead.wait("BLPOP k 0")
    dead.is_hung = True
    reply = good.wait("BLPOP k 0")
    good.write("RPUSH k x")
    good.remote.link_down(dead.number)
    cluster.finish()
    assert reply.resolved


def test_a_waiter_that_has_gone_delays_nobody() -> None:
    first, second, _ = Cluster().nodes
    first.wait("BLPOP k 0")
    first.write("RPUSH k x y")
    assert second.remote.lines, "without a rival, the node is in no hurry to withdraw it"
    assert second.wait("BLPOP k 0").resolved


def test_a_lost_announcement_is_repeated() -> None:
    cluster = Cluster()
    fast, slow, _ = cluster.nodes
    slow.loses_messages = True
    replies = [slow.wait("BLPOP k 0"), fast.wait("BLPOP k 0")]
    slow.loses_messages = False
    cluster.sleep(4 * TICK_S)
    fast.write("RPUSH k x")
    assert served(replies) == [0]


def test_a_new_link_brings_the_waiters_of_both_nodes() -> None:
    cluster = Cluster()
    fast, slow, _ = cluster.nodes
    replies = [slow.wait("BLPOP k 0"), fast.wait("BLPOP k 0")]
    fast.remote.link_down(slow.number)
    fast.remote.link_up(slow.number)
    cluster.sleep(2 * TICK_S)
    fast.write("RPUSH k x")
    assert served(replies) == [0]


def test_workers_of_one_node_cost_no_message_for_each_job_and_an_idle_cluster_none() -> None:
    cluster = Cluster()
    node = cluster.nodes[0]
    cluster.messages.clear()
    for _ in range(100):
        node.wait("BLPOP k 0")
        node.write("RPUSH k x")
    assert cluster.writes == 200, "a push and a try for each job"
    assert len(cluster.messages) <= 20
    cluster.sleep(4 * TICK_S)
    cluster.messages.clear()
    cluster.sleep(4 * TICK_S)
    assert not cluster.messages and not cluster.nodes[1].remote.lines


def test_workers_that_find_a_backlog_cost_no_message() -> None:
    cluster = Cluster()
    cluster.nodes[0].write("RPUSH k" + " x" * 30)
    cluster.messages.clear()
    assert all(node.wait("BLPOP k 0").resolved for node in cluster.nodes * 10)
    assert not cluster.messages


def test_a_line_beyond_the_limit_is_announced_again_when_its_key_changes() -> None:
    cluster = Cluster(2)
    fast, slow = cluster.nodes
    older = slow.wait("BLPOP k 0")
    for half in "ab":
        slow.wait(f"BLPOP {' '.join(f'{half}{number}' for number in range(LINES_MAX // 2))} 0")
    slow.wait(f"BLPOP {'k' * (NAME_BYTES_MAX + 1)} 0", pause_s=TICK_S / 2)
    assert len(fast.remote.lines) == LINES_MAX
    assert max(map(len, cluster.messages)) < 2 * MESSAGE_BYTES
    for _ in range(2):
        fast.wait("BLPOP k 0")
        fast.write("RPUSH k x")
    assert older.resolved


def test_an_invalid_announcement_is_refused() -> None:
    with pytest.raises(ValueError, match="xpected"):
        Cluster().nodes[0].remote.on_bus_message(1, b"\x01")


@pytest.mark.parametrize("unlock", [[f'EVAL "{UNLOCK}" 2 lock signal'], ["DEL lock", "LPUSH signal 1"]])
def test_an_unlock_is_answered_after_the_waiter_of_another_node(unlock: list[str]) -> None:
    cluster = Cluster()
    holder, other, _ = cluster.nodes
    holder.write("SET lock me")
    waiter = other.wait("BLPOP signal 0")
    other.is_hung = True
    writer = holder.write(*unlock, pause_s=5 * STEP_S)
    assert writer.replies is None
    other.is_hung = False
    cluster.sleep(10 * STEP_S)
    assert waiter.resolved and writer.replies is not None


def test_a_hung_node_delays_one_unlock() -> None:
    holder, other, _ = Cluster().nodes
    other.wait("BLPOP signal 0")
    other.is_hung = True
    for pause_s in (1.2 * PATIENCE_S, STEP_S):
        holder.write("SET lock me")
        assert holder.write(f'EVAL "{UNLOCK}" 2 lock signal', pause_s=pause_s).replies is not None


def test_a_waiter_that_has_gone_hardly_delays_an_unlock() -> None:
    holder, other, _ = Cluster().nodes
    other.wait("BLPOP signal 0")
    other.write("SET lock me", "RPUSH signal 1")
    assert holder.write(f'EVAL "{UNLOCK}" 2 lock signal', pause_s=4 * STEP_S).replies is not None


def test_a_push_that_unlocks_nothing_is_answered_at_once() -> None:
    producer, other, _ = Cluster().nodes
    producer.write("SET counter 1")
    other.wait("BLPOP jobs 0")
    other.is_hung = True
    assert producer.write(f'EVAL "{PUSH}" 2 jobs counter').replies is not None
