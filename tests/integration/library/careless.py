"""The machines of `test_kit.py`. Each replay imports this module, so it does without pytest."""

import itertools
import random
import threading
import time
from collections import defaultdict

import respraft
from tests.integration.library.machines import Bank, Memo


class Careless(Bank):
    numbers = itertools.count()

    def __init__(self):
        super().__init__()
        self.counts = defaultdict(int)

    @respraft.write
    def do(self, context, what: str) -> str | None:
        match what:
            case "clock":
                self.balances["day"] = int(time.time() // 86_400)
            case "random":
                return str(random.random())
            case "order":
                self.balances = dict.fromkeys(set("abcdefgh"))
            case "late refusal":
                self.memos.append(1)
                raise respraft.CommandError("no")
            case "undeclared":
                self.memos.append(Memo("a"))
                self.memos[-1].token = random.random()
            case "class":
                next(self.numbers)
            case "lock":
                self.memos.append(threading.Lock())
        return f"{context.random.random()} {context.time_ms}"

    @respraft.read
    def count(self, context, name: str) -> int:
        return self.counts[name]


class Forgetful(Bank):
    def snapshot(self):
        return [b""]

    def restore(self, pieces):
        self.__init__()
