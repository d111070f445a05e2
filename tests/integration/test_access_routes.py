"""A rule that forbids a command holds for every spelling of the command, and for every way to send it."""

import socket
from collections.abc import Iterator
from itertools import count
from typing import Any, Final

import pytest

from respraft.engine.catalog.definition import NO_AUTH, NO_SCRIPT, Definition, Kind
from respraft.engine.catalog.documentation import categories
from respraft.server.commands.table import COMMANDS
from tests.integration import wire
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

FORBIDDEN: Final = [
    each
    for command in COMMANDS.commands
    for each in (command, *command.subcommands.values())
    if each.function is not None and not each.flags & NO_AUTH
]
PARTS: Final = 4
AROUND: Final = (b"MULTI", b"EXEC", b"DISCARD")
SCRIPT: Final = b"return redis.pcall(unpack(ARGV))"
ALIKE: Final = 20
"""So many equal commands take the fast ways for pipelines."""

_ids: Final = count()


class Client(wire.Connection):
    def ask(self, *commands: list[bytes] | str) -> list[Any]:
        self.send_all([each.encode().split() if isinstance(each, str) else each for each in commands])
        return [self.read() for _ in commands]


def connect(cluster: Cluster, node_id: int) -> Client:
    return Client(socket.create_connection((LOOPBACK, cluster.nodes[node_id].client_port)))


@pytest.fixture
def clients(shared_cluster: Cluster) -> Iterator[tuple[Client, Client]]:
    """An administrator, and a client of the user `limited` on another node."""
    shared_cluster.wait_for_features()
    admin, limited = connect(shared_cluster, 1), connect(shared_cluster, 2)
    assert admin.ask("ACL SETUSER limited reset on nopass ~* &* +@all") == [b"OK"]
    assert limited.ask("AUTH limited x") == [b"OK"]
    yield admin, limited
    admin.close()
    limited.close()


def spellings(definition: Definition) -> list[list[bytes]]:
    """Return calls of a command with the least number of arguments."""
    name = definition.name.split(b"|")
    arguments = [b"1"] * (definition.args_min - len(name))
    names = [name, [word.lower() for word in name], [word.title() for word in name]]
    if name[0] == b"RAFT":
        names.append([b".".join(name)])
    elif COMMANDS.named(definition.name.replace(b"RAFT.", b"RAFT|")) not in (None, definition):
        names.append(definition.name.split(b"."))
    return [[*each, *arguments] for each in names]


def assert_forbidden(admin: Client, client: Client, definition: Definition, args: list[bytes]) -> None:
    def is_refusal(reply: Any) -> bool:
        return "no permissions to run the" in str(reply)

    assert is_refusal(*admin.ask([b"ACL", b"DRYRUN", b"limited", *args])), args
    assert all(map(is_refusal, client.ask(*[args] * ALIKE))), args
    if definition.name in AROUND:
        return
    for number in (1, ALIKE):
        _, *queued, aborted = client.ask("MULTI", *[args] * number, "EXEC")
        assert all(map(is_refusal, queued)) and "EXECABORT" in aborted, args
    if definition.kind is Kind.LOCAL:
        return
    once = [b"RAFT.ONCE", b"%d" % next(_ids), b"1"]
    for wrapped in ([b"RAFT.IF", b"none", b"0", *args], [*once, b"RAFT.IF", b"none", b"0", *args]):
        assert is_refusal(*admin.ask([b"ACL", b"DRYRUN", b"limited", *wrapped])), wrapped
        assert is_refusal(*client.ask(wrapped)), wrapped
    if not definition.flags & NO_SCRIPT:
        assert "no permissions to run the" in client.ask([b"EVAL", SCRIPT, b"0", *args])[0], args


@pytest.mark.parametrize("part", range(PARTS))
def test_a_rule_with_the_name_of_a_command_holds_everywhere(
    clients: tuple[Client, Client], part: int
) -> None:
    admin, client = clients
    for definition in FORBIDDEN[part::PARTS]:
        assert admin.ask(f"ACL SETUSER limited +@all -{definition.full_name}") == [b"OK"]
        for args in spellings(definition)[2:]:
            assert_forbidden(admin, client, definition, args)


@pytest.mark.parametrize("rule", ["@admin", "@write", "@read", "@blocking", "raft", "client", "sentinel"])
def test_a_rule_about_many_commands_holds_everywhere(clients: tuple[Client, Client], rule: str) -> None:
    admin, client = clients
    assert admin.ask(f"ACL SETUSER limited -{rule} +eval") == [b"OK"]
    concerned = [
        each for each in FORBIDDEN if each.full_name.startswith(f"{rule}|") or rule[1:] in categories(each)
    ]
    assert concerned
    for definition in concerned:
        for args in spellings(definition)[1::2]:
            assert_forbidden(admin, client, definition, args)


def test_a_pipeline_does_not_get_around_a_rule_about_multi(clients: tuple[Client, Client]) -> None:
    admin, client = clients
    assert "wrong number" in client.ask("MULTI x", "SET a 1", "EXEC")[0]
    admin.ask("ACL SETUSER limited -multi")
    refused, alone, without = client.ask("MULTI", "SET a 1", "EXEC")
    assert ("NOPERM" in refused, alone, "without MULTI" in without) == (True, b"OK", True)


@pytest.mark.parametrize(
    ("rule", "line"),
    [
        ("-raft.status", "RAFT STATUS"),
        ("-client|list", "CLIENT LIST"),
        ("-get", "GET a"),
        ("-set", "SET a 1"),
    ],
)
def test_a_new_rule_holds_for_a_queued_command(clients: tuple[Client, Client], rule: str, line: str) -> None:
    admin, client = clients
    assert client.ask("MULTI", line) == [b"OK", b"QUEUED"]
    admin.ask(f"ACL SETUSER limited {rule}")
    [[reply]] = client.ask("EXEC")
    assert "NOPERM" in reply


@pytest.mark.parametrize(
    ("line", "push"),
    [
        ("BLPOP jobs 0", "RPUSH jobs x"),
        ("BLMOVE jobs taken LEFT RIGHT 0", "RPUSH jobs x"),
        ("BZPOPMIN jobs 0", "ZADD jobs 1 x"),
        ("XREAD BLOCK 0 STREAMS jobs 0", "XADD jobs * a b"),
    ],
)
def test_a_new_rule_holds_for_a_blocked_client(clients: tuple[Client, Client], line: str, push: str) -> None:
    admin, client = clients
    admin.ask("DEL jobs")
    client.send(line)
    eventually(lambda: "flags=b" in str(admin.ask("CLIENT LIST")))
    admin.ask(f"ACL SETUSER limited -{line.split(maxsplit=1)[0]}", push)
    assert "NOPERM" in client.read()
    assert admin.ask("EXISTS jobs") == [1]


def test_a_new_rule_holds_for_a_queued_select(clients: tuple[Client, Client]) -> None:
    admin, client = clients
    assert client.ask("MULTI", "SELECT 1", "SET elsewhere x") == [b"OK", b"QUEUED", b"QUEUED"]
    admin.ask("ACL SETUSER limited -select")
    assert "EXECABORT Transaction discarded because of: NOPERM" in client.ask("EXEC")[0]
    assert admin.ask("SELECT 1", "EXISTS elsewhere") == [b"OK", 0]
