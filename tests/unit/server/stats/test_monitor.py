"""MONITOR: what others see of a client's commands."""

from dataclasses import dataclass, field

import pytest

from respraft.server.commands.table import COMMANDS
from respraft.server.stats.monitor import SHOWN_BYTES_MAX, Monitors
from tests.unit.server.commands.fakes import CONFIG, make_output_limits


@dataclass(eq=False)
class Client:
    address: str = "127.0.0.1:50001"
    database: int = 3
    protocol: int = 2
    output_bytes: int = 0
    seen: list[bytes] = field(default_factory=list)
    closed: bool = False

    def push(self, data: bytes) -> None:
        self.seen.append(data)

    def abort(self) -> None:
        self.closed = True


def make_monitors(used: list[bool] | None = None) -> Monitors:
    changes: list[bool] = [] if used is None else used
    monitors = Monitors(
        COMMANDS,
        make_output_limits(),
        time_s=lambda: 12.5,
        when_used=lambda: changes.append(bool(monitors)),
    )
    return monitors


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        ([b"get", b"k"], b'"get" "k"'),
        ([b"SET", b"k", b'a"\\\n\r\t\a\b\x00\xff'], b'"SET" "k" "a\\"\\\\\\n\\r\\t\\a\\b\\x00\\xff"'),
        ([b"GET", b"\\x07\\\a\x7f'"], b'"GET" "\\\\x07\\\\\\a\\x7f\'"'),
        ([b"GET", b'"'], b'"GET" "\\""'),
        ([b"AUTH", b"user", b"secret"], b'"AUTH" "(redacted)" "(redacted)"'),
        (
            [b"HELLO", b"3", b"AUTH", b"user", b"secret", b"SETNAME", b"x"],
            b'"HELLO" "3" "AUTH" "(redacted)" "(redacted)" "SETNAME" "x"',
        ),
    ],
)
def test_a_monitor_sees_a_command_without_passwords(words: list[bytes], shown: bytes) -> None:
    monitors, monitor = make_monitors(), Client()
    monitors.add(monitor)
    monitors.show(Client(), [words])
    assert monitor.seen == [b"+12.500000 [3 127.0.0.1:50001] " + shown + b"\r\n"]


def test_a_monitor_sees_the_beginning_of_a_very_long_command() -> None:
    monitors, monitor = make_monitors(), Client()
    monitors.add(monitor)
    monitors.show(Client(), [[b"SET", b"k", b"x" * SHOWN_BYTES_MAX]])
    [line] = monitor.seen
    assert line.endswith(b'"SET" "k" "%b... (65408 more bytes)"\r\n' % (b"x" * 128))


def test_a_monitor_sees_the_commands_of_scripts() -> None:
    monitors, monitor = make_monitors(), Client()
    monitors.add(monitor)
    monitors.show_script(3, [b"get", b"k"])
    assert monitor.seen == [b'+12.500000 [3 lua] "get" "k"\r\n']


@pytest.mark.parametrize("line", ["CONFIG SET a b", "CLIENT KILL x", "NOSUCH", "GET"])
def test_a_monitor_does_not_see_administration_and_wrong_commands(line: str) -> None:
    monitors, monitor = make_monitors(), Client()
    monitors.add(monitor)
    monitors.show(Client(), [line.encode().split()])
    assert monitor.seen == []


def test_a_slow_monitor_is_disconnected() -> None:
    monitors, monitor = make_monitors(), Client(output_bytes=CONFIG.client.subscriber_bytes_max + 1)
    monitors.add(monitor)
    monitors.show(Client(), [[b"PING"]])
    assert monitor.closed


def test_the_server_learns_whether_there_are_monitors() -> None:
    used: list[bool] = []
    monitors, first, second = make_monitors(used), Client(), Client()
    monitors.add(first)
    monitors.add(second)
    monitors.remove(first)
    monitors.remove(first)
    monitors.remove(second)
    assert used == [True, False]
