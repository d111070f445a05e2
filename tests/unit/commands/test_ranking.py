"""Scores, aggregates and neighbours are those of plain reference code, whatever happens to the keys."""

import hashlib
import json
import math
import random
import struct
from collections import Counter

import pytest

from respraft.commands.search import matching
from respraft.engine.multi import encode_transaction
from respraft.keyspace import indexes
from respraft.keyspace.types.hashes import Hash
from respraft.resp.replies import OK, RESP2, RESP3, encode
from respraft.search.matrix import Matrix
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import Keyspace

STEMS = {"run": "run", "running": "run", "runs": "run", "cat": "cat", "cats": "cat", "sun": "sun"}
WEIGHTS = {"title": 3, "body": 1}
NUMBERS = 6


class Shop:
    """An index whose documents change at random."""

    def __init__(self, seed, metric="L2", cache_bytes=1 << 20):
        self.rng, self.keyspace = random.Random(seed), Keyspace(cache_bytes=cache_bytes)
        self.keyspace.machine.use_level(5)
        vector = f"v VECTOR FLAT 6 TYPE FLOAT32 DIM {NUMBERS} DISTANCE_METRIC {metric}"
        self._create = f"FT.CREATE i SCHEMA title TEXT WEIGHT 3 body TEXT kind TAG price NUMERIC {vector}"
        assert self.keyspace(self._create) == OK

    def write(self):
        rng = self.rng
        fields = {
            "title": " ".join(rng.choices([*STEMS, "the"], k=2)).encode(),
            "body": " ".join(rng.choices([*STEMS, "the"], k=rng.choice([1, 5, 200]))).encode(),
            "kind": rng.choice([b"a", b"b", b"c"]),
            "price": b"%d" % rng.randrange(-5, 20),
            "v": self.vector(),
        }
        pairs = rng.sample(list(fields.items()), rng.randint(1, 5))
        return [b"HSET", b"d%d" % rng.randrange(30), *[each for n, v in pairs for each in (n.encode(), v)]]

    def vector(self):
        """Many are so near each other that float32 cannot tell their distances apart."""
        rng = self.rng
        scale = rng.choice([1, 1, 1, 1, 1, 1e-25, 1e25])
        numbers = [scale * (rng.choice([100, 100, 100, -3]) + rng.random() / 1e4) for _ in range(NUMBERS)]
        return struct.pack(f"<{NUMBERS}f", *numbers)

    def churn(self):
        rng, keyspace = self.rng, self.keyspace
        for _ in range(6):
            keyspace.run(self.write())
        key, field = f"d{rng.randrange(30)}", rng.choice(["title", "body", "v"])
        keyspace(rng.choice([f"DEL {key}", f"RENAME {key} d1", f"HDEL {key} {field}"]))
        keyspace(rng.choice([f"PEXPIRE {key} 3", f"HPEXPIRE {key} 3 FIELDS 1 {field}"]))
        keyspace.now_ms += rng.randrange(3)
        steps = {keyspace.pass_entry: 9, keyspace.restart: 3, self._undo: 4, self._flush: 1, int: 20}
        rng.choices(list(steps), list(steps.values()))[0]()

    def _undo(self):
        self.keyspace.apply(REFUSE_LONG_COMMANDS)
        commands = [self.write(), self.write(), [b"DEL", b"d2"], [b"EVAL", b"while 1 do end", b"0"]]
        assert "too much work" in str(self.keyspace.apply(encode_transaction(commands, [0] * 4)))
        self.keyspace.apply([*REFUSE_LONG_COMMANDS[:-1], b"30000"])

    def _flush(self):
        assert self.keyspace("FLUSHDB") == self.keyspace(self._create) == OK

    def documents(self):
        names = ["title", "body", "kind", "price", "v"]
        found = {}
        for key in sorted(self.keyspace("SCAN 0 COUNT 1000")[1]):
            values = self.keyspace(f"HMGET {key.decode()} {' '.join(names)}")
            if any(values):
                found[key] = {name: value for name, value in zip(names, values, strict=True) if value}
        return found


