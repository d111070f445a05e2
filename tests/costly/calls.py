"""Makes calls of a command from the arguments that COMMAND DOCS names. No command has a line here.

A value is drawn by the name of its argument, or else by its type. `%d` in it is the number of the
repetition, if the argument is repeated. If no call with an option succeeds, the search says so: then give
the name of its argument some values.
"""

import hashlib
import random
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from respraft.commands.registry import KEYSPACE_COMMANDS
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.catalog.documentation import group, published
from respraft.engine.catalog.table import CommandTable
from tests.costly.data import KEYS, LIBRARY, SCRIPT

Option = tuple[int, ...]
"""The positions that lead from a command's arguments to an optional one, or to one of several choices."""

_INTEGERS: Final = ("0", "1", "1", "2", "10", "1000", "100000", "-1", "-1000")
_FLOATS: Final = ("1", "%d", "0.1", "1e4900", "1e-4900", "0x1p-16000", "0." + "1" * 5000)
_NAMES: Final = ("m0", "m%d", "m%d", "absent%d", "x" * 5000 + "%d")
_PATTERNS: Final = ("*", "m1*", "*absent", "*[a-l]?*?*?z", "*" + "?" * 1000 + "y")
_IDS: Final = ("0", "%d-1", "%d-1", "500-1", "9999999999999-%d", "$", ">", "*")
_FILTERS: Final = ("$..[?(@.m0==true||@>1)]", "$[?(@==$[0])]", "$..[?(@..*)]", f"$[{'0,' * 2000}0]")
_QUERIES: Final = (
    *("*", "@m0:{m0}", "@m0:{m0} @m1:[5 9]", "-@m0:{m1}", "m1*", "*1*", '"m1 m2"', "@m1>=0 | m5"),
    *(
        "@m0:{" + "m1|a|" * 1000 + "m0}",
        "-m1 " * 1000,
        "m1 " * 1000,
        "(m1|m2)|" * 500 + "m3",
        "(" * 60 + "m1" + ")" * 60,
    ),
    *("*=>[KNN 10 @m3 $v]", "@m0:{m0}=>[KNN 1000 @m3 $v]", "@m3:[VECTOR_RANGE 1 $v] " * 100),
    *("%m1%", "%%%m111%%%", "m1 ~m2 " * 100),
)
_WITH_STEPS: Final = (b"FT.AGGREGATE", b"FT.HYBRID")
_WITH_QUERIES: Final = (b"FT.SEARCH", *_WITH_STEPS)
_STEPS: Final = (
    *("", "LOAD *", "LOAD 2 m0 m2 SORTBY 3 @m2 DESC @m1 MAX 1000", "FILTER @m1>3 " * 90),
    *[f"APPLY {each * 200}1 AS x" for each in ("@m1+", "log(@m1)+", "@m1^0.3+", "geodistance(1,2,3,@m1)+")],
    *[f"APPLY {each} AS x " * 50 for each in ("upper(@m2)", "timefmt(@m1)", "format('%s%s',@m2,@m1)")],
    "APPLY split(@m2,'m') AS x APPLY @x AS y GROUPBY 2 @x @y REDUCE COUNT 0",
    *[
        "GROUPBY 1 @m0" + "".join(f" REDUCE {each} AS r{n}" for n in range(50))
        for each in ("STDDEV 1 m1", "TOLIST 1 m2", "QUANTILE 2 m1 0.5", "RANDOM_SAMPLE 2 m2 5")
    ],
)

BY_TYPE: Final = {
    "integer": _INTEGERS,
    "double": _FLOATS,
    "pattern": _PATTERNS,
    "unix-time": ("1", "2000000000", "2000000000000"),
    "string": _NAMES,
}

