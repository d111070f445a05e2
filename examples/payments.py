"""Payments that are made once, whatever fails between this program and the cluster.

Start a cluster with `make cluster`. Then:

    .venv/bin/pip install redis
    .venv/bin/python examples/payments.py 7001 7002 7003
"""

import itertools
import sys
import time
import uuid
from collections.abc import Sequence
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.exceptions import ClusterDownError, TryAgainError
from redis.retry import Retry


def new_id() -> str:
    return f"payments-{uuid.uuid4()}"


class Once:
    """Sends each command until there is a reply. The command is executed once."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.client_id, self.sequence = new_id(), 0
        no_retry = Retry(NoBackoff(), 0)  # `execute` asks another node instead.
        self.nodes = itertools.cycle([redis.Redis(port=port, retry=no_retry) for port in ports])
        self.node: Any = next(self.nodes)

    def execute(self, *command: str | int) -> Any:
        self.sequence += 1
        while True:
            try:
                return self.node.execute_command("RAFT.ONCE", self.client_id, self.sequence, *command)
            except redis.ConnectionError, redis.TimeoutError, ClusterDownError, TryAgainError:
                self.node = next(self.nodes)
            except redis.ResponseError as error:
                code = str(error).partition(" ")[0]
                if code == "GAP":  # The last request failed before its number was recorded.
                    self.client_id, self.sequence = new_id(), 1
                elif code in ("BUSY", "NOCLUSTER", "TIMEOUT"):
                    self.node = next(self.nodes)
                else:
                    raise  # This is the command's own reply.
            time.sleep(0.1)


def main(ports: Sequence[int]) -> None:
    client = Once(ports)
    for _ in range(10):
        print("balance:", client.execute("DECRBY", "balance", 5))


if __name__ == "__main__":
    main([int(port) for port in sys.argv[1:]])
