"""Which batches get subscriber counts, and how large those can be."""

import msgspec
import pytest

from respraft.commands.registry import lookup
from respraft.engine.multi import encode_transaction
from respraft.engine.scripts.publishers import NAMES_MAX
from respraft.engine.scripts.subscriber_counts import Counts
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.payload import Body, is_skipped, parse_counts, parse_foreign, parse_spans
from respraft.replica.state_machine import CommittedBatch
from respraft.server.pubsub.remote_subscribers import CHANNEL
from respraft.server.pubsub.script_counts import LIKELY_BYTES_MAX, ScriptCounts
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

    def hear(self, channel, count):
        self.subscriptions.remote.on_bus_message(2, msgspec.msgpack.encode([(CHANNEL, channel, count)]))


@pytest.mark.parametrize(
    "command",
    [
        SILENT,
        [b"EVAL", b"return redis.call(unpack(ARGV))", b"0", b"GET", b"news"],
        [b"PUBLISH", b"news", b"eval"],
        [b"RAFT.ONCE", b"id", b"1", b"EVAL"],
        encode_transaction([SILENT], [0]),
    ],
)
def test_a_batch_without_a_publishing_script_gets_no_counts(command):
    assert Node().counts_for([command]) == b""


def test_no_batch_gets_counts_while_an_older_release_may_read_it():
    assert Node(level=5).counts_for([PUBLISHER]) == b""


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
