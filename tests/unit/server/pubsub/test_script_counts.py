"""Which batches get subscriber counts, and how large those can be."""

from hashlib import sha1

import msgspec
import pytest

from respraft.commands.registry import lookup
from respraft.engine.multi import encode_transaction, is_slow_to_decode
from respraft.engine.scripts.publishers import NAMES_MAX
from respraft.engine.scripts.subscriber_counts import Counts, EntryCounts
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.payload import Body, is_skipped, parse_counts, parse_foreign, parse_spans
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.server.pubsub.remote_subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from respraft.server.pubsub.script_counts import (
    COMPUTED_NAMES_MAX,
    FEW_NAMES_MAX,
    LIKELY_BYTES_MAX,
    NUMSUB_BYTES_MAX,
    ScriptCounts,
)
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.engine.test_ledger import stamp
from tests.unit.server.commands.fakes import make_subscriptions

PUBLISHER = [b"EVAL", b"return redis.call('PUBLISH', ARGV[1], 1)", b"0", b"news"]
SILENT = [b"EVAL", b"return redis.call('GET', ARGV[1])", b"0", b"news", b"publish"]


class Node:
    def __init__(self, level=6):
        self.machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
        self.machine.use_level(level)
        self.subscriptions = make_subscriptions()
        self.counts_for = ScriptCounts(self.subscriptions, self.machine.channels_in).for_batch
        self.hear(b"news", 2)

    def hear(self, channel, count, kind=CHANNEL):
        self.subscriptions.remote.on_bus_message(2, msgspec.msgpack.encode([(kind, channel, count)]))

    def hear_others(self, names, kind=CHANNEL):
        for number in range(names):
            self.hear(b"other:%d" % number, 1, kind)
        return self

    def run(self, *command):
        """Apply a command with the counts that this node proposes for it."""
        commands = [list(command)]
        (reply,) = self.machine.apply(CommittedBatch(1, 1, commands, counts=self.counts_for(commands)))
        return reply


@pytest.mark.parametrize(
    "command",
    [
        SILENT,
        [b"PUBLISH", b"news", b"eval"],
        [b"RAFT.ONCE", b"id", b"1", b"EVAL"],
        encode_transaction([SILENT], [0]),
    ],
)
def test_a_batch_without_a_publishing_script_gets_no_counts(command):
    assert Node().counts_for([command]) == b""


def test_counts_follow_the_subscriptions():
    node = Node()
    node.subscriptions.subscribe("first", node.subscriptions.channels, b"news")
    for change, count in (
        (lambda: None, 3),
        (lambda: node.hear(b"news", 5), 6),
        (lambda: node.subscriptions.subscribe("second", node.subscriptions.channels, b"news"), 7),
        (lambda: node.subscriptions.remote.link_down(2), 2),
    ):
        change()
        assert node.counts_for([PUBLISHER]) == Counts({b"news": count}, {}, {}).encode()


def test_counts_hold_only_for_their_entry():
    node = Node()
    assert node.machine.apply(CommittedBatch(1, 1, [PUBLISHER], counts=node.counts_for([PUBLISHER]))) == [2]
    assert node.machine.apply(CommittedBatch(2, 1, [PUBLISHER])) == [0]


def test_counts_have_limits():
    node, names = Node(), [b"%10000d" % number for number in range(100)]
    for name in names:
        node.hear(name, 1)
    assert LIKELY_BYTES_MAX / 2 < len(node.counts_for([PUBLISHER + names])) <= LIKELY_BYTES_MAX
    assert len(node.machine.channels_in([PUBLISHER + names] * 300)) == NAMES_MAX


@pytest.mark.parametrize("spans", [[], [(0, 1, 0, [stamp()])]])
@pytest.mark.parametrize("counts", [b"", bytes(5000)], ids=len)
@pytest.mark.parametrize("commands", [[PUBLISHER], [PUBLISHER] * 20])
def test_counts_lie_outside_the_commands_of_a_payload(spans, counts, commands):
    payload = Body(commands, [], 0, spans, lambda _: counts).payload(1, 1)
    assert list(parse_foreign(payload, 16)[0]) == commands
    assert (list(parse_spans(payload)), parse_counts(payload), is_skipped(payload)) == (spans, counts, False)


@pytest.mark.parametrize(
    "wrapper", [b"RAFT.ONCE id 1", b"raft.if absent 0", b"RAFT.ONCE id 1 RAFT.IF absent 0"]
)
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("other_channels", [0, 200])
@pytest.mark.parametrize(("level", "count"), [(6, 0), (7, 2)])
def test_a_wrapped_publish_counts_alike_on_all_nodes(wrapper, in_transaction, other_channels, level, count):
    origin, other = Node(level), Node(level)
    other.machine.count_receivers(lambda *_: 9)
    for number in range(other_channels):
        origin.hear(b"%d" % number, 1)
    command = [*wrapper.split(), b"publish", b"news", b"text"]
    commands = [encode_transaction([command], [0]) if in_transaction else command, [b"PUBLISH", b"news", b""]]
    batch = CommittedBatch(1, 1, commands, counts=origin.counts_for(commands))
    for node, local in ((origin, 0), (other, 9)):
        assert node.machine.apply(batch) == [[count] if in_transaction else count, local]


