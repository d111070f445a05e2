"""Clients leave without their replies. Their pauses are the timeouts of drivers; no result is timed."""

import signal
import socket
import struct
import time
from contextlib import suppress

import pytest

from respraft.proxy.connection import UNREAD_BYTES_MAX, UNSENT_BYTES_MAX
from respraft.proxy.order import GIVEN_UP_S
from tests.integration.eventually import eventually
from tests.integration.proxy.stage import ask, send_and_close
from tests.integration.proxy.switchboard import BEFORE
from tests.integration.wire import Connection

BUSY_INCR = b'for i = 1, 300000 do end redis.call("incr", "n")'


def reset(stream):
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    stream.close()


def abandon(at, *lines, leave=socket.socket.close, waits_s=2 * GIVEN_UP_S):
    """Give up on the last line, whose bytes are stuck in the network. No new link gets through."""
    client = Connection(stream := at.socket())
    for line in ("PING", *lines[:-1]):
        ask(client, line)
    at.board.swallow(lines[-1].split()[0].encode(), holds=True)
    client.send(lines[-1])
    assert at.board.swallowed.wait(60)
    time.sleep(waits_s)
    leave(stream)


@pytest.mark.parametrize("leave", [socket.socket.close, reset])
@pytest.mark.parametrize("lines", [["SET k old"], ["MULTI", "SET k old", "EXEC"]])
def test_an_abandoned_write_does_not_overwrite_a_later_one(at, leave, lines):
    pooled = at.connect("PING")
    abandon(at, *lines, leave=leave)
    assert ask(pooled, "SET k new") == [b"OK"]
    at.board.release()
    at.board.deliver()
    assert ask(pooled, "GET k") == [b"new"]


def test_another_user_carries_the_fence_after_the_password_has_changed(at):
    pooled, old = at.connect("PING"), at.connect("AUTH app secret")
    at.set_user("resetpass", ">other")
    at.board.swallow(b"old")
    assert ask(old, "SET app:k old") == ["the connection is closed"]
    assert ask(pooled, "SET app:k new") == [b"OK"]
    at.board.deliver()
    assert ask(pooled, "GET app:k") == [b"new"]


def test_a_client_is_seen_to_give_up_behind_a_large_value(at):
    pooled = at.connect("PING")
    at.board.hold()
    client = at.connect()
    client.send_all([[b"SET", b"k", bytes(20 * UNSENT_BYTES_MAX)]])
    time.sleep(3 * GIVEN_UP_S)
    client.close()
    pooled.send("SET k new")
    at.board.release()
    assert pooled.read() == b"OK"
    eventually(lambda: at.proxy.metrics()["clients"] == 1)
    assert ask(pooled, "STRLEN k") == [3]


def test_a_client_that_gives_up_on_a_paused_proxy_comes_before_those_that_stay(at):
    pooled, client = at.connect("PING"), at.connect("PING")
    at.proxy.process.send_signal(signal.SIGSTOP)
    try:
        time.sleep(GIVEN_UP_S)
        client.send("INCR n | SELECT 0 | INCR n | SELECT 0 | INCR n")
        time.sleep(2 * GIVEN_UP_S)
        client.close()
        pooled.send("INCR n")
    finally:
        at.proxy.process.send_signal(signal.SIGCONT)
    assert pooled.read() == 4


def test_a_silent_link_is_replaced_and_its_write_runs_once(at):
    client = at.connect("PING")
    at.board.swallow(b"INCR")
    assert ask(client, "INCR n") == [1]
    at.board.deliver()
    assert ask(client, "INCR n") == [2]
    eventually(lambda: "is silent, although that node answers" in at.proxy.log())


def test_ping_and_script_kill_pass_the_detention_behind_an_abandoned_script(at):
    client = at.connect()
    client.send("""EVAL 'redis.call("incr", "n") while true do end' 0""")
    time.sleep(2 * GIVEN_UP_S)
    client.close()
    other = at.connect()
    assert ask(other, "PING") == [b"PONG"]
    eventually(lambda: ask(other, "SCRIPT KILL") == [b"OK"])
    assert ask(other, "INCR n") == [1]


def test_a_half_closed_client_that_reads_nothing_detains_nobody_and_loses_nothing(at):
    at.direct.set("large", value := bytes(UNREAD_BYTES_MAX))
    client = Connection(stream := at.socket())
    client.send(" | ".join(["GET large | SELECT 0"] * 8) + " | INCR n")
    time.sleep(2 * GIVEN_UP_S)
    stream.shutdown(socket.SHUT_WR)
    assert ask(at.connect(), "INCR other") == [1]
    assert all(client.read() == reply for reply in [*[value, b"OK"] * 8, 1])


