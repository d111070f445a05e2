"""A script brings a try for a client that waits for one of its keys, although it may push nothing."""

import hashlib
import shlex

import pytest

from respraft.engine.acl.rules import User
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError
from respraft.resp.replies import NULL_ARRAY, is_nil
from respraft.server.clients.blocked_client import KEY_BYTES
from respraft.server.clients.wait_queues import GUESS_BYTES_MAX, GUESSES_MAX, SCRIPT_GUESSES_MAX
from tests.unit.server.clients.test_blocking import Node, Pusher, node_with_group
from tests.unit.server.commands.fakes import FakeClient

RELAY = "return redis.call(unpack(ARGV))"
LIBRARY = f"#!lua name=jobs\nredis.register_function('relay', function(_, ARGV) {RELAY} end)"
SCRIPT = f"EVAL '{RELAY}' 3 a b s"
IDLE = "EVAL 'return 1' 3 a b s"
CONSUMER = "XREADGROUP GROUP g me BLOCK 0 STREAMS s >"


def tries_with(node: Node, *lines: str) -> int:
    """Submit a command or a transaction, and return the tries that it brings before it runs."""
    node.tries, node.stands_still = 0, True
    node.push(*lines)
    tries = node.tries - 1
    node.go_on()
    return tries


def pipeline(node: Node, *lines: str) -> None:
    node.submit(Bundle(Pusher(), 0, [[word.encode() for word in shlex.split(line)] for line in lines], [], 0))


@pytest.mark.parametrize(
    "caller",
    [
        SCRIPT,
        f"evalsha {hashlib.sha1(RELAY.encode()).hexdigest()} 3 s b a",
        "FCALL relay 4 a a b s",
        f"SET other 1 | {SCRIPT}",
        f"RAFT.ONCE me {{}} RAFT.IF absent 0 {SCRIPT}",
        "RAFT.ONCE me {}",
    ],
)
def test_the_try_behind_a_script_gets_its_element(caller: str) -> None:
    node = node_with_group()
    node(f"SCRIPT LOAD '{RELAY}'", f'FUNCTION LOAD "{LIBRARY}"')
    waits = {
        "BLPOP a 0": "RPUSH a 1",
        "BRPOP a b 0": "RPUSH b 1",
        "BLMPOP 0 2 c a LEFT COUNT 2": "RPUSH a 1 2",
        "BLMOVE a to LEFT LEFT 0": "RPUSH a 1",
        "BZPOPMIN a 0": "ZADD a 1 x",
        "BZMPOP 0 2 a b MAX": "ZADD b 1 x",
        CONSUMER: "XADD s * a b",
    }
    for sequence, (line, push) in enumerate(waits.items(), 1):
        first, second = node.wait(line), node.wait(line, client := FakeClient(100))
        assert tries_with(node, *f"{caller.format(sequence)} {push}".split(" | ")) == node.tries - 1 > 0
        assert first.resolved and not is_nil(first.reply) and not isinstance(first.reply, ReplyError)
        assert not second.resolved
        node.blocked.leave(client)


def test_an_element_passes_through_a_chain_of_moves_at_once() -> None:
    node = node_with_group()
    *_, last = [node.wait(line) for line in ("BRPOPLPUSH a c 0", "BLMOVE c d LEFT LEFT 0", "BLPOP d 0")]
    assert tries_with(node, f"{SCRIPT} RPUSH a 1") == 3
    assert last.reply == [b"d", b"1"]


def test_each_script_of_a_pipeline_brings_a_try_and_effects_bring_the_others() -> None:
    node = node_with_group()
    replies = [node.wait("BLPOP a 0") for _ in range(3)]
    pipeline(node, IDLE, f"{SCRIPT} RPUSH a 1 2 3")
    assert node.tries == 1 + 2
    node.finish()
    assert [reply.reply[1] for reply in replies] == [b"1", b"2", b"3"]


@pytest.mark.parametrize("push", ["RPUSH a 1", f"{SCRIPT} RPUSH a 1"])
def test_a_client_keeps_its_place_while_it_is_tried_in_vain(push: str) -> None:
    node = node_with_group()
    first, second = node.wait("BLPOP a 0"), node.wait("BLPOP a 0")
    pipeline(node, IDLE)
    node.push(push)
    assert first.resolved and not second.resolved


def test_a_client_of_several_keys_overtakes_nobody_at_another_key() -> None:
    node = node_with_group()
    first, second = node.wait("BLPOP b 0"), node.wait("BLPOP a b 0")
    node.push(f"{SCRIPT} RPUSH b 1")
    assert first.resolved and not second.resolved


def test_no_guess_decides_which_key_was_filled_first() -> None:
    node = Node()
    node.wait("BLPOP a b 0")
    pipeline(node, IDLE, IDLE)
    assert node.tries == 1


