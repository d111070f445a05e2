"""The file of a Unix socket: what a node replaces, refuses and removes."""

import asyncio
import socket
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import uvloop

import respraft
from respraft.config import ConfigError
from respraft.config.schema import socket_mode
from respraft.net.listener import Listener
from respraft.net.unix_socket import SocketFile
from respraft.node.preflight import check_listeners
from tests.integration.ports import LOOPBACK, free_ports


@pytest.fixture(autouse=True)
def short_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def mode_of(path: str) -> int:
    return stat.S_IMODE(Path(path).stat().st_mode)


def check(path: str) -> None:
    (port,) = free_ports(1)
    configuration = respraft.Configuration(
        id=1, directory="data/node", peer_listen=f"{LOOPBACK}:{port}", client_unixsocket=path
    )
    check_listeners(configuration.to_config())


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run])
def test_a_stale_file_is_replaced_and_the_own_one_removed(run: Callable[[Any], None]) -> None:
    SocketFile("s", 0).socket.close()
    check("s")

    async def serve() -> None:
        listener = await Listener.open_unix(asyncio.Protocol, "s", 0o660)
        assert mode_of("s") == 0o660
        with pytest.raises(OSError, match="already in use"):
            SocketFile("s", 0)
        with pytest.raises(ConfigError, match="Another process listens"):
            check("s")
        listener.close()
        listener.close()

    run(serve())
    assert not Path("s").exists()


def test_a_file_that_has_taken_the_place_of_the_socket_stays() -> None:
    file = SocketFile("s", 0)
    with file.socket:
        Path("s").unlink()
        Path("s").write_text("other")
        file.remove()
    assert Path("s").read_text() == "other"


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("file", "is not a socket"),
        ("link", "is not a socket"),
        (".", "is not a socket"),
        ("datagrams", "Another process listens"),
        ("missing/s", "There is no directory"),
        ("file/s", "There is no directory"),
        ("ä" * 54, "at most 107 bytes"),
        ("a\0b", "no control characters"),
    ],
)
def test_a_path_that_cannot_be_used_is_refused_with_its_cause(path: str, text: str) -> None:
    Path("file").write_text("data")
    Path("link").symlink_to("nowhere")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other:
        other.bind("datagrams")
        with pytest.raises(ConfigError, match=rf"client\.unixsocket.*{text}"):
            check(path)
    assert sorted(each.name for each in Path().iterdir()) == ["datagrams", "file", "link"]


def test_the_longest_path_and_one_in_a_new_data_directory_are_accepted() -> None:
    check("data/node/s")
    SocketFile("s" * 107, 0).socket.close()
    assert Path("s" * 107).is_socket()


def test_permissions_are_octal() -> None:
    assert [socket_mode(each) for each in (0, 700, 755, 0o770)] == [0, 0o700, 0o755, 0o770]
    for wrong in (-1, 7, 440, 680, 1777):
        with pytest.raises(ConfigError, match="three octal digits"):
            socket_mode(wrong)
