"""Keyspace notifications of a node in this process: the test sees those from before clients can connect."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from respraft import assembly
from respraft.bootstrap.guard import ClusterGuard
from respraft.commands.registry import lookup
from respraft.config import (
    ClientConfig,
    ClusterConfig,
    Config,
    HttpConfig,
    MemberConfig,
    NodeConfig,
    PeerConfig,
)
from respraft.engine.state_machine import KeyspaceMachine
from respraft.node.node import ConsensusNode
from respraft.runtime.services import Services
from respraft.server.commands.table import COMMANDS
from respraft.server.keyspace_service import KeyspaceService
from respraft.server.server import Server
from respraft.services.consensus import Consensus
from tests.integration.ports import LOOPBACK, free_ports
from tests.support.subscriber import SubscriberOfAll


def configuration(directory: Path, key_events: str) -> Config:
    peer, client, http = (f"{LOOPBACK}:{port}" for port in free_ports(3))
    return Config(
        node=NodeConfig(id=1, data_dir=directory),
        client=ClientConfig(listen=client, notify_keyspace_events=key_events),
        peer=PeerConfig(listen=peer),
        http=HttpConfig(listen=http),
        cluster=ClusterConfig(id="events", members=(MemberConfig(id=1, peer=peer, client=client),)),
    )


@asynccontextmanager
async def running(config: Config) -> AsyncIterator[tuple[Server, list[tuple[bytes, bytes]]]]:
    """Run a node, and collect the keyspace notifications that it publishes."""
    node = ConsensusNode(config, lambda store: KeyspaceMachine(store, lookup=lookup))
    try:
        await node.listen()
        services = Services(node)
        server, ports, listed = assembly.serving(services, ClusterGuard(node), COMMANDS, COMMANDS)
        services.add([Consensus(node), ports, KeyspaceService(server, node.machine), *listed])
        subscriber = SubscriberOfAll(server.subscriptions)
        await services.open()
        services.start()
        yield server, subscriber.messages
        server.subscriptions.forget(subscriber)
        await ports.drain(1.0)
        await services.stop()
        await node.stop()
    finally:
        node.close()


async def run(config: Config, *lines: str) -> list[bytes]:
    """Run commands one after the other, and return the first line of each reply."""
    host, port = config.client.listen.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    replies = []
    for line in lines:
        writer.write(line.encode() + b"\r\n")
        replies.append((await reader.readline()).strip())
    writer.close()
    return replies


@pytest.mark.quick
def test_events_are_published_once_even_if_the_log_is_applied_again(tmp_path: Path) -> None:
    config = configuration(tmp_path / "node", "KEA")
    crashed = replace(config, node=replace(config.node, data_dir=tmp_path / "crashed"))

    async def scenario() -> None:
        async with running(config) as (_, published):
            assert await run(config, "SET k v", "DEL k", "GET k") == [b"+OK", b":1", b"$-1"]
            assert published == [
                (b"__keyspace@0__:k", b"set"),
                (b"__keyevent@0__:set", b"k"),
                (b"__keyspace@0__:k", b"del"),
                (b"__keyevent@0__:del", b"k"),
            ]
            shutil.copytree(config.node.data_dir, crashed.node.data_dir)
        async with running(crashed) as (server, published):
            assert server.replica.status().applied_index == 0
            assert await run(config, "APPEND k v") == [b":1"]
            assert published == [(b"__keyspace@0__:k", b"append"), (b"__keyevent@0__:append", b"k")]

    asyncio.run(scenario())


def test_config_get_shows_the_setting(tmp_path: Path) -> None:
    config = configuration(tmp_path / "node", "xE")

    async def scenario() -> list[bytes]:
        async with running(config):
            host, port = config.client.listen.split(":")
            reader, writer = await asyncio.open_connection(host, int(port))
            writer.write(b"CONFIG GET notify-keyspace-events\r\n")
            lines = [(await reader.readline()).strip() for _ in range(5)]
            writer.close()
            return lines

    assert asyncio.run(scenario())[-1] == b"xE"
