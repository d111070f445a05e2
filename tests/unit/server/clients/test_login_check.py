"""Clients that have not logged in, and clients on other hosts if there is no password."""

import asyncio
import gc
import tracemalloc
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import cast

import pytest

from respraft.config import Config
from respraft.engine.scripts.observations import LOGGED_BYTES_MAX
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.state_machine import Command
from respraft.resp.errors import ReplyError
from respraft.server.clients.login_check import (
    COMMANDS_MAX,
    DENIED_COMMANDS_MAX,
    INPUT_BYTES_MAX,
    OUTPUT_BYTES_MAX,
)
from respraft.server.connections.connection import NAME_BYTES_MAX
from respraft.server.connections.registry import ConnectionRegistry
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.redis_server import REFERENCE, reference
from tests.unit.server.commands.fakes import CONFIG, FakeServer, ignore, make_accounts

NOAUTH = b"-NOAUTH Authentication required.\r\n"
WRONGPASS = b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"
REMOTE = "192.0.2.7"


def config(**client: object) -> Config:
    return replace(CONFIG, client=replace(CONFIG.client, **client))  # type: ignore[arg-type]


PASSWORD = config(requirepass="pa55", max_clients=3)


class Transport:
    """The socket of one client."""

    def __init__(self, host: str) -> None:
        self.host = host
        self.written = b""
        self.unsent = 0
        self.closed = ""

    def get_extra_info(self, name: str) -> tuple[str, int]:
        return (self.host, 50000) if name == "peername" else ("127.0.0.1", 7001)

    def write(self, data: bytes) -> None:
        self.written += data

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def pause_reading(self) -> None:
        pass

    def close(self) -> None:
        self.closed = self.closed or "closed"

    def abort(self) -> None:
        self.closed = self.closed or "aborted"


class Server(FakeServer):
    """A server with real connections and local commands. It only records the other commands."""

    def __init__(self, config: Config) -> None:
        super().__init__(config=config)
        replica = SimpleNamespace(congested=False, overlaps_reads=False, client_gone=ignore)
        self.clients = ConnectionRegistry(self, replica, lambda: 1, self.call_soon)
        self.submitted: list[Command] = []
        self.barriers: list[Bundle] = []

    def submit(self, bundle: Bundle) -> Refusal | None:
        self.submitted += [*bundle.writes, *(command for _, command in bundle.reads)]
        if not bundle.count:
            self.barriers.append(bundle)
        return None


class Client:
    """One client of a server, and its socket."""

    def __init__(self, server: Server, host: str = "127.0.0.1") -> None:
        self.server = server
        self.transport = Transport(host)
        self.connection = server.clients.accept()
        self.connection.connection_made(cast(asyncio.BaseTransport, self.transport))

    def says(self, *lines: str) -> bytes:
        """Send the lines in one piece, and return the replies."""
        return self.sends("".join(f"{line}\r\n" for line in lines).encode())

    def sends(self, data: bytes) -> bytes:
        self.transport.written = b""
        self.connection.data_received(data)
        while self.server.barriers:
            client = self.server.barriers.pop().client
            client.answer(Answer(client, 0, []))
        return self.transport.written


def serving(node_config: Config, scenario: Callable[[Server], None]) -> None:
    scenario(Server(node_config))


def test_before_the_password_only_logging_in_is_possible() -> None:
    def scenario(server: Server) -> None:
        client = Client(server)
        assert client.says("GET a", "PING", "CLIENT LIST") == 3 * NOAUTH
        assert client.says("HELLO 3").startswith(b"-NOAUTH HELLO must be called with the client already ")
        assert client.says("RESET") == b"+RESET\r\n"
        assert client.says("AUTH wrong", "AUTH bob pa55", "HELLO 3 AUTH default wrong") == 3 * WRONGPASS
        assert client.says("GET a") == NOAUTH
        assert server.submitted == []
        assert client.says("AUTH pa55", "GET a") == b"+OK\r\n"
        assert server.submitted == [[b"GET", b"a"]]

    serving(PASSWORD, scenario)