@pytest.mark.parametrize(
    "script",
    [
        b"return redis.call('PUBLISH', 'ne' .. ARGV[1], 1)",
        b"if redis.call( \"publish\" , 'ne' .. ARGV[1], 1) > 0 then return 2 end",
        b"local name = 'ne' .. ARGV[1] local count = redis.pcall('publish', name, 1) return count",
        b"local name = ARGV[2] .. ARGV[1] return tonumber(server.call('publish', name, 1))",
    ],
)
@pytest.mark.parametrize(("others", "count"), [(COMPUTED_NAMES_MAX - 1, 2), (COMPUTED_NAMES_MAX, 0)])
def test_a_script_that_uses_the_count_of_a_computed_channel_has_a_higher_limit(script, others, count):
    assert (Node(8).hear_others(others).run(b"EVAL", script, b"0", b"ws", b"ne") or 0) == count


@pytest.mark.parametrize(
    "script",
    [
        b"redis.call('PUBLISH', 'ne' .. ARGV[1], 1)",
        b"if ARGV[1] then redis.call('PUBLISH', 'ne' .. ARGV[1], 1) end",
        b"return redis.call('PUBLISH',  ARGV[1] , 'a' .. 1)",
        b"return redis.call('PUBLISH', 'news', 1)",
        b"local name = ARGV[1]\nreturn redis.call('PUBLISH', name, 1)",
    ],
)
def test_other_scripts_keep_their_entries_small(script):
    assert len(Node(8).hear_others(FEW_NAMES_MAX).counts_for([[b"EVAL", script, b"0", b"news"]])) < 20


NUMSUB = b"EVAL", b"return redis.call('PUBSUB', 'NUMSUB', unpack(ARGV))", b"0"


@pytest.mark.parametrize("kind", [CHANNEL, PATTERN])
@pytest.mark.parametrize("others", [0, FEW_NAMES_MAX + 1])
@pytest.mark.parametrize(
    "call",
    [
        (*NUMSUB, b"news", b"none"),
        (b"EVAL", b"return redis.call(unpack(ARGV))", b"0", b"pubsub", b"NumSub", b"news", b"none"),
        (b"EVAL", b"return redis.call('pubsub', 'numsub', 'news', KEYS[1])", b"1", b"none"),
    ],
)
def test_numsub_in_a_script_counts_channels_and_no_patterns(call, others, kind):
    node = Node(8).hear_others(others, kind)
    node.hear(b"n*", 5, PATTERN)
    assert node.run(*call) == [b"news", 2, b"none", 0]


def test_numsub_in_a_script_is_zero_without_subscribers():
    node = Node(8)
    node.hear(b"news", 0)
    assert node.run(*NUMSUB, b"news") == [b"news", 0]


def test_numsub_of_a_computed_channel_is_right_or_undoes_the_script():
    script = b"redis.call('SET', 'key', 1) return redis.call('PUBSUB', 'NUMSUB', ARGV[1] .. 'ws')"
    assert Node(8).run(b"EVAL", script, b"0", b"ne") == [b"news", 2]
    node = Node(8).hear_others(FEW_NAMES_MAX)
    assert "too many subscriptions" in node.run(b"EVAL", script, b"0", b"ne").text
    node.machine.commit({})
    assert node.machine.read([(0, [b"EXISTS", b"key"])], 1, 1) == [0]


def test_the_channels_for_numsub_have_a_limit():
    names = [b"%100d" % number for number in range(1000)]
    counts = Node(8).hear_others(FEW_NAMES_MAX).counts_for([[*NUMSUB, *names, b"news"]])
    assert len(counts) < 2 * NUMSUB_BYTES_MAX
    assert msgspec.msgpack.decode(counts, type=Counts).numsub[b"news"] == 2


def test_a_read_only_script_never_gets_the_counts_of_an_earlier_entry():
    node = Node(8)
    node.run(*NUMSUB, b"news")
    node.machine.commit({})
    (reply,) = node.machine.read([(0, [b"EVAL_RO", *NUMSUB[1:], b"news"])], 1, 1)
    assert isinstance(reply, ReplyError) and "read-only script" in reply.text


def test_an_entry_below_level_8_refuses_numsub():
    assert "not allowed from script" in Node(7).run(*NUMSUB, b"news").text


