"""A search costs what its matches cost, and replies as at feature level 5, which reads row by row."""

import json
import random
import struct
import tracemalloc
from string import ascii_lowercase

import pytest

from respraft.commands.search import matching
from respraft.engine import budget
from respraft.keyspace import indexes
from respraft.replica.state_machine import InWorker
from respraft.resp.replies import RESP2, encode
from respraft.search.words import is_within
from tests.unit.commands.keyspace import Keyspace


def created(definition, level=6):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    keyspace(f"FT.CREATE i {definition}")
    keyspace.machine.use_level(6)
    return keyspace


def ask(keyspace, line):
    """The query stands between semicolons."""
    name, query, options = line.encode().split(b";")
    return keyspace.read([b"FT." + name, b"i", query, *options.split()])


def steps(keyspace):
    """Of the last command: one for each row that it has read, and more for each seek."""
    return keyspace.machine._keyspace.budget.steps


@pytest.mark.parametrize("level", [4, 6])
@pytest.mark.parametrize(
    "letters",
    [
        [b"a", b"b", b"s", b"ing", b"1", b"_"],
        [each.encode() for each in "aéèя日本😀\uffff"],
        [b"a", b"\xc3", b"\xa9", b"\xc3\xa9", b"\xe6\x97", b"\xa5", b"\xff"],
    ],
)
def test_a_fuzzy_word_finds_what_a_comparison_with_each_word_finds(letters, level):
    rng, keyspace = random.Random(level), created("STOPWORDS 0 SCHEMA t TEXT u TEXT", level)

    def word():
        return b"".join(rng.choices(letters, k=rng.randint(1, 6)))

    def text(word):
        return word.decode("utf-8", "surrogateescape")

    documents = {b"%03d" % number: (word(), word()) for number in range(150)}
    for key, (one, other) in documents.items():
        keyspace.apply([b"HSET", key, b"t", one, b"u", other])
    for edits in [1, 1, 2, 3] * 5:
        typed = word()
        query = b"%" * edits + typed + b"%" * edits
        reply = keyspace.read([b"FT.SEARCH", b"i", query, b"NOCONTENT", b"LIMIT", b"0", b"999"])
        assert sorted(reply.resp2[1:]) == [
            key for key, has in documents.items() if any(is_within(text(typed), text(w), edits) for w in has)
        ]


@pytest.mark.parametrize("letters", [ascii_lowercase[:10], "бгджзийлпф"])
def test_a_fuzzy_word_reads_few_more_rows_among_ten_times_the_words(letters):
    rng, keyspace, read = random.Random(0), created("SCHEMA t TEXT NOSTEM"), []
    keyspace.apply([b"HSET", b"wanted", b"t", letters.encode()])
    for count in (2000, 18_000):
        words = " ".join(["".join(rng.choices(letters, k=8)) for _ in range(count)])
        keyspace.apply([b"HSET", b"%d" % count, b"t", words.encode()])
        assert ask(keyspace, f"SEARCH;%{letters[1:]}%;NOCONTENT").resp2 == [1, b"wanted"]
        read.append(steps(keyspace))
    assert read[1] < 4 * read[0] < 20_000


WORDS = ["the", "then", "run", "runs", "running", "ring", "Été", "x" * 199 + "ng"]
WORDS += [f"r{letter}n" for letter in ascii_lowercase[:12]]
PARTS = [
    "run",
    "ring",
    "été",
    "r*",
    "th*",
    "*ng",
    "*n*",
    "%run%",
    "%%then%%",
    '"run ring"',
    "@u:runs",
    "rare",
]
PARTS += ["@c:{red}", "@s:{r*}", "@c:{*d}", "@n:[0 3]", "@n:[-9 99]"]
REDUCERS = ["COUNT 0", "QUANTILE 2 @n 0.5", "FIRST_VALUE 4 @c BY @n DESC", "RANDOM_SAMPLE 2 @s 2", "SUM 1 @c"]
REDUCERS += [f"{kind} 1 @n" for kind in ("SUM", "AVG", "MIN", "MAX", "STDDEV", "TOLIST", "COUNT_DISTINCT")]


