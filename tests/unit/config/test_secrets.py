"""Read secrets from files."""

from pathlib import Path

import pytest

from respraft.config import SECRETS_MAX, ConfigError
from respraft.config.loader import parse
from respraft.config.secrets import SecretFile, others_can_read, read_secret


@pytest.mark.parametrize("content", [b"pa55 word", b"pa55 word\n", b"pa55 word\r\n"])
def test_a_secret_is_the_line_without_its_line_end(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "password"
    path.write_bytes(content)
    assert read_secret("client.requirepass_file", path) == "pa55 word"


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "is empty"),
        (b"\n", "is empty"),
        (b"pa55\nword\n", "has several lines"),
        (b"pa55\xff", "is not UTF-8"),
        (b"pa55" * 2000, "is longer than 4096 bytes"),
    ],
)
def test_a_file_without_a_usable_secret_is_refused_and_its_content_not_shown(
    tmp_path: Path, content: bytes, reason: str
) -> None:
    path = tmp_path / "password"
    path.write_bytes(content)
    with pytest.raises(ConfigError, match=rf"^client\.requirepass_file: {path} {reason}") as caught:
        read_secret("client.requirepass_file", path)
    assert "pa55" not in str(caught.value)


def test_the_error_about_a_missing_file_says_what_to_do(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="No such file or directory.*openssl rand"):
        read_secret("cluster.secret_file", tmp_path / "missing")


def test_others_can_read_a_file_if_its_mode_and_all_directories_allow_it(tmp_path: Path) -> None:
    assert others_can_read(Path("/etc/passwd"))
    path = tmp_path / "password"
    path.write_text("pa55")
    path.chmod(0o644)
    tmp_path.chmod(0o700)
    assert not others_can_read(path)


@pytest.mark.parametrize(
    "content",
    [
        b"\n\npa55 word\r\n\r\n \n",
        "pa55 word\r\n".encode("utf-16"),
        b"\xef\xbb\xbfpa55 word\r\n",
        b" pa55 word\t\n",
    ],
)
def test_a_password_counts_without_a_bom_and_blanks(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "password").write_bytes(content)
    config = parse(f'client.requirepass_file = "{tmp_path}/password"')
    assert (config.client.requirepass, config.warnings) == ("pa55 word", ())
    assert "pa55" not in repr(config)


A, B = "a" * 16, "b" * 16


@pytest.mark.parametrize("text", [f"{A}\n\n{B}\n\n", f"\ufeff{A}\r\n{B}\r\n", f"{A} \n {B}"])
def test_the_cluster_secret_has_each_line_without_a_bom_and_blanks(tmp_path: Path, text: str) -> None:
    path = tmp_path / "secret"
    watched = SecretFile("cluster.secret_file", str(path), SECRETS_MAX)
    path.write_bytes(text.encode())
    assert parse(f'cluster.secret_file = "{path}"').cluster.secret == watched.changed() == f"{A}\n{B}"


def test_a_running_node_takes_no_secret_with_which_it_could_not_start(tmp_path: Path) -> None:
    watched = SecretFile("cluster.secret_file", str(tmp_path / "secret"), SECRETS_MAX)
    (tmp_path / "secret").write_text("short")
    assert watched.changed() is None
