"""Under an event lease, a proxied subscriber of keyspace notifications resumes exactly, or not at all."""

import shlex
from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.engine.effects import ALL_EFFECTS, NEW_EVENT
from respraft.engine.long.packed_effects import PackedEffects
from respraft.keyspace.settings import EVENT_LEASE
from respraft.replica.answer import Answer, Refusal
from respraft.resp.errors import ReplyError
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.pubsub.event_lease import RENEW_S, UNUSED_S, EventLease
from respraft.server.pubsub.keyspace_notifications import SETTING, KeyspaceNotifications, to_number
from respraft.server.pubsub.recent_messages import BYTES_MAX
from respraft.server.pubsub.remote_subscribers import CHANNEL, PATTERN
from respraft.server.pubsub.subscriptions import Subscriptions
from tests.unit.commands.keyspace import Keyspace
from tests.unit.server.commands.fakes import ignore, make_output_limits

KEEP = "EVENTS KEEP"
EVERYTHING = (PATTERN, b"*")


def setting(letters):
    return f"CONFIG SET {SETTING} {to_number(letters)}"


class Client:
    protocol, output_bytes, got = 2, 0, b""

    def push(self, data):
        self.got += data


class Node:
    def __init__(self, configured="KEA"):
        self.keyspace, self.configured = Keyspace(), configured
        self.machine = self.keyspace.machine
        self.keyspace.pass_entry()
        self.start()

    def start(self):
        machine, self.steps, self.proposed = self.machine, deque(), []
        self.queue = EffectQueue(want=machine.want_effects, call_soon=self.steps.append)
        self.events = KeyspaceNotifications(machine.settings, lambda: self.configured, self.revision)
        self.subscriptions = Subscriptions(
            self.queue,
            make_output_limits(),
            send=ignore,
            call_soon=ignore,
            when_used=ignore,
            warn=ignore,
            notifications=self.events,
        )
        self.subscriptions.keep_recent(self.revision)
        machine.keep_events(self.events.kept_kinds)
        self.lease = EventLease(
            stored=lambda: machine.settings()[EVENT_LEASE],
            submit=lambda bundle: self.proposed.append(b" ".join(bundle.writes[0]).decode()),
            when_delivered=self.queue.when_delivered,
        )

    def revision(self):
        return self.machine.revisions.last

    def apply(self, *lines):
        """Apply an entry and the expiry behind it. Return the effects, which wait in the queue."""
        self.keyspace.now_ms += 1
        self.keyspace.apply_all([[word.encode() for word in shlex.split(line)] for line in lines])
        effects, self.keyspace.effects = self.keyspace.effects, []
        self.queue.on_effects(effects)
        self.keyspace.pass_entry()
        self.queue.on_effects(self.keyspace.effects)
        self.keyspace.effects = []
        return effects

    def deliver(self):
        while self.steps:
            self.steps.popleft()()

    def subscribe(self, name=EVERYTHING):
        client, own = Client(), self.subscriptions
        own.journals[client] = []
        own.subscribe(client, own.patterns if name[0] == PATTERN else own.channels, name[1])
        return client, own.cursor_of(client)

    def missed(self, cursor, name=EVERYTHING):
        self.deliver()
        client = Client()
        return client.got if self.subscriptions.resume(client, [name], cursor) else None


def run(nodes, *lines):
    for node in nodes:
        node.apply(*lines)
        node.deliver()


def commit(nodes):
    """Apply what the nodes have proposed, and return how many entries that were."""
    proposers = [node for node in nodes if node.proposed]
    for node in proposers:
        run(nodes, node.proposed.pop())
        node.lease.answer(Answer(node.lease, 1, [None]))
        node.deliver()
    return len(proposers)


WRITES = [
    "SET a 1",
    "SET b 1 PX 1",
    "SET c 1 PX 2",
    "INCR b",
    "DEL a b",
    "RPUSH q 1",
    "LPOP q",
    "PUBLISH c m",
]
ENTRIES = st.lists(st.sampled_from([*WRITES, KEEP, *map(setting, ["", "Ex", "KEAn", "K$"])]), min_size=1)


@given(st.sampled_from(["", "KEA"]), st.lists(ENTRIES, max_size=8), st.booleans())
def test_a_node_that_lags_has_exactly_the_messages_after_each_cursor(configured, entries, collects_all):
    first, second = Node(configured), Node(configured)
    if collects_all:
        first.queue.listen(type("Other", (), {"on_effects": ignore})(), ALL_EFFECTS | NEW_EVENT)
    run([first], KEEP)
    second.apply(KEEP)
    client, cursor = first.subscribe()
    places = [(cursor, 0)]
    for entry in entries:
        run([first], *entry)
        second.apply(*entry)
        places.append((first.subscriptions.cursor_of(client), len(client.got)))
    for cursor, size in places:
        assert second.missed(cursor) == client.got[size:]