BY_NAME: Final = {
    "group": ("m0", "m0", "m0", "absent"),
    "consumer": ("m0", "m0", "absent"),
    "id last-id lastid max-deleted-id stream-id": _IDS,
    "start": ("0", "0", "-1000", "100", "-", "-inf", "[m", "+", "+inf"),
    "stop end": ("-1", "-1", "0", "1000", "+", "+inf", "(n", "-", "-inf"),
    "min": ("0", "-inf", "-inf", "(100", "-", "-", "[m5", "+inf"),
    "max": ("-1", "+inf", "+inf", "100", "+", "+", "(m5", "-inf"),
    "min-idle-time": ("0", "0", "999999999999"),
    "threshold": ("0", "10", "1000", "999999"),
    "longitude latitude": ("1", "1.%d", "80"),
    "radius width height": ("0.001", "100", "40000"),
    "timeout": ("0",),
    "encoding": ("u8", "i64", "u1"),
    "offset": ("0", "%d", "1000", "%d00000"),
    "revision": ("0",),
    "bit": ("0", "1"),
    "db destination-db index1 index2": ("0", "1", "9"),
    "lowerbound upperbound": _INTEGERS + _FLOATS,
    "ifdeq-digest ifdne-digest": ("0" * 16,),
    "by-pattern get-pattern": ("nosort", "#", "*", "absent*->m0", "*" + "x" * 5000),
    "library-name-pattern": _PATTERNS,
    "type": ("string", "hash", "stream"),
    "script": (SCRIPT.decode(),),
    "sha1": (hashlib.sha1(SCRIPT, usedforsecurity=False).hexdigest(),),
    "function library-name": ("m0",),
    "function-code": (LIBRARY.format(0), LIBRARY.format("new")),
    "command": ("PING", "EXISTS"),
    "subcommand": ("GETREG", "DECODE", "ENCODING", "TODENSE"),
    "path": ("$", ".", "$.m0", ".m1", "$[0]", "$.*", "$..*", "$..m0", "$..*..*", "$[::2]", *_FILTERS),
    "json": ("1", '"m0"', "{}", '{"m0":null,"a":[1]}', f"[{'[],' * 2000}1]", f"[{'1' * 19 + ',1' * 2000}]"),
    "index": ("m0", "m0", "m1", "m1", "absent"),
    "alias": ("alias", "absent"),
    "kind": ("TAG", "TEXT", "NUMERIC"),
    "query": _QUERIES,
    "number": ("1", "0.1"),
}
_BY_NAME: Final = {name: values for names, values in BY_NAME.items() for name in names.split()}

_COUNTS: Final = ("numkeys", "numfields", "numids", "nargs")
_ALL_KEYS: Final = tuple(sorted({key for keys in KEYS.values() for key in keys}))


def commands() -> list[Definition]:
    """Return the commands and subcommands that work on the keyspace."""
    found = [
        each
        for command in CommandTable(KEYSPACE_COMMANDS).commands
        for each in (command, *command.subcommands.values())
    ]
    return [each for each in found if each.function is not None]


def is_chosen(only: str, name: str) -> bool:
    """Tell whether a name has one of the texts of --only. "ft." does not choose RAFT.*."""
    texts = only.lower().split(",")
    return any(name.startswith(text) if text.startswith("ft.") else text in name for text in texts)