LISTS = {
    "'CHANNELS'": [b"news"],
    "'channels', 'n?w*'": [b"news"],
    "'channels', 'x*'": [],
    "'numpat'": 1,
    "'shardchannels'": [b"shard"],
    "'shardnumsub', 'shard', 'news'": [b"shard", 3, b"news", 0],
}


@pytest.mark.parametrize("call", LISTS)
def test_a_script_lists_the_subscriptions(call):
    node = Node(8)
    node.hear(b"n*", 5, PATTERN)
    node.hear(b"shard", 3, SHARD_CHANNEL)
    assert node.run(b"EVAL", f"return redis.call('pubsub', {call})".encode(), b"0") == LISTS[call]


@pytest.mark.parametrize(
    "call",
    [
        "'pubsub', 'channels', 'n*'",
        "unpack(ARGV)",
        "'pubsub', unpack(ARGV, 2)",
        "ARGV[1], 'channels', 'n*'",
        "[[PUBSUB]], 'chan' .. 'nels', 'n*'",
    ],
)
def test_a_list_of_channels_is_whole_or_undoes_the_script(call):
    most = COMPUTED_NAMES_MAX
    script = f"redis.call('INCR', 'runs') return redis.call({call})".encode()
    command = b"EVAL", script, b"0", b"pubsub", b"channels", b"n*"
    assert Node(8).hear_others(most - 1).run(*command) == [b"news"]
    node = Node(8).hear_others(most)
    assert "too many subscriptions for this PUBSUB CHANNELS" in node.run(*command).text
    node.machine.commit({})
    assert node.machine.read([(0, [b"EXISTS", b"runs"])], 1, 1) == [0]


@pytest.mark.parametrize(
    ("level", "call", "error"),
    [
        (7, "'channels'", "not allowed from script"),
        (8, "'numpat', 'x'", "Wrong number of args"),
        (8, "'channels', 'x', 'y'", "wrong number of arguments for 'pubsub|channels'"),
    ],
)
def test_errors_of_pubsub_in_a_script(level, call, error):
    assert error in Node(level).run(b"EVAL", f"return redis.call('pubsub', {call})".encode(), b"0").text


COUNT_CHANNELS = b"return #redis.call('pubsub', 'channels')"


@pytest.mark.parametrize(
    "commands",
    [
        [[b"SET", b"key", b"1"], [b"EVAL_RO", COUNT_CHANNELS, b"0"]],
        [[b"SCRIPT", b"LOAD", COUNT_CHANNELS], [b"EVALSHA", sha1(COUNT_CHANNELS).hexdigest().encode(), b"0"]],
        [
            [b"SCRIPT", b"LOAD", COUNT_CHANNELS],
            [b"EVALSHA_RO", sha1(COUNT_CHANNELS).hexdigest().encode(), b"0"],
        ],
    ],
)
def test_read_only_and_new_scripts_in_a_transaction_list_all_channels(commands):
    node = Node(8).hear_others(FEW_NAMES_MAX)
    assert node.run(*encode_transaction(commands, [0, 0]))[1] == FEW_NAMES_MAX + 1


def test_the_counts_for_publish_are_never_taken_for_all_subscriptions():
    script = b"redis.call('PUBLISH', 'news', 1) return redis.call('pub' .. 'sub', 'channels')"
    assert "too many subscriptions" in Node(8).hear_others(FEW_NAMES_MAX).run(b"EVAL", script, b"0").text


def test_a_script_that_only_mentions_pubsub_needs_no_counts():
    assert Node(8).counts_for([[b"EVAL", b"local pubsub = 'channels'", b"0"]]) == b""


@pytest.mark.parametrize("name", ["'pub' .. 'sub'", "redis.call('GET', 'name')"])
def test_a_script_that_computes_the_name_of_pubsub_is_not_told_that_nobody_listens(name):
    node = Node(8)
    node.run(b"SET", b"name", b"pubsub")
    node.machine.commit({})
    refusal = node.run(b"EVAL", f"return redis.call({name}, 'numsub', 'news')".encode(), b"0")
    assert "computes the command's name" in refusal.text


def test_a_script_that_computes_names_adds_five_bytes_to_its_entry():
    assert len(Node(8).counts_for([[b"EVAL", b"return redis.call(unpack(ARGV))", b"0", b"GET", b"k"]])) == 5


def test_a_very_large_transaction_lists_all_channels():
    commands = [[b"EVAL", COUNT_CHANNELS, b"0"], *[[b"SET", b"key", b"1"]] * 100_000]
    transaction = encode_transaction(commands, [0] * len(commands))
    assert is_slow_to_decode(transaction)
    counts = EntryCounts(Node(8).hear_others(FEW_NAMES_MAX).counts_for([transaction]))
    assert len(counts.everything().channels) == FEW_NAMES_MAX + 1
