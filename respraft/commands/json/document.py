"""A JSON document as commands see it.

It is stored like a string, in its compact form (`json/text.py`). So JSON.GET of the root decodes nothing, and
each other command costs by the size of the document.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from respraft.engine.catalog.definition import FIRST, Function, KeyRange
from respraft.engine.catalog.documentation import argument, own_command
from respraft.engine.context import Context
from respraft.engine.effects import MODULE_EVENT
from respraft.engine.parsing.numbers import INT64_MAX
from respraft.json.path import ROOT, Path, parse_path
from respraft.json.select import Place, select
from respraft.json.text import checked, compact, load, work_of
from respraft.keyspace.rows.record import JSON, NO_EXPIRE_TIME
from respraft.keyspace.types import strings
from respraft.resp.errors import ReplyError, quoted, wrong_type

KEY: Final = argument("key", "key")
PATH: Final = argument("path")
VALUE: Final = argument("json")
OPTIONAL_PATH: Final = argument("path", optional=True)

_SHOWN_BYTES: Final = 200


def json_command(
    name: str, arity: int, flags: int, arguments: Sequence[Mapping[str, Any]], keys: KeyRange = FIRST
) -> Callable[[Function], Function]:
    """Define JSON.name."""
    return own_command(
        f"JSON.{name}",
        complexity="O(N) where N is the size of the document",
        arguments=arguments,
        group="json",
        arity=arity,
        flags=flags,
        keys=keys,
        level=4,
        work=4,
    )


class Document:
    def __init__(self, ctx: Context, key: bytes) -> None:
        """Find the document of a key, which may be missing. Raises WRONGTYPE for another type."""
        self._ctx: Final = ctx
        self._key: Final = key
        self._record: Final = ctx.find(key)
        if self._record is not None and self._record.type != JSON:
            raise wrong_type()
        self.exists: Final = self._record is not None
        self.box: Final[list[Any]] = []
        """Has the root, once `select` has decoded it."""

    def text(self) -> bytes:
        """Return what is stored."""
        record = self._record
        if record is None:
            raise ReplyError("ERR", "could not perform this operation on a key that doesn't exist")
        if record.reference:
            self._ctx.budget.touch(strings.length_of(record))
        return strings.read(self._ctx.data, record)

    def select(self, path: Path) -> list[Place]:
        """Return the places that a path selects. Raises ReplyError if the key is missing."""
        if not self.box:
            self.box.append(load(self.text(), self._ctx.budget.spend, self._ctx.compat))
        return select(path, self.box, self._ctx.budget.spend)

    def values(self, path: Path) -> list[Any]:
        """Return the values that a path selects."""
        return [parent[name] for parent, name in self.select(path)]

    def save(self, event: str) -> None:
        """Store the root after a change."""
        text = checked(self.box[0], self._ctx.budget.spend, self._ctx.compat)
        self._ctx.budget.touch(len(text))
        self.replace(text, event)

    def replace(self, text: bytes, event: str) -> None:
        """Store a compact form. The key's TTL stays."""
        expire_at = NO_EXPIRE_TIME if self._record is None else self._record.expire_at
        self._ctx.set_string(self._key, text, expire_at=expire_at, kind=JSON)
        self._ctx.notify(MODULE_EVENT, event, self._key)


def path_in(ctx: Context, rest: Sequence[bytes]) -> Path:
    """Return the first of some arguments as a path, or the root if there is none."""
    return parse_path(rest[0], ctx.budget.spend) if rest else ROOT


def no_path(text: bytes) -> ReplyError:
    """Return the error for a legacy path that selects nothing."""
    return ReplyError("ERR", f"Path '{quoted(text[:_SHOWN_BYTES])}' does not exist")


def text_of(ctx: Context, value: Any) -> bytes:
    """Return a part of a document for a reply. A path can select the same values many times."""
    text = compact(value)
    ctx.budget.spend(1 + work_of(text))
    ctx.budget.touch(len(text))
    return text


def spend_on_copies(ctx: Context, texts: Sequence[bytes], places: int) -> None:
    """Charge values that a command puts into many places, before the document is encoded with them."""
    if places > 1:
        ctx.budget.hold(places * sum(map(len, texts)), multiplied=True)
        ctx.budget.spend(places * (len(texts) + sum(map(work_of, texts))))


def number_reply(number: int | float) -> int | float:
    """Return a number as RESP can hold it."""
    return float(number) if type(number) is int and number > INT64_MAX else number


def type_name(value: Any) -> bytes:
    """Return the reply of JSON.TYPE."""
    return _TYPE_NAMES[type(value)]


_TYPE_NAMES: Final[dict[type, bytes]] = {
    dict: b"object",
    list: b"array",
    str: b"string",
    int: b"integer",
    float: b"number",
    bool: b"boolean",
    type(None): b"null",
}
