"""Clients send several steps and close at once. Within the proxy's grace, all of them run, and in order.

This proxy's grace outlasts the tests, so that a slow host does not end it. The simulator has the real one.
"""

from contextlib import closing

import pytest

from tests.integration.defects import plant
from tests.integration.eventually import eventually
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.proxy.stage import ask, send_and_close
from tests.integration.proxy.switchboard import Switchboard
from tests.integration.wire import Connection

PATIENT = """
from respraft.proxy import client_ordering, order

for module in (client_ordering, order):
    module.GRACE_S = module.QUEUE_S = module.GIVEN_UP_S = 600.0
"""


@pytest.fixture(scope="module")
def shared(shared_cluster, tmp_path_factory):
    ports = [node.client_port for node in shared_cluster.wait_for_features().nodes.values()]
    with closing(Switchboard(ports)) as board, pytest.MonkeyPatch.context() as environment:
        plant(tmp_path_factory.mktemp("patient"), environment, PATIENT)
        with ProxyProcess([board.address]) as proxy:
            yield shared_cluster, board, proxy


@pytest.mark.parametrize("has_node", [True, False])
def test_the_commands_of_clients_that_close_at_once_all_run(at, has_node):
    if not has_node:
        at.board.hold()
    for _ in range(20):
        with at.socket() as stream:
            stream.sendall(b"INCR n\r\nSELECT 0\r\n" * 5)
    at.board.release()
    eventually(lambda: at.direct.get("n") == b"100")


def test_closers_all_run_in_order_with_each_other_and_with_a_later_client(at, bystander):
    for number in range(300):
        if number % 50 == 49:
            assert ask(bystander, f"RPUSH all {number}") == [number + 1]
        else:
            send_and_close(at, b"SELECT 0\r\nRPUSH all %d\r\nGET k\r\nQUIT\r\n" % number)
    assert at.direct.lrange("all", 0, -1) == [b"%d" % number for number in range(300)]


def test_a_long_queue_of_closers_with_several_steps_runs_whole_before_a_later_write(at, bystander):
    clients = [at.socket() for _ in range(200)]
    for stream in clients:
        ask(Connection(stream), "PING")
    for stream in clients:
        stream.sendall(b"INCR n\r\nSELECT 0\r\n" * 3)
        stream.close()
    assert ask(bystander, "INCR n") == [601]