def test_scripts_that_push_nothing_bring_few_tries() -> None:
    node = node_with_group()
    first, _ = node.wait("BLPOP a 0"), node.wait("BLPOP a 0")
    assert sum(tries_with(node, IDLE) for _ in range(2 * GUESSES_MAX)) == SCRIPT_GUESSES_MAX
    assert tries_with(node, f"{SCRIPT} RPUSH a 1") == 1 and first.resolved
    assert sum(tries_with(node, f"EVAL 'return {each}' 1 a") for each in range(50)) == GUESSES_MAX
    assert tries_with(node, "RPUSH a 1") == 1


@pytest.mark.parametrize(
    "line",
    [
        "EVAL 'return 1' 1 other a",
        "EVAL 'return 1' many a",
        "EVAL_RO 'return 1' 1 a",
        "RAFT.IF a 0 GET a",
        "RAFT.ONCE me 1 EVAL",
        "RAFT.ONCE me 1 LMOVE a",
        "RAFT.ONCE me 1 RAFT.IF a 0",
        "RAFT.ONCE me 1 UNKNOWN a",
    ],
)
def test_a_command_that_cannot_push_to_the_key_brings_no_try(line: str) -> None:
    node = node_with_group()
    node.wait("BLPOP a 0")
    assert tries_with(node, "SET other 1", line) == 0


def test_a_client_of_very_many_keys_gets_no_guess() -> None:
    node = node_with_group()
    reply = node.wait(f"BLPOP {'a ' * (GUESS_BYTES_MAX // KEY_BYTES)} 0")
    assert tries_with(node, f"{SCRIPT} RPUSH a 1") == 0 and reply.resolved


@pytest.mark.parametrize("call", ["SET a 1", "ZADD a 1 x", "UNKNOWN"])
def test_a_script_that_fails_or_stores_another_type_leaves_no_trace(call: str) -> None:
    node = node_with_group()
    reply = node.wait("BLPOP a 0")
    assert tries_with(node, f"{SCRIPT} {call}") == 1 and not reply.resolved
    node("DEL a", "RPUSH a 1")
    usage = node.keyspace.machine.meter.of(b"BLPOP")
    assert (reply.reply, usage.calls + usage.untimed, usage.failed) == ([b"a", b"1"], 1, 0)


def test_a_try_in_vain_does_not_change_a_watched_stream() -> None:
    node = node_with_group()
    node.wait(CONSUMER)
    revision = node.keyspace("RAFT.REVISION s")
    node.keyspace.now_ms += 1000
    assert tries_with(node, IDLE) == 1 and node.keyspace("RAFT.REVISION s") == revision


def test_a_client_that_would_be_refused_waits_until_there_is_an_element() -> None:
    node, client = node_with_group(), FakeClient(100)
    node.wait("BLPOP a 0", client), node.wait("BLMOVE b to LEFT LEFT 0")
    client.user = User(b"alice")
    node("SHORTAGE BEGIN 1")
    assert tries_with(node, IDLE) == 0 and len(node.blocked) == 2


@pytest.mark.parametrize("end", ["timeout", "unblock", "leave"])
def test_a_wait_ends_between_scripts(end: str) -> None:
    node, client = node_with_group(), FakeClient(100)
    reply = node.wait("BLPOP a 1", client)
    pipeline(node, IDLE)
    if end == "timeout":
        node.loop.sleep(1)
    elif end == "unblock":
        node.blocked.unblock(client, None)
    else:
        node.blocked.leave(client)
    node.push(IDLE)
    assert reply.resolved and reply.reply is (None if end == "leave" else NULL_ARRAY)
    node.push(f"{SCRIPT} RPUSH a 1")
    assert node.keyspace("LLEN a") == 1


@pytest.mark.parametrize("named", ["a b c", "c b a"])
@pytest.mark.parametrize(
    ("waits", "filled", "elements"),
    [
        (["BLPOP a 0", "BLMOVE b a LEFT LEFT 0", "BLPOP a 0"], "b", [[b"a", b"b"], b"b", None]),
        (["BLPOP a 0", "BLPOP a b 0"], "b a", [None, [b"a", b"a"]]),
        (["BRPOPLPUSH a d 0", "BRPOPLPUSH b d 0", "BRPOP d 0"], "b a", [b"a", b"b", [b"d", b"b"]]),
    ],
)
def test_clients_are_served_in_the_order_of_the_pushes_and_not_of_the_named_keys(
    named: str, waits: list[str], filled: str, elements: list[object]
) -> None:
    node = node_with_group()
    replies = [node.wait(line) for line in waits]
    script = 'for _, key in ipairs(ARGV) do redis.call("RPUSH", key, key) end'
    tries_with(node, f"EVAL '{script}' 3 {named} {filled}")
    assert [each.reply if each.resolved else None for each in replies] == elements
