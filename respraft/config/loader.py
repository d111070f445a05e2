"""Make the `Config` of a node from its file, its environment and its flags.

A flag wins over a variable, a variable over the file, and the file over the default. Each `ConfigError` says
where the value came from, names the key, and says what is possible.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from respraft.config import defaults
from respraft.config.conversion import converted, whole_number
from respraft.config.environment import of_environment
from respraft.config.file import text_of, values_in
from respraft.config.groups import for_group
from respraft.config.keys import BIND, KEYS, PORT, Given
from respraft.config.members import members_of
from respraft.config.schema import SECTIONS, TIMERS, Config, OfRedis
from respraft.config.secrets import read_secrets
from respraft.config.values import (
    PORT_MAX,
    ConfigError,
    address_of,
    check_address,
    parse_address,
    secret_lines,
    without_login,
)

_KEY: Final = re.compile(r"\b[a-z]+\.[a-z_]+")


class Translated(NamedTuple):
    """A redis.conf and the flags of redis-server. The values are by their keys, `BIND` and `PORT`."""

    in_file: Mapping[str, Given]
    flags: Mapping[str, Given]
    warnings: list[str]
    rest: OfRedis


def load(
    path: Path | None,
    environment: Mapping[str, str] | None = None,
    flags: Mapping[str, Given] | None = None,
    *,
    content: bytes | None = None,
    redis: Translated | None = None,
) -> Config:
    """Return the configuration of one node. Raises ConfigError.

    Args:
        path: Its file, if it has one.
        environment: The variables of its process.
        flags: The values on its command line, by their keys, `BIND` and `PORT`.
        content: That of the file, if it has been read. A pipe can be read only once.
        redis: What the file and the command line say in the words of Redis.
    """
    with _from(str(path)):
        text = "" if path is None or (redis and redis.rest.has_file) else text_of(path, content)[0]
    return _configure(text, path, environment or {}, flags or {}, redis)


def parse(text: str) -> Config:
    """Return the configuration in a TOML text. Raises ConfigError, without the name of a file."""
    return _configure(text, None, {}, {}, None)


@contextmanager
def naming_origins(origins: Mapping[str, str], file: Path | None) -> Iterator[None]:
    """Let a ConfigError say where the values of the keys in its text came from, or which flags set them."""
    try:
        yield
    except ConfigError as error:
        keys = [key for key in dict.fromkeys(_KEY.findall(str(error))) if key in KEYS]
        unset = [key for key in keys if key not in origins]
        flags = [KEYS[key].flag for key in unset if key not in defaults.NOTES]
        sentences = [str(error)]
        if not flags:
            sentences += [defaults.NOTES[key] for key in unset]
        elif file is None and "" not in origins.values():
            sentences.append(f"Without a file, use {' or '.join(flags)}")
        origin = ", ".join(dict.fromkeys(origins[key] for key in keys if origins.get(key)))
        raise type(error)(_said(origin or str(file or ""), ". ".join(sentences))) from error


@contextmanager
def _from(origin: str) -> Iterator[None]:
    try:
        yield
    except ConfigError as error:
        raise ConfigError(_said(origin, str(error))) from error


def _said(origin: str, text: str) -> str:
    """Return an error text with its origin. A URL in place of an address loses its password."""
    text = re.sub(r"://.*@", "://...@", text)
    return f"{origin}: {text}" if origin else text


def _configure(
    text: str,
    path: Path | None,
    environment: Mapping[str, str],
    flags: Mapping[str, Given],
    redis: Translated | None,
) -> Config:
    name = str(path or "")
    with _from(name):
        in_file, warnings = values_in(text)
    variables, misspelt = of_environment(environment)
    warnings += misspelt
    of_file = {key: Given(value, name) for key, value in in_file.items()}
    if redis is None:
        given = _merged(of_file, variables, flags)
    else:
        warnings += redis.warnings
        given = _with_redis(redis, of_file, _merged(variables, redis.flags, flags))
    if (
        path is not None and not given and redis is None
    ):  # A failed copy must not make a member found a new cluster.
        raise ConfigError(f"{path}: has no settings. To run a node with the defaults, name no file")
    host, port = given.pop(BIND, None), given.pop(PORT, None)
    origins = {key: each.origin for key, each in given.items()}
    if parts := [each.origin for each in (given.get("client.listen"), host, port) if each is not None]:
        origins["client.listen"] = ", ".join(dict.fromkeys(parts))
    with _from(BIND):
        client_host = host_of(host.value) if host else ""
    lacks_port = port is not None and whole_number(port.value) == 0
    client_port = 0 if lacks_port else _port_of(port)
    values = _converted(given, client_port, warnings)
    if port is not None and lacks_port and not values.get("client.unixsocket"):
        raise ConfigError(
            _said(port.origin, "with port 0, no client could connect. Name a port, or a unixsocket")
        )
    _read_secret_files(values, origins)
    with naming_origins(origins, path):
        if redis is not None:
            values = defaults.of_redis(values, has_file=redis.rest.has_file) | values
        if "node.data_dir" not in values:
            warnings += defaults.overlooked_data(values)
        if lacks_port:
            values = defaults.without_ports(values)
        else:
            values = defaults.completed(values, client_host, client_port, waits="peer.listen" in in_file)
        if awaits_init := defaults.awaits_init(values, is_told="cluster.init" in given):
            values["cluster.init"] = False
        values = for_group(values)
        tables: dict[str, dict[str, Any]] = {section: {} for section in SECTIONS}
        for key, value in values.items():
            tables[KEYS[key].section][KEYS[key].field.name] = value
        return Config(
            **{section: kind(**tables[section]) for section, kind in SECTIONS.items()},
            file=path,
            origins=origins,
            automatic_timers=origins.keys().isdisjoint(TIMERS),
            awaits_init=awaits_init,
            warnings=tuple(warnings),
            redis=redis.rest if redis else OfRedis(),
        )


def _with_redis(redis: Translated, of_toml: Mapping[str, Given], above: dict[str, Given]) -> dict[str, Given]:
    """Return the values of the file, with variables and flags `above` them."""
    in_file = dict(redis.in_file)
    if redis.rest.has_file and BIND not in in_file and "cluster.members" not in above:
        origin = "the default of bind"
        in_file |= {BIND: Given("*", origin), "client.more_hosts": Given("-::", origin)}
    replaced = [BIND, PORT, "client.more_hosts"] if "client.listen" in above else []
    replaced += ["client.standalone"] if "node.group" in above or "node.sharded" in above else []
    return _merged(of_toml, {key: each for key, each in in_file.items() if key not in replaced}, above)


def _merged(*layers: Mapping[str, Given]) -> dict[str, Given]:
    """Return the values of the last layer that has them. A secret and its file count as one key."""
    merged: dict[str, Given] = {}
    for layer in layers:
        for name, key in KEYS.items():
            if key.is_secret and (name in layer or f"{name}_file" in layer):
                merged.pop(name, None)
                merged.pop(f"{name}_file", None)
        merged |= layer
    return merged


def host_of(bind: str) -> str:
    """Return the host for one address of `bind`. Raises ConfigError."""
    host = {"*": "0.0.0.0", "::*": "::"}.get(bind, bind)
    try:
        if host.count(":") != 1 and "," not in host:
            return parse_address(address_of(host, defaults.CLIENT_PORT))[0]
    except ConfigError:
        pass
    shown = without_login(host)
    raise ConfigError(f"{shown!r} is not one host without a port. 0.0.0.0 means all addresses")


def _port_of(port: Given | None) -> int:
    if port is None:
        return 0
    number = whole_number(port.value)
    if number is None or not 1 <= number <= PORT_MAX:
        raise ConfigError(
            _said(PORT, f"{port.value!r} is no port; it must be a number between 1 and {PORT_MAX}")
        )
    return number


def _converted(given: Mapping[str, Given], client_port: int, warnings: list[str]) -> dict[str, Any]:
    values: dict[str, Any] = {}
    for name, (value, origin) in given.items():
        if name != "cluster.members":
            with _from(origin):
                values[name] = converted(KEYS[name], value)
            if KEYS[name].is_path and str(values[name]).startswith("~"):
                found = Path(values[name]).absolute()
                warnings.append(f"{name} is {found}, because that exists. Move it to use the home directory")
    if "cluster.members" in given:
        if not client_port and "client.listen" in values:
            with _from(given["client.listen"].origin):
                check_address("client.listen", values["client.listen"])
            client_port = parse_address(values["client.listen"])[1]
        value, origin = given["cluster.members"]
        with _from(origin):
            values["cluster.members"] = members_of(value, client_port or defaults.CLIENT_PORT)
    return values


def _read_secret_files(values: dict[str, Any], origins: dict[str, str]) -> None:
    """Set each secret that is in a file."""
    for name, key in KEYS.items():
        file_key = f"{name}_file"
        if not key.is_secret or not values.get(file_key):
            continue
        with _from(origins[file_key]):
            if values.get(name):
                raise ConfigError(f"{name} and {file_key} are both given; keep one of them")
            lines = read_secrets(file_key, Path(values[file_key]), secret_lines(key.field))
        values[name], origins[name] = "\n".join(lines), origins[file_key]
