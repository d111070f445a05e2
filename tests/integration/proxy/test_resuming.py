"""A connection changes its node at chosen moments. Its client sees what a direct client sees, or a close."""

import os
import random
import re
import socket
import time
from contextlib import closing

import msgspec
import pytest

from respraft.engine.ledger import REPLY_BYTES_MAX
from respraft.proxy import wire
from respraft.runtime.scheduler import IN_FLIGHT_COMMANDS_MAX
from tests.integration.eventually import eventually
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.proxy.stage import CLOSED, ask
from tests.integration.proxy.switchboard import AFTER, BEFORE, NEVER, Switchboard
from tests.integration.wire import Connection

CONVERSATIONS = {
    "mixed": "SET k 1 | GET k | DEL k | GET k | INCR k | KEYS * | DEL k | PING | INCR k | GET k",
    "errors": "INCR n | NOSUCH | LPUSH n a | GET | INCR n | SELECT 99 | INCR n",
    "state": "SELECT 3 | CLIENT SETNAME me | INCR n | CLIENT GETNAME | RESET | INCR n | CLIENT GETNAME",
    "types": "ZINCRBY z 1.5 a | HSET h a b | HGETALL h | SADD s a | SPOP s 5 | ZPOPMIN z | LPOP none",
    "transactions": "MULTI | INCR n | EXEC | GET n | MULTI | INCR n | PUBLISH c m | LPOP n | EXEC | INCR n",
    "local commands in EXEC": "MULTI | INCR n | SELECT 2 | INCR n | CLIENT GETNAME | EXEC | INCR n",
    "failed MULTI": "MULTI | INCR n | NOSUCH | INCR n | EXEC | MULTI | MULTI | INCR n | DISCARD | INCR n",
    "watch": "SET k 1 | WATCH k never | MULTI | INCR k | EXEC | WATCH k | INCR k | MULTI | INCR k | EXEC",
    "watch of an absent key": "WATCH gone | SET gone 1 | DEL gone | MULTI | INCR n | EXEC | INCR n",
    "scripts": """EVAL 'return redis.call("incr", "n")' 0 | EVAL_RO 'return redis.call("get", "n")' 0""",
    "blocking": "RPUSH q a b c | BLPOP q 0 | LLEN q | BLMOVE q r LEFT LEFT 0 | BLPOP none 0.01 | LPOP q 9",
    "large replies": "SETRANGE a 1048575 x | COPY a b | GETDEL a | GET b | GETDEL b | INCR n | DBSIZE",
    "users": "INCR n | AUTH app secret | INCR n | INCR app:n | GET app:n | DEL app:n | AUTH app no | GET n",
    "subscriptions": "SUBSCRIBE a | PSUBSCRIBE b* | PING | UNSUBSCRIBE | PUNSUBSCRIBE | INCR n",
    "quit": "INCR n | QUIT",
}


@pytest.mark.parametrize("name", CONVERSATIONS)
def test_the_replies_are_those_of_a_direct_connection_wherever_the_link_ends(at, name):
    def talk(protocol, lines, port=0):
        at.direct.flushall()
        connection = at.connect(f"HELLO {protocol}", port=port)
        return [reply for line in lines for reply in ask(connection, line)]

    whole = CONVERSATIONS[name]
    for protocol, cuts in ((2, BEFORE), (3, BEFORE), (2, AFTER)):
        expected = talk(protocol, [whole], at.cluster.nodes[1].client_port)
        for lines in ([whole], whole.split(" | ")):
            at.board.cuts, at.board.lost = cuts, set()
            assert talk(protocol, lines) == expected
            assert len(at.board.lost) >= len(lines)


def _fallbacks(at):
    pages = "".join(at.cluster.http(node_id, "/metrics")[1] for node_id in at.cluster.nodes)
    return sum(map(float, re.findall(r"^respraft_watch_fallbacks_total (.+)", pages, re.MULTILINE)))


@pytest.mark.parametrize("count", [1, 2001])
@pytest.mark.parametrize("is_touched", [False, True])
def test_a_change_of_node_aborts_a_transaction_only_if_its_key_came_and_went(at, count, is_touched):
    keys, before = [f"directory:entry:{number}" for number in range(count)], _fallbacks(at)
    client = at.connect(*[f"WATCH {' '.join(keys[start : start + 900])}" for start in range(0, count, 900)])
    others = [f"temporary:{number}" for number in range(15_000)] + keys[-1:] * is_touched
    at.direct.pipeline().mset(dict.fromkeys(others, 1)).delete(*others).execute()
    at.move()
    assert ask(client, "MULTI | INCR n | EXEC")[-1] == (None if is_touched else [1])
    assert _fallbacks(at) == before


