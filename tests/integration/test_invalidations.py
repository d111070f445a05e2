"""A client with CLIENT TRACKING gets the invalidations that Redis 7.4 sends."""

import random
import socket
from contextlib import contextmanager

import pytest

from tests.integration import wire
from tests.integration.ports import LOOPBACK
from tests.unit.commands.redis_server import REFERENCE, reference

KEYS = (b"a", b"b", b"c")
MODES = ("ON", "ON NOLOOP", "ON OPTIN", "ON OPTOUT", "ON OPTIN NOLOOP", "ON OPTOUT NOLOOP")


@pytest.fixture(scope="module")
def redis():
    with reference(REFERENCE) as server:
        yield server


@pytest.fixture(scope="module")
def addresses(shared_cluster):
    """A follower and the leader. A read often makes the follower apply the last write in the same turn."""
    cluster = shared_cluster.wait_for_features()
    return [
        (LOOPBACK, cluster.nodes[each].client_port) for each in (cluster.followers()[0], cluster.leader())
    ]


class Pair:
    """A client that tracks keys, and one that only writes."""

    def __init__(self, sockets, mode):
        self.cache, self.writer = map(wire.Connection, sockets)
        self.write([b"FLUSHALL"])
        self.run([[b"HELLO", b"3"], [b"DBSIZE"]])
        self.run([[b"CLIENT", b"TRACKING", *mode.encode().split()]])

    def write(self, command):
        self.writer.send_all([command])
        self.writer.read()

    def run(self, pipeline):
        """Return the replies to a pipeline, and the keys that were invalidated until its end."""
        replies, keys = [], set()
        for commands in (pipeline, [[b"DBSIZE"]], [[b"PING"]]):
            self.cache.send_all(commands)
            due = len(replies) + len(commands)
            while len(replies) < due:
                match self.cache.read():
                    case [b"invalidate", names]:
                        keys.update(names or [None])
                    case reply:
                        replies.append(reply)
        return replies[:-2], keys


@contextmanager
def on_nodes(addresses, mode):
    with socket.create_connection(addresses[0]) as one, socket.create_connection(addresses[1]) as other:
        yield Pair((one, other), mode)


@contextmanager
def on_redis(redis, mode):
    with redis.connect() as one, redis.connect() as other:
        yield Pair((one, other), mode)


def script_of(commands):
    calls = [b"redis.pcall('%b')" % b"','".join(each) for each in commands]
    return [b"EVAL", b" ".join(calls), b"0"]


def draw_command(rng):
    name = rng.choice([b"GET", b"GET", b"GET", b"EXISTS", b"LLEN", b"INCR", b"DEL", b"SETNX", b"GETSET"])
    return [name, rng.choice(KEYS), *[b"1"] * (b"SET" in name)]


def draw_step(rng, mode):
    several = [draw_command(rng) for _ in range(rng.randint(1, 4))]
    choices = rng.choice([0, 0, 1, 1, 1, 2]) if "OPT" in mode else 0
    choice = [[b"CLIENT", b"CACHING", b"YES" if "OPTIN" in mode else b"NO"]] * choices
    steps = [
        several,
        [script_of(several)],
        [[b"MULTI"], *several, [b"EXEC"]],
        [[b"MULTI"], draw_command(rng), script_of(several), [b"EXEC"]],
    ]
    rare = [
        [[b"FLUSHALL"]],
        [[b"PING"]],
        [[b"SELECT", b"0"]],
        [[b"NOTHING"]],
        [[b"MULTI"], *several, [b"DISCARD"]],
        [[b"MULTI"], *several, [b"NOTHING"], [b"EXEC"]],
        [[b"WATCH", b"a"], draw_command(rng), *choice, [b"MULTI"], *several, [b"EXEC"]],
    ]
    return choice + rng.choice(steps * 4 + rare)


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("mode", MODES)
def test_reads_and_writes_in_any_order_invalidate_what_they_do_on_redis(addresses, redis, mode):
    rng = random.Random(mode)
    with on_nodes(addresses, mode) as ours, on_redis(redis, mode) as theirs:
        history = []
        for _ in range(150):
            write = [b"INCR", rng.choice(KEYS)]
            pipeline = [each for _ in range(rng.randint(1, 3)) for each in draw_step(rng, mode)]
            history.append((write, pipeline))
            outcomes = [(each.write(write), each.run(pipeline)) for each in (ours, theirs)]
            assert outcomes[0] == outcomes[1], str(history[-3:])


def test_a_script_that_writes_and_then_reads_hears_only_of_later_changes(addresses):
    with on_nodes(addresses, "ON OPTOUT") as pair:
        assert pair.run([script_of([[b"SET", b"lock", b"me"], [b"GET", b"lock"]])]) == ([None], set())
        pair.write([b"DEL", b"lock"])
        assert pair.run([]) == ([], {b"lock"})


def test_a_chosen_script_is_tracked_if_it_writes_for_the_first_time(addresses):
    script = b"if ARGV[1] then redis.call('SET', 'b', 1) end return redis.call('GET', 'a')"
    with on_nodes(addresses, "ON OPTIN") as pair:
        for _ in range(20):  # From now on, it is tried without a log entry.
            pair.run([[b"EVAL", script, b"0"]])
        pair.run([[b"CLIENT", b"CACHING", b"YES"], [b"EVAL", script, b"0", b"write"]])
        pair.write([b"SET", b"a", b"1"])
        assert pair.run([]) == ([], {b"a"})