def test_a_setting_counts_from_its_place_in_the_log():
    node = Node("")
    run([node], KEEP)
    client, _ = node.subscribe()
    run([node], "SET before 1", setting("E$"), "SET within 1", setting(""), "SET after 1")
    assert client.got.count(b"pmessage") == client.got.count(b"within") == 1


def test_a_subscriber_resumes_within_the_events_of_a_long_write():
    first, second = nodes = Node("E$"), Node("E$")
    run(nodes, KEEP)
    client, _ = first.subscribe()
    for node in nodes:
        packs = node.apply("""EVAL 'for i = 1, 10000 do redis.call("set", i, i) end' 0""")
        assert isinstance(packs[0], PackedEffects)
        node.apply("SET later 1")
    first.steps.popleft()()
    cursor, size = first.subscriptions.cursor_of(client), len(client.got)
    first.deliver()
    assert size > 0
    assert second.missed(cursor) == client.got[size:]


def test_a_node_with_another_configured_setting_refuses_until_the_setting_is_replicated():
    first, second = nodes = Node("KEA"), Node("Ex")
    run(nodes, KEEP)
    client, early = first.subscribe()
    run(nodes, "SET k 1", setting("E$"))
    late, size = first.subscriptions.cursor_of(client), len(client.got)
    run(nodes, "SET k 2")
    assert (second.missed(early), second.missed(late)) == (None, client.got[size:])


@pytest.mark.parametrize("gap", ["restart", "snapshot", "no lease"])
def test_after_a_gap_a_node_has_only_the_later_events(gap):
    first, second = nodes = Node(), Node()
    run(nodes, KEEP)
    client, early = first.subscribe()
    run(nodes, "SET k 1")
    second.keyspace.restart()
    if gap == "restart":
        second.start()
    elif gap == "snapshot":
        second.queue.on_effects_missed()
    else:
        run(nodes, f"EVENTS DROP {first.machine.settings()[EVENT_LEASE]}", KEEP)
    second.deliver()
    first.subscriptions.tick(ignore)
    first.deliver()
    late, size = first.subscriptions.cursor_of(client), len(client.got)
    run(nodes, "SET k 2")
    assert (second.missed(early), second.missed(late)) == (None, client.got[size:])


def test_a_flood_of_events_costs_only_their_subscribers_the_resume():
    keeping, other = nodes = Node(), Node("")
    run(nodes, KEEP)
    (_, of_events), (client, ordinary) = keeping.subscribe(), keeping.subscribe((CHANNEL, b"c"))
    for node in nodes:
        node.keyspace.apply_all([[b"SET", bytes(1 << 15), b"v"]] * (BYTES_MAX >> 17))
        node.keyspace.apply_all([[b"SET", bytes(1 << 15), b"v"]] * (BYTES_MAX >> 17))
    run(nodes, "PUBLISH c m")
    assert keeping.missed(of_events) is None
    assert [node.missed(ordinary, (CHANNEL, b"c")) for node in nodes] == [client.got] * 2
    assert keeping.subscriptions.cursor_of(client) == other.subscribe((CHANNEL, b"c"))[1]


def test_events_are_collected_only_while_some_node_has_a_subscriber():
    first, second = nodes = Node(), Node()

    def entries_in(seconds, *, has_subscriber):
        for _ in range(seconds):
            first.lease.tick(has_subscribers=has_subscriber)
            second.lease.tick(has_subscribers=False)
            yield commit(nodes)

    assert not any(entries_in(2 * UNUSED_S, has_subscriber=False))
    assert [node.apply("SET k 1") for node in nodes] == [[], []]
    assert sum(entries_in(20 * RENEW_S, has_subscriber=True)) == 20
    assert [len(node.apply("SET k 1")) for node in nodes] == [1, 1]
    assert sum(entries_in(2 * UNUSED_S, has_subscriber=False)) == 2
    assert [node.apply("SET k 1") for node in nodes] == [[], []]


def test_a_late_drop_does_not_end_a_renewed_lease():
    node = Node()
    run([node], KEEP)
    run([node], KEEP, f"EVENTS DROP {node.machine.settings()[EVENT_LEASE]}")
    assert node.events.is_keeping


def test_only_the_first_subscriber_waits_for_the_log_and_a_full_disk_refuses_none():
    node = Node()
    run([node], "SHORTAGE CRITICAL 1")
    acquired = node.lease.acquire(is_keeping=False)
    assert not acquired.resolved
    commit([node])
    assert acquired.reply is True
    assert node.lease.acquire(is_keeping=node.events.is_keeping) is None


@pytest.mark.parametrize(
    ("replies", "refusal"), [((), Refusal.NO_LEADER), ([ReplyError("DROPPED", "it was not executed")], None)]
)
def test_a_subscriber_learns_of_a_refusal(replies, refusal):
    node = Node()
    acquired = node.lease.acquire(is_keeping=False)
    node.lease.answer(Answer(node.lease, 1, replies, refusal))
    node.deliver()
    assert acquired.reply is False


def test_an_entry_below_level_7_begins_no_lease():
    node = Node()
    node.machine.use_level(6)
    run([node], KEEP)
    assert not node.events.is_keeping
