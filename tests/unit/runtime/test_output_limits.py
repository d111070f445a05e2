"""A subscriber is disconnected if it has too many unread messages, or many of them for too long."""

from dataclasses import replace

from respraft.runtime.output_limits import OutputLimits
from tests.unit.server.commands.fakes import CONFIG, FakeClient, FakeTimers


class Deaf(FakeClient):
    """A client that reads nothing."""

    def push(self, data: bytes) -> None:
        self.output_bytes += len(data)


def make(hard: int, soft: int) -> tuple[OutputLimits, FakeTimers, Deaf]:
    config = replace(
        CONFIG.client, subscriber_bytes_max=hard, subscriber_soft_bytes_max=soft, subscriber_soft_s=60
    )
    timers = FakeTimers()
    return OutputLimits(lambda: config, time_s=timers.time, warn=lambda _text: None), timers, Deaf(1)


def test_a_client_above_the_hard_limit_is_disconnected_at_once() -> None:
    readers, _, client = make(hard=10, soft=0)
    readers.send(client, bytes(10))
    assert not client.closes
    readers.send(client, b"x")
    assert client.closes


def test_a_client_may_stay_above_the_soft_limit_for_some_time() -> None:
    readers, timers, client = make(hard=0, soft=10)
    readers.send(client, bytes(11))
    timers.sleep(60)
    readers.send(client, b"x")
    assert not client.closes
    timers.sleep(1)
    readers.send(client, b"x")
    assert client.closes


def test_the_time_begins_again_when_a_client_has_read_its_messages() -> None:
    readers, timers, client = make(hard=0, soft=10)
    readers.send(client, bytes(11))
    client.output_bytes = 0
    timers.sleep(61)
    readers.send(client, bytes(11))
    assert not client.closes
