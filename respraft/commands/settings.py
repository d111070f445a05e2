"""CONFIG SET for the settings that are replicated (`keyspace/settings.py`).

A client's CONFIG SET runs on the server, because it may also change settings of the node
(`server/local/config.py`). What concerns replicated settings comes into the log as a command of its own. This
module has that command, and the texts and checks that both parts share.
"""

import re
from typing import Final, NamedTuple

from respraft.commands.context import Context
from respraft.commands.definition import INTERNAL, NO_SCRIPT, Args, Kind, command
from respraft.commands.effects import SETTINGS_CHANGED
from respraft.commands.numbers import INT64_MAX, parse_int64
from respraft.keyspace.settings import DEFAULTS
from respraft.resp.errors import ReplyError, quoted
from respraft.resp.replies import OK, SimpleString

INT32_MAX: Final = (1 << 31) - 1


class Limits(NamedTuple):
    """What values a setting may have."""

    least: int
    most: int
    is_size: bool = False
    """Whether units are allowed: 64kb."""


_COUNT: Final = Limits(0, INT64_MAX)
_SIZE: Final = Limits(0, INT64_MAX, is_size=True)

REPLICATED: Final = {
    "hash-max-listpack-entries": _COUNT,
    "hash-max-listpack-value": _SIZE,
    "hll-sparse-max-bytes": _SIZE,
    "list-compress-depth": Limits(0, INT32_MAX),
    "list-max-listpack-size": Limits(-INT32_MAX - 1, INT32_MAX),
    "set-max-intset-entries": _COUNT,
    "stream-node-max-bytes": _SIZE,
    "stream-node-max-entries": _COUNT,
    "watch-history-max-revisions": Limits(0, 10_000_000),
    "zset-max-listpack-entries": _COUNT,
    "zset-max-listpack-value": _SIZE,
}
"""The replicated settings."""

OLD_NAMES: Final = {name.replace("listpack", "ziplist"): name for name in REPLICATED if "listpack" in name}
"""Names from before Redis 7.0, which still work."""

_UNITS: Final = {
    "": 1,
    "b": 1,
    "k": 1000,
    "kb": 1 << 10,
    "m": 1000**2,
    "mb": 1 << 20,
    "g": 1000**3,
    "gb": 1 << 30,
}
_SIZE_TEXT: Final = re.compile(rb"([0-9]{0,127})([a-z]*)", re.IGNORECASE)


@command("CONFIG|SET", arity=-4, kind=Kind.WRITE, flags=NO_SCRIPT | INTERNAL)
def config_set(ctx: Context, args: Args) -> SimpleString:
    """Change replicated settings. Their names are those of `REPLICATED`.

    The server has checked the values. So other commands must not call this one. The state keeps known names
    and integers only, and these can always be loaded.
    """
    for word, value in zip(args[2::2], args[3::2], strict=True):
        name = quoted(word)
        if name not in DEFAULTS:
            raise refused(name, "there is no such replicated setting")
        ctx.data.settings.change(name, parse_int64(value))
    ctx.notify(SETTINGS_CHANGED, "config-set", b"")
    return OK


def parse_setting(name: str, value: bytes, limits: Limits) -> int:
    """Return the number that a client has sent for a setting, or raise Redis's refusal."""
    if limits.is_size:
        number = _parse_size(value)
        if number is None:
            raise refused(name, "argument must be a memory value")
    else:
        try:
            number = parse_int64(value)
        except ReplyError:
            raise refused(name, "argument couldn't be parsed into an integer") from None
    if not limits.least <= number <= limits.most:
        raise refused(name, f"argument must be between {limits.least} and {limits.most} inclusive")
    return number


def refused(name: str, reason: str) -> ReplyError:
    """Return the error of a CONFIG SET that has changed nothing."""
    return ReplyError("ERR", f"CONFIG SET failed (possibly related to argument '{name}') - {reason}")


def _parse_size(value: bytes) -> int | None:
    """Return a number of bytes. No digits mean 0, as in Redis."""
    match = _SIZE_TEXT.fullmatch(value)
    unit = _UNITS.get(match[2].decode("ascii").lower()) if match else None
    return None if match is None or unit is None else int(match[1] or b"0") * unit
