"""FT.* commands with long names, aliases, parameters, literals, keys and stored values.

A case has the commands that prepare it, and then its call. In a word, `<x>` stands for x repeated to the size
that is tried, and `<x/2>` for half of that. `~` is a space. A line with `#` is run for each document, with
its number.
"""

import re
from collections.abc import Iterator
from typing import Final

from respraft.engine.catalog.definition import Args

SIZES: Final = (390, 2400, 29_000, 450_000, 4 << 20)
"""Each is just below a limit: of a number, of Python's simple ways to find a text, and of an expression."""

STORED_BYTES_MAX: Final = 8 << 20

_VECTOR: Final = "VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2"
_INDEX: Final = f"FT.CREATE i SCHEMA n NUMERIC w TEXT t TAG v {_VECTOR}"
_SHORT: Final = (_INDEX, "HSET d# n # w word t tag v a other " + "x" * 5000)  # The hash has rows.
_LONG_KEYS: Final = (_INDEX, "HSET <k># n # w word t tag v a")
_JSON: Final = ("FT.CREATE i ON JSON SCHEMA $.n AS n NUMERIC", 'JSON.SET d# $ {"n":1,"s":"<ж>"}')
_ALL: Final = "FT.AGGREGATE i *"
_LIST: Final = f"{_ALL} APPLY split('{'a,' * 1000}') AS l"
_HYBRID: Final = "FT.HYBRID i SEARCH word"


def _each(step: str, count: int = 50) -> str:
    return " ".join([step.replace("?", str(number)) for number in range(count)])


def _on_value(value: str, steps: str) -> tuple[str, ...]:
    return _INDEX, f"HSET d# n # s {value}", f"{_ALL} LOAD 1 s {steps} GROUPBY 0"


def _on_text(text: str, query: str) -> tuple[str, ...]:
    return _INDEX, f"HSET d# w {text} t {text}", f"FT.SEARCH i {query} NOCONTENT DIALECT 2"


