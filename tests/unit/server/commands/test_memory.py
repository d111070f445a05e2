"""MEMORY DOCTOR and STATS."""

from respraft.resp.replies import Verbatim
from tests.unit.server.commands.fakes import FakeServer


def test_stats_are_numbers() -> None:
    stats = FakeServer().run(b"MEMORY STATS")
    assert isinstance(stats, dict)
    assert stats[b"total.allocated"] <= stats[b"peak.allocated"]
    assert stats[b"startup.allocated"] == 1000
    assert stats[b"keys.count"] == 11


def test_doctor_finds_clients_that_do_not_read() -> None:
    server = FakeServer()
    reply = server.run(b"MEMORY DOCTOR")
    assert isinstance(reply, Verbatim) and reply.text.endswith(b"No problem was found.")
    server.clients[1].output_bytes = server.config.client.output_buffer_bytes_max
    reply = server.run(b"MEMORY DOCTOR")
    assert isinstance(reply, Verbatim) and b"read their replies too slowly" in reply.text