LINES_ABOUT_PASSWORDS = """
HELLO
HELLO 3
HELLO 9
HELLO 3 foo
HELLO 3 SETNAME a
HELLO 3 AUTH default wrong
HELLO 3 AUTH bob pa55
HELLO 3 AUTH default pa55 AUTH default wrong
HELLO 3 AUTH default wrong foo
GET
GET a
PING
NOSUCH a
CLIENT NOSUCH
COMMAND COUNT
AUTH
AUTH wrong
AUTH a b c
AUTH default wrong
AUTH bob pa55
RESET
GET a
AUTH pa55
ECHO a
AUTH wrong
ECHO a
RESET
ECHO a
AUTH default pa55
ECHO a
"""


@pytest.mark.requires_tool(REFERENCE)
def test_replies_about_passwords_are_those_of_redis() -> None:
    def scenario(server: Server) -> None:
        client = Client(server)
        with reference(REFERENCE) as redis:
            redis.run([b"CONFIG", b"SET", b"requirepass", b"pa55"])
            redis.run([b"RESET"])
            for line in LINES_ABOUT_PASSWORDS.split("\n")[1:-1]:
                assert client.says(line) == redis.run(line.encode().split()), line

    serving(PASSWORD, scenario)


@pytest.mark.parametrize(
    "line",
    ["AUTH pa55", "AUTH default pa55", "HELLO 2 AUTH default pa55", "HELLO 3 AUTH default pa55 SETNAME a"],
)
def test_every_way_to_log_in(line: str) -> None:
    def scenario(server: Server) -> None:
        client = Client(server)
        assert client.says(line)[:1] in (b"+", b"*", b"%")
        assert client.connection.authenticated

    serving(PASSWORD, scenario)


def test_a_wrong_password_does_not_log_out_but_reset_does() -> None:
    def scenario(server: Server) -> None:
        client = Client(server)
        assert client.says("AUTH pa55", "AUTH wrong", "ECHO a") == b"+OK\r\n" + WRONGPASS + b"$1\r\na\r\n"
        assert client.says("RESET", "GET a", "AUTH pa55", "ECHO a") == (
            b"+RESET\r\n" + NOAUTH + b"+OK\r\n$1\r\na\r\n"
        )

    serving(PASSWORD, scenario)


def test_requests_before_the_password_are_small() -> None:
    def scenario(server: Server) -> None:
        refused = b"-ERR Protocol error: unauthenticated %b length\r\n"
        assert Client(server).sends(b"*11\r\n") == refused % b"multibulk"
        assert Client(server).sends(b"*2\r\n$16385\r\n") == refused % b"bulk"
        client = Client(server)
        client.sends(b"*3\r\n" + 2 * (b"$16384\r\n" + b"x" * 16384 + b"\r\n"))
        assert client.transport.closed == "aborted"
        client = Client(server)
        client.sends(b"*0\r\n" * INPUT_BYTES_MAX)
        assert client.transport.closed == "aborted"

    serving(PASSWORD, scenario)


def test_data_right_after_the_password_has_the_normal_limits() -> None:
    def scenario(server: Server) -> None:
        value = b"x" * 50_000
        client = Client(server)
        request = (
            b"*2\r\n$4\r\nAUTH\r\n$4\r\npa55\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$50000\r\n" + value + b"\r\n"
        )
        assert client.sends(request) == b"+OK\r\n"
        assert server.submitted == [[b"SET", b"a", value]]

    serving(PASSWORD, scenario)


def test_a_client_that_continues_without_the_password_is_closed() -> None:
    def scenario(server: Server) -> None:
        client = Client(server)
        assert client.says(*["AUTH wrong"] * (COMMANDS_MAX + 10)) == COMMANDS_MAX * WRONGPASS
        assert client.transport.closed == "closed"

    serving(PASSWORD, scenario)


def test_a_client_that_does_not_read_refusals_is_closed() -> None:
    def scenario(server: Server) -> None:
        client = Client(server)
        client.transport.unsent = OUTPUT_BYTES_MAX + 1
        client.says("GET a")
        assert client.transport.closed == "aborted"

    serving(PASSWORD, scenario)