def test_watched_keys_that_are_too_many_to_carry_abort_and_are_counted(at):
    rng, before = random.Random(0), _fallbacks(at)
    client = at.connect("WATCH " + " ".join(rng.randbytes(100).hex() for _ in range(900)))
    at.move()
    assert ask(client, "MULTI | INCR n | EXEC")[-1] is None
    eventually(lambda: _fallbacks(at) == before + 1)


@pytest.mark.parametrize("cuts", [BEFORE, AFTER])
def test_a_transaction_keeps_its_time(at, cuts):
    at.board.cuts, client = cuts, at.connect()
    script = """EVAL 'return redis.call("time")' 0"""
    for count, line in enumerate(["MULTI | TIME | INCR n | " + script] * 2, 1):
        ask(client, line)
        [[asked, counted, in_script]] = ask(client, "EXEC")
        assert (asked, counted) == (in_script, count)


@pytest.mark.parametrize("cuts", [BEFORE, AFTER])
def test_commands_without_replies_run_once(at, cuts):
    at.board.cuts = cuts
    client = at.connect()
    client.send("CLIENT REPLY OFF | INCR n | MULTI | INCR n | EXEC | CLIENT REPLY ON")
    client.send("CLIENT REPLY SKIP | INCR n | INCR n")
    assert [client.read(), client.read()] == [b"OK", 4]


def test_a_long_write_runs_once(at):
    at.board.cuts = BEFORE
    script = """EVAL 'for i = 1, 6100 do redis.call("incr", "n") end return 7' 0"""
    assert ask(at.connect(), f"INCR n | {script} | INCR n") == [1, 7, 6102]


def test_a_read_that_is_too_large_to_keep_runs_again_before_the_next_write(at):
    at.board.cuts = BEFORE
    length, value, deleted = ask(at.connect(), f"SETRANGE a {REPLY_BYTES_MAX} x | GET a | DEL a")
    assert (len(value), deleted) == (length, 1)


def test_a_command_may_be_half_sent_and_its_client_half_closed(at):
    at.board.cuts = BEFORE
    stream = at.socket()
    stream.sendall(b"INCR n\r\n\r\n*2\r\n$4\r\nINCR\r\n$1\r")
    assert stream.recv(99) == b":1\r\n"
    stream.sendall(b"\nn\r\n")
    assert stream.recv(99) == b":2\r\n"
    at.board.cuts = NEVER
    stream.sendall(b"INCR n\r\n")
    stream.shutdown(socket.SHUT_WR)
    assert [stream.recv(99), stream.recv(99)] == [b":3\r\n", b""]


def test_a_client_may_send_a_large_pipeline_before_it_reads(at):
    client, value = at.connect(), bytes(100_000)
    client.send_all([[b"SET", b"k", value], [b"GET", b"k"]] * 300)
    assert all(client.read() == reply for reply in [b"OK", value] * 300)


def test_reads_between_writes_take_no_further_entries(at):
    client = at.connect("INCR n")
    before = at.cluster.status(1)["applied_index"]
    ask(client, " | ".join(["HINCRBY h a 1 | HGETALL h"] * 15))
    assert at.cluster.status(1)["applied_index"] - before < 5


def test_connecting_reading_and_moving_leave_no_record(at):
    before = at.total("proxy_records")
    clients = [at.connect("SELECT 1", "GET k") for _ in range(20)]
    at.move()
    eventually(lambda: at.total("proxied_clients") == 20)
    assert at.total("proxy_records") <= before
    assert all(ask(client, "PING") == [b"PONG"] for client in clients)


def test_a_stored_publish_counts_the_subscribers(at):
    at.connect("SUBSCRIBE news", port=at.cluster.nodes[1].client_port)
    for node_id in at.cluster.nodes:
        with at.cluster.client(node_id) as direct:
            eventually(lambda direct=direct: direct.pubsub_numsub("news")[0][1])
    at.board.cuts = BEFORE
    assert ask(at.connect(), "PUBLISH news a | MULTI | PUBLISH news b | EXEC") == [1, b"OK", b"QUEUED", [1]]


