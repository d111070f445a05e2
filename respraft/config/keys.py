"""The keys of `schema.py` as a list. Each key is also a flag and an environment variable.

The key `data_dir` in the section [node] is `node.data_dir`, `--node-data-dir` and `RESPRAFT_NODE_DATA_DIR`.
Its name also says what it holds: a size has the word `bytes`, a time has its unit, and a path ends with one
of `_PATH_WORDS`.
"""

import dataclasses
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from respraft.config.schema import SECTIONS
from respraft.config.values import is_secret

VARIABLE_PREFIX: Final = "RESPRAFT_"

_TIME_UNITS: Final = ("us", "ms", "s")
_PATH_WORDS: Final = ("file", "dir", "directory", "unixsocket")


@dataclass(frozen=True, slots=True)
class Key:
    """One key of the configuration."""

    section: str
    field: dataclasses.Field[Any]

    def __str__(self) -> str:
        return f"{self.section}.{self.field.name}"

    @property
    def flag(self) -> str:
        """Its name on the command line."""
        return f"--{self.section}-{self.field.name.replace('_', '-')}"

    @property
    def variable(self) -> str:
        """Its name in the environment."""
        return f"{VARIABLE_PREFIX}{self.section}_{self.field.name}".upper()

    @property
    def is_secret(self) -> bool:
        """Whether its value must not be shown."""
        return is_secret(self.field)

    @property
    def is_size(self) -> bool:
        """Whether it is a number of bytes."""
        return "bytes" in self.field.name.split("_")

    @property
    def time_unit(self) -> str:
        """The unit of a time; "" for other keys."""
        return next((word for word in self.field.name.split("_") if word in _TIME_UNITS), "")

    @property
    def is_path(self) -> bool:
        """Whether it names a file or a directory."""
        return self.field.name.rpartition("_")[2] in _PATH_WORDS


class Given(NamedTuple):
    """A value as somebody has written it."""

    value: Any
    origin: str
    """The file, the flag or the variable."""


KEYS: Final = {
    f"{section}.{each.name}": Key(section, each)
    for section, table in SECTIONS.items()
    for each in dataclasses.fields(table)
}
"""All keys, by `section.name`."""

SHORT_FLAGS: Final = {
    "node.data_dir": ("--dir", "--data-dir"),
    "node.group": ("--group",),
    "client.requirepass": ("--requirepass",),
    "client.unixsocket": ("--unixsocket",),
    "client.unixsocketperm": ("--unixsocketperm",),
    "cluster.join": ("--join",),
    "cluster.learner": ("--learner",),
}
"""Further flags of some keys, as users of Redis and etcd know them."""

BIND: Final = "--bind"
PORT: Final = "--port"
"""The flags for the two parts of `client.listen`."""
