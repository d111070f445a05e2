"""Clients with a cache change their node."""

import pytest

from tests.integration.proxy.stage import CLOSED, ask
from tests.integration.proxy.switchboard import BEFORE

DROP = [b"invalidate", None]


def reply(client, line):
    client.send(line)
    while (each := client.read()) == DROP:
        pass
    return each


@pytest.mark.parametrize(
    "lines", ["ON", "ON NOLOOP", "ON BCAST PREFIX k PREFIX x", "ON OPTOUT", "ON OPTIN | CLIENT CACHING YES"]
)
def test_the_cache_is_dropped_before_there_is_another_node_and_tracking_goes_on_there(at, lines):
    client = at.connect("HELLO 3", f"CLIENT TRACKING {lines}")
    before = reply(client, "CLIENT TRACKINGINFO")
    at.board.hold()
    assert client.read() == DROP
    at.board.release()
    assert [reply(client, "CLIENT TRACKINGINFO"), reply(client, "GET k")] == [before, None]
    at.direct.set("k", 1)
    assert client.read() in ([b"invalidate", [b"k"]], DROP)


def test_a_stored_reply_is_not_left_in_the_cache(at):
    client = at.connect("HELLO 3", "CLIENT TRACKING ON", "MULTI", "INCR n", "GET k")
    at.board.cuts = BEFORE
    assert [reply(client, "EXEC"), client.read()] == [[1, None], DROP]


@pytest.mark.parametrize("lines", [["CLIENT TRACKING ON"], ["HELLO 3", "CLIENT TRACKING ON", "RESET"]])
def test_a_client_with_resp2_gets_no_push(at, lines):
    client = at.connect(*lines)
    at.move()
    assert ask(client, "INCR n") == [1]


def test_with_redirect_both_connections_are_closed(at):
    receiver = at.connect()
    number, _ = ask(receiver, "CLIENT ID | SUBSCRIBE __redis__:invalidate")
    client = at.connect()
    assert ask(client, f"CLIENT TRACKING ON REDIRECT {number}") == [b"OK"]
    at.board.hold()
    assert client.read() == receiver.read() == CLOSED


def test_without_a_node_it_is_closed_before_a_waiting_writer(at):
    client, writer = at.connect("HELLO 3", "CLIENT TRACKING ON"), at.connect("PING")
    at.board.hold()
    writer.send("INCR n")
    assert [client.read(), client.read()] == [DROP, CLOSED]
    at.board.release()
    assert writer.read() == 1
