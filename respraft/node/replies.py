"""Delivers answers to the clients that sent the commands."""

import logging
from collections.abc import Iterable
from typing import Final, Protocol

from respraft.replica.answer import Answer

_log: Final = logging.getLogger("respraft.node")


class NodeClient(Protocol):
    """Gives commands to a node and gets the answers. It waits for one bundle of commands at a time."""

    def answer(self, answer: Answer) -> None:
        """Take the replies to the bundle, or its refusal."""
        ...

    def abort(self) -> None:
        """Close the client: `answer` has raised an exception. The node continues."""
        ...


def give(answers: Iterable[Answer]) -> None:
    """Give answers to their clients. If this fails for a client, the others get theirs."""
    for answer in answers:
        client: NodeClient = answer.client
        try:
            client.answer(answer)
        except Exception:
            _log.exception("answering a client failed, its connection is closed: %r", client)
            client.abort()
