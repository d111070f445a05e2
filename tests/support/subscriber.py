"""A subscriber without a connection."""

from respraft.resp.replies import RESP2
from respraft.server.pubsub.subscriptions import Subscriptions


class SubscriberOfAll:
    """Collects the channel and the text of each message. Neither may contain white space."""

    protocol = RESP2
    output_bytes = 0

    def __init__(self, subscriptions: Subscriptions) -> None:
        self.messages: list[tuple[bytes, bytes]] = []
        subscriptions.subscribe(self, subscriptions.patterns, b"*")

    def push(self, data: bytes) -> None:
        lines = data.split()
        self.messages += zip(lines[6::9], lines[8::9], strict=True)

    def abort(self) -> None:
        """Stay subscribed."""
