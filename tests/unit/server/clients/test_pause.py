"""CLIENT PAUSE: which commands wait, and for how long."""

import pytest

from respraft.engine.catalog.definition import Definition
from respraft.resp.errors import ReplyError
from respraft.server.clients.multi import Transaction
from respraft.server.clients.pause import Pause
from respraft.server.commands.table import COMMANDS
from tests.unit.server.commands.fakes import FakeTimers, says_reads


class Client:
    def __init__(self) -> None:
        self.transaction: Transaction | None = None
        self.ran: list[list[bytes]] = []

    def run_again(self, args: list[bytes]) -> None:
        self.ran.append(args)


class Node:
    """A pause and one client."""

    def __init__(self) -> None:
        self.timers = FakeTimers()
        self.client = Client()
        self.pause = Pause(self.timers, lambda: None, says_reads)

    def waits(self, line: str) -> bool:
        """Send a command; tell whether it has to wait."""
        args = line.encode().split()
        check = self.pause.check(self.client, COMMANDS.check) if self.pause.active else COMMANDS.check
        definition = check(args)
        assert isinstance(definition, Definition)
        if definition is COMMANDS.check(args):
            return False
        assert definition.function is not None
        definition.function(None, self.client, args)
        return True


@pytest.mark.parametrize(
    ("line", "everything", "waits"),
    [
        ("SET k v", False, True),
        ("PUBLISH c m", False, True),
        ("GET k", False, False),
        ("PING", False, False),
        ("GET k", True, True),
        ("PING", True, True),
        ("CLIENT PAUSE 1", True, True),
        ("CLIENT UNPAUSE", True, False),
    ],
)
def test_a_pause_holds_writes_or_everything(line: str, everything: bool, waits: bool) -> None:
    node = Node()
    node.pause.begin(1, everything=everything)
    assert node.waits(line) == waits


def test_a_transaction_that_writes_waits() -> None:
    node = Node()
    node.client.transaction = Transaction(0)
    node.pause.begin(1, everything=False)
    assert not node.waits("EXEC")
    node.client.transaction.commands.append([b"GET", b"k"])
    assert not node.waits("EXEC")
    node.client.transaction.commands.append([b"SET", b"k", b"v"])
    assert node.waits("EXEC")


def test_a_script_that_says_that_it_only_reads_does_not_wait() -> None:
    node = Node()
    node.pause.begin(1, everything=False)
    assert node.waits("EVAL writes 0")
    assert not node.waits("EVAL reads 0")


def test_commands_run_when_the_pause_ends() -> None:
    node = Node()
    node.pause.begin(1, everything=False)
    assert node.waits("SET k v")
    assert node.client in node.pause
    node.timers.sleep(0.9)
    assert node.client.ran == []
    node.timers.sleep(0.1)
    assert node.client.ran == [[b"SET", b"k", b"v"]]
    assert not node.pause.active and len(node.pause) == 0


def test_a_second_pause_does_not_weaken_the_first() -> None:
    node = Node()
    node.pause.begin(10, everything=True)
    node.pause.begin(1, everything=False)
    node.timers.sleep(5)
    assert node.waits("GET k")
    node.timers.sleep(5)
    assert not node.waits("SET k v")


def test_a_client_that_has_gone_runs_nothing() -> None:
    node = Node()
    node.pause.begin(1, everything=True)
    assert node.waits("GET k")
    node.pause.leave(node.client)
    node.pause.end()
    assert node.client.ran == []


def test_a_wrong_command_is_refused_at_once() -> None:
    node = Node()
    node.pause.begin(1, everything=True)
    assert isinstance(node.pause.check(node.client, COMMANDS.check)([b"GET"]), ReplyError)
