"""Read a configuration file: its TOML, as values by their keys."""

import re
import tomllib
import unicodedata
from pathlib import Path
from typing import Any, Final

from respraft.config.foreign import foreign_file
from respraft.config.keys import KEYS
from respraft.config.schema import SECTIONS
from respraft.config.suggestions import unknown_key
from respraft.config.text import Form, decode
from respraft.config.values import MIB, ConfigError

_FILE_BYTES_MAX: Final = MIB

_REMOVED: Final = {
    "cluster": {"group_wait_ms": "a restarted group waits for all others, or for `respraft shard resume`"},
}
"""Keys of the release before, by section, and why they have no effect. A node still starts with them."""

_BARE_VALUE: Final = re.compile(r"""\s*([\w.-]+)\s*=\s*[^\s"'\[{#]""")
_STRANGE: Final = re.compile("[\0\x1a\u00a0\u200b\u2018\u2019\u201c\u201d\u201e\ufeff]")
"""Characters that come from word processors, web pages and DOS."""


def content_of(path: Path | None) -> bytes:
    """Return the content of a file, or of stdin. Raises ConfigError, without the file's name."""
    try:
        with open(path or 0, "rb", closefd=path is not None) as file:
            content = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"cannot be read: {error.strerror}") from error
    if len(content) > _FILE_BYTES_MAX:
        raise ConfigError("is too long for a configuration file")
    return content


def text_of(path: Path, content: bytes | None = None) -> tuple[str, Form]:
    """Return the text of a file, and how it was saved. Raises ConfigError, without the file's name."""
    try:
        return decode(content_of(path) if content is None else content)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ConfigError(f"is not UTF-8 text in line {line}. Save it with the encoding UTF-8") from error


def values_in(text: str) -> tuple[dict[str, Any], list[str]]:
    """Return the values by their keys, and warnings. Raises ConfigError, without the file's name."""
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(
            foreign_file(text) or f"is not valid TOML: {error}{_remedy(text, error)}"
        ) from error
    except (RecursionError, ValueError) as error:
        raise ConfigError("is not valid TOML: a value is too long, or nested too deeply") from error
    warnings = _take_removed(document)
    values = {}
    for section, table in document.items():
        if section not in SECTIONS:
            raise ConfigError(_unknown_section(section, table))
        if not isinstance(table, dict):
            raise ConfigError(f"{section} must be a section: write [{section}] on a line of its own")
        for name, value in table.items():
            if f"{section}.{name}" not in KEYS:
                raise ConfigError(unknown_key(section, name))
            values[f"{section}.{name}"] = value
    return values, warnings


def _unknown_section(section: str, table: Any) -> str:
    """A section such as [server] or [redis] is no misspelling: say where its first key belongs."""
    said = unknown_key("", section)
    if isinstance(table, dict) and table and "did you mean" not in said:
        return f"{said}. {unknown_key(section, next(iter(table)))}"
    return said


def _remedy(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Return the likely cause of a syntax error, as a further sentence. It does not show the line."""
    place = re.search(r"at line (\d+)", str(error))
    line = text.split("\n")[int(place[1]) - 1] if place else text.rstrip().rpartition("\n")[2]
    if strange := _STRANGE.search(line):
        name = unicodedata.name(strange[0], "a control character").lower()
        return f". The line has U+{ord(strange[0]):04X} ({name}): type it again, with plain quotes and spaces"
    if line.startswith("```"):
        return ". Remove the lines with ```, which belong to Markdown"
    if "\\" in line and '"' in line:
        return ". Put a value with a backslash in single quotes"
    if re.search(r"(?:^|\s)(?:;|//)", line):
        return ". A comment begins with #"
    if str(error).startswith("Cannot"):
        return ". Each section and each key may occur only once"
    if bare := _BARE_VALUE.match(line):
        return f". Put the value of {bare[1]} in quotes"
    return ""


def ignoring(section: str, key: str) -> str:
    """Return the warning for a key of `_REMOVED`."""
    return f"{section}.{key} is ignored: {_REMOVED[section][key]}. Remove it from the configuration"


def _take_removed(document: dict[str, Any]) -> list[str]:
    """Take the keys of `_REMOVED` out of a document. Return a warning for each."""
    warnings = []
    for name, reasons in _REMOVED.items():
        table = document.get(name)
        if isinstance(table, dict):
            for key in [key for key in reasons if key in table]:
                del table[key]
                warnings.append(ignoring(name, key))
    return warnings
