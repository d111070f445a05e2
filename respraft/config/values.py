"""Checks for values in the configuration: ranges, addresses and names. `schema.py` has the keys."""

import dataclasses
import ipaddress
import re
from collections.abc import Iterable
from dataclasses import field
from typing import Any, Final

KIB: Final = 1 << 10
MIB: Final = 1 << 20
GIB: Final = 1 << 30

AUTOMATIC: Final = -1
"""As a limit for which 0 has another meaning: it follows from the data and the disk."""

ALL_HOSTS: Final = "*"
"""As the host of an address to listen on: all addresses of IPv4 and of IPv6."""

NO_ADDRESS: Final = ""
"""Address of a port that a node does not open. It has none with `port 0`, and a node of the library needs no
Redis port and has no HTTP port."""

PORT_MAX: Final = 65535
_RANGE: Final = "range"
_SECRET: Final = "secret"


class ConfigError(Exception):
    """The configuration cannot be used. The operator sees this text."""


def limit(default: int, low: int, high: int) -> int:
    """Declare a key with a whole number: its default, and the lowest and highest possible value."""
    return field(default=default, metadata={_RANGE: (low, high)})


def secret(*, lines_max: int = 1) -> str:
    """Declare a key with a secret value, which `repr` and errors do not show. Empty: there is no secret.

    For each key `name`, declare a key `name_file` as well. It names a file with the secret. `loader.py`
    reads the file and sets `name`. The file may have `lines_max` lines.
    """
    text: str = field(default="", repr=False, metadata={_SECRET: lines_max})
    return text


def is_secret(declared: dataclasses.Field[Any]) -> bool:
    """Return whether a key was declared by `secret`."""
    return _SECRET in declared.metadata


def secret_lines(declared: dataclasses.Field[Any]) -> int:
    """Return how many lines the file of a secret may have."""
    lines: int = declared.metadata[_SECRET]
    return lines


def without_login(address: str) -> str:
    """Return what an error may show of an address. Anything before an `@` may be a password."""
    return re.sub(r"(?s)^(\w+://)?.*@", r"\1...@", address)


def address_of(host: str, port: int) -> str:
    """Return `host:port`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host and not host.startswith("[") else f"{host}:{port}"


def parse_address(text: str) -> tuple[str, int]:
    """Split `host:port`. An IPv6 host has brackets around it, which are not part of the result.

    Raises:
        ConfigError: `text` is not an address.
    """
    host, separator, port_text = text.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    if bracketed:
        host = host[1:-1]
    well_formed = separator and host and not host[0].isspace() and bracketed == (":" in host)
    if not well_formed or any(character in "[]/ \t\r\n" for character in host):
        raise ConfigError(
            f"{without_login(text)!r} is not an address; write host:port, such as 127.0.0.1:7001 or "
            "[::1]:7001"
        )
    if not (port_text.isascii() and port_text.isdigit() and 1 <= int(port_text[:6]) <= PORT_MAX):
        raise ConfigError(
            f"{without_login(text)!r} has no valid port; it must be a number between 1 and {PORT_MAX}"
        )
    return host, int(port_text)


def is_loopback(host: str) -> bool:
    """Return whether `host` is an address of this host that other hosts cannot reach.

    Names are not resolved. Only the name localhost counts as loopback. An IPv6 socket shows an IPv4 client
    as ::ffff:127.0.0.1, which counts as well.
    """
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback


def is_wildcard(address: str) -> bool:
    """Return whether host:port stands for all addresses of a host, so that nobody can connect to it."""
    try:
        host = parse_address(address)[0]
        return host == ALL_HOSTS or ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def is_exposed(listen: str) -> bool:
    """Return whether other hosts can reach a port that listens on this address."""
    return listen != NO_ADDRESS and not is_loopback(parse_address(listen)[0])


def check_ranges(section: str, table: Any) -> None:
    """Raise ConfigError if a key that `limit` declared is outside its range."""
    for each in dataclasses.fields(table):
        if _RANGE in each.metadata:
            low, high = each.metadata[_RANGE]
            value = getattr(table, each.name)
            if not low <= value <= high:
                raise ConfigError(f"{section}.{each.name} is {value}; it must be between {low} and {high}")


def check_address(key: str, text: str) -> None:
    """Raise ConfigError, with the name of the key, if `text` is not an address."""
    try:
        parse_address(text)
    except ConfigError as error:
        raise ConfigError(f"{key}: {error}") from error


def check_destination(key: str, text: str) -> None:
    """Raise ConfigError, with the name of the key, if `text` is not an address to which one can connect."""
    check_address(key, text)
    if is_wildcard(text):
        raise ConfigError(
            f"{key} is {text}, which nobody can connect to; write a name or address of the host"
        )


def check_distinct(where: str, what: str, values: Iterable[str]) -> None:
    """Raise ConfigError if a value occurs twice."""
    seen = set[str]()
    for value in values:
        if value == NO_ADDRESS:
            continue
        if value in seen:
            raise ConfigError(f"{where}: {what} {value} occurs twice; each must be different")
        seen.add(value)


def is_word(text: str) -> bool:
    """Return whether `text` consists of letters, digits, '-', '_' and '.'."""
    return all(character.isalnum() or character in "-_." for character in text)
