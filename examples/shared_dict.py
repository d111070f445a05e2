"""A dict that three programs share, with compare-and-set.

Run each program in its own terminal. Type "set color red", "swap color red blue", "get color" or "pop color":

    .venv/bin/python examples/shared_dict.py 1
    .venv/bin/python examples/shared_dict.py 2
    .venv/bin/python examples/shared_dict.py 3
"""

import sys

import respraft


class SharedDict(respraft.Machine):
    def __init__(self) -> None:
        self.values: dict[str, str] = {}

    @respraft.write
    def set(self, context: respraft.Context, key: str, value: str) -> str | None:
        """Store a value, and return the one that it replaces."""
        before = self.values.get(key)
        self.values[key] = value
        return before

    @respraft.write
    def swap(self, context: respraft.Context, key: str, expected: str | None, value: str) -> bool:
        """Store a value only if the key has the expected one. None expects a missing key."""
        if self.values.get(key) != expected:
            return False
        self.values[key] = value
        return True

    @respraft.write
    def pop(self, context: respraft.Context, key: str) -> str | None:
        return self.values.pop(key, None)

    @respraft.read
    def get(self, context: respraft.Context, key: str) -> str | None:
        return self.values.get(key)


def answer(node: respraft.Node[SharedDict], line: str) -> object:
    match line.split():
        case ["set", key, value]:
            return node.call(SharedDict.set, key, value)
        case ["swap", key, expected, value]:
            return node.call(SharedDict.swap, key, expected, value)
        case ["pop", key]:
            return node.call(SharedDict.pop, key)
        case ["get", key]:
            return node.call(SharedDict.get, key)
    return "type: set KEY VALUE, swap KEY EXPECTED VALUE, pop KEY or get KEY"


def main(node_id: int, port: int = 7100, directory: str = "data") -> None:
    members = [respraft.Member(i, peer=f"127.0.0.1:{port + i}") for i in (1, 2, 3)]
    configuration = respraft.Configuration(
        id=node_id, directory=f"{directory}/dict-{node_id}", members=members
    )
    with respraft.Node(SharedDict(), configuration) as node:
        for line in sys.stdin:
            try:
                print(answer(node, line), flush=True)
            except respraft.Error as error:
                print(f"{type(error).__name__}: {error}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
