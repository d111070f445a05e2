"""DEBUG ERROR returns any error, and the rest of DEBUG is refused."""

import pytest

from respraft.resp.errors import ReplyError
from tests.unit.server.commands.fakes import FakeServer


@pytest.mark.parametrize(
    ("text", "reply"),
    [
        (b"LOADING fake message", b"-LOADING fake message\r\n"),
        (b"ERR\r\n\xff-lines", b"-ERR \xff-lines\r\n"),
        (b"OOM", b"-OOM\r\n"),
        (b"", b"-\r\n"),
    ],
)
def test_a_client_gets_the_error_that_it_asks_for(text: bytes, reply: bytes) -> None:
    assert FakeServer().wire_words([b"DEBUG", b"error", text]) == reply


def test_other_subcommands_are_refused_with_the_reason() -> None:
    reply = FakeServer().run(b"DEBUG SLEEP 100")
    assert isinstance(reply, ReplyError)
    assert reply.text.startswith("DEBUG has only ERROR here")
