"""The connection of a client, with a fake socket and a fake server: bundles, order and limits."""

import asyncio
import tracemalloc
from collections.abc import Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from respraft.config import ClientConfig
from respraft.engine.acl.rules import User
from respraft.engine.catalog.definition import Definition, Kind
from respraft.engine.catalog.table import CommandTable
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction
from respraft.engine.outcomes import NeedsLog
from respraft.node.replies import give
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.columns import UNIFORM_MIN
from respraft.replica.state_machine import Command
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.resp.requests import RequestLimits
from respraft.runtime.deferred import Deferred
from respraft.runtime.refusals import refusal_error
from respraft.runtime.scheduler import (
    IN_FLIGHT_COMMANDS_MAX,
    PASS_STEPS_MAX,
    STEPS_A_SECOND,
)
from respraft.server.clients.multi import Transaction
from respraft.server.clients.tracking import Tracking
from respraft.server.commands.table import COMMANDS
from respraft.server.commands.views import NO_REPLY, Ask, LocalReply
from respraft.server.connections.connection import LOCAL_COMMANDS_MAX, ClientConnection
from respraft.server.connections.pipeline import (
    BEHIND_WAIT_BYTES_MAX,
    BUNDLE_COMMANDS_START,
    BUNDLE_REPLY_BYTES,
    QUEUED_BYTES_MAX,
)
from respraft.server.connections.socket import DEAF_S_MAX
from tests.unit.server.commands.fakes import (
    CONFIG,
    FakeServer,
    make_subscriptions,
)

LIMITS = RequestLimits(
    arguments_max=1000, bulk_bytes_max=1 << 20, inline_bytes_max=1 << 16, header_bytes_max=1 << 16
)


INFO_S = 0.001
"""How long INFO takes."""


class FakeTransport:
    """Records what a connection does with its socket."""

    def __init__(self) -> None:
        self.written = b""
        self.reading = True
        self.closed = ""
        self.unsent = 0

    def get_extra_info(self, name: str) -> tuple[str, int] | None:
        return {"peername": ("127.0.0.1", 50000), "sockname": ("127.0.0.1", 7001)}.get(name)

    def write(self, data: bytes) -> None:
        self.written += data

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def close(self) -> None:
        self.closed = self.closed or "closed"

    def abort(self) -> None:
        self.closed = self.closed or "aborted"


def run_local(owner: FakeOwner, client: ClientConnection, args: Command) -> LocalReply:
    if args[:2] == [b"CLIENT", b"REPLY"]:
        client.reply_mode = args[2].decode().lower()
        return OK if client.reply_mode == "on" else NO_REPLY
    if args[0] == b"QUIT":
        client.close_after_reply()
    if args[0] == b"INFO":
        owner.clock_s += INFO_S
    if args[0] == b"RAFT.LEADER":
        return owner.deferred
    if args[0] == b"RAFT.WATCH":
        return Ask(too_old)
    if args[0] == b"ACL":
        return Ask(lambda _replies: owner.deferred, writes=[args])
    return b" ".join(args)


def faked(definition: Definition) -> Definition:
    if definition.kind is Kind.ANYWHERE:
        return replace(definition, function=lambda _context, args: b" ".join(args))
    if definition.kind is not Kind.LOCAL:
        return definition
    subcommands = {name: faked(each) for name, each in definition.subcommands.items()}
    return replace(definition, function=run_local, subcommands=subcommands)


TABLE = CommandTable(map(faked, COMMANDS.commands))
CLIENT_CONFIG = ClientConfig(listen="127.0.0.1:7001", bulk_bytes_max=1 << 20, query_buffer_bytes_max=2 << 20)


class FakeOwner(FakeServer):
    """Server and registry. It keeps the bundles for the tests to answer. Local commands return their text."""

    def __init__(self) -> None:
        super().__init__(config=replace(CONFIG, client=CLIENT_CONFIG), table=TABLE)
        self.remote.replica_waits = self
        self.overlaps_reads = False
        self.held_bytes = 0
        self.too_long_requests = 0
        self.machine = Mock(wraps=self.machine, may_only_read=self.may_only_read)
        self.readers: list[bytes] = []
        self.relieved = 0
        self.bundles: list[tuple[list[Command], list[tuple[int, Command]]]] = []
        self.refusal: Refusal | None = None
        self.full = False
        self.is_congested = False
        self.waited_ms = 0.0  # For a long read.
        self.sizes: list[int] = []
        self.deferred = Deferred()  # The reply to RAFT.LEADER.

    def answer_soon(self, answer: Answer) -> None:
        self.soon.append(lambda: answer.client.answer(answer))

    def may_only_read(self, args: Command) -> bool:
        return args[1] in self.readers

    def submit(self, bundle: Bundle) -> Refusal | None:
        if self.refusal is None:
            self.bundles.append((bundle.writes, bundle.reads))
            self.sizes.append(bundle.request_bytes)
        return self.refusal

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        return refusal_error(refusal, no_cluster="none")

    is_shut = False

    def connected(self, client: ClientConnection) -> bool:
        return not self.full

    def disconnected(self, client: ClientConnection) -> None:
        self.gone = client.id

    def __contains__(self, client: ClientConnection) -> bool:
        """Nobody has sent WAIT."""
        return False

    def unblock(self, client: ClientConnection, error: ReplyError | None) -> bool:
        waits = client.in_flight and not self.bundles
        if waits:
            self.deferred.resolve(error)
        return waits

    def authenticated(self, client: ClientConnection) -> None:
        self.welcome = client.id

    def throttle(self, client: ClientConnection) -> None:
        pass

    def long_read_ms(self, client: ClientConnection) -> float:
        return self.waited_ms

    def relieve(self) -> None:
        self.relieved += 1

    def next_pass(self) -> None:
        """Call the functions that wait for the next pass of the event loop."""
        soon, self.soon = self.soon, []
        for callback in soon:
            callback()


