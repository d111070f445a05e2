"""Leases with fencing tokens: locks that expire when their holder dies.

A holder may pause for longer than its lease, and not notice. So it sends its token with each request, and the
resource that the lease protects must refuse a token below the highest one that it has seen.

Run each program in its own terminal. Type "acquire printer 30" to hold it for 30 s, or "release printer 1"
with the token that you got:

    .venv/bin/python examples/lease.py 1
    .venv/bin/python examples/lease.py 2
    .venv/bin/python examples/lease.py 3
"""

import sys
from dataclasses import dataclass

import respraft


class Held(respraft.CommandError):
    """Somebody else has the lease."""


@dataclass
class Lease:
    holder: str
    token: int
    until_ms: int


class Leases(respraft.Machine):
    def __init__(self) -> None:
        self.leases: dict[str, Lease] = {}
        self.last_token = 0  # Not context.index: several commands can share a log entry.

    @respraft.write
    def acquire(self, context: respraft.Context, name: str, holder: str, ttl_ms: int) -> int:
        """Take or renew a lease, and return its token. A renewal keeps the token, so a retry is safe."""
        lease = self.leases.get(name)
        if lease is None or lease.until_ms <= context.time_ms:
            self.last_token += 1
            lease = self.leases[name] = Lease(holder, self.last_token, 0)
        elif lease.holder != holder:
            raise Held(f"{lease.holder} holds {name}")
        lease.until_ms = max(lease.until_ms, context.time_ms + ttl_ms)
        return lease.token

    @respraft.write
    def release(self, context: respraft.Context, name: str, token: int) -> bool:
        """End a lease. A holder that comes too late cannot end that of its successor."""
        if name not in self.leases or self.leases[name].token != token:
            return False
        del self.leases[name]
        return True


def answer(node: respraft.Node[Leases], holder: str, line: str) -> object:
    match line.split():
        case ["acquire", name, seconds]:
            return node.call(Leases.acquire, name, holder, 1000 * int(seconds))
        case ["release", name, token]:
            return node.call(Leases.release, name, int(token))
    return "type: acquire NAME SECONDS or release NAME TOKEN"


def main(node_id: int, port: int = 7100, directory: str = "data") -> None:
    members = [respraft.Member(i, peer=f"127.0.0.1:{port + i}") for i in (1, 2, 3)]
    configuration = respraft.Configuration(
        id=node_id, directory=f"{directory}/lease-{node_id}", members=members
    )
    with respraft.Node(Leases(), configuration) as node:
        for line in sys.stdin:
            try:
                print(answer(node, f"program {node_id}", line), flush=True)
            except (respraft.Error, ValueError) as error:
                print(f"{type(error).__name__}: {error}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