def bm25(documents, word):
    """Return the score of each document that has a word. A word and its stem are terms of their own."""
    counts, unweighted = ({key: Counter() for key in documents} for _ in range(2))
    [k1] = struct.unpack("f", struct.pack("f", 1.2))
    for key, document in documents.items():
        for name, weight in WEIGHTS.items():
            for each in document.get(name, b"").decode().replace("the", "").split():
                counts[key][each] += weight
                unweighted[key][each] += 1
    average = sum(each.total() for each in counts.values()) / len(counts)
    inflected = {each for each, stem in STEMS.items() if stem == STEMS[word] != each}
    scores = Counter()
    for words in [*[{each} for each in {word, STEMS[word]}], inflected]:
        source = unweighted if words is inflected else counts
        having = {key: f for key, each in source.items() if (f := sum(each[one] for one in words))}
        idf = math.log(1 + (len(counts) - len(having) + 0.5) / (len(having) + 0.5))
        for key, f in having.items():
            scores[key] += idf * f * (k1 + 1) / (f + k1 * (0.25 + 0.75 * counts[key].total() / average))
    return scores


def scored(keyspace, query):
    _, *flat = keyspace(f"FT.SEARCH i '{query}' WITHSCORES NOCONTENT LIMIT 0 99 DIALECT 2").resp2
    return dict(zip(flat[::2], flat[1::2], strict=True))


@pytest.mark.parametrize("seed", range(3))
def test_scores_are_those_of_bm25(seed):
    shop, seen = Shop(seed), 0
    for _ in range(40):
        shop.churn()
        if not (documents := shop.documents()):
            continue
        one, other = shop.rng.sample(list(STEMS), 2)
        first, second = bm25(documents, one), bm25(documents, other)
        for query, wanted in {
            one: first,
            f"{one} | {other}": first + second,
            f"{one} {other}": {key: first[key] + second[key] for key in first.keys() & second},
            f"{one} ~{other}": {key: first[key] + second[key] for key in first},
            f"({one})=>{{$weight: 2.5}} -{other}": {key: 2.5 * first[key] for key in first.keys() - second},
        }.items():
            got = scored(shop.keyspace, query)
            assert got == pytest.approx(dict(wanted), rel=1e-12), query
            assert list(got) == sorted(got, key=lambda key: (-got[key], key))
            seen += len(got)
        assert (
            shop.keyspace(f"FT.SEARCH i {one} NOCONTENT LIMIT 1 2").resp2[1:]
            == [*scored(shop.keyspace, one)][1:3]
        )
    assert seen > 500
    shop.keyspace.run([b"DEL", b"none", *shop.keyspace("SCAN 0 COUNT 1000")[1]])
    shop.keyspace.now_ms += 10
    shop.keyspace.finish_upkeep()
    assert sum(row.startswith(b"e") for row in shop.keyspace.rows()) == 3, "definition, head and length"


@pytest.mark.parametrize("seed", range(2))
def test_aggregates_are_those_of_a_loop(seed):
    shop = Shop(seed)
    reducers = " ".join(f"REDUCE {kind} 1 @twice AS {kind}" for kind in ("SUM", "MIN", "COUNT_DISTINCT"))
    for _ in range(40):
        shop.churn()
        groups = {}
        for document in shop.documents().values():
            if (price := int(document.get("price", 0))) > 0 and price % 5:
                groups.setdefault(document.get("kind"), []).append(2 * price)
        wanted = [
            [kind, *[b"%d" % each for each in (len(prices), sum(prices), min(prices), len(set(prices)))]]
            for kind, prices in sorted(groups.items(), key=lambda item: (-sum(item[1]), item[0] or b"z"))
        ]
        _, *rows = shop.keyspace(
            "FT.AGGREGATE i '@price:[(0 inf]' FILTER '@price % 5 != 0' APPLY '2 * @price' AS twice "
            f"GROUPBY 1 @kind REDUCE COUNT 0 AS n {reducers} SORTBY 2 @SUM DESC"
        ).resp2
        assert [list(row.values()) for row in rows] == wanted