UNREAD_BYTES_MAX = CLIENT_CONFIG.output_buffer_bytes_max


class Idle:
    """A client that waits for its turn and then does nothing."""

    def take_turn(self) -> None:
        pass


class Peer:
    """The client's side of one connection."""

    def __init__(self, *, full: bool = False, owner: FakeOwner | None = None) -> None:
        self.owner = owner or FakeOwner()
        self.owner.full = full
        self.transport = FakeTransport()
        self.connection = ClientConnection(self.owner, self.owner, 1, LIMITS)
        self.connection.connection_made(cast(asyncio.BaseTransport, self.transport))

    def send(self, *lines: str) -> None:
        self.connection.data_received("".join(f"{line}\r\n" for line in lines).encode())

    def answer(self, *replies: Reply) -> None:
        self.connection.answer(Answer(self.connection, len(replies), replies))

    def take(self) -> bytes:
        written, self.transport.written = self.transport.written, b""
        return written


@pytest.fixture
def peer() -> Peer:
    return Peer()


def too_old(_replies: Sequence[Reply]) -> Reply:
    """Refuse to continue a local command after the replies that it needs."""
    raise ReplyError("COMPACTED", "too old")


def words(*lines: str) -> list[Command]:
    return [line.encode().split() for line in lines]


def test_a_pipeline_is_one_bundle_in_which_reads_keep_their_places(peer: Peer) -> None:
    peer.send("SET a 1", "GET a", "SET a 2", "GET a")
    assert peer.owner.bundles == [(words("SET a 1", "SET a 2"), [(1, [b"GET", b"a"]), (2, [b"GET", b"a"])])]
    peer.answer(OK, b"1", OK, b"2")
    assert peer.take() == b"+OK\r\n$1\r\n1\r\n+OK\r\n$1\r\n2\r\n"


def test_a_reply_may_come_later_than_the_commands_that_it_needs(peer: Peer) -> None:
    peer.send("ACL SETUSER alice on", "GET a")
    peer.answer(OK)
    assert (peer.take(), len(peer.owner.bundles)) == (b"", 1)
    peer.owner.deferred.resolve(OK)
    peer.owner.next_pass()
    assert (peer.take(), len(peer.owner.bundles)) == (b"+OK\r\n", 2)


def test_a_read_is_refused_if_the_rules_change_before_its_answer(peer: Peer) -> None:
    peer.send("SET a 1", "GET a")
    peer.connection.user = User(b"alice")  # Without any permissions.
    peer.connection.renew_check()
    peer.answer(OK, b"1")  # The write was checked when it ran.
    assert peer.take() == b"+OK\r\n-NOPERM User alice has no permissions to run the 'get' command\r\n"


def test_commands_wait_while_a_bundle_is_in_flight(peer: Peer) -> None:
    peer.send("SET a 1")
    peer.send("GET a", "PING")
    assert len(peer.owner.bundles) == 1
    peer.answer(OK)
    assert peer.owner.bundles[1:] == [([], [(0, [b"GET", b"a"]), (0, [b"PING"])])]
    assert peer.take() == b"+OK\r\n"


def test_a_script_that_may_only_read_runs_as_a_read_and_again_as_a_write_if_it_writes() -> None:
    owner = FakeOwner()
    owner.readers = [b"sha"]
    peer = Peer(owner=owner)
    script = [b"EVALSHA", b"sha", b"0"]
    peer.send("EVALSHA sha 0")
    assert owner.bundles == [([], [(0, script)])]
    owner.readers.clear()
    peer.answer(NeedsLog(script))
    assert owner.bundles[1:] == [([script], [])]
    assert peer.take() == b""
    peer.answer(7)
    assert peer.take() == b":7\r\n"


def test_a_script_with_other_commands_behind_it_is_a_write() -> None:
    owner = FakeOwner()
    owner.readers = [b"sha"]
    peer = Peer(owner=owner)
    peer.send("EVALSHA sha 0", "GET a")
    assert owner.bundles == [([[b"EVALSHA", b"sha", b"0"]], [(1, [b"GET", b"a"])])]


def test_a_local_command_that_concerns_the_connection_ends_the_bundle(peer: Peer) -> None:
    peer.send("SET a 1", "SELECT 3", "GET a")
    assert peer.owner.bundles == [(words("SET a 1"), [])]
    peer.answer(OK)
    assert peer.take() == b"+OK\r\n$8\r\nSELECT 3\r\n"
    assert len(peer.owner.bundles) == 2


def test_ping_alone_needs_no_replica_and_in_a_pipeline_is_part_of_the_bundle(peer: Peer) -> None:
    peer.send("PING", "ECHO x")
    assert (peer.take(), peer.owner.bundles) == (b"$4\r\nPING\r\n$6\r\nECHO x\r\n", [])
    peer.send("SET a 1", "PING", "SET b 1")
    assert peer.owner.bundles == [(words("SET a 1", "SET b 1"), [(1, [b"PING"])])]


