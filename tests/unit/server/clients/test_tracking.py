"""What clients in broadcast mode hear of, and what one client may ask for."""

from collections.abc import Callable
from unittest.mock import patch

import pytest

from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import STRING_EVENT
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP3, Push, encode
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients import tracking as module
from respraft.server.commands.table import COMMANDS
from tests.unit.server.commands.fakes import FakeClient, FakeServer


class Cache(FakeClient):
    """A client that keeps its invalidations."""

    pushed = b""

    def push(self, data: bytes) -> None:
        self.pushed += data


def changed(server: FakeServer, *keys: bytes) -> None:
    server.tracking.on_effects([KeyEffect(STRING_EVENT, "set", key, 0, 1 << 20) for key in keys])


def test_clients_hear_of_the_keys_with_their_prefixes() -> None:
    clients = [Cache(1, protocol=RESP3), Cache(2, protocol=RESP3)]
    server = FakeServer(clients=[*clients])
    server.run(b"CLIENT TRACKING ON BCAST PREFIX a: PREFIX b")
    server.run(b"CLIENT TRACKING ON BCAST PREFIX long:prefix")
    server.tracking.begin(clients[1], module.Tracking())
    server.tracking.end(clients[1])
    changed(server, b"b1", b"a:1", b"x", b"a", b"a:2", b"long:prefix:1")
    expected = [[b"a:1", b"a:2"], [b"b1"], [b"long:prefix:1"]]
    assert clients[0].pushed == b"".join([encode(Push([b"invalidate", keys]), RESP3) for keys in expected])
    assert server.tracking.counts()["tracking_total_prefixes"] == 3
    server.run(b"CLIENT TRACKING OFF")
    assert server.tracking.counts()["tracking_total_prefixes"] == 0
    assert not clients[1].pushed


def test_prefixes_have_limits() -> None:
    server = FakeServer()
    words = [b"PREFIX %d." % number for number in range(module.PREFIXES_MAX + 1)]
    for part in (words[1:300], words[300:]):
        assert server.wire(b"CLIENT TRACKING ON BCAST " + b" ".join(part)) == b"+OK\r\n"
    assert b"too many prefixes" in server.wire(b"CLIENT TRACKING ON BCAST " + words[0])
    server.run(b"CLIENT TRACKING OFF")
    assert b"longer than" in server.wire(b"CLIENT TRACKING ON BCAST PREFIX " + b"x" * 257)
    with patch.object(module, "ALL_PREFIXES_MAX", 1):
        assert server.wire(b"CLIENT TRACKING ON BCAST PREFIX a") == b"+OK\r\n"
        tracking = module.Tracking()
        tracking.broadcast, tracking.prefixes = True, {b"b": None}
        with pytest.raises(ReplyError, match="Connect to another node"):
            server.tracking.begin(server.clients[1], tracking)


def test_an_own_change_does_not_hide_the_change_of_another_client() -> None:
    client = Cache(1, protocol=RESP3)
    server = FakeServer(clients=[client])
    server.run(b"CLIENT TRACKING ON BCAST NOLOOP")
    server.tracking.submitted(client, Bundle(client, 0, [[b"INCR", b"k"]], [], 0))
    server.tracking.answered(client, Answer(client, 1, [2], index=2))
    server.tracking.on_effects([KeyEffect(STRING_EVENT, "incrby", b"k", 0, index << 20) for index in (1, 2)])
    assert client.pushed == encode(Push([b"invalidate", [b"k"]]), RESP3)


def test_a_client_drops_its_cache_if_its_pipeline_took_several_log_entries() -> None:
    client = Cache(1, protocol=RESP3)
    effects = EffectQueue(want=lambda _kinds: None, call_soon=lambda call: call())
    table = module.TrackingTable(effects, COMMANDS, lambda _id: client, subscribes=bool)
    table.begin(client, module.Tracking())
    bundle = Bundle(client, 0, [[b"INCR", b"a"], [b"INCR", b"b"]], [(0, [b"GET", b"k"])], 0)
    table.submitted(client, bundle)
    bundle.keep([b"value", 1])
    table.answered(client, Answer(client, 3, [b"value", 1, 1], index=2))
    assert client.pushed == encode(Push([b"invalidate", None]), RESP3)