class Caller:
    """Makes the calls of one command."""

    def __init__(
        self, definition: Definition, draw: random.Random, payloads: Sequence[bytes], many: int
    ) -> None:
        """`payloads` are results of DUMP and FUNCTION DUMP. An argument is repeated up to `many` times."""
        docs = definition.documentation or published()[definition.full_name]["docs"]
        self._name = definition.name.split(b"|")
        self._arguments: Sequence[Mapping[str, Any]] = docs.get("arguments", ())
        self._draw = draw
        self._many = many
        self._payloads = payloads
        self.keys = (*KEYS.get(group(definition), _ALL_KEYS), "absent")
        """The keys that have the command's type."""
        if self._name[0] in _WITH_STEPS:  # `call` draws them.
            self._arguments = self._arguments[:1]
        if group(definition) == "search":  # It names no key, so these only say how often a call is drawn.
            self.keys = self.keys[:4]

    def options(self) -> dict[Option, str]:
        """Return the options with their names. The first one is the call without any."""
        return {(): "", **dict(_options(self._arguments, (), are_choices=False))}

    def call(self, option: Option, key: str, *, alone: bool = False, repeats: int = 0) -> Args:
        """Return a call with an option, and perhaps others unless `alone`. Its first key is this one."""
        self._option, self._key, self._has_key, self._has_pairs = option, key, False, False
        self._repeats = repeats or self._draw.choice((1, 1, 3, self._many))
        self._share = 0 if alone else self._draw.choice((0, 0, 0.3, 0.8))
        self._drawn: dict[Option, Any] = {}
        args = [*self._name, *self._sequence(self._arguments, (), 1)]
        if args[0] in _WITH_STEPS:  # Their steps have a grammar of their own.
            text = self._draw.choice(_QUERIES).encode()
            query = [text] if args[0] == b"FT.AGGREGATE" else [b"SEARCH", text, b"VSIM", b"@m3", b"$v"]
            args = [*args[:2], *query, *self._draw.choice(_STEPS).encode().split()]
        return [*args, b"PARAMS", b"2", b"v", b"x" * 64] if args[0] in _WITH_QUERIES else args

    def _sequence(self, arguments: Sequence[Mapping[str, Any]], path: Option, number: int) -> Iterator[bytes]:
        for position, argument in enumerate(arguments):
            here = (*path, position)
            is_optional = "optional" in argument.get("flags", ()) and self._option[: len(here)] != here
            if not is_optional or self._once((*here, -1), [self._draw.random() < self._share]):
                yield from self._repeated(argument, here, number)

    def _repeated(self, argument: Mapping[str, Any], path: Option, number: int) -> Iterator[bytes]:
        flags = argument.get("flags", ())
        numbers = range(1, self._repeats + 1) if "multiple" in flags else [number]
        for each in numbers:
            if "token" in argument and (each == numbers[0] or "multiple_token" in flags):
                yield argument["token"].encode() if argument["token"] != '""' else b""
            yield from self._one(argument, path, each)

    def _one(self, argument: Mapping[str, Any], path: Option, number: int) -> Iterator[bytes]:
        kind, name = argument["type"], argument["name"]
        if kind == "block":
            self._has_pairs = name == "params"
            yield from self._sequence(argument["arguments"], path, number)
        elif kind == "oneof":
            is_given = self._option[: len(path)] == path and len(self._option) > len(path)
            choice = (
                self._option[len(path)] if is_given else self._once(path, range(len(argument["arguments"])))
            )
            yield from self._repeated(argument["arguments"][choice], (*path, choice), number)
        elif name in _COUNTS:
            yield b"%d" % (self._repeats * (1 + self._has_pairs))
        elif name == "serialized-value":
            yield self._draw.choice(self._payloads)
        elif kind == "key":
            others = (self._key, self._key, *self.keys, "absent%d", "m%d")
            is_first = not self._has_key and not name.startswith(("dest", "dst"))
            self._has_key |= is_first
            yield (self._key if is_first else self._once(path, others)).replace("%d", str(number)).encode()
        elif kind != "pure-token":
            values = _BY_NAME.get(name) if kind != "integer" or name not in ("id", "sha1", "index") else None
            yield self._once(path, values or BY_TYPE[kind]).replace("%d", str(number)).encode()

    def _once(self, path: Option, choices: Sequence[Any]) -> Any:
        """Return a choice, the same one for all repetitions of an argument."""
        if path not in self._drawn:
            self._drawn[path] = self._draw.choice(choices)
        return self._drawn[path]


def _options(
    arguments: Sequence[Mapping[str, Any]], path: Option, *, are_choices: bool
) -> Iterator[tuple[Option, str]]:
    for position, argument in enumerate(arguments):
        here = (*path, position)
        if argument["type"] != "oneof" and (are_choices or "optional" in argument.get("flags", ())):
            yield here, argument.get("token", argument["name"])
        yield from _options(argument.get("arguments", ()), here, are_choices=argument["type"] == "oneof")