def test_a_refused_command_is_answered_in_order(peer: Peer) -> None:
    peer.send("SET a 1", "GET", "NOSUCH x", "GET a")
    peer.answer(OK)
    peer.answer(b"1")
    lines = peer.take().split(b"\r\n")
    assert lines[0] == b"+OK" and lines[3:] == [b"$1", b"1", b""]
    assert lines[1].startswith(b"-ERR wrong number of arguments for 'get'")
    assert lines[2].startswith(b"-ERR unknown command 'NOSUCH'")


def test_an_error_after_the_replies_that_a_local_command_needs_is_its_reply(peer: Peer) -> None:
    peer.send("RAFT.WATCH a FROM 1", "PING")
    peer.answer()
    assert peer.take() == b"-COMPACTED too old\r\n$4\r\nPING\r\n"


def test_each_command_of_a_refused_bundle_gets_an_error_and_the_next_bundle_follows(peer: Peer) -> None:
    peer.owner.refusal = Refusal.BUSY
    peer.send("SET a 1", "SET b 1", "PING")
    assert peer.take().count(b"-BUSY") == 3  # PING was part of the bundle.
    peer.owner.refusal = None
    peer.send("SET a 1")
    assert len(peer.owner.bundles) == 1


@pytest.mark.parametrize(
    ("refusal", "code"),
    [
        (Refusal.NO_LEADER, b"-CLUSTERDOWN No raft leader"),
        (Refusal.BUSY, b"-BUSY"),
        (Refusal.LOADING, b"-LOADING"),
        (Refusal.NO_CLUSTER, b"-NOCLUSTER none"),
        (Refusal.OUTCOME_UNKNOWN, b"-TIMEOUT outcome unknown"),
        (Refusal.READ_UNCONFIRMED, b"-TIMEOUT"),
    ],
)
def test_the_code_of_a_refusal_tells_whether_the_write_may_be_executed(
    peer: Peer, refusal: Refusal, code: bytes
) -> None:
    peer.send("SET a 1", "SET b 1")
    peer.connection.answer(Answer(peer.connection, 2, (), refusal))
    written = peer.take()
    assert written.startswith(code) and written.count(b"\r\n") == 2


def test_reply_off_and_skip_drop_replies_and_nothing_else(peer: Peer) -> None:
    peer.send("CLIENT REPLY SKIP", "SET a 1", "SET b 1")
    assert peer.owner.bundles == [(words("SET a 1"), [])]
    peer.answer(OK)
    peer.answer(OK)
    assert peer.take() == b"+OK\r\n"
    peer.send("CLIENT REPLY OFF", "SET a 1")
    peer.answer(OK)
    peer.send("CLIENT REPLY ON")
    assert peer.take() == b"+OK\r\n"