class Node:
    """A table with two clients. The first one tracks keys."""

    def __init__(self) -> None:
        self.clients = {1: Cache(1, protocol=RESP3), 2: Cache(2)}
        self.subscribers: list[Cache] = []
        self.long_readers: list[Cache] = []
        self._passes: list[Callable[[], None]] = []
        effects = EffectQueue(want=lambda _kinds: None, call_soon=self._passes.append)
        self.table = module.TrackingTable(
            effects,
            COMMANDS,
            self.clients.get,
            subscribes=self.subscribers.__contains__,
            long_readers=lambda: self.long_readers,
        )
        self.tracking = module.Tracking()
        self.table.begin(self.clients[1], self.tracking)

    def read(self, *keys: bytes) -> None:
        client = self.clients[1]
        self.table.submitted(client, Bundle(client, 0, [], [(0, [b"MGET", *keys])], 0))
        self.table.answered(client, Answer(client, 1, [None]))

    def finish(self) -> None:
        while self._passes:
            self._passes.pop(0)()


@pytest.mark.parametrize("subscribes", [True, False])
def test_a_connection_with_resp2_gets_invalidations_only_if_it_subscribes(subscribes: bool) -> None:
    node = Node()
    node.tracking.redirect = 2
    node.subscribers += [node.clients[2]] * subscribes
    node.read(b"k")
    node.table.on_effects([KeyEffect(STRING_EVENT, "set", b"k", 0, 1 << 20)])
    assert bool(node.clients[2].pushed) == subscribes


@pytest.mark.parametrize("broadcast", [False, True])
@pytest.mark.parametrize(("keys", "stale"), [([b"other"], []), ([b"b", b"other"], [[b"b"]]), (None, [None])])
def test_keys_that_change_during_a_long_read_are_invalidated_after_its_reply(broadcast, keys, stale) -> None:
    node = Node()
    client = node.clients[1]
    node.table.end(client)
    node.tracking.broadcast = broadcast
    node.table.begin(client, node.tracking)
    node.long_readers.append(client)
    if keys is None:
        node.table.on_effects_missed()
    else:
        node.table.on_effects([KeyEffect(STRING_EVENT, "set", key, 0, 1 << 20) for key in keys])
    node.long_readers.clear()
    client.pushed = b""
    for _ in range(2):  # The second read is not late.
        node.read(b"a", b"b")
        node.finish()
    assert client.pushed == b"".join([encode(Push([b"invalidate", each]), RESP3) for each in stale])


def test_a_full_table_forgets_a_key_only_after_the_reply_with_its_value() -> None:
    node = Node()
    node.table.limit(1)
    node.read(b"old", b"new")
    assert not node.clients[1].pushed
    node.finish()
    assert node.clients[1].pushed == encode(Push([b"invalidate", [b"old"]]), RESP3)


def test_a_lower_limit_is_reached_in_several_passes() -> None:
    node = Node()
    node.read(*[b"%d" % number for number in range(3 * module.FORGOTTEN_AT_ONCE)])
    node.table.limit(2)
    node.finish()
    assert node.table.counts() == {
        "tracking_total_keys": 2,
        "tracking_total_items": 2,
        "tracking_total_prefixes": 0,
    }


def test_the_table_has_fewer_keys_if_they_are_long() -> None:
    node = Node()
    node.read(b"first")
    node.read(bytes(module.TABLE_BYTES_MAX - module.READER_BYTES))
    node.finish()
    assert node.clients[1].pushed == encode(Push([b"invalidate", [b"first"]]), RESP3)
