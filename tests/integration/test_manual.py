"""The Redis commands of the manual get the replies that it shows.

In a block without a language, `COMMAND  ->  reply` shows a reply, and an indented line continues the last
one. A second arrow shows a push: the page says what another client sends for it. The blocks of a
page run in order, on one connection.
"""

import re
import socket
from functools import partial

import hiredis
import pytest

from tests.integration.cluster import REPOSITORY, STEADY
from tests.integration.eventually import eventually
from tests.integration.manual import PAGES, blocks_of, is_as_shown, replaced
from tests.integration.ports import LOOPBACK

pytestmark = pytest.mark.quick

REVISION = re.compile(r"\b\d{16}\b(?<!\.\d{16})")
"""It differs in each run. The first reply that has one says which it is."""

WITH_ONE_NODE = ("errors.md", "locks.md", "search.md")
WITH_MEMBERS = "raft-commands.md"
"""Its examples need the nodes of `make cluster`, and a fourth one."""


def examples_of(page):
    text = "".join(block for block in blocks_of(page, "") if " -> " in block)
    lines = re.sub(r"( -> .*?) (?=-> )", r"\1\n  ", re.sub(r"\n +", " ", text)).splitlines()
    return [line.partition(" -> ") for line in lines if line]


def shown(reply, depth=0):
    if isinstance(reply, list):
        return ("[%s]" if depth else "%s") % ", ".join(shown(each, 1) for each in reply)
    if isinstance(reply, dict):
        return "{" + ", ".join(f"{key}: {shown(value, 1)}" for key, value in reply.items()) + "}"
    if isinstance(reply, bool):
        return str(reply).lower()
    return "nil" if reply is None else str(reply)


def check_examples(cluster, page, protocol=2):
    reader, names = hiredis.Reader(encoding="utf-8"), {}
    for number, node in cluster.nodes.items():
        names |= {f":700{number}": f":{node.client_port}", f":710{number}": f":{node.peer_port}"}
    text = (REPOSITORY / "docs" / page).read_text(encoding="utf-8")
    of_others = iter(re.findall(r"another client sends `(.+?)`", text))
    with socket.create_connection((LOOPBACK, cluster.nodes[1].client_port), 60) as connection:

        def check(command, arrow="", wanted=""):
            """Return False if it is too early for the command: a member that has just joined links again."""
            if command.isspace():
                with cluster.client(1) as other:
                    other.execute_command(*next(of_others).split())
            else:
                connection.sendall(f"{replaced(command, names)}\r\n".encode())
            while (reply := reader.gets()) is False:
                data = connection.recv(1 << 16)
                assert data, command
                reader.feed(data)
            got = shown(reply)
            if command.startswith("RAFT.NODE") and re.search("Try again|connected: false", got):
                return False
            for pair in zip(REVISION.findall(wanted), REVISION.findall(got), strict=False):
                names.setdefault(*pair)
            assert is_as_shown(got, replaced(wanted, names)) if arrow else not isinstance(reply, Exception), (
                f"{command} -> {got}"
            )
            return True

        if protocol == 3:
            check("HELLO 3")
        for example in examples_of(page):
            eventually(partial(check, *example), what=example[0])


def test_each_page_with_replies_has_a_test():
    assert set(filter(examples_of, PAGES)) - {"architecture.md"} == {
        *WITH_ONE_NODE,
        WITH_MEMBERS,
    }  # It has diagrams.


@pytest.mark.parametrize("page", WITH_ONE_NODE)
def test_each_example_gets_its_reply(make_cluster, page):
    check_examples(make_cluster(nodes=1).start(), page)


def test_each_example_of_the_raft_commands_gets_its_reply(make_cluster):
    cluster = make_cluster(settings={**STEADY, "cluster": {"id": "demo"}}).start()
    cluster.newcomer(4)
    if cluster.leader() != 1:
        with cluster.client(1) as client:
            client.execute_command("RAFT.TRANSFER_LEADER", 1)
    eventually(lambda: cluster.leader() == 1)
    check_examples(cluster, WITH_MEMBERS, protocol=3)
