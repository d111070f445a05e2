"""A bank that three programs share. It keeps working when one of them dies.

Run each program in its own terminal. Type "ada 5" to pay in, "ada -2" to take out, and "ada" for the balance:

    .venv/bin/python examples/bank.py 1
    .venv/bin/python examples/bank.py 2
    .venv/bin/python examples/bank.py 3
"""

import sys

import respraft


class Overdrawn(respraft.CommandError):
    """The account has too little money."""


class Bank(respraft.Machine):
    def __init__(self) -> None:
        self.balances: dict[str, int] = {}

    @respraft.write
    def add(self, context: respraft.Context, account: str, amount: int) -> int:
        total = self.balances.get(account, 0) + amount
        if total < 0:
            raise Overdrawn(f"{account} lacks {-total}")
        self.balances[account] = total
        return total

    @respraft.read
    def balance(self, context: respraft.Context, account: str) -> int:
        return self.balances.get(account, 0)


def main(node_id: int, port: int = 7100, directory: str = "data") -> None:
    members = [respraft.Member(i, peer=f"127.0.0.1:{port + i}") for i in (1, 2, 3)]
    configuration = respraft.Configuration(
        id=node_id, directory=f"{directory}/bank-{node_id}", members=members
    )
    with respraft.Node(Bank(), configuration) as node:
        for line in sys.stdin:
            account, _, amount = line.strip().partition(" ")
            try:
                if amount:
                    print(node.call(Bank.add, account, int(amount)), flush=True)
                else:
                    print(node.call(Bank.balance, account), flush=True)
            except (respraft.Error, ValueError) as error:
                print(f"{type(error).__name__}: {error}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
