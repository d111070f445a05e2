"""Reads the addresses that operators give to the command line.

    host[:port]
    redis://[[user]:password@][host][:port][/database]      rediss:// uses TLS
    unix://[[user]:password@]/path[?db=database]

Commas separate several addresses, or several hosts of one URL. The last `@` ends the password, so only `%`
needs an escape in it. No error repeats the text, because any part of a malformed URL may be a password.
"""

import ipaddress
import re
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

from respraft.config.values import PORT_MAX, ConfigError

DEFAULT_HOST: Final = "127.0.0.1"
DEFAULT_PORT: Final = 6379

_FORM: Final = (
    "write host:port, redis://[[user]:password@]host[:port][/database], rediss:// for TLS, or unix:///path"
)
_NEXT_URL: Final = re.compile(r",\s*(?=(?:rediss?|valkeys?|unix)://)", re.IGNORECASE)
_HOST_AND_PORT: Final = re.compile(r"(?:\[(?P<ipv6>[\w:.%-]+)\]|(?P<host>[\w.-]*))(?::(?P<port>[0-9]{1,5}))?")
_USES_TLS: Final = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}
_UNIX: Final = ("unix", "redis+unix")


@dataclass(frozen=True, slots=True, kw_only=True)
class Url:
    """What an address says. A part that it leaves out is empty or None."""

    host: str = ""
    port: int | None = None
    path: str = ""
    """Of a Unix socket."""
    user: str = field(default="", repr=False)
    password: str | None = field(default=None, repr=False)
    """None, with a user: the login has no colon. redis-cli takes that word for the password."""
    database: int | None = None
    tls: bool = False


def parse_urls(text: str) -> list[Url]:
    """Return the addresses in a text, at least one. Raises ConfigError."""
    return [url for part in _NEXT_URL.split(text.strip()) for url in _parse(part)]


@lru_cache(64)
def is_ip_address(host: str) -> bool:
    """Return whether a host is an IPv4 or IPv6 address, without brackets."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _parse(text: str) -> list[Url]:
    scheme, is_url, rest = text.partition("://")
    if not is_url and "@" not in text:
        return [_bare(each.strip()) for each in text.split(",")]
    scheme = scheme.lower()
    if scheme not in (*_USES_TLS, *_UNIX):
        raise ConfigError(f"the address has an unknown scheme; {_FORM}")
    if re.search(r"[?&]password=", rest):
        raise ConfigError(f"the address has its password after a `?`; {_FORM}")
    login, _, place = ("", "", rest) if rest.startswith("/") and scheme in _UNIX else rest.rpartition("@")
    user, has_password, password = login.partition(":")
    place, _, query = place.partition("?")
    if query and not query.startswith("db="):
        raise ConfigError("the address has options after a `?`. Leave them out; --help lists the options")
    url = Url(user=_unescaped(user), password=_unescaped(password) if has_password else None)
    if scheme in _UNIX:
        if not place or "\0" in _unescaped(place):
            raise ConfigError(f"the address has no valid path of a socket; {_FORM}")
        return [replace(url, path=_unescaped(place), database=_database(query[3:]))]
    hosts, _, database = place.partition("/")
    places = [_host_and_port(each) for each in hosts.split(",")]
    url = replace(url, database=_database(query[3:] or database.removesuffix("/")), tls=_USES_TLS[scheme])
    return [replace(url, host=each.host, port=each.port) for each in places]


def _bare(text: str) -> Url:
    if text.startswith(("/", "./", "../", "unix:/")):
        return Url(path=text.removeprefix("unix:"))
    if not text:
        raise ConfigError(f"an address is empty; {_FORM}")
    if text.isdigit():
        raise ConfigError("an address is only a number. Name a port with -p, or write host:port")
    return Url(host=text) if is_ip_address(text) else _host_and_port(text)


def _host_and_port(text: str) -> Url:
    found = _HOST_AND_PORT.fullmatch(text)
    if found is None or (found["ipv6"] and not is_ip_address(found["ipv6"])):
        raise ConfigError(f"the address has no valid host and port; {_FORM}")
    port = int(found["port"]) if found["port"] else None
    if port is not None and not 1 <= port <= PORT_MAX:
        raise ConfigError(f"the address has no valid port; it must be a number between 1 and {PORT_MAX}")
    return Url(host=found["ipv6"] or found["host"], port=port)


def _database(text: str) -> int | None:
    if text and not re.fullmatch(r"[0-9]{1,9}", text):
        raise ConfigError(f"the database of the address is not a number; {_FORM}")
    return int(text) if text else None


def _unescaped(text: str) -> str:
    return unquote(text, errors="surrogateescape")