def test_new_clients_replace_those_without_the_password_and_no_others() -> None:
    def scenario(server: Server) -> None:
        known = Client(server)
        known.says("AUTH pa55")
        first, second, third = Client(server), Client(server), Client(server)
        assert [first.transport.closed, second.transport.closed] == ["aborted", ""]
        assert len(server.clients.by_id) == 3
        second.says("AUTH pa55")
        third.says("AUTH pa55")
        assert Client(server).transport.written == b"-ERR max number of clients reached\r\n"
        assert known.transport.closed == ""

    serving(PASSWORD, scenario)


def test_without_a_password_only_clients_on_the_same_host_are_served() -> None:
    def scenario(server: Server) -> None:
        for host in ("127.0.0.1", "::1", "::ffff:127.0.0.1"):
            assert Client(server, host).says("ECHO a") == b"$1\r\na\r\n"
        for host in (REMOTE, "::ffff:192.0.2.7", "fe80::1%eth0"):
            client = Client(server, host)
            reply = client.says("AUTH x")
            assert reply.startswith(b"-DENIED ")
            assert b"client.requirepass" in reply and b"client.trust_network" in reply
            assert client.says(*["GET a"] * 10) == (DENIED_COMMANDS_MAX - 1) * reply
            assert client.transport.closed == "closed"

    serving(config(), scenario)


def test_other_hosts_are_served_with_the_password_or_in_a_trusted_network() -> None:
    def with_password(server: Server) -> None:
        assert Client(server, REMOTE).says("AUTH pa55", "ECHO a") == b"+OK\r\n$1\r\na\r\n"

    def trusted(server: Server) -> None:
        assert Client(server, REMOTE).says("ECHO a") == b"$1\r\na\r\n"

    serving(PASSWORD, with_password)
    serving(config(trust_network=True), trusted)


@pytest.mark.parametrize(
    ("host", "request_", "said"),
    [
        (REMOTE, b"GET a\r\n", "client at 192.0.2.7 refused: without a password "),
        ("::1", b"*1\r\n!\r\n", "client at ::1 closed: \"Protocol error: expected '$', got '!'\""),
    ],
)
def test_repeated_problems_of_a_client_are_logged_once(
    caplog: pytest.LogCaptureFixture, host: str, request_: bytes, said: str
) -> None:
    def scenario(server: Server) -> None:
        for _ in range(5):
            Client(server, host).sends(request_)

    serving(config(), scenario)
    [record] = caplog.records
    assert record.getMessage().startswith(said)


def test_failed_logins_and_unknown_commands_keep_only_the_beginnings_of_names() -> None:
    def scenario(server: Server) -> None:
        client, name = Client(server), "n" * 15_000
        assert client.says(f"AUTH {name} x") == WRONGPASS
        assert client.says("AUTH pa55") == b"+OK\r\n"
        assert client.says(name).startswith(b"-ERR unknown command")
        [entry] = server.accounts.log
        assert entry.user == b"n" * LOGGED_BYTES_MAX
        assert client.connection.last_command == b"n" * NAME_BYTES_MAX

    serving(PASSWORD, scenario)


def test_failed_logins_leave_nothing_in_the_caches_of_users_and_rows() -> None:
    def scenario(server: Server) -> None:
        accounts = make_accounts(server.config.client.requirepass, users=Keyspace().machine.users)
        caller = Client(server).connection
        tracemalloc.start()
        try:
            for number in range(2000):
                with pytest.raises(ReplyError, match="WRONGPASS"):
                    accounts.log_in(caller, b"%10000d" % number, b"x", command=b"AUTH")
            gc.collect()
            kept, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert kept < 1 << 20

    serving(PASSWORD, scenario)


@pytest.mark.parametrize(
    "line",
    ["AUTH bob x", "HELLO 3 AUTH bob x", "HELLO x", "ACL SETUSER bob +nothing", "PSUBSCRIBE " + "*" * 20_000],
    ids=lambda line: line[:20],
)
def test_a_refused_request_is_freed_without_the_garbage_collector(line: str) -> None:
    def scenario(server: Server) -> None:
        client = Client(server)
        client.says("AUTH pa55", line)
        gc.collect()
        assert client.says(line).startswith(b"-")
        assert gc.collect() == 0

    serving(PASSWORD, scenario)