def distance(metric, one, other):
    xs, ys = (struct.unpack(f"<{NUMBERS}f", each) for each in (one, other))
    if metric == "L2":
        return math.fsum((x - y) ** 2 for x, y in zip(xs, ys, strict=True))
    product = math.fsum(x * y for x, y in zip(xs, ys, strict=True))
    return 1 - product / (1 if metric == "IP" else math.hypot(*xs) * math.hypot(*ys))


@pytest.mark.parametrize("metric", ["L2", "IP", "COSINE"])
@pytest.mark.slow
def test_neighbours_are_the_nearest_and_no_cache_changes_a_byte(metric, monkeypatch):
    monkeypatch.setattr(matching, "CACHED_MIN", 2)
    excluded, survivors = [], Matrix.survivors

    def counting(matrix, *args):
        excluded.append(len(matrix) - len(found := survivors(matrix, *args)))
        return found

    monkeypatch.setattr(Matrix, "survivors", counting)
    cached, bare = Shop(0, metric), Shop(0, metric, cache_bytes=100)
    for _ in range(60):
        cached.churn(), bare.churn()
        vector, _, documents, _ = cached.vector(), bare.vector(), cached.documents(), bare.documents()
        for query, kinds in [(b"*", (b"a", b"b", b"c", None)), (b"@kind:{a|b}", (b"a", b"b"))]:
            args = [b"FT.SEARCH", b"i", query + b"=>[KNN 3 @v $q AS d]", b"RETURN", b"1", b"d"]
            args += [b"PARAMS", b"2", b"q", vector, b"DIALECT", b"2"]
            reply = cached.keyspace.read(args)
            assert reply == bare.keyspace.read(args)
            wanted = sorted(
                distance(metric, each["v"], vector)
                for each in documents.values()
                if "v" in each and each.get("kind") in kinds
            )
            got = [float(row[b"d"]) for row in reply.resp2[2::2]]
            assert got == pytest.approx(wanted[:3], rel=1e-9, abs=1e-14)
            args[2] = query.strip(b"*") + b" @v:[VECTOR_RANGE %r $q]" % abs(wanted[1] if wanted[1:] else 1)
            assert cached.keyspace.read(args) == bare.keyspace.read(args)
    assert sum(excluded) > 500 and not bare.keyspace.machine._keyspace.databases[0].matrices.bytes


def test_replies_have_the_same_bytes_on_each_python():
    """CI runs this on the oldest and on the newest. They differ in `sum`, in Unicode and in the stemmer."""
    shop, digest = Shop(7, "COSINE"), hashlib.sha256()
    for _ in range(20):
        shop.churn()
        for line in (
            "FT.SEARCH i 'running | %cart% | su*' WITHSCORES NOCONTENT",
            "FT.AGGREGATE i @price:[1,inf] APPLY log(@price)^0.3+exp(@price/7)+sqrt(@price) AS x GROUPBY 0 "
            "REDUCE SUM 1 x REDUCE STDDEV 1 x REDUCE RANDOM_SAMPLE 2 x 2 REDUCE QUANTILE 2 x 0.5",
            "FT.AGGREGATE i @price:[1,inf] APPLY geodistance(@price,@price*3,10.7,59.9) AS x",
            f"FT.HYBRID i SEARCH cats VSIM @v $q COMBINE LINEAR 0 PARAMS 2 q {'abcd' * NUMBERS}",
        ):
            reply = encode(shop.keyspace(line), RESP2)
            assert not reply.startswith(b"-"), reply
            digest.update(reply)
    assert digest.hexdigest()[:16] == "9380d6c6570358dc"


