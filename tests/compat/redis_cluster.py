"""A real Redis Cluster to compare with: a master on loopback for each group, with the same slots."""

import socket
import subprocess
from contextlib import ExitStack, contextmanager

from tests.integration import wire
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.unit.commands.redis_server import REFERENCE, RedisServer


class Remote(RedisServer):
    """A connection to any server. It runs one command at a time, and returns the reply's bytes."""

    def __init__(self, port):
        self.port = port
        self._open()

    def __exit__(self, *_):
        self._disconnect()

    def connect(self):
        return socket.create_connection((LOOPBACK, self.port), wire.TIMEOUT_S)


@contextmanager
def redis_cluster(directory, ranges):
    """Start a master for each of the `SlotRange`s, and give their ports when they serve."""
    with ExitStack() as stack:
        masters = []
        for epoch, slots in enumerate(ranges, 1):
            port, bus = free_ports(2)
            options = f"--bind {LOOPBACK} --port {port} --cluster-enabled yes --cluster-port {bus}".split()
            options += ["--cluster-config-file", f"{port}.conf", "--save", "", "--dir", directory]
            process = stack.enter_context(subprocess.Popen([REFERENCE, *options], stdout=subprocess.PIPE))
            stack.callback(process.kill)
            assert any(b"Ready to accept connections" in line for line in process.stdout)
            master = stack.enter_context(Remote(port))
            for line in (f"SET-CONFIG-EPOCH {epoch}", f"ADDSLOTSRANGE {slots.first} {slots.last}"):
                assert master.run(f"CLUSTER {line}".encode().split()) == b"+OK\r\n"
            for other in masters:
                other.run(f"CLUSTER MEET {LOOPBACK} {port} {bus}".encode().split())
            masters.append(master)
        eventually(lambda: all(b"cluster_state:ok" in each.run([b"CLUSTER", b"INFO"]) for each in masters))
        yield [each.port for each in masters]