def test_clients_that_quit_need_no_fence(at):
    before = at.total("proxy_records")
    for _ in range(10):
        at.connect("QUIT")
    at.connect("INCR n")
    assert at.total("proxy_records") - before < 3 * 5  # Each node counts each record.


def wait_until_alone(at):
    eventually(lambda: at.proxy.metrics()["clients"] == 1)


@pytest.mark.parametrize("leave", [socket.socket.close, reset])
@pytest.mark.parametrize(
    "step", [b"INCR n\r\nSELECT 0\r\n", b"EVAL '%s' 0\r\n" % BUSY_INCR], ids=["steps", "work"]
)
def test_the_rest_of_a_dead_pipeline_neither_detains_nor_follows_a_later_write(at, bystander, step, leave):
    count = 45_000 // len(step)  # The close must fit into the receive buffer behind it.
    send_and_close(at, step * count, leave)
    [ran] = ask(bystander, "INCRBY n 0")
    wait_until_alone(at)
    assert int(at.direct.get("n")) == ran < count


def test_a_client_that_dies_while_the_proxy_does_not_read_it_comes_first_too(at, bystander):
    stream = at.socket()
    stream.settimeout(0.5)
    with suppress(TimeoutError):
        stream.sendall(b"INCR n\r\nSELECT 0\r\n" * UNSENT_BYTES_MAX)
    reset(stream)
    [ran] = ask(bystander, "INCRBY n 0")
    wait_until_alone(at)
    assert int(at.direct.get("n")) == ran


def test_a_departed_reader_detains_nobody_and_is_not_cut(at, bystander):
    client = Connection(stream := at.socket())
    client.send("EVAL_RO 'while true do end' 0 | PING")
    stream.shutdown(socket.SHUT_WR)
    assert ask(bystander, "INCR n") == [1]
    eventually(lambda: ask(at.connect(), "SCRIPT KILL") == [b"OK"])
    assert ["killed" in str(client.read()), client.read()] == [True, b"PONG"]


def test_a_closer_keeps_its_place_although_its_script_needs_a_long_entry(at, bystander):
    script = b'for i = 1, 3000000 do end redis.call("rpush", "all", "script")'
    send_and_close(at, b"RPUSH all first\r\nEVAL '%s' 0\r\nRPUSH all last\r\n" % script)
    assert ask(bystander, "RPUSH all later") == [4]
    assert at.direct.lrange("all", 0, -1) == [b"first", b"script", b"last", b"later"]


@pytest.mark.parametrize(("step", "count"), [("SELECT 0", 1000), ("GET large", 20), ("LRANGE list 0 -1", 5)])
def test_a_half_closed_client_gets_its_whole_pipeline_beside_a_writer(at, bystander, step, count):
    at.direct.set("large", bytes(300_000))
    at.direct.rpush("list", *range(50_000))
    client = Connection(stream := at.socket())
    client.send(" | ".join([f"{step} | INCR n"] * count))
    stream.shutdown(socket.SHUT_WR)
    for number in range(1, count + 1):
        assert ask(bystander, "INCR other") == [number]
        assert [client.read(), client.read()][1] == number


def test_a_long_pipeline_of_a_closer_runs_whole_beside_a_reader(at, bystander):
    send_and_close(at, b"INCR n\r\nSELECT 0\r\n" * 1000)
    eventually(lambda: ask(bystander, "GET n") == [b"1000"])


def test_an_abandoned_transaction_that_watches_an_absent_key_comes_first(at, bystander):
    for _ in range(5):
        ask(Connection(stream := at.socket()), "WATCH absent")
        stream.sendall(b"MULTI\r\nSET k old\r\nEXEC\r\n")
        stream.close()
        assert ask(bystander, "SET k new GET") == [b"old"]


def test_a_half_closed_client_without_replies_is_not_taken_for_dead(at, bystander):
    client = Connection(stream := at.socket())
    client.send(" | ".join(["CLIENT REPLY OFF", *["INCR n | SELECT 0"] * 1000, "CLIENT REPLY ON", "GET n"]))
    stream.shutdown(socket.SHUT_WR)
    assert ask(bystander, "INCR other") == [1]
    assert [client.read(), client.read()] == [b"OK", b"1000"]


def test_a_half_closed_client_that_others_have_passed_survives_its_link(at):
    bystander, client = at.connect("PING"), Connection(stream := at.socket())
    ask(client, "PING")
    at.board.cuts = BEFORE
    client.send('EVAL \'for i = 1, 3000000 do end return redis.call("incr", "n")\' 0')
    stream.shutdown(socket.SHUT_WR)
    assert ask(bystander, "INCR other") == [1]
    assert client.read() == 1
