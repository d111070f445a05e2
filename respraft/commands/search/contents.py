"""Reads the fields of documents for a reply."""

from collections.abc import Iterator
from itertools import takewhile
from typing import Any, Final

from msgspec import Raw, json

from respraft.commands.json.document import Document, text_of
from respraft.commands.search.request import Request
from respraft.engine.charges import spend_on_elements
from respraft.json.path import Path, parse_path
from respraft.json.text import is_number, load, work_of
from respraft.keyspace.types.hashes import Hash
from respraft.search.arguments import as_number
from respraft.search.schema import NUMERIC
from respraft.search.values import Columns, FirstNumber, FirstText

KEY: Final = b"__key"

ARRAYS_DIALECT: Final = 3
"""From this one on, a JSON field is returned as the array of all its matches."""

BLOCK_BYTES: Final = 256 << 10
"""A block of columns ends with the document that passes this."""

_WHOLE_MAX: Final = 1 << 53
_BACKSLASH: Final = ord("\\")

_decode_members: Final = json.Decoder(dict[str, Raw]).decode

_NULL: Final = object()
"""A JSON null, where None is a missing field."""


class Contents:
    def __init__(
        self,
        request: Request,
        wanted: dict[bytes, bytes],
        computed: dict[bytes, dict[bytes, float]],
        *,
        is_whole: bool,
        as_numbers: bool = False,
    ) -> None:
        """Parse the paths.

        Args:
            request: Has the index.
            wanted: By their names in the reply: fields of the schema or of a hash, paths, or names in
                `computed`.
            computed: Distances and scores, by their names and by key.
            is_whole: All fields of a hash follow.
            as_numbers: Return numbers and JSON booleans as doubles, and keep JSON nulls.
        """
        ctx, schema = request.ctx, request.schema
        self._ctx: Final = ctx
        self._work: Final = request.work
        self._is_json: Final = schema.is_json
        self._is_whole: Final = is_whole
        self._as_arrays: Final = request.dialect >= ARRAYS_DIALECT
        self._as_numbers: Final = as_numbers
        sources = {each.name: each.source for each in schema.fields}
        numeric = {each.name for each in schema.fields if each.kind == NUMERIC and as_numbers}
        self._numeric: Final = {name for name, given in wanted.items() if given in numeric}
        self._wanted: Final[dict[bytes, dict[bytes, float] | Path | bytes | None]] = {}  # None: the key.
        for name, given in wanted.items():
            source = sources.get(given, given)
            if given in computed:
                self._wanted[name] = computed[given]
            elif given == KEY and request.is_whole:
                self._wanted[name] = None
            elif not schema.is_json:
                self._wanted[name] = source
            elif given in sources or source.startswith(b"$"):
                self._wanted[name] = parse_path(source, ctx.budget.spend)
        self._work.weigh_names([*wanted, *[sources.get(given, given) for given in wanted.values()]])
        is_read = any(isinstance(each, (bytes, Path)) for each in self._wanted.values())
        self.opens: Final = is_read or is_whole or not request.is_whole

    def of(self, key: bytes) -> dict[bytes, Any]:
        """Return what a document has of the wanted fields."""
        ctx = self._ctx
        self._work.spend(2 + 2 * len(self._wanted))
        found: Any = None if not self.opens else Document(ctx, key) if self._is_json else ctx.open(Hash, key)
        content: dict[bytes, Any] = {}
        for name, source in self._wanted.items():
            if source is None:
                content[name] = key
            elif isinstance(source, dict):
                content[name] = (
                    source.get(key) if self._as_numbers or key not in source else b"%.12g" % source[key]
                )
            elif isinstance(source, bytes):
                value = found.hold(source)
                content[name] = as_number(value) if value is not None and name in self._numeric else value
            else:
                content[name] = self._json(found, source)
        if self._is_whole and not self._is_json:
            spend_on_elements(ctx, found, len(found))
            for name, value in found.items():
                content.setdefault(name, value)
        return {
            name: None if value is _NULL else value for name, value in content.items() if value is not None
        }

    def columns(self, keys: list[bytes]) -> tuple[int, Columns]:
        """Return how many of the first documents fit into a block, and their wanted fields."""
        paths = {name: _names_in(source) for name, source in self._wanted.items()}
        if self._as_arrays or not all(paths.values()):
            rows = list(map(self.of, self._fitting(keys)))
            return len(rows), {name: [row.get(name) for row in rows] for name in paths}
        count, each = 0, 2 + sum(map(len, paths.values()))
        columns: Columns = {name: [] for name in paths}
        for key in self._fitting(keys):
            self._work.spend(each)
            count += 1
            members = self._members(Document(self._ctx, key).text())
            for name, path in paths.items():
                columns[name].append(self._member(members, path))
        return count, columns

    def _fitting(self, keys: list[bytes]) -> Iterator[bytes]:
        budget = self._ctx.budget
        end = budget.bytes_used + budget.held + BLOCK_BYTES
        return takewhile(lambda _key: budget.bytes_used + budget.held < end, keys)

    def _members(self, text: bytes) -> dict[str, Raw]:
        """Return the texts of the members of an object, which is faster than to decode them."""
        self._ctx.budget.spend(work_of(text))
        return _decode_members(text) if text.startswith(b"{") else {}

    def _member(self, members: dict[str, Raw], path: list[str]) -> bytes | float | None:
        text = bytes(members.get(path[0], b"null"))
        if len(path) > 1:
            return None if text == b"null" else self._member(self._members(text), path[1:])
        if text.startswith(b'"') and _BACKSLASH not in text:
            self._ctx.budget.touch(len(text) - 2)
            return text[1:-1]
        return self._first([load(text, self._ctx.budget.spend, self._ctx.compat)])

    def _json(self, document: Document, path: Path) -> object:
        if not path.segments:
            return b"[%b]" % document.text() if self._as_arrays else document.text()
        values = document.values(path)
        if not (self._as_arrays and values):
            return _NULL if self._as_numbers and values[:1] == [None] else self._first(values)
        array = b"[%b]" % b",".join([text_of(self._ctx, value) for value in values])
        if not self._as_numbers:
            return array
        first = self._first(values[0] if type(values[0]) is list else values)
        both = FirstNumber(first) if isinstance(first, float) else FirstText(first or b"")
        both.array = array
        return both

    def _first(self, values: list[Any]) -> bytes | float | None:
        value = values[0] if values else None
        if self._as_numbers and (is_number(value) or type(value) is bool):
            return float(values[0])
        if type(value) is str:
            self._ctx.budget.touch(len(value))
            return value.encode()
        if type(value) is float and value.is_integer() and abs(value) <= _WHOLE_MAX:
            value = int(value)
        return None if value is None else text_of(self._ctx, value)


def _names_in(source: object) -> list[str]:
    """Return the names of a path such as `$.a.b`, and none for any other source."""
    if not (isinstance(source, Path) and source.is_static):
        return []
    names = [name for (name,), _ in source.segments if isinstance(name, str)]
    return names if len(names) == len(source.segments) else []
