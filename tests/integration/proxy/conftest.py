"""One cluster, switchboard and proxy for all tests of a module."""

from contextlib import ExitStack, closing

import pytest

from tests.integration.proxy.harness import ProxyProcess
from tests.integration.proxy.stage import Setup, ask
from tests.integration.proxy.switchboard import NEVER, Switchboard


@pytest.fixture(scope="module")
def shared(shared_cluster):
    ports = [node.client_port for node in shared_cluster.wait_for_features().nodes.values()]
    with closing(Switchboard(ports)) as board, ProxyProcess([board.address]) as proxy:
        yield shared_cluster, board, proxy
    assert not [each for each in shared_cluster.nodes if "Traceback" in shared_cluster.log_text(each)]


@pytest.fixture
def at(shared):
    with ExitStack() as stack:
        setup = Setup(*shared, stack)
        setup.board.cuts, setup.board.lost = NEVER, set()
        setup.board.release()
        setup.direct.flushall()
        setup.set_user("reset", "on", ">secret", "~app:*", "&*", "+@all")
        yield setup


@pytest.fixture(params=["the same node", "another node"])
def bystander(request, at):
    """Later clients link to the node of its first link."""
    client = at.connect("PING")
    if request.param == "another node":
        at.move()
        ask(client, "PING")
    return client
