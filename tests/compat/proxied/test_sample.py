"""Some differential tests pass through a proxy, also while it changes nodes. --proxy runs all of them."""

import pytest

from respraft.resp.replies import RESP2, RESP3
from tests.compat.proxied.exceptions import CONVERSATIONS
from tests.compat.proxied.server import Proxied, behind_proxy
from tests.integration import wire
from tests.integration.eventually import eventually
from tests.integration.test_wire import compare_conversation
from tests.unit.commands.lines.streams import large_stream
from tests.unit.commands.redis_server import REFERENCE, reference
from tests.unit.commands.test_differential import compare

LINES = {block.id: block.values[0] for block in wire.blocks()}

SAMPLE = (
    "access: logins and refusals without replies",
    "a chain of moves",
    "XREAD waits for new entries",
    "patterns",
    "scripts in transactions",
    "transactions in a pipeline",
    "WATCH of a key that changes",
    "SELECT inside a transaction",
    "invalidations in RESP3",
)


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("changing", [False, True], ids=["steady", "changing"])
def test_a_sample_gets_the_replies_of_redis(tmp_path, changing):
    with (
        reference(REFERENCE) as redis,
        behind_proxy(tmp_path, changing=changing) as (proxy, relays),
        Proxied(proxy, relays) as proxied,
    ):
        for title in SAMPLE:
            compare_conversation(redis, proxied.connect, LINES[title], proxied)
        for protocol in (RESP2, RESP3):
            compare(redis, large_stream(protocol, 100), protocol, proxied=proxied)
        if changing:
            assert relays.moved >= 50
            eventually(lambda: proxy.metrics()["connections_resumed_total"] >= 50)


def test_the_exceptions_name_conversations():
    assert set(CONVERSATIONS) <= LINES.keys()
