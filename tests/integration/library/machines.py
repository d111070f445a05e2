"""The state machines of these tests, in several versions, and single nodes."""

from dataclasses import dataclass
from datetime import datetime

import respraft
from tests.integration.ports import LOOPBACK


class Overdrawn(respraft.CommandError):
    def __init__(self, missing):
        super().__init__(f"{missing} is missing")
        self.missing = missing


@dataclass
class Memo:
    text: str
    due: datetime | None = None


class Bank(respraft.Machine):
    def __init__(self):
        self.balances = {}
        self.memos = []

    @respraft.write(redis="BANK.ADD")
    def add(self, context, account: str, amount: int) -> int:
        total = self.balances.get(account, 0) + amount
        if total < 0:
            raise Overdrawn(-total)
        self.balances[account] = total
        return total

    @respraft.write
    def note(self, context, memo: Memo) -> list[Memo]:
        self.memos.append(memo)
        return self.memos

    @respraft.write
    def crash(self, context) -> None:
        self.balances.clear()
        raise KeyError("half done")

    @respraft.read(redis="BANK.GET")
    def balance(self, context, account: str) -> int:
        return self.balances.get(account, 0)


def alone(machine, directory, **settings):
    """Return the only node of a cluster."""
    members = [respraft.Member(1, f"{LOOPBACK}:0")]
    settings = {"members": members, "timeout_s": 60, **settings}
    return respraft.Node(machine, respraft.Configuration(id=1, directory=directory, **settings))


def has_failed(node):
    try:
        node.status()
    except respraft.NodeFailed as error:
        return error
    return None
