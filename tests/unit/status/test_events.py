"""The events that RAFT.EVENTS and the status page show."""

import json
import logging

import pytest

from respraft.logs import repeatable
from respraft.status.events import EVENTS_MAX, REPEAT_MS, TEXT_CHARACTERS_MAX, EventLog
from tests.unit.server.commands.fakes import FakeServer


class Log:
    """An event log, and a clock for what it gets."""

    def __init__(self) -> None:
        self.events = EventLog()
        self.time_s = 1_700_000_000.0

    def write(self, text: str, name: str = "raft", level: int = logging.INFO, **extra: object) -> None:
        record = logging.LogRecord(f"respraft.{name}", level, "", 0, "%s", (text,), None)
        record.created = self.time_s
        record.__dict__.update(extra)
        self.events.handle(record)

    @property
    def texts(self) -> list[str]:
        return [event.text for event in self.events.last()]


def test_events_are_what_the_process_logs() -> None:
    log = EventLog()
    logger = logging.getLogger("respraft")
    log.begin()
    try:
        logging.getLogger("respraft.raft").warning("node %d is away", 3)
        logging.getLogger("respraft.clients").warning("a client was closed")
        logging.getLogger("other").warning("nothing of respraft")
    finally:
        logger.removeHandler(log)
    assert [(event.source, event.level, event.text) for event in log.last()] == [
        ("raft", "WARNING", "node 3 is away")
    ]


def test_a_line_that_is_repeated_is_one_event() -> None:
    log = Log()
    log.write("cannot connect to node 3")
    log.write("node 2 leads in term 5")
    log.time_s += 60
    log.write("cannot connect to node 3")
    assert str(log.events.last()[-1]) == (
        "2023-11-14T22:14:20Z INFO cannot connect to node 3 (2 times since 2023-11-14T22:13:20Z)"
    )
    assert len(log.texts) == 2
    log.time_s += REPEAT_MS / 1000 + 1
    log.write("cannot connect to node 3")
    assert len(log.texts) == 3


def test_reminders_of_one_problem_are_one_event() -> None:
    log = Log()
    log.write("no leader for 60 s", about="no leader since noon")
    log.write("no leader for 120 s", about="no leader since noon")
    assert log.texts == ["no leader for 120 s"]


def test_what_clients_repeat_is_counted_however_slowly_it_comes() -> None:
    log = Log()
    for number in range(10):
        log.write(f"call {number}", **repeatable("call", 2))
        log.time_s += 2 * REPEAT_MS / 1000
    assert [(event.text, event.count) for event in log.events.last()] == [("call 8", 9), ("call 9", 1)]


def test_one_source_cannot_displace_the_events_of_others() -> None:
    log = Log()
    log.write("node 2 leads in term 5")
    for number in range(3 * EVENTS_MAX):
        log.write(f"refused a node at 10.0.0.{number}", "peer")
    assert len(log.texts) == EVENTS_MAX
    assert log.texts[0] == "node 2 leads in term 5"
    assert log.texts[-1] == f"refused a node at 10.0.0.{3 * EVENTS_MAX - 1}"


def test_a_long_text_is_cut() -> None:
    log = Log()
    log.write("x" * 2 * TEXT_CHARACTERS_MAX)
    assert log.texts == ["x" * TEXT_CHARACTERS_MAX]


@pytest.mark.parametrize("name", [b"RAFT.EVENTS", b"RAFT EVENTS"])
def test_the_command_returns_text_or_json(name: bytes) -> None:
    log = Log()
    log.write("node 1 leads in term 5")
    log.write("only 5 MiB are free", "storage", logging.WARNING)
    server = FakeServer(events=log.events)
    assert server.wire(name) == (
        b"$97\r\n2023-11-14T22:13:20Z INFO node 1 leads in term 5\n"
        b"2023-11-14T22:13:20Z WARNING only 5 MiB are free\r\n"
    )
    assert server.wire(name + b" 1").endswith(b"\r\n2023-11-14T22:13:20Z WARNING only 5 MiB are free\r\n")
    reply = server.run(name + b" 1 json")
    assert isinstance(reply, bytes)
    assert json.loads(reply) == [
        {
            "time_ms": 1_700_000_000_000,
            "level": "WARNING",
            "source": "storage",
            "text": "only 5 MiB are free",
            "count": 1,
            "since_ms": 1_700_000_000_000,
        }
    ]


@pytest.mark.parametrize("words", [b"0", b"101", b"x", b"-1", b"x JSON"])
def test_the_command_names_the_possible_counts(words: bytes) -> None:
    assert FakeServer().wire(b"RAFT.EVENTS " + words) == b"-ERR count must be a number from 1 to 100\r\n"


def test_the_command_refuses_unknown_arguments() -> None:
    assert FakeServer().wire(b"RAFT.EVENTS 5 XML") == b"-ERR syntax error\r\n"


def test_an_event_is_one_printable_line() -> None:
    log = Log()
    log.write("user a\n\x1b[2J\udcff")
    log.write("\0" * TEXT_CHARACTERS_MAX)
    assert log.texts[0] == r"user a\n\x1b[2J\xff"
    assert len(log.texts[1]) == TEXT_CHARACTERS_MAX
