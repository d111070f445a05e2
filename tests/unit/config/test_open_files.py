"""How a node divides its limit on open files."""

import errno
import os
from dataclasses import replace

import pytest

from respraft.config import ConfigError
from respraft.config.open_files import Shares, with_room_for_clients
from respraft.node.fatal import storage_advice
from respraft.storage.interface import StorageFailed
from tests.unit.config.test_memory import config_with


def test_a_high_limit_changes_nothing():
    assert with_room_for_clients(config_with(), Shares(65_536)) == (config_with(), "")


@pytest.mark.parametrize("limit", [256, 1024, 4096, 10_000])
def test_clients_get_what_storage_and_peers_leave(limit):
    shares = Shares(limit)
    config, warning = with_room_for_clients(config_with(), shares)
    assert 0 < config.client.max_clients < limit - shares.state - shares.log - 2 * shares.strangers
    assert f"is lowered from 10000 to {config.client.max_clients}" in warning


@pytest.mark.parametrize(
    ("limit", "clients", "least"),
    [
        (1024, 10_000, 128),
        (4096, 500, 1500),
        (16_384, 10_000, 1850),
        (65_536, 10_000, 16_896),
        (65_536, 64_000, 512),
    ],
)
def test_the_state_gets_descriptors_that_clients_leave(limit, clients, least):
    shares, config = Shares(limit), config_with()
    config, _ = with_room_for_clients(
        replace(config, client=replace(config.client, max_clients=clients)), shares
    )
    assert shares.state + shares.more_state(config) >= least
    assert shares.more_state(config) + config.client.max_clients <= shares.clients(config)


def test_a_program_keeps_descriptors_for_itself():
    alone, _ = with_room_for_clients(config_with(), Shares(1024))
    shared, _ = with_room_for_clients(config_with(), Shares(1024), spare=256)
    assert shared.client.max_clients == alone.client.max_clients - 256


def test_a_limit_without_room_for_a_client_is_refused():
    with pytest.raises(ConfigError, match="may open only 64 files"):
        with_room_for_clients(config_with(), Shares(64))


@pytest.mark.parametrize(("number", "remedy"), [(errno.EMFILE, "ulimit -n"), (errno.ENFILE, "fs.file-max")])
def test_the_disk_is_not_blamed_for_a_lack_of_descriptors(number, remedy):
    advice = storage_advice(StorageFailed(f"IO error: While open a file: 9.sst: {os.strerror(number)}"))
    assert remedy in advice
    assert "disk" not in advice
