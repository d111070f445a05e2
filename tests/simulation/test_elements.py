"""The check of collections notices each kind of mistake."""

import random
from typing import Any

import pytest

from tests.simulation.client import as_sent
from tests.support.elements import Elements
from tests.unit.commands.keyspace import Keyspace


@pytest.fixture
def keyspace() -> Keyspace:
    return Keyspace()


@pytest.fixture
def elements(keyspace: Keyspace) -> Elements:
    """Elements of acknowledged commands."""
    elements, rng = Elements(), random.Random(0)
    for _ in range(500):
        command = elements.draw(rng)
        elements.acknowledged(command, run(keyspace, command))
    return elements


def run(keyspace: Keyspace, command: tuple[bytes, ...]) -> Any:
    return as_sent(keyspace.run(list(command)))


def test_correct_collections_pass(keyspace: Keyspace, elements: Elements) -> None:
    elements.check(lambda command: run(keyspace, command))


@pytest.mark.parametrize(
    ("mistake", "found"),
    [
        ("SPOP set", "lost"),
        ("HDEL hash {hash}", "lost"),
        ("RPOP queue", "lost"),
        ("RPOPLPUSH list queue", "lost"),
        ("LMOVE queue list LEFT LEFT", "lost"),
        ("SETRANGE bitmap 0 x", "lost"),
        ("XTRIM stream MAXLEN 3", "lost"),
        ("COPY queue list REPLACE", "lost"),
        ("RPUSH list {list}", "more than once"),
        ("XADD stream * element {stream}", "more than once"),
    ],
)
def test_a_mistake_is_found(keyspace: Keyspace, elements: Elements, mistake: str, found: str) -> None:
    present = {
        "hash": as_sent(keyspace("HKEYS hash"))[0],
        "list": keyspace("LINDEX list 0"),
        "stream": as_sent(keyspace("XRANGE stream - + COUNT 1"))[0][1][1],
    }
    keyspace(mistake.format(**{key: element.decode() for key, element in present.items()}))
    with pytest.raises(AssertionError, match=found):
        elements.check(lambda command: run(keyspace, command))


def test_a_refused_command_that_ran_is_found(keyspace: Keyspace, elements: Elements) -> None:
    command = (b"SADD", b"set", b"100000")
    run(keyspace, command)
    elements.refused(command)
    with pytest.raises(AssertionError, match="refused"):
        elements.check(lambda command: run(keyspace, command))
