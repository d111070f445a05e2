"""The examples of the manual get the replies that it shows.

In a block without a language, `COMMAND  ->  reply` shows a reply, and an indented line continues the last
one. The blocks of a page run in order on one node.
"""

import re
import socket

import hiredis
import pytest

from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.ports import LOOPBACK

pytestmark = pytest.mark.quick

REVISION = re.compile(r"\b\d{16}\b(?<!\.\d{16})")
"""It differs in each run. The first reply that has one says which it is."""

LEFT_OUT = ("RAFT.WATCH", "RAFT.SERVER", "RAFT.NODE", "RAFT.SNAPSHOT")
"""Blocks that begin so show pushes, several nodes, or sizes and times."""


def examples_of(page):
    blocks = re.findall(r"^```(\w*)\n(.*?)^```", page.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    with_replies = [block for language, block in blocks if not language and "->  " in block]
    text = "".join(block for block in with_replies if not block.startswith(LEFT_OUT))
    return [line.partition("->  ") for line in re.sub(r"\n +", " ", text).splitlines() if line]


PAGES = [page for page in sorted(REPOSITORY.glob("docs/*.md")) if examples_of(page)]


def shown(reply, depth=0):
    if isinstance(reply, list):
        return ("[%s]" if depth else "%s") % ", ".join(shown(each, depth + 1) for each in reply)
    return "nil" if reply is None else str(reply)


@pytest.fixture
def node(tmp_path):
    """Each page has its own, because FLUSHALL keeps the records of RAFT.ONCE."""
    with Cluster(tmp_path, nodes=1) as cluster:
        yield cluster.start().wait_for_features()


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_each_example_gets_its_reply(node, page):
    reader, revisions = hiredis.Reader(encoding="utf-8"), {}

    def present(text):
        return REVISION.sub(lambda found: revisions.get(found[0], found[0]), text)

    with socket.create_connection((LOOPBACK, node.nodes[1].client_port), 30) as connection:
        for command, arrow, wanted in [("FLUSHALL", "", ""), *examples_of(page)]:
            connection.sendall(f"{present(command)}\r\n".encode())
            while (reply := reader.gets()) is False:
                reader.feed(connection.recv(1 << 16))
            for pair in zip(REVISION.findall(wanted), REVISION.findall(shown(reply)), strict=False):
                revisions.setdefault(*pair)
            assert shown(reply) == present(wanted) if arrow else not isinstance(reply, Exception), command
