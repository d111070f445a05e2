"""What a node makes of a reply to RAFT.STATUS."""

import asyncio
from types import SimpleNamespace

from respraft.bootstrap.facts import Answer, Contact, Lack, Silence
from respraft.bootstrap.inquiry import Inquiry
from respraft.compat import TOO_OLD
from tests.unit.bootstrap.fakes import row, status

CONTACT = Contact("a:1")


def heard(reply):
    async def ask(*_words, **_options):
        return reply

    return asyncio.run(Inquiry.status(SimpleNamespace(ask=ask), CONTACT))


def test_a_node_of_an_older_release_counts_as_running_and_the_reason_has_the_remedy():
    reply = status([row(1, "a:2")])
    assert isinstance(heard(reply), Answer)
    at = reply.index(b"members_committed")
    assert heard(reply[:at] + reply[at + 2 :]) == Silence(CONTACT, Lack.CLOSED, f"a:1 runs {TOO_OLD}")


def test_another_program_is_no_node():
    assert heard([b"name", b"value"]).lack is Lack.UNREACHABLE
