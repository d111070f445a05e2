"""An outbox: each order causes a mail, also if the program that should send it dies.

A write must do no I/O. So it stores the mail with the order, and the leader sends it afterwards. If the
leader dies between sending and recording that, the next one sends it again: at least once. The receiver
drops a repeated mail by its key, and the work of a deposed leader by its token.

Run each program in its own terminal, and type an order number and an address, as in "17 ada@example.org":

    .venv/bin/python examples/outbox.py 1
    .venv/bin/python examples/outbox.py 2
    .venv/bin/python examples/outbox.py 3
"""

import itertools
import logging
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

import respraft


@dataclass
class Mail:
    key: str  # The idempotency key: the same in each try.
    to: str


class Shop(respraft.Machine):
    def __init__(self) -> None:
        self.orders: dict[int, str] = {}
        self.outbox: dict[str, Mail] = {}

    @respraft.write
    def order(self, context: respraft.Context, number: int, customer: str) -> None:
        """Store an order with its mail. A known number changes nothing, so a retry is safe."""
        if number not in self.orders:
            self.orders[number] = customer
            mail = Mail(f"order-{number}", customer)
            self.outbox[mail.key] = mail

    @respraft.read
    def unsent(self, context: respraft.Context) -> list[Mail]:
        """Return the oldest mails. `watch` repeats this read after writes, so it must stay small."""
        return list(itertools.islice(self.outbox.values(), 100))

    @respraft.write
    def mark_sent(self, context: respraft.Context, key: str) -> None:
        self.outbox.pop(key, None)


def deliver(node: respraft.Node[Shop], send: Callable[[Mail, int], None], retry_s: float = 1.0) -> None:
    """Send mails while this node leads, until it stops. `send` gets the token, and may raise OSError."""
    while True:
        try:
            with node.leading() as lead:
                for mails in node.watch(Shop.unsent):  # Ends with the leadership.
                    for mail in mails:
                        if lead.active:
                            send(mail, lead.token)
                            node.call(Shop.mark_sent, mail.key)
        except respraft.Stopped:
            return
        except (OSError, respraft.NotExecuted, respraft.OutcomeUnknown, respraft.ReplyLost) as error:
            # Begin a new watch: the old one would not yield the same mails again.
            logging.getLogger("outbox").warning("a mail stays in the outbox: %s", error)
            time.sleep(retry_s)


def show(mail: Mail, token: int) -> None:
    sys.stderr.write(f"mail {mail.key} to {mail.to} with token {token}\n")


def main(node_id: int, port: int = 7100, directory: str = "data") -> None:
    members = [respraft.Member(i, peer=f"127.0.0.1:{port + i}") for i in (1, 2, 3)]
    configuration = respraft.Configuration(
        id=node_id, directory=f"{directory}/shop-{node_id}", members=members
    )
    with respraft.Node(Shop(), configuration) as node:
        threading.Thread(target=deliver, args=(node, show)).start()
        for line in sys.stdin:
            try:
                number, customer = line.split()
                node.call(Shop.order, int(number), customer)
                print("ordered", flush=True)
            except (respraft.Error, ValueError) as error:
                print(f"{type(error).__name__}: {error}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
