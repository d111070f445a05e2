"""Which subscribers count as drivers in Sentinel mode. The lines of drivers are what they really send."""

from dataclasses import replace

import pytest

from respraft.server.pubsub.remote_subscribers import PATTERN
from respraft.server.pubsub.subscriptions import NAMES_AT_ONCE
from tests.unit.server.commands.fakes import CONFIG, FakeServer


def named(library: str, version: str) -> str:
    return f"CLIENT SETINFO lib-name {library} | CLIENT SETINFO lib-ver {version}"


LETTUCE_6 = named("Lettuce", "6.5.5.RELEASE/cb02888")
LETTUCE_7 = named("Lettuce", "7.9.0.RELEASE/1d7b2b2")

DRIVERS = {
    "Lettuce 5.3": "PSUBSCRIBE *",
    "Lettuce 6.2": "HELLO 3 | PSUBSCRIBE *",
    "Lettuce 6.2 with RESP2": "PING | PSUBSCRIBE *",
    "Lettuce 6.2 with a client name": "HELLO 3 SETNAME shop | PSUBSCRIBE *",
    "Lettuce 6.5": f"HELLO 3 | {LETTUCE_6} | PSUBSCRIBE *",
    "Lettuce 6.5 with RESP2 and a client name": f"PING | CLIENT SETNAME shop | {LETTUCE_6} | PSUBSCRIBE *",
    "Lettuce 6.5 with a suffix": f"HELLO 3 | {named('Lettuce(shop_v1)', '')} | PSUBSCRIBE *",
    "Lettuce 6.5 with another library name": f"HELLO 3 | {named('shop', '6.5.5.RELEASE')} | PSUBSCRIBE *",
    "Lettuce 6.5 with another version": f"HELLO 3 | {named('Lettuce', '9.0')} | PSUBSCRIBE *",
    "Lettuce 6.5, twice": f"HELLO 3 | {LETTUCE_6} | PSUBSCRIBE * | PSUBSCRIBE *",
    "Lettuce 7.9": f"HELLO 3 | {LETTUCE_7} | SUBSCRIBE +elected-leader +switch-master -sdown",
    "ioredis": f"{named('ioredis', '6.2.0')} | subscribe +switch-master",
    "the channel as a pattern": f"{named('redis-py', '8.2.0')} | PSUBSCRIBE +switch-master",
    "a pattern for the channel": "psubscribe orders *switch*",
}

APPLICATIONS = {
    "redis-py": f"HELLO 3 | {named('redis-py', '8.2.0')} | PSUBSCRIBE *",
    "Lettuce 7.9": f"HELLO 3 | {LETTUCE_7} | PSUBSCRIBE *",
    "lower case": "psubscribe *",
    "after another command": "COMMAND DOCS get | PSUBSCRIBE *",
    "after another pattern": "PSUBSCRIBE orders* | PSUBSCRIBE *",
    "with another pattern": "PSUBSCRIBE * orders*",
    "another pattern that matches": f"{LETTUCE_6} | PSUBSCRIBE *-*",
    "a pattern that does not match": "PSUBSCRIBE switch:*",
    "a channel": "SUBSCRIBE *",
    "a shard channel": "SSUBSCRIBE +switch-master",
}


def counts(server: FakeServer, lines: str) -> bool:
    for line in lines.split(" | "):
        server.run(line.encode())
    assert server.subscriptions.has(server.caller)
    return server.subscriptions.awaits_announcement


@pytest.mark.parametrize("at_sentinel", [False, True])
@pytest.mark.parametrize("name", DRIVERS)
def test_a_driver_counts_on_either_port_until_it_leaves(name: str, at_sentinel: bool) -> None:
    server = FakeServer()
    server.caller.at_sentinel = at_sentinel
    assert counts(server, DRIVERS[name])
    server.subscriptions.disconnected(server.caller)
    assert not server.subscriptions.awaits_announcement


@pytest.mark.parametrize("name", APPLICATIONS)
def test_an_application_does_not_count(name: str) -> None:
    assert not counts(FakeServer(), APPLICATIONS[name])


def test_the_announcement_passes_a_client_that_has_left_while_it_subscribed() -> None:
    server = FakeServer()
    subscriptions, asked = server.subscriptions, []
    subscriptions.hold(server.caller)
    names = [*[b"%d" % number for number in range(NAMES_AT_ONCE)], b"*"]
    subscriptions.expect(server.caller, [(PATTERN, name) for name in names])
    subscriptions.disconnected(server.caller)
    subscriptions.announce(asked.append, [b"mymaster"])
    assert asked == [server.caller]


def test_on_the_sentinel_port_each_matching_pattern_counts() -> None:
    server = FakeServer()
    server.caller.at_sentinel = True
    assert counts(server, APPLICATIONS["redis-py"])


@pytest.mark.parametrize("name", DRIVERS)
def test_nobody_counts_on_a_port_that_refuses_sentinel_commands(name: str) -> None:
    server = FakeServer(config=replace(CONFIG, client=replace(CONFIG.client, standalone=True)))
    assert not counts(server, DRIVERS[name])