def varied(rng, kind, level, count):
    """Return an index with missing, long and odd values. Some keys and fields expire after 5 ms."""
    fields = {"t": "TEXT", "u": "TEXT WEIGHT 7", "c": "TAG", "s": "TAG SORTABLE", "n": "NUMERIC"}
    schema = " ".join([f"$.o.{name} AS " * (kind == "JSON") + f"{name} {fields[name]}" for name in fields])
    keyspace = created(f"ON {kind} SCHEMA {schema}", level)
    tags = ["red", "Red", " red,Rose", "", "2.5", 'é"\\\n', "L" * 1024 + "a", "L" * 1024 + "b"]
    tags += [["red"], [], None, True] * (kind == "JSON")
    for number in range(count):
        values = {name: " ".join(rng.choices(WORDS, k=rng.randint(1, 5))) for name in "tu"}
        values["t"] += " rare" * (number % 40 == 0)
        values |= {
            "c": rng.choice(tags),
            "s": rng.choice(tags),
            "n": rng.choice([0, -0.0, 0.1, 3, 7.7, 1e15]),
        }
        values, key = dict(rng.sample(list(values.items()), 4)), b"%d" % number
        if kind == "JSON":
            keyspace.apply([b"JSON.SET", key, b"$", json.dumps({"o": values if number else [1]}).encode()])
        else:
            keyspace.apply([b"HSET", key, *[str(each).encode() for pair in values.items() for each in pair]])
        if number % 30 == 0:
            keyspace(rng.choice([f"PEXPIRE {number} 5", f"HPEXPIRE {number} 5 FIELDS 2 c u"]))
    return keyspace


def random_line(rng):
    one, other = rng.sample(PARTS, 2)
    query = rng.choice(["*", "*", one, f"rare {one}", *[one + by + other for by in (" ", "|", " -", " ~")]])
    dialect = f"DIALECT {rng.choice('2223')}"
    if rng.random() < 0.5:
        options = rng.choice(["WITHSCORES LIMIT 0 40", "WITHSCORES", "", "SORTBY s", "LIMIT 0 0"])
        return f"SEARCH;{query};{options} {dialect}"
    first = rng.choice(
        ["", "", "", "LOAD 2 @s @n", "LOAD 3 @c AS s", "LOAD *", "ADDSCORES", "FILTER exists(@c)"]
    )
    by = rng.choice(["0", "1 @c", "1 @s", "1 @n", "2 @c @s", "1 @__key", "1 @$.o.n"])
    group = f"GROUPBY {by} " + " ".join([f"REDUCE {each}" for each in rng.sample(REDUCERS, 2)])
    last = rng.choice([group] * 4 + ["SORTBY 2 @c @n", "APPLY matched_terms() AS m LIMIT 0 40"])
    return f"AGGREGATE;{query};{first} {last} {dialect}"


@pytest.mark.parametrize(("kind", "level"), [("HASH", 6), ("JSON", 6), ("HASH", 4)])
def test_replies_are_those_of_feature_level_5(kind, level, monkeypatch):
    monkeypatch.setattr(indexes, "BLOCK_ROWS", 8)
    rng = random.Random(level)
    keyspace = varied(rng, kind, level, 90)
    for number in range(80):
        keyspace.now_ms += 5 * (number == 50)
        line, replies = random_line(rng), []
        for now in (5, 6):
            keyspace.machine.use_level(now)
            replies.append(encode(ask(keyspace, line), RESP2))
        assert replies[0] == replies[1], line


def test_charges_at_feature_level_5_are_those_of_its_release():
    rng, charges = random.Random(0), []
    for kind in ("HASH", "JSON"):
        keyspace = varied(rng, kind, 5, 50)
        keyspace.machine.use_level(5)
        for _ in range(50):
            ask(keyspace, random_line(rng))
            charges.append((keyspace.machine._executor.budget.work_used, steps(keyspace)))
    assert list(map(sum, zip(*charges, strict=True))) == [93_584, 60_336]


LIMIT = 4000


@pytest.fixture(scope="module")
def shop():
    rng, keyspace = random.Random(0), created("SCHEMA t TEXT NOSTEM c TAG n NUMERIC")
    for number in range(2000):
        words = ["".join(rng.choices(ascii_lowercase[:13], k=6)) for _ in range(2)]
        text = " ".join(["usual", "word", *words, *["rare", "able"] * (number % 400 == 0)])
        keyspace.apply([b"HSET", b"%d" % number, b"t", text.encode(), b"c", b"x", b"n", b"%d" % number])
    return keyspace


@pytest.fixture
def low_limit(monkeypatch):
    monkeypatch.setattr(budget, "FIRST_TRY_READ_WORK_MAX", LIMIT)
    monkeypatch.setattr(indexes, "BLOCK_ROWS", 32)


