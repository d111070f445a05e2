"""Fixtures of the tests of commands."""

import functools
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.unit.commands.redis_server import RedisServer


@pytest.fixture(scope="module")
def newer() -> Iterator[Callable[[str], RedisServer]]:
    """Return a function that gives the server of a program, such as `redis-server-8.8`.

    Each server starts at its first use. The test names the program in `requires_tool`.
    """
    with ExitStack() as stack:

        @functools.cache
        def server(program: str) -> RedisServer:
            directory = stack.enter_context(tempfile.TemporaryDirectory())
            return stack.enter_context(RedisServer(Path(directory), program))

        yield server