@pytest.fixture
def keyspace():
    keyspace = Keyspace()
    keyspace.machine.use_level(5)
    vector = "VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2"
    keyspace(f"FT.CREATE i SCHEMA w TEXT exact TEXT NOSTEM t TAG n NUMERIC SORTABLE at GEO v {vector}")
    keyspace("HSET d1 w 'red apples' exact cats t a-b n -5 at 10.75,59.91 v a")
    keyspace("HSET d2 w 'green apple pie' t c n 2 at 5.32,60.39 v c")
    keyspace("HSET d3 w 'red wine, red' t c n 7 v d")
    return keyspace


@pytest.mark.parametrize(
    ("arguments", "found"),
    [
        ("red", "d3 d1"),
        ("apple VERBATIM", "d2"),
        ("'\"apple\"'", "d2"),
        ("apples SORTBY n", "d1 d2"),
        ("cat", ""),
        ("%wime%", "d3"),
        ("%wimy%", ""),
        ("%%wimy%%", "d3"),
        ("""'red wine | "pie" green' SORTBY n DIALECT 2""", "d2 d3"),
        ("""'red wine | "pie" green' SORTBY n""", "d2"),
        (r"'@t:{a\-b}'", "d1"),
        ("'@n:[-5 +2]'", "d1 d2"),
        ("'@at:[10.7 59.9 5 km]'", "d1"),
        ("'@at:[10.7 59.9 200 mi]'", "d1 d2"),
        ("* GEOFILTER at 5.32 60.39 1 m", "d2"),
    ],
)
def test_what_a_query_finds(keyspace, arguments, found):
    assert keyspace(f"FT.SEARCH i {arguments} NOCONTENT").resp2[1:] == found.encode().split()


def test_sort_keys(keyspace):
    assert keyspace("FT.SEARCH i red NOCONTENT WITHSORTKEYS SORTBY n").resp2 == [
        2,
        b"d1",
        b"#-5",
        b"d3",
        b"#7",
    ]
    assert keyspace("FT.SEARCH i pie NOCONTENT WITHSORTKEYS SORTBY t").resp2 == [1, b"d2", b"$c"]


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ("1 + 2 * 3 ^ 2 - 8 / 4", "17"),
        ("-7 % @n", "-1"),
        ("1 / 0", "inf"),
        ("0.1 + 0.2", "0.3"),
        ("floor(-1.5) + ceil(1.2) + abs(-3) + sqrt(16) + log2(8) + log(exp(2))", "12"),
        ('@t == "c" && !(@n > 2 || exists(@exact))', "1"),
        ("upper(substr(@w, 6, 5))", "APPLE"),
        ('format("%s: %s%%", lower("ÄB"), strlen(@w))', "äb: 15%"),
        ('startswith(@w, "green") + contains(@w, "p")', "4"),
        ('case(@n - 2, "yes", "no")', "no"),
        ('contains("banana", "ana")', "2"),
        ('timefmt(-86400, "%F, week %V of %G")', "1969-12-31, week 01 of 1970"),
        ('parsetime("2023-11-14T22:13:20Z", "%FT%TZ")', "1700000000"),
        ('parsetime("1/2/70  0:01 and more", "%D %R")', "86460"),
        ('parsetime("20000301", "%Y%m%d")', "951868800"),
        ('parsetime("2023-13-01", "%F") == NULL', "1"),
        ("timefmt(day(1700000000))", "2023-11-14T00:00:00Z"),
        ('floor(geodistance(@at, "10.75,59.91") / 1000)', "305"),
    ],
)
def test_expressions(keyspace, expression, value):
    _, row = keyspace.run([*b"FT.AGGREGATE i pie APPLY".split(), expression.encode(), b"AS", b"x"]).resp2
    assert row[b"x"].decode() == value


