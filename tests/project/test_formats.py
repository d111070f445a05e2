"""This version reads what all releases have written to disk, and what the release before sends to peers.

`tests/fixtures/make.py` has written the fixtures.
"""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path
from typing import Final
from zlib import crc32

import msgspec
import pytest
from rocksdict import Options, Rdict

import respraft
from examples.counter import Counter
from respraft.compat import OLDEST_LIVE_RELEASE
from respraft.peer.codec import Codec
from respraft.peer.snapshot_transfer import CODEC
from respraft.replica.status import ReplicaMessage
from respraft.storage.interface import WrongDirectory
from respraft.storage.log import open_log
from respraft.storage.log_record import FORMAT, KEY_IDENTITY
from respraft.version import VERSION
from tests.fixtures.make import FIXTURES, LARGE, READS, ask, large_state, library_configuration, running
from tests.fixtures.messages import MESSAGES, SNAPSHOT_MESSAGES, handshake, introduction

RELEASES: Final = sorted(path.name for path in FIXTURES.iterdir() if path.name[0].isdigit())

every_release = pytest.mark.parametrize("release", RELEASES)
live_releases = pytest.mark.parametrize("release", [OLDEST_LIVE_RELEASE, VERSION])


def test_this_version_has_fixtures() -> None:
    assert VERSION in RELEASES, "run python -m tests.fixtures.make"


@every_release
def test_a_data_directory_of_the_server_opens(release: str, tmp_path: Path) -> None:
    shutil.copytree(FIXTURES / release / "server", tmp_path, dirs_exist_ok=True)

    async def test() -> None:
        async with running(tmp_path) as node:
            for database, line, expected in READS:
                assert await ask(node, database, line, writes=False) == expected, line

    asyncio.run(test())


@every_release
def test_a_data_directory_of_the_library_opens(release: str, tmp_path: Path) -> None:
    shutil.copytree(FIXTURES / release / "library", tmp_path, dirs_exist_ok=True)
    with respraft.Node(Counter(), library_configuration(tmp_path)) as node:
        assert node.write(b"1") == 43


@pytest.mark.parametrize("release", [each for each in RELEASES if each not in ("0.1.0", "0.2.0")])
def test_payload_files_and_blob_files_open(release: str, tmp_path: Path) -> None:
    shutil.copytree(FIXTURES / release / "large", tmp_path, dirs_exist_ok=True)
    assert any(tmp_path.glob("raft/*.payloads")) and any(tmp_path.glob("state/*.blob"))
    with closing(open_log(tmp_path, 1, "demo")) as log, large_state(tmp_path) as store:
        assert log.entries(1, 2, 0)[0].payload == store.get(b"large") == LARGE


def recorded(release: str, kind: str) -> list[bytes]:
    """The recorded bytes of one kind, in order."""
    lines = (FIXTURES / release / "messages.txt").read_text(encoding="ascii").splitlines()
    return [bytes.fromhex(line.partition(" ")[2]) for line in lines if line.startswith(f"{kind} ")]


@live_releases
def test_the_messages_between_nodes_keep_their_format(release: str) -> None:
    codec: Codec[ReplicaMessage] = Codec(ReplicaMessage)
    messages = [codec.decode(body) for body in recorded(release, "message")]
    assert messages == list(MESSAGES[: len(messages)])
    snapshot_messages = [CODEC.decode(body) for body in recorded(release, "snapshot")]
    assert snapshot_messages == list(SNAPSHOT_MESSAGES[: len(snapshot_messages)])


@live_releases
def test_the_handshake_keeps_its_format_on_both_sides(release: str) -> None:
    dialer, acceptor = handshake()
    dialer.start()
    for data in recorded(release, "dialer"):
        acceptor.feed(data)
    for data in recorded(release, "acceptor"):
        dialer.feed(data)
    assert acceptor.peer == introduction(1)
    assert dialer.peer == introduction(2)


def test_a_log_of_a_newer_version_is_refused(tmp_path: Path) -> None:
    open_log(tmp_path, 1, "demo").close()
    identity = msgspec.msgpack.encode([FORMAT + 1, "fields of that version"])
    database = Rdict(str(tmp_path / "raft"), Options(raw_mode=True))
    database[KEY_IDENTITY] = identity + crc32(identity).to_bytes(4, "big")
    database.close()
    with pytest.raises(WrongDirectory, match=rf"(?s){tmp_path}.*format {FORMAT + 1}, .* up to {FORMAT}\b"):
        open_log(tmp_path, 1, "demo")
