"""The forms in which operators name a server."""

from urllib.parse import quote

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.config.values import ConfigError
from respraft.net.url import Url, parse_urls
from tests.support.addresses import parse_server


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        ("host:1", [Url(host="host", port=1)]),
        ("host", [Url(host="host")]),
        ("::1", [Url(host="::1")]),
        ("a:1, [::1]:2", [Url(host="a", port=1), Url(host="::1", port=2)]),
        ("redis://", [Url()]),
        ("REDIS://host:1/", [Url(host="host", port=1)]),
        ("redis://[::1]/3", [Url(host="::1", database=3)]),
        ("rediss://bob:p%40ss@host", [Url(host="host", user="bob", password="p@ss", tls=True)]),
        ("redis://:a/b?c#[d,e:f@g%@host", [Url(host="host", password="a/b?c#[d,e:f@g%")]),
        (
            "redis://:p@a,b:2/1",
            [Url(host="a", password="p", database=1), Url(host="b", port=2, password="p", database=1)],
        ),
        ("redis://:p,q@a,rediss://b", [Url(host="a", password="p,q"), Url(host="b", tls=True)]),
        ("unix:///run/a@b.sock?db=2", [Url(path="/run/a@b.sock", database=2)]),
        ("unix://bob:p@/run/a.sock", [Url(path="/run/a.sock", user="bob", password="p")]),
        ("./a.sock", [Url(path="./a.sock")]),
    ],
)
def test_addresses_are_read(text: str, urls: list[Url]) -> None:
    assert parse_urls(text) == urls


@given(st.binary(min_size=1))
def test_any_password_can_be_escaped(password: bytes) -> None:
    assert parse_server(f"redis://:{quote(password)}@host").login == [b"AUTH", password]


@pytest.mark.parametrize(
    "text",
    [
        "",
        "7001",
        "host:0",
        "host:65536",
        "a:1,",
        "unix://",
        "redis://[secret]:1",
        "http://:secret@host:1",
        ":secret@host:1",
        "user:secret",
        "redis://user:secret",
        "redis://:secret/secret@host:1/secret",
        "redis://:[secret@host:x",
        "redis://host:1?password=se@secret",
        "redis://host:1/?auth=secret",
    ],
)
def test_a_wrong_address_is_refused_without_a_part_of_it(text: str) -> None:
    with pytest.raises(ConfigError) as raised:
        parse_urls(text)
    assert "secret" not in str(raised.value)