def test_a_list_is_in_the_group_of_each_element_and_a_cursor_ends_at_once(keyspace):
    line = """FT.AGGREGATE i red APPLY 'split(@w, " ,")' AS word GROUPBY 1 @word REDUCE TOLIST 1 @n AS ns"""
    reply, cursor = keyspace(f"{line} FILTER '@word < \"s\"' WITHCURSOR COUNT 1")
    assert cursor == 0
    assert reply.resp2[1:] == [{b"word": b"apples", b"ns": [b"-5"]}, {b"word": b"red", b"ns": [b"-5", b"7"]}]


def test_hybrid_adds_the_reciprocal_ranks(keyspace):
    reply = keyspace("FT.HYBRID i SEARCH red VSIM @v $q KNN 2 K 2 PARAMS 2 q a")
    assert [(row[b"__key"], float(row[b"__score"])) for row in reply[b"results"]] == [
        (b"d1", pytest.approx(1 / 62 + 1 / 61)),
        (b"d3", pytest.approx(1 / 61)),
        (b"d2", pytest.approx(1 / 62)),
    ]
    assert encode(reply, RESP3).startswith(b"%4\r\n$13\r\ntotal_results\r\n:3\r\n")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("FT.SEARCH i red SCORER TFIDF", "only BM25STD"),
        ("FT.SEARCH i red LANGUAGE german", "other than English"),
        ("FT.SEARCH i red HIGHLIGHT", "respraft has no"),
        ("FT.SEARCH i '@at:[200 0 1 km]'", "ERR"),
        ("FT.CREATE j SCHEMA g GEOSHAPE", "respraft has no"),
        ("FT.AGGREGATE i * APPLY @none AS x", "not loaded"),
        ("FT.AGGREGATE i * APPLY 'sin(1)' AS x", "respraft has no such function"),
        ("""FT.AGGREGATE i * FILTER 'parsetime("May", "%b")'""", "respraft has only"),
        ("FT.AGGREGATE i * FILTER '1 +'", "Syntax error"),
        ("FT.AGGREGATE i * FILTER " + "(" * 100, "64 levels"),
        ("FT.AGGREGATE i *" + " FILTER 1" * 101, "100 steps"),
        ("FT.AGGREGATE i * GROUPBY 0 REDUCE HLL 1 n", "respraft has only"),
        ("FT.HYBRID i SEARCH red VSIM @v $q", "No such parameter"),
    ],
    ids=lambda text: text[:40],
)
def test_refusals(keyspace, line, error):
    assert error in keyspace.refusal(line)


def test_an_index_of_level_4_neither_stems_nor_ranks_later():
    keyspace = Keyspace()
    keyspace.machine.use_level(4)
    keyspace("FT.CREATE i SCHEMA w TEXT")
    keyspace("HSET d1 w 'user of many other words'")
    keyspace.machine.use_level(5)
    keyspace.restart()
    keyspace("HSET d2 w 'user user'"), keyspace("HSET d3 w users")
    assert keyspace("FT.SEARCH i user NOCONTENT").resp2 == [2, b"d1", b"d2"]
    assert "create it again" in keyspace.refusal("FT.SEARCH i user WITHSCORES")
    assert keyspace("FT.AGGREGATE i user GROUPBY 0 REDUCE COUNT 0 AS n").resp2 == [1, {b"n": b"2"}]


def test_a_change_of_one_field_does_not_divide_the_others_again(keyspace, monkeypatch):
    keyspace.run([b"HSET", b"d1", b"w", b" ".join(b"word%d" % n for n in range(3000))])
    monkeypatch.setattr("respraft.search.entries.joined_words", None)
    monkeypatch.setattr(indexes, "counted", None)
    assert keyspace("HINCRBY d1 n 105") == 100
    assert keyspace("FT.SEARCH i '@n:[100 100]' NOCONTENT").resp2 == [1, b"d1"]