def test_an_invalid_request_is_reported_after_the_replies_to_earlier_commands(peer: Peer) -> None:
    peer.connection.data_received(b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*1\r\n!\r\n")
    assert peer.take() == b""
    peer.answer(None)
    assert peer.take() == b"$-1\r\n-ERR Protocol error: expected '$', got '!'\r\n"
    assert peer.transport.closed == "closed"


def test_an_invalid_request_is_reported_to_a_client_that_has_closed_its_side(peer: Peer) -> None:
    peer.connection.data_received(b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*1\r\n!\r\n")
    assert peer.connection.eof_received() is True
    peer.answer(None)
    assert peer.take() == b"$-1\r\n-ERR Protocol error: expected '$', got '!'\r\n"
    assert peer.transport.closed == "closed"


@pytest.mark.parametrize("mode", ["OFF", "SKIP"])
def test_an_invalid_request_is_not_reported_after_client_reply_off(peer: Peer, mode: str) -> None:
    peer.send(f"CLIENT REPLY {mode}")
    peer.connection.data_received(b"*1\r\n!\r\n")
    assert (peer.take(), peer.transport.closed) == (b"", "closed")


def test_a_browser_is_disconnected_without_a_reply(peer: Peer) -> None:
    peer.send("POST / HTTP/1.1", "Host: x")
    assert (peer.take(), peer.transport.closed) == (b"", "closed")


def test_quit_answers_earlier_commands_and_drops_later_ones(peer: Peer) -> None:
    peer.send("SET a 1", "QUIT", "SET b 1")
    peer.answer(OK)
    assert peer.take() == b"+OK\r\n$4\r\nQUIT\r\n"
    assert peer.transport.closed == "closed" and len(peer.owner.bundles) == 1


def test_a_client_that_has_closed_its_side_still_gets_its_replies(peer: Peer) -> None:
    peer.send("SET a 1", "SELECT 1", "SET b 1")
    assert peer.connection.eof_received() is True
    peer.answer(OK)
    assert peer.transport.closed == ""
    peer.answer(OK)
    assert peer.take().endswith(b"+OK\r\n") and peer.transport.closed == "closed"


def test_a_client_that_closes_its_side_after_waiting_for_a_long_read_has_gone(peer: Peer) -> None:
    peer.send("KEYS *")
    peer.owner.waited_ms = 1000.0
    assert peer.connection.eof_received() is False


def test_an_idle_client_that_closes_its_side_is_closed_at_once(peer: Peer) -> None:
    assert peer.connection.eof_received() is False


def test_a_client_with_unread_replies_is_served_up_to_a_limit(peer: Peer) -> None:
    """A client library may send a whole pipeline before it reads the first reply."""
    peer.send("GET a", "SELECT 1", "GET b", "SELECT 2", "GET c")
    peer.transport.unsent = UNREAD_BYTES_MAX // 2
    peer.connection.pause_writing()
    peer.answer(b"x")
    peer.answer(b"x")
    assert len(peer.owner.bundles) == 3 and peer.transport.reading


def test_clients_with_unread_replies_share_one_limit(peer: Peer) -> None:
    peer.owner.held_bytes = UNREAD_BYTES_MAX  # Others'.
    peer.send("GET a")
    peer.transport.unsent = 1
    peer.connection.pause_writing()
    assert not peer.transport.reading
    assert peer.owner.held_bytes == UNREAD_BYTES_MAX + 1
    peer.connection.resume_writing()
    assert peer.owner.held_bytes == UNREAD_BYTES_MAX


def test_the_memory_of_a_closed_client_is_subtracted(peer: Peer) -> None:
    peer.send("GET a", "SELECT 1", "GET b")
    peer.transport.unsent = 1000
    peer.connection.pause_writing()
    peer.transport.unsent = 3000
    peer.answer(b"x")
    assert peer.owner.held_bytes == 3000
    peer.connection.connection_lost(None)
    assert peer.owner.held_bytes == 0


def test_the_incomplete_request_of_a_closed_client_is_freed(peer: Peer) -> None:
    request = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$9000\r\n" + bytes(8000)
    tracemalloc.start()
    try:
        peer.connection.data_received(request)
        held = tracemalloc.get_traced_memory()[0]
        peer.connection.abort()
        assert held - tracemalloc.get_traced_memory()[0] > 7000
    finally:
        tracemalloc.stop()


def test_a_client_with_too_many_unread_replies_must_read_first(peer: Peer) -> None:
    peer.send("GET a")
    peer.transport.unsent = UNREAD_BYTES_MAX // 2 + 1
    peer.connection.pause_writing()
    peer.send("GET b")
    peer.answer(b"x")
    assert len(peer.owner.bundles) == 1 and not peer.transport.reading
    peer.connection.resume_writing()
    assert len(peer.owner.bundles) == 2 and peer.transport.reading


def test_the_size_of_a_large_value_does_not_depend_on_its_pieces(peer: Peer) -> None:
    value = b"x" * (1 << 20)
    request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%b\r\n" % (len(value), value)
    for start in range(0, len(request), 1 << 16):
        peer.connection.data_received(request[start : start + (1 << 16)])
    assert peer.owner.sizes == [len(request)]
    peer.connection.data_received(request)
    assert peer.transport.reading is False


def test_the_size_of_a_large_command_is_not_shared_with_small_ones(peer: Peer) -> None:
    peer.send("SET a 1")
    peer.send(*["SET b 1"] * 100, "SET c " + "x" * 60_000)
    for _ in range(30):
        peer.send("SET c " + "x" * 60_000)
    peer.send(*["SET d 1"] * 1000)
    peer.answer(OK)
    assert peer.owner.sizes[1] < 1000
    peer.answer(*[OK] * BUNDLE_COMMANDS_START)


def test_local_and_refused_commands_take_turns(peer: Peer) -> None:
    other = Peer(owner=peer.owner)
    for line in ("TIME", "nosuch"):
        peer.owner.scheduler.add(Idle())
        peer.send(*[line] * 1000)
        other.send(*[line] * 1000)
        counts = []
        while peer.owner.soon:
            peer.owner.next_pass()
            counts.append((peer.take().count(b"\r\n"), other.take().count(b"\r\n")))
        assert sum(mine for mine, _ in counts) > 0
        assert all(abs(mine - others) <= LOCAL_COMMANDS_MAX for mine, others in counts)


def test_slow_local_commands_are_limited_in_each_pass(peer: Peer) -> None:
    peer.send(*["INFO"] * 100)
    counts = [peer.take().count(b"INFO")]
    while peer.owner.soon:
        peer.owner.next_pass()
        counts.append(peer.take().count(b"INFO"))
    assert sum(counts) == 100
    most = int(PASS_STEPS_MAX / STEPS_A_SECOND / INFO_S)
    assert max(counts) <= 2 * most + 2


def test_reads_that_were_too_much_work_are_submitted_again(peer: Peer) -> None:
    peer.send("GET a", "GET b", "GET c")
    peer.connection.answer(Answer(peer.connection, 1, [b"x"], None, words("GET b", "GET c")))
    assert peer.take() == b"$1\r\nx\r\n"
    assert [reads for _, reads in peer.owner.bundles][1] == [(0, [b"GET", b"b"]), (0, [b"GET", b"c"])]
    peer.answer(b"y", b"z")
    assert peer.take() == b"$1\r\ny\r\n$1\r\nz\r\n"


@pytest.mark.parametrize("around", [[], ["MULTI", "EXEC"]])
def test_scripts_that_write_wait_during_a_pause_although_the_first_one_only_reads(
    peer: Peer, around: list[str]
) -> None:
    pause = peer.owner.pause
    pause.begin(1, everything=False)
    peer.connection.renew_check()
    peer.send(*around[:1], "EVAL reads 0", *["EVAL writes 0"] * 4, *around[1:])
    assert all(b"writes" not in b" ".join(args) for writes, _ in peer.owner.bundles for args in writes)


def test_a_transaction_with_one_write_is_that_write(peer: Peer) -> None:
    peer.send("SET a 1", "MULTI", "INCR a", "EXEC", "GET a")
    assert peer.owner.bundles == [(words("SET a 1", "INCR a"), [(2, [b"GET", b"a"])])]
    peer.answer(OK, 2, b"2")
    assert peer.take() == b"+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:2\r\n$1\r\n2\r\n"


def test_a_transaction_with_one_write_has_its_errors_in_the_reply_to_exec(peer: Peer) -> None:
    peer.send("MULTI", "INCR a", "EXEC", "MULTI", "INCR b", "EXEC")
    refused = ReplyError("ERR", "no")
    connection = peer.connection
    connection.answer(Answer(connection, 2, [refused], Refusal.OUTCOME_UNKNOWN))
    text = peer.take().decode()
    assert text.startswith("+OK\r\n+QUEUED\r\n*1\r\n-ERR no\r\n+OK\r\n+QUEUED\r\n-TIMEOUT"), text


def test_a_transaction_inside_another_one_is_refused_although_it_is_complete(peer: Peer) -> None:
    peer.connection.transaction = Transaction(0)
    peer.send("MULTI", "INCR a", "EXEC")
    assert peer.owner.bundles == []


@pytest.mark.parametrize("line", ["EVAL script 0", "BLPOP a 0", "RAFT.IF a 0 INCR a", "GET a"])
def test_other_transactions_with_one_command_stay_transactions(peer: Peer, line: str) -> None:
    peer.send("MULTI", line, "EXEC")
    [(writes, reads)] = peer.owner.bundles
    assert [args[0] for args in writes + [args for _, args in reads]] == [TRANSACTION]


def test_uniform_commands_of_a_transaction_keep_their_places(peer: Peer) -> None:
    sets = [f"SET a {number}" for number in range(1000)]
    lines = ["GET a", *sets, "INCR a", *sets[:UNIFORM_MIN], "SET a 1 EX 5", "INCR a"]
    peer.send("MULTI", *lines, "EXEC")
    [([args], _)] = peer.owner.bundles
    assert decode_transaction(args) == (words(*lines), [0] * len(lines), [])


def test_a_transaction_that_was_too_much_work_is_submitted_again_and_answered_once(peer: Peer) -> None:
    peer.send("MULTI", "GET a", "EXEC", "MULTI", "GET b", "EXEC")
    [(_, [_, (_, second)])] = peer.owner.bundles
    peer.connection.answer(Answer(peer.connection, 1, [[b"x"]], None, [second]))
    assert peer.take() == b"+OK\r\n+QUEUED\r\n*1\r\n$1\r\nx\r\n"
    peer.answer([b"y"])
    assert peer.take() == b"+OK\r\n+QUEUED\r\n*1\r\n$1\r\ny\r\n"
    assert peer.connection.commands_total == 6


@pytest.mark.parametrize("split", range(1, 6))
def test_an_open_transaction_collects_its_commands_however_they_arrive(peer: Peer, split: int) -> None:
    transaction = peer.connection.transaction = Transaction(0)
    lines = ["SET a 1", "SELECT 2", "PING", "CLIENT ID", "GET a", "BLPOP a 0"]
    peer.send(*lines[:split])
    peer.send(*lines[split:])
    assert peer.take() == b"+QUEUED\r\n" * len(lines)
    assert transaction.commands == words("SET a 1", "PING", "GET a", "BLPOP a 0")
    assert (transaction.databases, [place for place, _ in transaction.local]) == ([0, 2, 2, 2], [1, 3])


def test_a_refused_command_fails_the_transaction_and_later_ones_are_still_queued(peer: Peer) -> None:
    transaction = peer.connection.transaction = Transaction(0)
    peer.send("SET a 1", "NOSUCH", "SET b 1", "SAVE", "SET c 1")
    assert [line[:4] for line in peer.take().splitlines()] == [b"+QUE", b"-ERR", b"+QUE", b"-ERR", b"+QUE"]
    assert transaction.failed and not transaction.commands


def test_a_congested_node_stops_reading_from_clients_that_send(peer: Peer) -> None:
    peer.owner.is_congested = True
    peer.send("SET a 1")
    assert not peer.transport.reading


def test_a_socket_is_not_read_while_many_requests_wait(peer: Peer) -> None:
    value = "x" * (QUEUED_BYTES_MAX // 32)
    peer.send("SET a 1")
    reading = []
    for _ in range(34):
        peer.send(f"SET a {value}")
        reading.append(peer.transport.reading)
    assert reading == sorted(reading, reverse=True) and len(set(reading)) == 2
    peer.answer(OK)
    peer.answer(*[OK] * BUNDLE_COMMANDS_START)
    assert {peer.transport.reading} == {True}


def test_a_request_that_is_too_long_closes_the_connection(peer: Peer) -> None:
    peer.connection.data_received(b"*4\r\n$4\r\nMSET\r\n")
    for _ in range(2):
        peer.connection.data_received(b"$1048576\r\n" + b"x" * 1048576 + b"\r\n")
    assert peer.transport.closed == "aborted"


def test_a_congested_node_does_not_resume_reading(peer: Peer) -> None:
    peer.transport.unsent = UNREAD_BYTES_MAX
    peer.connection.pause_writing()
    peer.owner.is_congested = True
    peer.connection.resume_writing()
    reading = [peer.transport.reading]
    peer.owner.is_congested = False
    peer.connection.resume_reading()
    assert [*reading, peer.transport.reading] == [False, True]


def test_bundles_grow_while_replies_are_small_and_shrink_when_they_are_large(peer: Peer) -> None:
    def next_bundle() -> int:
        peer.send(*["GET a"] * 200)
        writes, reads = peer.owner.bundles[-1]
        return len(writes) + len(reads)

    sizes: list[int] = []
    reply: Any = b"x"
    peer.send(*["GET a"] * 200)
    for _ in range(3):
        count = len(peer.owner.bundles[-1][1])
        sizes.append(count)
        peer.answer(*[reply] * count)
    assert sizes == [BUNDLE_COMMANDS_START, 2 * BUNDLE_COMMANDS_START, 200 - 3 * BUNDLE_COMMANDS_START]
    assert next_bundle() == 4 * BUNDLE_COMMANDS_START
    peer.answer(*[bytes(BUNDLE_REPLY_BYTES)] * (4 * BUNDLE_COMMANDS_START))
    assert len(peer.owner.bundles[-1][1]) == 2 * BUNDLE_COMMANDS_START


def test_a_client_above_the_maximum_gets_an_error_and_is_closed() -> None:
    peer = Peer(full=True)
    assert peer.take() == b"-ERR max number of clients reached\r\n"
    peer.send("PING")
    assert (peer.take(), peer.transport.closed) == (b"", "closed")


def test_replies_to_a_closed_client_are_dropped(peer: Peer) -> None:
    peer.send("SET a 1", "SELECT 1")
    peer.connection.connection_lost(None)
    peer.answer(OK)
    assert (peer.take(), peer.owner.gone) == (b"", 1)


def test_a_stopping_node_answers_commands_in_flight_and_closes(peer: Peer) -> None:
    peer.send("SET a 1")
    peer.send("SET b 1")
    peer.connection.stop()
    assert peer.transport.closed == ""
    peer.answer(OK)
    assert (peer.take(), peer.transport.closed) == (b"+OK\r\n", "closed")


def test_a_finishing_connection_answers_all_commands_that_have_arrived(peer: Peer) -> None:
    peer.send("SET a 1")
    peer.send("SET b 1")
    peer.connection.finish()
    peer.answer(OK)
    assert peer.transport.closed == ""
    peer.answer(OK)
    assert (peer.take(), peer.transport.closed) == (b"+OK\r\n" * 2, "closed")


REFUSALS = [each for each in Refusal if each is not Refusal.NOT_HANDED_OVER]


@pytest.mark.parametrize("refusal", REFUSALS)
@pytest.mark.parametrize("line", ["BLPOP a 1", "XREAD BLOCK 1000 STREAMS s $", "RAFT.WATCH a"])
def test_a_waiting_client_is_closed_in_place_of_a_refusal(peer: Peer, line: str, refusal: Refusal) -> None:
    owner = peer.owner
    owner.refusal, owner.blocked = refusal, SimpleNamespace(wait=lambda *_: owner.deferred)
    peer.send("TIME", line, "TIME")
    owner.deferred.resolve(owner.refusal_error(refusal))
    peer.owner.next_pass()
    assert (peer.take(), peer.transport.closed) == (b"$4\r\nTIME\r\n", "closed")


@pytest.mark.parametrize("line", ["LPOP a", "XREAD STREAMS s 0", "ACL SETUSER me"])
def test_other_commands_get_their_refusal_after_a_subscription(peer: Peer, line: str) -> None:
    peer.send("SUBSCRIBE a")
    peer.take()
    peer.owner.refusal = Refusal.NO_LEADER
    peer.send(line)
    assert (peer.take(), peer.transport.closed) == (b"-CLUSTERDOWN No raft leader\r\n", "")


def test_later_commands_wait_for_a_deferred_reply(peer: Peer) -> None:
    peer.send("TIME", "RAFT.LEADER", "GET a", "TIME")
    assert peer.take() == b"$4\r\nTIME\r\n" and peer.connection.in_flight and not peer.owner.bundles
    peer.owner.deferred.resolve(b"later")
    peer.owner.soon.pop()()
    assert peer.take() == b"$5\r\nlater\r\n" and len(peer.owner.bundles) == 1
    peer.answer(b"x")
    assert peer.take() == b"$1\r\nx\r\n$4\r\nTIME\r\n"


def test_a_deferred_reply_that_is_ready_is_sent_in_order(peer: Peer) -> None:
    peer.owner.deferred.resolve(ReplyError("ERR", "no"))
    peer.owner.deferred.resolve(b"too late")
    peer.send("TIME", "RAFT.LEADER", "TIME")
    peer.owner.soon.pop()()
    assert peer.take() == b"$4\r\nTIME\r\n-ERR no\r\n$4\r\nTIME\r\n"


def test_a_client_may_disconnect_before_its_deferred_reply(peer: Peer) -> None:
    peer.send("RAFT.LEADER", "TIME")
    peer.connection.connection_lost(None)
    peer.owner.deferred.resolve(b"later")
    peer.owner.soon.pop()()
    assert peer.take() == b""


def test_a_client_that_has_closed_its_side_does_not_wait_for_others(peer: Peer) -> None:
    peer.send("RAFT.LEADER", "SET a 1")
    assert peer.connection.eof_received() is True
    peer.owner.soon.pop()()
    # Drivers send a command again on another connection if this one closes without a reply.
    assert peer.take() == b"" and peer.transport.closed == "closed"
    assert not peer.owner.bundles


GET = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n"
"""A command as client libraries write it."""


def test_a_large_input_is_parsed_in_pieces_while_others_wait(peer: Peer) -> None:
    peer.owner.scheduler.add(Idle())
    peer.connection.data_received(GET * 10_000)
    assert peer.owner.bundles == [] and not peer.transport.reading
    peer.owner.next_pass()
    assert len(peer.owner.bundles) == 1
    assert peer.connection.query_bytes > len(GET) * 9_000


def test_a_client_with_few_commands_does_not_wait_for_clients_with_many() -> None:
    owner = FakeOwner()
    greedy = [Peer(owner=owner) for _ in range(20)]
    for peer in greedy:
        peer.connection.data_received(GET * 10_000)
    served = len(owner.bundles)
    assert served < len(greedy)
    Peer(owner=owner).send("GET mine")
    assert owner.bundles[served:] == [([], [(0, [b"GET", b"mine"])])]


def test_clients_with_many_commands_take_turns() -> None:
    """Each client gets one turn before one gets another."""
    owner = FakeOwner()
    owner.scheduler.add(Idle())
    peers = [Peer(owner=owner) for _ in range(3)]
    for number, peer in enumerate(peers):
        peer.send(*[f"ECHO {number}"] * 1000, "TIME")
    order = []
    while owner.soon:
        owner.next_pass()
        order += [number for number, peer in enumerate(peers) if peer.take()]
    assert order[:3] == [0, 1, 2]
    assert {order.count(number) for number in range(3)} == {order.count(0)}


@pytest.mark.slow
def test_a_pass_ends_when_enough_is_parsed() -> None:
    """This also applies to input without commands."""
    owner = FakeOwner()
    owner.scheduler.add(Idle())
    peers = [Peer(owner=owner) for _ in range(20)]
    for peer in peers:
        peer.connection.data_received(b" \n" * 40_000)
    passes = 0
    while owner.soon:
        owner.next_pass()
        passes += 1
    assert passes > len(peers) * 40_000 // PASS_STEPS_MAX // 2
    assert all(peer.connection.query_bytes == 0 and peer.transport.reading for peer in peers)


def test_clients_with_many_commands_wait_while_many_are_in_flight() -> None:
    owner = FakeOwner()
    owner.scheduler.submitted(IN_FLIGHT_COMMANDS_MAX)
    greedy, modest = Peer(owner=owner), Peer(owner=owner)
    greedy.connection.data_received(GET * 5000)
    modest.send("GET mine")
    assert owner.bundles == [([], [(0, [b"GET", b"mine"])])]
    owner.next_pass()
    assert len(owner.bundles) == 1
    owner.scheduler.answered(IN_FLIGHT_COMMANDS_MAX)
    owner.next_pass()
    assert len(owner.bundles) == 2


def test_waiting_and_incomplete_requests_count_as_memory(peer: Peer) -> None:
    peer.send("GET a")
    peer.connection.data_received(GET * 100_000)
    waiting = peer.owner.held_bytes
    assert waiting >= 100_000 * len(GET)
    other = Peer(owner=peer.owner)
    other.connection.data_received(b"*2\r\n$3\r\nGET\r\n$100000\r\n" + b"x" * 50_000)
    assert peer.owner.held_bytes >= waiting + 50_000
    peer.connection.connection_lost(None)
    other.connection.connection_lost(None)
    assert peer.owner.held_bytes == 0


def test_the_server_is_told_when_clients_use_too_much_memory(peer: Peer) -> None:
    peer.owner.held_bytes = UNREAD_BYTES_MAX  # Others'.
    peer.send("GET a")
    assert peer.owner.relieved == 0
    peer.connection.data_received(b"*2\r\n$3\r\n")
    assert peer.owner.relieved == 1


def test_a_large_value_is_not_cut_into_small_pieces(peer: Peer) -> None:
    peer.connection.data_received(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$900000\r\n")
    peer.owner.scheduler.add(Idle())
    for _ in range(9):
        peer.connection.data_received(b"x" * 100_000)
    peer.connection.data_received(b"\r\n")
    assert [writes for writes, _ in peer.owner.bundles] == [[[b"SET", b"k", b"x" * 900_000]]]


def test_a_client_that_caches_gets_a_reply_and_its_invalidations_in_one_write(peer: Peer) -> None:
    """Otherwise it could take the old value from its cache after its own write."""
    peer.connection.tracking = Tracking()
    peer.send("SET k 1")
    peer.answer(OK)
    peer.connection.push(b">invalidation")
    assert peer.take() == b""
    while peer.owner.soon:
        peer.owner.next_pass()
    assert peer.take() == b"+OK\r\n>invalidation"


def test_a_reply_does_not_wait_for_invalidations_that_go_to_another_connection(peer: Peer) -> None:
    peer.connection.tracking = Tracking()
    peer.connection.tracking.redirect = 2
    peer.send("SET k 1")
    peer.answer(OK)
    assert peer.take() == b"+OK\r\n"


def opt_in(peer):
    tracking = peer.connection.tracking = Tracking()
    tracking.opt_in, tracking.redirect = True, 2
    return tracking


def test_client_caching_does_not_end_a_bundle(peer):
    tracking, choice = opt_in(peer), "CLIENT CACHING yes"
    peer.send("GET a", choice, "GET b", "GET c", choice, "MULTI", "GET d", "EXEC", choice, "INFO")
    assert tracking.chosen == [1, 3]
    peer.answer(1, 2, 3, [4])
    assert len(peer.owner.bundles) == 1
    local = b"$18\r\nCLIENT CACHING yes\r\n$4\r\nINFO\r\n"
    assert peer.take() == b":1\r\n+OK\r\n:2\r\n:3\r\n+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:4\r\n" + local


@pytest.mark.parametrize("word", ["no", "perhaps"])
def test_client_caching_that_fails_joins_no_bundle(peer, word):
    opt_in(peer)
    peer.send("GET a", f"CLIENT CACHING {word}", "GET b")
    assert peer.owner.bundles == [([], [(0, [b"GET", b"a"])])]


def test_a_read_that_did_not_fit_into_its_turn_is_still_chosen(peer):
    tracking = opt_in(peer)
    peer.send("GET a", "GET b", "CLIENT CACHING yes", "GET c")
    peer.connection.answer(Answer(peer.connection, 1, [1], unrun=[[b"GET", b"b"], [b"GET", b"c"]]))
    assert tracking.chosen == [1]
    peer.answer(2, 3)
    assert peer.take() == b":1\r\n:2\r\n+OK\r\n:3\r\n"


def test_the_cached_reads_of_rueidis_need_few_bundles(peer):
    opt_in(peer)
    peer.send(*["CLIENT CACHING YES", "MULTI", "PTTL k", "GET k", "EXEC"] * 200)
    while peer.connection.in_flight:
        peer.answer(*[[-2, None]] * len(peer.owner.bundles[-1][1]))
        peer.owner.next_pass()
    assert [len(reads) for _, reads in peer.owner.bundles] == [32, 64, 104]


def test_the_socket_of_a_blocked_client_is_read_so_that_its_end_is_noticed(peer: Peer) -> None:
    peer.send("RAFT.LEADER")
    line = "ECHO " + "x" * 993
    peer.send(*[line] * 200)
    assert peer.transport.reading
    peer.send(*[line] * (BEHIND_WAIT_BYTES_MAX // 1000))
    assert not peer.transport.reading


def test_other_nodes_hear_of_a_subscription_before_the_client_has_its_reply(peer: Peer) -> None:
    """The client may ask another node for PUBSUB NUMSUB next."""
    written: list[bytes] = []
    subscriptions = peer.owner.subscriptions = make_subscriptions(
        lambda _to, _data: written.append(peer.take())
    )
    subscriptions.remote.link_up(2)
    subscriptions.subscribe(peer.connection, subscriptions.channels, b"news")
    peer.send("SUBSCRIBE news")
    assert written == [b""] and peer.take()


@pytest.mark.parametrize(
    ("count", "replies", "refusal", "unrun"),
    [
        (1, [b"a"], None, []),
        (3, [b"a", b"b", b"c"], None, []),
        (2, [b"a"], None, []),
        (2, [b"a", b"b"], None, [[b"GET", b"b"]]),
        (1, [], Refusal.BUSY, []),
        (2, [b"a", b"b", b"c"], Refusal.BUSY, []),
    ],
)
def test_an_answer_without_one_reply_for_each_command_closes_the_connection(
    peer: Peer, caplog: pytest.LogCaptureFixture, count: int, replies: Any, refusal: Any, unrun: Any
) -> None:
    peer.send("GET a", "GET b")
    peer.send("GET c")
    give([Answer(peer.connection, count, replies, refusal, unrun)])
    assert (peer.take(), peer.transport.closed, len(peer.owner.bundles)) == (b"", "aborted", 1)
    assert "a bundle of 2 commands" in caplog.text


def stop_reading(peer: Peer, unsent: int) -> None:
    peer.transport.unsent = unsent
    peer.connection.pause_writing()
    assert not peer.transport.reading
    for _ in range(2):
        peer.connection.watch_output()


def test_a_client_that_sends_before_it_reads_has_its_requests_kept(peer: Peer) -> None:
    stop_reading(peer, UNREAD_BYTES_MAX // 2 + 1)
    lines = [f"SET k{number} {'x' * 50_000}" for number in range(60)]
    for line in lines:
        assert peer.transport.reading
        peer.send(line)
    assert not peer.owner.bundles
    peer.connection.resume_writing()
    while peer.connection.in_flight or peer.owner.soon:
        if peer.connection.in_flight:
            peer.answer(*[OK] * len(peer.owner.bundles[-1][0]))
        peer.owner.next_pass()
    assert [args for writes, _ in peer.owner.bundles for args in writes] == words(*lines)


def test_short_replies_go_on_while_others_hold_most_of_the_limit(peer: Peer) -> None:
    peer.send("SET key a-long-value")
    peer.answer(OK)
    peer.owner.held_bytes = UNREAD_BYTES_MAX // 5 * 4
    stop_reading(peer, 1000)
    peer.send("SET key another")
    assert len(peer.owner.bundles) == 2


@pytest.mark.parametrize("reads", [False, True])
def test_without_room_only_a_client_that_reads_nothing_is_closed(peer: Peer, caplog, reads: bool) -> None:
    peer.owner.held_bytes = UNREAD_BYTES_MAX - 10_000
    stop_reading(peer, 1000)
    for _ in range(DEAF_S_MAX):
        assert not peer.transport.reading
        peer.transport.unsent -= reads
        peer.connection.watch_output()
    assert bool(peer.transport.closed) == ("has read no reply" in caplog.text) == (not reads)


def test_a_client_that_keeps_sending_after_quit_is_closed(peer: Peer) -> None:
    peer.send("QUIT")
    peer.transport.unsent, peer.transport.closed = 1000, ""
    for _ in range(DEAF_S_MAX + 1):
        peer.connection.watch_output()
    assert peer.transport.closed == "aborted"
