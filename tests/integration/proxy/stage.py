"""Clients of a proxy whose links pass a switchboard."""

import socket

from tests.integration.ports import LOOPBACK
from tests.integration.wire import Connection

CLOSED = "the connection is closed"


class Setup:
    def __init__(self, cluster, board, proxy, stack):
        self.cluster, self.board, self.proxy, self._stack = cluster, board, proxy, stack
        self.direct = stack.enter_context(cluster.client(1))

    def socket(self, port=0):
        return self._stack.enter_context(socket.create_connection((LOOPBACK, port or self.proxy.port), 60))

    def connect(self, *lines, port=0):
        connection = Connection(self.socket(port))
        for line in lines:
            ask(connection, line)
        return connection

    def total(self, field):
        values = []
        for node_id in self.cluster.nodes:
            with self.cluster.client(node_id) as client:
                client.dbsize()  # It has applied all earlier writes then.
                values.append(client.info("clients")[field])
        return sum(values)

    def set_user(self, *rules):
        self.direct.execute_command("ACL", "SETUSER", "app", *rules)
        self.total("proxied_clients")

    def move(self):
        self.board.hold()
        self.board.release()


def ask(connection, line):
    connection.send(line)
    return [connection.read() for _ in line.split(" | ")]


def send_and_close(at, data, leave=socket.socket.close):
    """The connection is accepted before."""
    ask(Connection(stream := at.socket()), "PING")
    stream.sendall(data)
    leave(stream)