def test_info_has_the_order_of_redis(keyspace):
    assert list(keyspace("FT.INFO i").items())[4] == (b"num_docs", 3)


def test_json_commands_end_as_in_redis(keyspace):
    keyspace("""JSON.SET j $ '{"n":9223372036854775807}'""")
    assert "overflow" in keyspace.refusal("JSON.NUMINCRBY j $.n 1")
    assert keyspace("JSON.GET j FORMAT STRING $.n") == b"[9223372036854775807]"
    assert (keyspace("JSON.DEL j $.n"), keyspace("EXISTS j")) == (1, 0)
    assert keyspace.run([b"JSON.SET", b"j", b"$", json.dumps(["," * 4_000_001]).encode()]) == OK


@pytest.mark.parametrize(
    ("query", "total"),
    [('"bank red"', 1), ('"bank in red"', 1), ("%off%", 0), ("th*", 0), ("*he", 0), ("@w:the", 1)],
)
def test_phrases_and_patterns_pass_over_stop_words(keyspace, query, total):
    keyspace("HSET d4 w 'the bank of red'")
    assert keyspace(f"FT.SEARCH i '{query}' LIMIT 0 0 DIALECT 2").resp2 == [total]


@pytest.mark.parametrize(
    ("steps", "row"),
    [
        ("""LOAD 1 s FILTER "@s=='A'" DIALECT 3""", {"s": '["A"]'}),
        ("APPLY @n*2 AS x DIALECT 3", {"n": "[1,2]", "x": "2"}),
        ("""LOAD * FILTER "@s=='A'" """, {"$": '{"s":"A","n":[1,2],"w":"cats"}', "s": "A"}),
        ("SORTBY 1 @$.w", {"$.w": "cats"}),
        ("APPLY matched_terms() AS x", {"x": [b"+cat", b"cats"]}),
    ],
)
def test_steps_on_json(keyspace, steps, row):
    keyspace("FT.CREATE j ON JSON SCHEMA $.s AS s TAG SORTABLE $.n[*] AS n NUMERIC $.w AS w TEXT")
    keyspace("""JSON.SET j $ '{"s":"A","n":[1,2],"w":"cats"}'""")
    _, got = keyspace(f"FT.AGGREGATE j cats {steps}").resp2
    assert {name.decode(): v.decode() if isinstance(v, bytes) else v for name, v in got.items()} == row


def test_an_aggregate_loads_only_the_rows_that_it_returns(keyspace, monkeypatch):
    loaded, hold = [], Hash.hold
    monkeypatch.setattr(Hash, "hold", lambda fields, name: loaded.append(name) or hold(fields, name))
    reply = keyspace("FT.AGGREGATE i * LOAD 1 w SORTBY 2 @n DESC MAX 1")
    assert (reply.resp2, loaded) == ([3, {b"w": b"red wine, red", b"n": b"7"}], [b"w"])


@pytest.mark.parametrize(
    "steps",
    [
        "APPLY $p AS x GROUPBY 1 @n" + "".join(f" REDUCE FIRST_VALUE 1 x AS y{n}" for n in range(30)),
        "".join(f" APPLY $p AS x{n}" for n in range(90)),
    ],
    ids=["groups", "one row"],
)
def test_what_steps_keep_counts_as_memory(keyspace, steps):
    args = f"FT.AGGREGATE i * {steps} GROUPBY 0 REDUCE COUNT 0 PARAMS 2 p".encode().split()
    assert "256 MiB" in str(keyspace.apply([*args, bytes(4 << 20)]))


@pytest.mark.parametrize(
    ("query", "same"),
    [
        ("bol*", '"bold"'),
        ("%bolx%", '"bold"'),
        ("@t:{xy*}", "@t:{xy1}"),
        ("((bold)=>{$weight: 7})=>{$weight: 2}", "bold=>{$weight: 2}"),
    ],
)
def test_a_pattern_scores_by_one_term_and_an_operand_has_one_weight(keyspace, query, same):
    keyspace("HSET d4 w 'bolt bold' t xy1,xy2")
    assert scored(keyspace, query) == scored(keyspace, same) != {}


