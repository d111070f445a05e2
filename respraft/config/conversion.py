"""Convert a value, as it stands in a file, a flag or a variable, to the type of its key."""

import os
import re
from fractions import Fraction
from pathlib import Path
from typing import Any, Final

from respraft.config.keys import Key
from respraft.config.schema import OFF, REQUIRED
from respraft.config.values import ConfigError

_SWITCH: Final = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
}

_BYTES: Final = {
    "b": 1,
    **{letter: 1000**power for power, letter in enumerate("kmgt", 1)},
    **{letter + end: 1024**power for power, letter in enumerate("kmgt", 1) for end in ("b", "i", "ib")},
}
"""As in Redis, k is 1000 and kb is 1024. Ki is the 1024 of Kubernetes."""

_MICROSECONDS: Final = {
    name: count
    for names, count in (
        (("us", "\u00b5s"), 1),
        (("ms",), 1000),
        (("s", "sec", "second", "seconds"), 1_000_000),
        (("m", "min", "minute", "minutes"), 60_000_000),
        (("h", "hour", "hours"), 3_600_000_000),
        (("d", "day", "days"), 86_400_000_000),
    )
    for name in names
}

_NUMBER: Final = re.compile(r"[+-]?[0-9](?:_?[0-9]){0,29}")
_AMOUNT: Final = re.compile(r"([0-9]{1,30}(?:\.[0-9]{1,30})?)\s*([a-z\u00b5]+)\s*")
"""A number with a unit. A time may have several: 1m30s."""


def converted(key: Key, value: Any) -> Any:
    """Return the value for a key. `members.py` reads `cluster.members`.

    Raises:
        ConfigError: The key cannot have such a value. The error shows no secret.
    """
    kind = key.field.type
    if kind is int:
        return _number(key, value)
    if kind is bool:
        if (switch := _switch(value)) is None:
            raise ConfigError(f"{key} is {value!r}; it must be true or false, or yes or no")
        return switch
    if kind == tuple[str, ...]:
        if re.search("://|@", str(value)):  # It may have a password.
            raise ConfigError(f"{key} has a URL; write host:port. The password is client.requirepass")
        words = value.replace(",", " ").split() if isinstance(value, str) else value
        if not isinstance(words, list):
            raise ConfigError(f'{key} is {value!r}; it must be a list such as ["host:port", "host:port"]')
        return tuple(_text(key, word) for word in words)
    assert kind in (str, Path), f"{key} has a type that values are not converted to"
    if key.field.default == OFF and (switch := _switch(value)) is not None:
        return REQUIRED if switch else OFF
    if str(key) == "storage.appendonly" and (switch := _switch(value)) is not None:
        return "yes" if switch else "no"
    text = _text(key, value)
    if key.is_path:
        text = _at_home(key, text)
    return Path(text) if kind is Path else text


def whole_number(value: Any) -> int | None:
    """Return a number, which may be in quotes. None: it is something else."""
    if isinstance(value, str) and _NUMBER.fullmatch(value.strip()):
        return int(value)
    return value if type(value) is int else None


def size_with_unit(text: str) -> int | None:
    """Return the bytes of a size such as 512mb. None: it is something else."""
    amount = _AMOUNT.fullmatch(text.lower())
    return int(Fraction(amount[1]) * _BYTES[amount[2]]) if amount and amount[2] in _BYTES else None


def _switch(value: Any) -> bool | None:
    return _SWITCH.get(str(value).strip().lower())


def _number(key: Key, value: Any) -> int:
    if (number := whole_number(value)) is not None:
        return number
    text = value.strip().lower() if isinstance(value, str) else ""
    if key.is_size:
        if (size := size_with_unit(text.removesuffix("/s"))) is None:
            raise ConfigError(
                f'{key} is {value!r}; it must be a whole number of bytes, or a size such as "512mb". The '
                "units k, m, g and t count in steps of 1000, and kb, mb, gb and tb in steps of 1024"
            )
        return size
    if not key.time_unit:
        raise ConfigError(f"{key} is {value!r}; it must be a whole number")
    amounts = _AMOUNT.findall(text)
    if not amounts or _AMOUNT.sub("", text) or any(unit not in _MICROSECONDS for _, unit in amounts):
        raise ConfigError(
            f'{key} is {value!r}; it must be a whole number of {key.time_unit}, or a time such as "5s". The '
            "units are us, ms, s, m, h and d"
        )
    time = sum(Fraction(count) * _MICROSECONDS[unit] for count, unit in amounts)
    number, rest = divmod(time, _MICROSECONDS[key.time_unit])
    if rest:
        raise ConfigError(f"{key} is {value!r}; it must be a multiple of 1{key.time_unit}")
    return int(number)


def _text(key: Key, value: Any) -> str:
    shown = "" if key.is_secret else f" is {value!r}; it"
    if not isinstance(value, str):
        raise ConfigError(f"{key}{shown} must be text in quotes")
    if not value and key.field.default != "":
        raise ConfigError(f"{key} is empty. Give it a value, or leave it out")
    if re.search("[\ud800-\udfff]", value) or ("\0" in value and not key.is_secret):
        raise ConfigError(f"{key}{shown} must be UTF-8 text without NUL")
    return value


def _at_home(key: Key, path: str) -> str:
    """Expand `~`, unless the path exists as it is: releases up to 0.2.0 have created a directory `~`."""
    if not path.startswith("~") or os.path.lexists(path):
        return path
    try:
        return str(Path(path).expanduser())
    except RuntimeError:
        user = path.partition("/")[0]
        raise ConfigError(
            f"{key} is {path!r}, but {user} is no home directory. Write the full path"
        ) from None