def test_the_timeout_of_a_blocked_client_does_not_begin_again(at):
    stream, began = at.socket(), time.monotonic()
    stream.sendall(b"BLPOP q 1\r\n")
    stream.settimeout(0.3)

    def reply():
        try:
            return stream.recv(99)
        except TimeoutError:
            return at.move()

    assert eventually(reply) == b"*-1\r\n"
    assert time.monotonic() - began >= 0.99


def test_the_dollar_of_xread_keeps_its_meaning(at):
    at.direct.xadd("s", {"a": 1}, "1-1")
    eventually(lambda: at.total("blocked_clients") == 0)
    client = at.connect()
    client.send("XREAD BLOCK 0 STREAMS s $")
    eventually(lambda: at.total("blocked_clients") == 1)
    at.board.hold()
    at.direct.xadd("s", {"a": 2}, "2-1")
    at.board.release()
    assert client.read() == [[b"s", [[b"2-1", [b"a", b"2"]]]]]
    assert ask(client, "PING") == [b"PONG"]


def test_a_blocked_client_that_leaves_takes_no_element(at):
    client = at.connect()
    client.send("BLPOP q 0")
    eventually(lambda: at.total("blocked_clients") == 1)
    client.close()
    eventually(lambda: at.total("blocked_clients") == 0)
    at.direct.rpush("q", "job")
    assert at.direct.llen("q") == 1


def test_a_subscriber_gets_what_was_published_while_it_had_no_node(at):
    client = at.connect("SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE s", "SUBSCRIBE old", "UNSUBSCRIBE old")
    for text in (b"1", b"2", b"3"):
        at.board.hold()
        at.direct.pipeline().publish("old", text).publish("a", text).spublish("s", text).execute()
        at.board.release()
        got = [client.read() for _ in range(3)]
        assert got == [[b"message", b"a", text], [b"pmessage", b"a*", b"a", text], [b"smessage", b"s", text]]
    assert ask(client, "PING") == [[b"pong", b""]]


def test_a_subscriber_is_closed_if_no_node_has_its_messages(at):
    client = at.connect("SUBSCRIBE a")
    at.board.hold()
    at.direct.publish("a", "missed")
    at.direct.eval("for i = 1, 33 do redis.call('publish', 'b', ARGV[1]) end", 0, bytes(1 << 20))
    at.board.release()
    assert client.read() == CLOSED


@pytest.mark.parametrize("line", ["MONITOR", "SUBSCRIBE __redis__:invalidate"])
def test_what_only_one_node_knows_is_closed(at, line):
    client = at.connect("HELLO 3", line)
    at.move()
    assert client.read() == CLOSED


@pytest.mark.parametrize("lines", [["CONFIG RESETSTAT"], ["MULTI", "INCR n", "ACL DELUSER nobody", "EXEC"]])
def test_an_unanswered_administrative_command_does_not_run_again(at, lines):
    answered = at.connect(*lines)
    at.move()
    assert ask(answered, "PING") == [b"PONG"]
    client = at.connect(*lines[:-1])
    at.board.cuts = BEFORE
    assert ask(client, lines[-1]) == [CLOSED]


def test_a_lost_reply_that_was_too_large_closes_the_connection(at):
    client = at.connect(f"SETRANGE k {REPLY_BYTES_MAX} x")
    at.board.cuts = BEFORE
    assert ask(client, "GETDEL k | INCR n") == [CLOSED] * 2
    assert at.direct.dbsize() == 0
    eventually(lambda: "reply_not_kept" in at.proxy.log())


@pytest.mark.parametrize("rule", ["resetpass", "off", "-select", "resetchannels"])
def test_the_next_node_checks_the_login_and_the_rules(at, rule):
    client = at.connect("AUTH app secret", "SELECT 1", "SUBSCRIBE a")
    at.board.hold()
    at.set_user(rule)
    at.board.release()
    assert client.read() == CLOSED


@pytest.mark.parametrize("line", ["CLIENT KILL USER app", "ACL DELUSER app"])
def test_a_deliberate_close_is_final(at, line):
    idle, blocked = at.connect("AUTH app secret"), at.connect("AUTH app secret")
    blocked.send("BLPOP app:q 0")
    eventually(lambda: at.total("blocked_clients") == 1)
    at.direct.execute_command(*line.split())
    assert idle.read() == blocked.read() == CLOSED


def test_a_protocol_error_follows_the_earlier_replies_and_is_final(at):
    stream = at.socket()
    stream.sendall(b"INCR n\r\n" + wire.GREETING + b"INCR n\r\n")
    client = Connection(stream)
    assert [client.read() for _ in range(3)] == [
        1,
        "error: ERR Protocol error: invalid multibulk length",
        CLOSED,
    ]


