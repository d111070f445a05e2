"""Delivers answers to the clients that sent the commands."""

import logging
from collections.abc import Iterable
from typing import Final

from respraft.node.interface import NodeClient
from respraft.replica.answer import Answer

_log: Final = logging.getLogger("respraft.node")


def give(answers: Iterable[Answer]) -> None:
    """Give answers to their clients. If this fails for a client, the others get theirs."""
    for answer in answers:
        client: NodeClient = answer.client
        try:
            client.answer(answer)
        except Exception:
            _log.exception("answering a client failed, its connection is closed: %r", client)
            client.abort()
