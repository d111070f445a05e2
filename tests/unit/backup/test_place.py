"""Which changes of a node's place make it a possible copy."""

from dataclasses import replace
from pathlib import Path

import pytest

from respraft.backup.ownership import BackupOwnership, Memory
from respraft.backup.place import place_of
from respraft.config import ClientConfig, ClusterConfig, Config, HttpConfig, NodeConfig, PeerConfig
from respraft.services.backups.environment import BackupEnvironment
from tests.unit.backup.saving import stamp

CONFIG = Config(
    node=NodeConfig(data_dir=Path("data")),
    client=ClientConfig(listen="127.0.0.1:7001"),
    peer=PeerConfig(listen="127.0.0.1:7101"),
    http=HttpConfig(listen="127.0.0.1:7201"),
    cluster=ClusterConfig(),
)


def at(host="db-1", directory="/data", listen="127.0.0.1:7001", announce=""):
    return place_of(replace(CONFIG, client=ClientConfig(listen=listen, announce=announce)), host, directory)


def after(*places):
    memory = Memory("", "")
    for number, place in enumerate(places, 1):
        ownership = BackupOwnership(memory, 1, "saved", "", 1)
        ownership.arrive(place, stamp(number))
        memory = ownership.memory
    return ownership


@pytest.mark.parametrize(
    ("before", "now", "moved"),
    [
        (at(), at(), ""),
        (at(), at("DB-1"), ""),
        (at(), at("localhost"), "host name was db-1"),
        (at(), at("db-2"), "host name was db-1"),
        (at(), at(directory="/staging"), "data directory was /data"),
        (at(), at(listen="127.0.0.1:7002"), "client port was 7001"),
        (at(announce="db:7001"), at(announce="db:7002"), "announced client port was 7001"),
        (at(announce="db.live:7001"), at(announce="db.test:7001"), "announced client host was db.live"),
        (at(announce="10.0.0.1:7001"), at(announce="10.0.0.2:7001"), ""),
        (at(announce="10.0.0.1:7001"), at(announce="[fd00::2]:7001"), ""),
        (at(), at(listen="localhost:7001"), ""),
        (at("3f2a9c81d07e"), at("b41c07e9a2f5"), ""),
        (at(announce="3f2a9c81d07e:7001"), at(announce="b41c07e9a2f5:7001"), ""),
        (at(), at("b41c07e9a2f5"), ""),
        (at("3f2a9c81d07e"), at(), "host name has changed"),
        (at("redis-7d9c5b6f4d-x2k9p"), at("redis-5c8f7b9d6-q4wzt"), ""),
        (at("redis-7d9c5b6f4d-x2k9p"), at("test-5c8f7b9d6-q4wzt"), "host name was redis"),
        (at("db-production-node1"), at("db-production-node2"), "host name was db-production-node1"),
    ],
)
def test_what_counts_as_another_place(before, now, moved):
    assert after(before, now).memory.moved == moved


def test_a_made_up_name_does_not_displace_a_real_one():
    assert not after(at(), at("3f2a9c81d07e"), at()).memory.moved


def test_a_restart_keeps_the_limit_of_pruning_and_a_further_copy_raises_it():
    assert after(at(), at("copy"), at("copy")).prunes_since == stamp(2)
    assert after(at(), at("copy"), at("copy"), at("copy-of-copy")).prunes_since == stamp(4)


def test_each_path_to_a_directory_gives_the_same_place(tmp_path, monkeypatch):
    (tmp_path / "data").mkdir(), (tmp_path / "link").symlink_to("data")
    monkeypatch.chdir(tmp_path)
    for path in (tmp_path / "data", Path("data"), Path("link"), Path("link/../data")):
        assert BackupEnvironment(path, list).place(CONFIG)["data directory"] == str(tmp_path / "data")
