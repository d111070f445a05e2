"""What clients in broadcast mode hear of, and what one client may ask for."""

from unittest.mock import patch

import pytest

from respraft.commands.effect import KeyEffect
from respraft.commands.effects import STRING_EVENT
from respraft.replica.answer import Answer
from respraft.replica.command_group import CommandGroup
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP3, Push, encode
from respraft.server import tracking as module
from respraft.server.effects import EffectQueue
from respraft.server.local import COMMANDS
from tests.unit.server.local.fakes import FakeClient, FakeServer


class Cache(FakeClient):
    """A client that keeps its invalidations."""

    pushed = b""

    def push(self, data: bytes) -> None:
        self.pushed += data


def changed(server: FakeServer, *keys: bytes) -> None:
    server.tracking.on_effects([KeyEffect(STRING_EVENT, "set", key, 0, 1 << 20) for key in keys])


def test_clients_hear_of_the_keys_with_their_prefixes() -> None:
    clients = [Cache(1, protocol=RESP3), Cache(2, protocol=RESP3)]
    server = FakeServer(connections=[*clients])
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
            server.tracking.begin(server.connections[1], tracking)


def test_an_own_change_does_not_hide_the_change_of_another_client() -> None:
    client = Cache(1, protocol=RESP3)
    server = FakeServer(connections=[client])
    server.run(b"CLIENT TRACKING ON BCAST NOLOOP")
    server.tracking.submitted(client, CommandGroup(client, 0, [[b"INCR", b"k"]], [], 0))
    server.tracking.answered(client, Answer(client, 1, [2], index=2))
    server.tracking.on_effects([KeyEffect(STRING_EVENT, "incrby", b"k", 0, index << 20) for index in (1, 2)])
    assert client.pushed == encode(Push([b"invalidate", [b"k"]]), RESP3)


def test_a_client_drops_its_cache_if_its_pipeline_took_several_log_entries() -> None:
    client = Cache(1, protocol=RESP3)
    effects = EffectQueue(want=lambda _kinds: None, call_soon=lambda call: call())
    table = module.TrackingTable(effects, COMMANDS, lambda _id: client)
    table.begin(client, module.Tracking())
    group = CommandGroup(client, 0, [[b"INCR", b"a"], [b"INCR", b"b"]], [(0, [b"GET", b"k"])], 0)
    table.submitted(client, group)
    group.keep([b"value", 1])
    table.answered(client, Answer(client, 3, [b"value", 1, 1], index=2))
    assert client.pushed == encode(Push([b"invalidate", None]), RESP3)