@pytest.mark.parametrize(
    ("kind", "size", "body"),
    [(wire.DATA, 8, b"INCR n\r\n"), (wire.HELLO, 1, b"x"), (wire.HELLO, 1 << 30, b"")],
)
def test_a_node_closes_what_only_greets_like_a_proxy(at, kind, size, body):
    stream = at.socket(at.cluster.nodes[1].client_port)
    stream.sendall(wire.GREETING + wire.TO_NODE.pack(kind, size, 0, 0, 0) + body)
    assert Connection(stream).read() == CLOSED
    assert at.direct.dbsize() == 0


def frame(kind, body):
    return wire.TO_NODE.pack(kind, len(body), 0, wire.NUMBER_MAX, 0) + body


def hung_link(at, commands, kind=wire.DATA):
    """Send commands to node 1 as a proxy that acknowledges nothing."""
    port = at.cluster.nodes[1].client_port
    probe, link = at.socket(port), at.socket(port)
    probe.sendall(wire.GREETING + frame(wire.PROBE, bytes(16)))
    history = wire.decode_status(probe.recv(1000)[wire.TO_PROXY.size :]).history
    hello = wire.Hello(bytes(16), os.urandom(16), 1, history, True, False, False, 0, 0, 0, b"", None)
    hello = msgspec.structs.replace(hello, version=wire.VERSION)
    link.sendall(wire.GREETING + frame(wire.HELLO, wire.encode(hello)) + frame(kind, commands))
    return link


@pytest.mark.parametrize("kind", [wire.HELLO, wire.PROBE, wire.NAMES, 99])
def test_a_frame_out_of_turn_ends_its_link_and_runs_nothing(at, kind):
    with hung_link(at, b"INCR n\r\n", kind).makefile("rb") as link:
        assert b"is_final" in link.read()
    assert at.direct.dbsize() == 0


def test_writes_that_wait_for_a_hung_proxy_hold_up_nobody(at):
    for _ in range(IN_FLIGHT_COMMANDS_MAX // 1000 + 2):
        link = hung_link(at, b"SELECT 0\r\nMULTI\r\n" + b"INCR n\r\n" * 1000 + b"EXEC\r\n")
        eventually(lambda link=link: b"+OK" in link.recv(1000))
    assert ask(at.connect(port=at.cluster.nodes[1].client_port), " | ".join(["INCR n"] * 200))[-1] == 200


def test_xread_counts_as_blocked_only_when_the_proxy_has_its_ids(at):
    eventually(lambda: at.total("blocked_clients") == 0)
    link = hung_link(at, b"XREAD BLOCK 0 STREAMS s $\r\n")
    eventually(lambda: b"XREAD" in link.recv(1000))
    assert at.total("blocked_clients") == 0


def test_the_blocked_command_of_a_vanished_proxy_takes_no_element(at):
    link = hung_link(at, b"BLPOP q 0\r\n")
    while link.recv(1000):
        pass
    at.direct.rpush("q", "job")
    assert (at.total("blocked_clients"), at.direct.llen("q")) == (0, 1)


def test_a_stopping_proxy_awaits_a_long_read(at):
    with ProxyProcess([at.board.address], "--drain-timeout", 60) as proxy:
        client = at.connect(port=proxy.port)
        client.send("EVAL_RO 'while true do end' 0 | INCR n")
        eventually(
            lambda: any(each["cmd"] == "eval_ro" and int(each["idle"]) for each in at.direct.client_list())
        )
        idle = at.connect("PING", port=proxy.port)
        proxy.process.terminate()
        assert idle.read() == CLOSED
        at.direct.script_kill()
        assert "killed" in client.read()
        assert [client.read(), client.read()] == [1, CLOSED]


@pytest.mark.parametrize("last", [b"QUIT\r\n", b"*x\r\n"])
def test_the_last_replies_of_a_connection_come_again_from_the_same_node(at, last):
    with (
        closing(Switchboard([at.cluster.nodes[1].client_port])) as board,
        ProxyProcess([board.address]) as proxy,
    ):
        board.cuts = BEFORE
        stream = at.socket(proxy.port)
        stream.sendall(b"INCR n\r\n" + last)
        client = Connection(stream)
        assert [client.read() for _ in range(3)][::2] == [1, CLOSED]