CASES: Final[dict[str, tuple[str, ...]]] = {
    "name in SORTBY": (*_SHORT, f"{_ALL} APPLY @n AS <x> SORTBY 1 @<x> GROUPBY 0"),
    "name in GROUPBY": (*_SHORT, f"{_ALL} LOAD 3 n AS <x> GROUPBY 1 @<x> GROUPBY 0"),
    "name in REDUCE": (*_SHORT, f"{_ALL} GROUPBY 1 @n REDUCE COUNT 0 AS <x> GROUPBY 0 REDUCE SUM 1 <x> AS s"),
    "name in FILTER": (*_SHORT, f"{_ALL} APPLY 1 AS <x> {_each('FILTER @<x>', 3)} GROUPBY 0"),
    "name in LOAD": (*_SHORT, f"{_ALL} LOAD 3 <x> AS y"),
    "name in RETURN": (*_SHORT, "FT.SEARCH i * RETURN 1 <x> LIMIT 0 1000"),
    "alias in RETURN": (*_SHORT, "FT.SEARCH i * RETURN 3 absent AS <x> LIMIT 0 1000"),
    "name in the schema": (
        "FT.CREATE i SCHEMA <x> AS f TAG",
        _SHORT[1],
        f"FT.SEARCH i * RETURN 150 {_each('f AS f?')}",
    ),
    "name of a distance": (
        *_SHORT,
        "FT.AGGREGATE i *=>[KNN~200~@v~$v~AS~$d] SORTBY 1 @<x> GROUPBY 0 PARAMS 4 v a d <x>",
    ),
    "name of a score": (*_SHORT, f"{_HYBRID} YIELD_SCORE_AS <x> VSIM @v a SORTBY 1 @<x> GROUPBY 0"),
    "name of an option": (*_SHORT, f"{_HYBRID} VSIM @v a <x>"),
    "name of an index": (*_SHORT, "FT.INFO <x>"),
    "name of an alias": (*_SHORT, "FT.ALIASUPDATE <x> i"),
    "option of FT.DROPINDEX": (*_SHORT, "FT.DROPINDEX i <x>"),
    "key in INKEYS": (*_SHORT, "FT.SEARCH i * INKEYS 1 <x>"),
    "keys that are scored": (*_LONG_KEYS, f"FT.SEARCH i {'word,' * 200} WITHSCORES NOCONTENT LIMIT 0 1"),
    "keys that are filtered": (*_LONG_KEYS, f"FT.SEARCH i {'-xy,' * 100} LIMIT 0 0 DIALECT 2"),
    "keys of neighbours": (*_LONG_KEYS, f"FT.SEARCH i {'@v:[VECTOR_RANGE~1~$v]' * 50} PARAMS 2 v a"),
    "keys in rows": (*_LONG_KEYS, f"{_ALL} SORTBY 1 @__key GROUPBY 0"),
    "parameter as a word": (*_SHORT, f"FT.SEARCH i {'$p,' * 50} PARAMS 2 p <ж>"),
    "parameter for no field": (*_SHORT, f"FT.SEARCH i @no:({'$p,' * 50}) PARAMS 2 p <ж>"),
    "parameter as a number": (*_SHORT, f"{_ALL} FILTER {'1==$p||' * 50}0 PARAMS 2 p <1>x"),
    "literal": (*_SHORT, f"{_ALL} APPLY '<x>' AS y SORTBY 1 @y GROUPBY 1 @y"),
    "spaces": (*_SHORT, f"FT.SEARCH i {'-' * 60}word<~>word DIALECT 2"),
    "value as a number": _on_value("<1>x", f"FILTER {'1==@s||' * 50}0"),
    "value in SUM": _on_value("<1>x", f"GROUPBY 0 {_each('REDUCE SUM 1 s AS r?')}"),
    "value in TOLIST": _on_value("<x>#", f"GROUPBY 0 {_each('REDUCE TOLIST 1 s AS r?', 5)}"),
    "value in upper": _on_value("<.>ж", _each("FILTER upper(@s)")),
    "value in lower": _on_value("<.>ж", _each("FILTER lower(@s)")),
    "value in split": _on_value("<a>", _each("FILTER !split(@s,',','a')")),
    "value in timefmt": _on_value("<%F>", _each("FILTER timefmt(1,@s)")),
    "value in contains": _on_value("<a>", _each("FILTER !contains(@s,$p)") + " PARAMS 2 p <a/2>ba"),
    "whole value in contains": _on_value("<a>" + "a" * 1900, "FILTER contains(@s,$p) PARAMS 2 p <a>ba"),
    "list in APPLY": (*_SHORT, f"{_LIST} {_each('APPLY @l AS y')} GROUPBY 0"),
    "list in FIRST_VALUE": (*_SHORT, f"{_LIST} GROUPBY 0 {_each('REDUCE FIRST_VALUE 4 l BY n DESC AS r?')}"),
    "list in RANDOM_SAMPLE": (*_SHORT, f"{_LIST} GROUPBY 0 {_each('REDUCE RANDOM_SAMPLE 2 l 9 AS r?')}"),
    "JSON string": (*_JSON, f"FT.SEARCH i * RETURN 60 {_each('$.s AS f?', 20)}"),
    "JSON root": (*_JSON, f"FT.SEARCH i * RETURN 60 {_each('$ AS f?', 20)} DIALECT 3"),
    "word with an infix": _on_text("<a>", "*$p* PARAMS 2 p <a/2>ba"),
    "tag with an infix": _on_text("<a>", f"@t:{{{'*$p*|' * 20}x}} PARAMS 2 p {'a' * 96}ba"),
    "phrase": _on_text("b,c,<x,>", '"<x,/2>b,x"'),
    "word with fuzzy ones": _on_text("<ж>", _each("%w?%").replace(" ", "|")),
    "stop word": ("FT.CREATE i STOPWORDS 1 <a> SCHEMA w TEXT", "FT.SEARCH i " + f"*{'a' * 20}ba*," * 50),
    "many stop words": (f"FT.CREATE i STOPWORDS 20000 {'a ' * 20000}SCHEMA w TEXT", "FT.ALIASUPDATE a i"),
    "many options": (f"FT.CREATE i {'NOHL ' * 15000}SCHEMA w TEXT", "FT.INFO i"),
    "prefixes": (
        *[f"FT.CREATE i{number} PREFIX 1 {'y' * number}<x> SCHEMA w TEXT" for number in range(100)],
        *[f"FT.CREATE z{number} PREFIX 1 z SCHEMA w TEXT" for number in range(32)],
        "FT.CREATE one-too-many SCHEMA w TEXT",
    ),
}

_LONG: Final = re.compile(r"<([^<>/]+)(?:/([0-9]))?>")


def sizes_of(case: str) -> tuple[int, ...]:
    """Return the sizes that make a difference, and that FT.CREATE takes."""
    long = [line for line in CASES[case] if _LONG.search(line)]
    if any(line.startswith("FT.CREATE") for line in long):
        return SIZES[:3]
    return SIZES if long else SIZES[:1]


def commands_of(case: str, size: int, documents_max: int = 200) -> Iterator[Args]:
    """Yield the commands of a case. The last one is its call."""
    for line in CASES[case]:
        text = _LONG.sub(
            lambda found: found[1] * (size // len(found[1].encode()) // int(found[2] or 1)), line
        )
        whole = text.encode()
        count = min(documents_max, 1 + STORED_BYTES_MAX // len(whole)) if "#" in line else 1
        for number in range(count):
            yield [word.replace(b"~", b" ") for word in whole.replace(b"#", b"%d" % number).split(b" ")]
