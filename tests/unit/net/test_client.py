"""How operators name a server, and where its password comes from."""

from pathlib import Path

import pytest

from respraft.config.values import ConfigError
from respraft.net.client import PASSWORD_VARIABLE, Server, parse_server


def test_a_server_is_named_by_an_address_or_a_url() -> None:
    assert parse_server("host:1") == Server(host="host", port=1)
    assert parse_server("[::1]:1").address == "[::1]:1"
    assert parse_server("redis://host:1/") == Server(host="host", port=1)
    with_all = Server(host="::1", port=6379, user="bob", password="p@ss", tls=True)
    assert parse_server("rediss://bob:p%40ss@[::1]:6379") == with_all


def test_the_password_comes_from_a_file_or_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(PASSWORD_VARIABLE, "from the environment")
    (tmp_path / "file").write_text("from a file\n")
    assert parse_server("host:1").password == "from the environment"
    assert parse_server("host:1", password_file=tmp_path / "file").password == "from a file"
    assert parse_server("redis://:own@host:1").password == "own"


@pytest.mark.parametrize("text", ["host", "host:0", "redis://host", "redis://host:1/3", "http://host:1"])
def test_a_wrong_address_is_refused(text: str) -> None:
    with pytest.raises(ConfigError):
        parse_server(text)


@pytest.mark.parametrize(
    "text",
    [
        "valkey://:secret@host:1",
        ":secret@host:1",
        "redis://:secret@host",
        "redis://user:secret",
        "redis://:secret/secret@host:1/2",
        "redis://:[secret@host:x",
        "redis://host:1?password=secret",
        "redis://host:1/?password=secret",
    ],
)
def test_an_error_about_an_address_shows_no_password(text: str) -> None:
    with pytest.raises(ConfigError) as raised:
        parse_server(text)
    assert "secret" not in str(raised.value)
