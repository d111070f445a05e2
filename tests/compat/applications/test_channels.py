"""channels_redis: groups of Django Channels, with its two kinds of layers."""

import asyncio
from typing import Any

import pytest
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer

from tests.compat.applications.trial import Trial

MESSAGES = 60
RECEIVERS = 4


@pytest.mark.parametrize("layer", [RedisChannelLayer, RedisPubSubChannelLayer])
def test_each_member_of_a_group_gets_each_message_once(trial: Trial, layer: Any) -> None:
    async def receive(server: Any, channel: str) -> list[int]:
        return [(await server.receive(channel))["number"] for _ in range(MESSAGES)]

    async def main() -> None:
        servers = [layer(hosts=[url]) for url in trial.urls[:2]]
        members = [(server, await server.new_channel()) for server in servers for _ in range(RECEIVERS)]
        for server, channel in members:
            await server.group_add("group", channel)
        received = [asyncio.create_task(receive(server, channel)) for server, channel in members]
        for number in range(MESSAGES):
            if number == MESSAGES // 2:
                await asyncio.to_thread(trial.kill_leader)
            await servers[number % 2].group_send("group", {"type": "text", "number": number})
        for numbers in await asyncio.wait_for(asyncio.gather(*received), 60):
            assert numbers == list(range(MESSAGES))
        for server in servers:
            await server.flush()

    asyncio.run(main())
