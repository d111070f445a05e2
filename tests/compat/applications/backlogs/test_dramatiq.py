"""Dramatiq does its maintenance inside the script of any call. These brokers do it in every call."""

from typing import Any

from dramatiq import Message
from dramatiq.brokers.redis import MAINTENANCE_SCALE, RedisBroker

from tests.compat.applications.backlogs.backlog import Backlog, uuids


def message(number: int) -> Message[Any]:
    return Message(queue_name="default", actor_name="double", args=(number,), kwargs={}, options={})


def test_the_message_of_a_dead_worker_is_recovered_beside_many_keys(backlog: Backlog) -> None:
    """The script looks for the keys of a dead worker with KEYS."""
    client = backlog.client
    backlog.add_strings("user:", 150_000 * backlog.scale)
    dead = RedisBroker(client=client, maintenance_chance=0)
    sent = dead.enqueue(message(7))
    assert next(dead.consume("default")).message_id == sent.message_id
    client.zadd("dramatiq:__heartbeats__", {dead.broker_id: 1})
    living = RedisBroker(client=client, maintenance_chance=MAINTENANCE_SCALE)
    recovered = backlog.with_failover(lambda: next(living.consume("default")))
    assert (recovered.message_id, recovered.args) == (sent.message_id, (7,))
    assert client.llen("dramatiq:default") == 0
    assert client.zrange("dramatiq:__heartbeats__", 0, -1) == [living.broker_id.encode()]


def test_expired_dead_letters_are_removed(backlog: Backlog) -> None:
    client = backlog.client
    broker = RedisBroker(client=client, maintenance_chance=0)
    broker.enqueue(message(1))
    consumer = broker.consume("default")
    consumer.nack(next(consumer))
    [(recent, letter)] = client.hgetall("dramatiq:default.XQ.msgs").items()
    expired = [each.encode() for each in uuids(20_000 * backlog.scale)]
    backlog.add(
        "HSET", "dramatiq:default.XQ.msgs", ((each, letter.replace(recent, each)) for each in expired)
    )
    backlog.add("ZADD", "dramatiq:default.XQ", enumerate(expired))
    broker.maintenance_chance = MAINTENANCE_SCALE
    sent = backlog.with_failover(lambda: broker.enqueue(message(2)))
    assert client.lrange("dramatiq:default", 0, -1) == [sent.options["redis_message_id"].encode()]
    assert client.zrange("dramatiq:default.XQ", 0, -1) == [recent]
    assert client.hgetall("dramatiq:default.XQ.msgs") == {recent: letter}
