"""CONFIG REWRITE changes some keys of the configuration file, and nothing else."""

import stat
from pathlib import Path

import pytest

from respraft.config import ConfigError
from respraft.config.loader import load
from respraft.server.commands.settings import rewrite

TEXT = """\
# Comments stay.
[node]
data_dir = "data"

[client]
listen = "127.0.0.1:6379"  # for Redis clients
max_clients = 10

[peer]
listen = "127.0.0.1:7379"

[http]
listen = "127.0.0.1:8379"
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "respraft.toml"
    path.write_text(TEXT, "utf-8")
    return path


def test_only_what_differs_is_written(file: Path) -> None:
    file.chmod(0o640)
    default = load(file).client.slowlog_max
    rewrite(file, "client", {"max_clients": 20, "idle_timeout_s": 7, "slowlog_max": default})
    assert file.read_text("utf-8") == TEXT.replace("= 10\n", "= 20\nidle_timeout_s = 7\n")
    assert stat.S_IMODE(file.stat().st_mode) == 0o640


def test_a_section_that_is_missing_is_added(file: Path) -> None:
    rewrite(file, "storage", {"block_cache_bytes": 1 << 24})
    assert load(file).storage.block_cache_bytes == 1 << 24


def test_a_symbolic_link_stays_one(file: Path, tmp_path: Path) -> None:
    link = tmp_path / "link.toml"
    link.symlink_to(file)
    rewrite(link, "client", {"max_clients": 20})
    assert link.is_symlink()
    assert load(file).client.max_clients == 20


def test_a_file_that_cannot_be_used_stays_as_it_is(file: Path) -> None:
    file.write_text("[nod]\n", "utf-8")
    with pytest.raises(ConfigError):
        rewrite(file, "client", {"max_clients": 20})
    assert file.read_text("utf-8") == "[nod]\n"


def test_a_file_that_needs_flags_keeps_its_units_its_encoding_and_its_line_ends(file: Path) -> None:
    text = '[peer]\r\nlisten = "10.0.0.1:1"\r\n[client]\r\nidle_timeout_s = "1m"\r\n'
    file.write_bytes(text.encode("utf-16"))
    rewrite(file, "client", {"idle_timeout_s": 60, "max_clients": 20})
    assert file.read_bytes() == f"{text}max_clients = 20\r\n".encode("utf-16")