def test_a_stem_counts_a_fifth_of_the_weight_of_its_field(keyspace):
    keyspace("FT.DROPINDEX i DD"), keyspace("FT.CREATE i SCHEMA title TEXT WEIGHT 10 body TEXT")
    keyspace("HSET d1 title owls body 'x y'"), keyspace("HSET d2 title x body 'owls owls'")
    scores = scored(keyspace, "owl")
    assert scores[b"d1"] == scores[b"d2"]


@pytest.mark.parametrize(("query", "found"), [("red", "d3 d1"), ("~wine", "d3 d2 d1"), ("*", "d2 d3 d1")])
def test_neighbours_are_in_the_order_of_their_scores_and_then_of_their_distances(keyspace, query, found):
    reply = keyspace(f"FT.SEARCH i '({query})=>[KNN 3 @v $q]' NOCONTENT PARAMS 2 q c DIALECT 2")
    assert reply.resp2[1:] == found.encode().split()


def members(level):
    """Return a keyspace of level 5 with a JSON index that was created at a level."""
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    keyspace("FT.CREATE j ON JSON SCHEMA $.s AS s TAG SORTABLE $.paid AS paid TAG $.n AS n NUMERIC")
    keyspace.machine.use_level(5)
    keyspace("""JSON.SET j1 $ '{"s":"ada","paid":true,"n":0.30000000000000004}'""")
    keyspace("""JSON.SET j2 $ '{"s":"Bo","paid":false,"n":null}'""")
    return keyspace


@pytest.mark.parametrize(
    ("level", "results"),
    [
        (4, [b"j1", {b"paid": b"true", b"n": b"0.30000000000000004"}, b"j2", {b"paid": b"false"}]),
        (5, [b"j2", {b"paid": b"0", b"n": None}, b"j1", {b"paid": b"1", b"n": b"0.3"}]),
    ],
)
def test_only_a_new_index_sorts_and_returns_json_values_as_redis_does(level, results):
    assert members(level)("FT.SEARCH j * SORTBY s RETURN 2 paid n").resp2[1:] == results


@pytest.mark.parametrize(
    ("steps", "values"),
    [
        ("GROUPBY 1 @s", [b"Bo", b"ada"]),
        ("FILTER @paid", [b"1"]),
        ("FILTER @paid==0", [b"0"]),
        ("LOAD 1 n FILTER @n>0", [b"0.3"]),
        ("GROUPBY 1 @n SORTBY 1 @n", [None, b"0.3"]),
    ],
)
def test_steps_see_the_case_the_booleans_and_the_nulls_of_json(steps, values):
    _, *rows = members(5)(f"FT.AGGREGATE j * {steps}").resp2
    assert [value for row in rows for value in row.values()] == values


def test_return_prints_a_number_and_a_whole_hash_keeps_its_text(keyspace):
    keyspace("HSET d2 n 2.50")
    assert keyspace("FT.SEARCH i pie RETURN 1 n").resp2[2] == {b"n": b"2.5"}
    assert keyspace("FT.SEARCH i pie").resp2[2][b"n"] == b"2.50"


def test_properties_are_in_the_order_in_which_steps_name_them(keyspace):
    _, row = keyspace("FT.AGGREGATE i pie LOAD 1 w APPLY @n AS x SORTBY 1 @t").resp2
    assert list(row) == [b"w", b"n", b"x", b"t"]


def test_hybrid_takes_the_number_of_its_queries(keyspace):
    queries = "SEARCH red VSIM @v $q PARAMS 2 q a"
    assert keyspace(f"FT.HYBRID i 2 {queries}")[b"results"] == keyspace(f"FT.HYBRID i {queries}")[b"results"]
