"""Read the configuration file: TOML into the sections of `schema.py`.

Each `ConfigError` names the file and the key, and says what is possible.
"""

import dataclasses
import difflib
import tomllib
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final, TypeVar, cast, get_type_hints

from respraft.config import SECTIONS, Config, ConfigError, MemberConfig
from respraft.config.secrets import read_secret
from respraft.config.values import is_secret, secret_lines

_Table = TypeVar("_Table")

_REMOVED: Final = {"server": {"workers": "a node serves all its clients in one process"}}
"""Keys of earlier releases, by section, and why they have no effect. A file with such a key still loads."""


def load(path: Path) -> Config:
    """Read the configuration file of one node.

    Raises:
        ConfigError: The file cannot be read or used.
    """
    try:
        return dataclasses.replace(parse(path.read_text(encoding="utf-8")), file=path)
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise ConfigError(f"{path}: is not UTF-8 text, as TOML must be: {error.reason}") from error
    except ConfigError as error:
        raise ConfigError(f"{path}: {error}") from error


def parse(text: str) -> Config:
    """Return the configuration in a TOML text. Raises ConfigError, without the name of a file."""
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"is not valid TOML: {error}") from error
    warnings = _take_removed(document)
    for name, table in document.items():
        if name not in SECTIONS:
            raise ConfigError(_unknown(name, SECTIONS))
        if not isinstance(table, dict):
            raise ConfigError(f"{name} must be a section: write [{name}] on a line of its own")
    sections = {name: _table_of(name, kind, document.get(name, {})) for name, kind in SECTIONS.items()}
    return Config(**sections, warnings=tuple(warnings))


def _take_removed(document: dict[str, Any]) -> list[str]:
    """Take the keys of earlier releases out of a document. Return a warning for each."""
    warnings = []
    for name, reasons in _REMOVED.items():
        table = document.get(name)
        if isinstance(table, dict):
            for key in [key for key in reasons if key in table]:
                del table[key]
                warnings.append(f"{name}.{key} is ignored: {reasons[key]}. Remove it from the configuration")
            if not table:
                del document[name]
    return warnings


def _table_of(name: str, kind: type[_Table], values: Mapping[str, Any]) -> _Table:
    """Make the dataclass of one section, or of one member, from its TOML table."""
    fields = {each.name: each for each in dataclasses.fields(cast(Any, kind))}
    hints = get_type_hints(kind)
    arguments: dict[str, Any] = {}
    for key, value in values.items():
        if key not in fields:
            raise ConfigError(_unknown_key(name, key, fields))
        if value == "" == fields[key].default:
            arguments[key] = value  # An empty text means that the key has no value.
        elif is_secret(fields[key]) and not isinstance(value, str):
            raise ConfigError(f"{name}.{key} must be text in quotes")  # The error does not show the secret.
        else:
            arguments[key] = _value_of(f"{name}.{key}", hints[key], value)
    for key, each in fields.items():
        required = each.default is dataclasses.MISSING and each.default_factory is dataclasses.MISSING
        if required and key not in arguments:
            raise ConfigError(f"{name}.{key} is missing; it has no default")
        if is_secret(each) and arguments.get(f"{key}_file"):
            if arguments.get(key):
                raise ConfigError(f"{name}.{key} and {name}.{key}_file are both given; keep one of them")
            arguments[key] = read_secret(
                f"{name}.{key}_file", Path(arguments[f"{key}_file"]), secret_lines(each)
            )
    return kind(**arguments)


def _value_of(key: str, kind: Any, value: Any) -> Any:
    if kind is int:
        if type(value) is not int:
            raise ConfigError(f"{key} is {value!r}; it must be a whole number, without quotes")
        return value
    if kind is bool:
        if type(value) is not bool:
            raise ConfigError(f"{key} is {value!r}; it must be true or false, without quotes")
        return value
    if kind in (str, Path):
        if not isinstance(value, str) or not value:
            raise ConfigError(f"{key} is {value!r}; it must be text in quotes")
        return kind(value)
    if kind == tuple[str, ...]:
        words = value.split(",") if isinstance(value, str) else value
        if not isinstance(words, list) or not all(isinstance(word, str) for word in words):
            raise ConfigError(f'{key} is {value!r}; it must be a list such as ["host:port", "host:port"]')
        return tuple(word.strip() for word in words if word.strip())
    assert kind == tuple[MemberConfig, ...], f"{key} has a type that TOML values are not converted to"
    if not isinstance(value, list) or not all(isinstance(member, dict) for member in value):
        raise ConfigError(f'{key} must be a list of {{ id = 1, peer = "host:port", client = "host:port" }}')
    return tuple(_table_of(f"{key}[{place}]", MemberConfig, member) for place, member in enumerate(value))


def _unknown_key(section: str, key: str, known: Iterable[str]) -> str:
    homes = [f"[{name}]" for name, kind in SECTIONS.items() if key in get_type_hints(kind)]
    if homes:
        return f"{section}.{key} is not known; {key} belongs under {' or '.join(homes)}"
    return _unknown(f"{section}.{key}", [f"{section}.{each}" for each in known])


def _unknown(name: str, known: Iterable[str]) -> str:
    choices = list(known)
    nearest = difflib.get_close_matches(name, choices, n=1)
    if nearest:
        return f"{name} is not known; did you mean {nearest[0]}?"
    return f"{name} is not known; possible are {', '.join(choices)}"
