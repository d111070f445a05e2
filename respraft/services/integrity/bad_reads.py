"""A node tells its peers which read commands have crashed it, because the client will try them next."""

import time
from typing import Annotated, Final

import msgspec

from respraft.engine.read_quarantine import ReadQuarantine
from respraft.raft.message import Count, NodeId
from respraft.replica.bad_entries.deaths import DEATHS_KEPT, Deaths
from respraft.replica.bad_entries.ruling import Death
from respraft.runtime.bus import Send, decoded
from respraft.runtime.services import Service

_decode: Final = msgspec.msgpack.Decoder(
    tuple[Annotated[list[Death], msgspec.Meta(max_length=DEATHS_KEPT)], Count]
).decode


class BadReads(Service):
    name = "bad reads"
    topic = b"b"

    def __init__(self, deaths: Deaths, quarantine: ReadQuarantine, send: Send) -> None:
        self._deaths = deaths
        self._quarantine = quarantine
        self._send = send

    def link_up(self, peer: NodeId) -> None:
        if deaths := self._deaths.in_reads():
            self._send(peer, msgspec.msgpack.encode((deaths, time.time_ns() // 1_000_000)))

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        self._quarantine.learn(sender, *decoded(_decode, data))