@pytest.mark.interpreted("mypyc compiles the limits into the code")
@pytest.mark.usefixtures("low_limit")
@pytest.mark.parametrize(
    ("line", "steps_max"),
    [
        ("AGGREGATE;*;GROUPBY 1 @c REDUCE COUNT 0", 10),
        ("AGGREGATE;*;APPLY @n+1 AS m", 10),
        ("SEARCH;*;SORTBY n", 10),
        ("SEARCH;*;LIMIT 0 2000", 10),
        ("SEARCH;*ble;", 10),
        ("SEARCH;usual;", 1000),
        ("SEARCH;usual word;", 1200),
        ("SEARCH;@c:{x};SORTBY n", 1200),
        ("AGGREGATE;@n:[0 500];APPLY @n+1 AS m GROUPBY 1 @m", 1500),
    ],
)
def test_a_large_query_reads_little_before_it_moves_to_a_worker(shop, line, steps_max):
    reply = ask(shop, line)
    assert isinstance(reply, InWorker)
    reply.run.close()
    assert steps(shop) < steps_max


@pytest.mark.usefixtures("low_limit")
@pytest.mark.parametrize(
    "line",
    [
        *[f"SEARCH;{query};" for query in ("*", "rare", "rare a*", "rare *ble", "rare -word|able")],
        "SEARCH;rare %%%ablexyz%%%;",
        "SEARCH;rare usual;SORTBY n",
        "SEARCH;usual @n:[7 7];",
        "AGGREGATE;rare;GROUPBY 1 @c REDUCE AVG 1 @n",
    ],
)
def test_a_query_with_few_matches_reads_few_rows_and_needs_no_worker(shop, line):
    assert ask(shop, line).resp2
    assert steps(shop) < 300


@pytest.mark.interpreted("mypyc compiles the limits into the code")
@pytest.mark.usefixtures("low_limit")
def test_the_rows_of_a_word_need_a_worker_by_their_own_number_and_not_by_that_of_all_documents(monkeypatch):
    keyspace = created("SCHEMA t TEXT NOSTEM")
    for number in range(1200):
        every = {b"all": 1, b"third": 3, b"tenth": 10, b"rare": 600}
        text = b" ".join([word for word in every if number % every[word] == 0])
        keyspace.apply([b"HSET", b"%04d" % number, b"t", text])
    ask(keyspace, "SEARCH;tenth all;LIMIT 0 0")
    assert steps(keyspace) < 650
    monkeypatch.setattr(budget, "FIRST_TRY_READ_WORK_MAX", 1100)
    for line in ("SEARCH;{};LIMIT 0 0", "SEARCH;rare {};"):
        assert ask(keyspace, line.format("third")).resp2
        ask(keyspace, line.format("all")).run.close()
        assert steps(keyspace) < 500


@pytest.mark.parametrize(
    ("kind", "source", "names", "size"),
    [("JSON", "$.a", 1, 20_000), ("HASH", "b", 300, 1), ("HASH", "a", 300, 1)],
)
@pytest.mark.slow
def test_groupby_keeps_few_large_rows_in_memory(kind, source, names, size):
    keyspace = created(f"ON {kind} SCHEMA {'a' if kind == 'HASH' else '$.n'} TAG")
    for number in range(512):
        name, field = (b"HSET", b"a") if kind == "HASH" else (b"JSON.SET", b"$")
        keyspace.apply([name, b"%d" % number, field, b'{"a":"%b"}' % (b"x" * size)])
    loads = " ".join([f"{source} AS x{number}" for number in range(names)])
    by = " ".join([f"@x{number}" for number in range(names)])
    tracemalloc.start()
    reply = ask(keyspace, f"AGGREGATE;*;LOAD {3 * names} {loads} GROUPBY {names} {by}")
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    if isinstance(reply, InWorker):
        reply.run.close()
    assert peak < 1 << 20


def test_knn_behind_a_wide_filter_stays_where_the_vectors_are_cached(monkeypatch):
    keyspace = created("SCHEMA c TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
    for number in range(1000):
        keyspace.apply([b"HSET", b"%d" % number, b"c", b"%d" % (number % 3), b"v", struct.pack("<f", number)])
    monkeypatch.setattr(budget, "FIRST_TRY_READ_WORK_MAX", 1000)
    monkeypatch.setattr(matching, "SLICE_VECTORS", 2000)
    reply = ask(keyspace, "SEARCH;@c:{0}=>[KNN 1 @v $q];NOCONTENT PARAMS 2 q aaaA DIALECT 2")
    assert reply.resp2 == [1, b"15"]  # The vector is 14.09.
