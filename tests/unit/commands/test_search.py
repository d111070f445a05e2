"""Search: each query has the matches of a plain filter over all documents, whatever happens to their keys."""

import json
import random
import struct

import pytest

from respraft.engine.multi import encode_transaction
from respraft.keyspace import indexes, upkeep
from respraft.replica.state_machine import InWorker
from respraft.resp.errors import ReplyError, Shelved
from respraft.resp.replies import OK, RESP2, RESP3, encode
from respraft.search.entries import entry_of_hash
from respraft.search.schema import parse_schema
from tests.support.long_commands import REFUSE_LONG_COMMANDS, entry_left
from tests.unit.commands.keyspace import Keyspace

TAGS = ["red", "Rose", "r-1", "x" * 300, "x" * 300 + "y"]
WORDS = ["sun", "sunny", "moon", "noon"]
VECTOR = "VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
SCHEMAS = {
    "HASH": f"t TAG n NUMERIC INDEXMISSING w TEXT v {VECTOR}",
    "JSON": f"$.t AS t TAG $.n AS n NUMERIC INDEXMISSING $.w AS w TEXT $.v AS v {VECTOR}",
}
ORIGIN = [b"PARAMS", b"2", b"o", bytes(8)]


@pytest.fixture
def keyspace():
    keyspace = Keyspace()
    keyspace.machine.use_level(4)
    return keyspace


def search(keyspace, query, options="", index=b"i"):
    reply = keyspace.run(
        [b"FT.SEARCH", index, query.encode(), b"DIALECT", b"2", *ORIGIN, *options.encode().split()]
    )
    return reply if isinstance(reply, ReplyError) else reply.resp2


def keys(keyspace, query, options=""):
    reply = search(keyspace, query, f"NOCONTENT LIMIT 0 1000 {options}")
    assert isinstance(reply, list), query
    total, *found = reply
    assert total == len(found)
    return [key.decode() for key in found]


def finish_building(keyspace):
    """Apply empty entries, and return how many."""
    entries = 0
    while keyspace("FT.INFO i")[b"indexing"]:
        assert keyspace.machine.next_upkeep() == 0
        keyspace.pass_entry()
        entries += 1
    return entries


def square(document):
    return sum(number * number for number in document["v"])


def random_query(rng, depth):
    """Return its text, and a test of a document."""
    if depth and rng.random() < 0.6:
        (one, first), (other, second) = random_query(rng, depth - 1), random_query(rng, depth - 1)
        return rng.choice(
            [
                (f"({one} {other})", lambda doc: first(doc) and second(doc)),
                (f"({one} | {other})", lambda doc: first(doc) or second(doc)),
                (f"-({one})", lambda doc: not first(doc)),
            ]
        )
    tags, (word, following) = [tag.lower() for tag in rng.sample(TAGS, 2)], rng.sample(WORDS, 2)
    low, high, part = rng.randint(-3, 3), rng.randint(-3, 3), tags[0][: rng.choice([1, 2, 250])]

    def having(field, test):
        return lambda doc: field in doc and test(doc[field])

    return rng.choice(
        [
            ("*", lambda _doc: True),
            ("ismissing(@n)", lambda doc: "n" not in doc),
            (f"@t:{{{tags[0]}}}", having("t", lambda has: tags[0] in map(str.lower, has))),
            (
                f"@t:{{ {tags[0]} | {tags[1]} }}",
                having("t", lambda has: bool({*tags} & {*map(str.lower, has)})),
            ),
            (f"@t:{{{part}*}}", having("t", lambda has: any(tag.lower().startswith(part) for tag in has))),
            (f"@n:[({low} {high}]", having("n", lambda number: low < number <= high)),
            (f"@n<{low}", having("n", lambda number: number < low)),
            (word.upper(), having("w", lambda text: word in text.split())),
            ("@w:sun*", having("w", lambda text: "sun" in text)),
            ("@w:*oon", having("w", lambda text: "oon" in text)),
            (f'"{word} {following}"', having("w", lambda text: f" {word} {following} " in f" {text} ")),
            (f"@v:[VECTOR_RANGE {abs(low)} $o]", lambda doc: "v" in doc and square(doc) <= abs(low)),
        ]
    )


def change(keyspace, rng, kind):
    key, other = (f"{rng.choice('dddx')}{rng.randrange(12)}" for _ in range(2))
    fields = {
        "t": rng.sample(TAGS, 2),
        "n": rng.choice([*range(-3, 4), 0.5, "bad"]),
        "w": " ".join(rng.choices(WORDS, k=3)),
        "v": [rng.randint(-1, 1), rng.randint(0, 1)],
        "pad": "p" * rng.choice([1, 5000]),
    }
    fields = {name: fields[name] for name in rng.sample(list(fields), rng.randint(1, 5))}
    if kind == "JSON":
        write = [rng.choice([b"JSON.SET", b"JSON.MERGE"]), key.encode(), b"$", json.dumps(fields).encode()]
    else:
        forms = {"t": lambda tags: " , ".join(tags).encode(), "v": lambda pair: struct.pack("<2f", *pair)}
        pairs = [(name.encode(), forms.get(name, lambda v: str(v).encode())(v)) for name, v in fields.items()]
        write = [b"HSET", key.encode(), *[each for pair in pairs for each in pair]]
    field = rng.choice("tnwv")
    lines = [f"DEL {key}", f"RENAME {key} {other}", f"COPY {key} {other} REPLACE", f"PEXPIRE {key} 5"]
    lines += [f"JSON.DEL {key} $.{field}", f"HDEL {key} {field}", f"HPEXPIRE {key} 5 FIELDS 1 {field}"]
    if (luck := rng.random()) < 0.5:
        keyspace.run(write)
    elif luck < 0.55 and (payload := keyspace(f"DUMP {key}")):
        keyspace.run([b"RESTORE", other.encode(), b"0", payload, b"REPLACE"])
    elif luck < 0.58:  # A series.
        keyspace.apply_all([[b"SET", key.encode(), b"1"]] * 20 + [[b"DEL", key.encode()]] * rng.randrange(2))
    else:
        keyspace(rng.choice(lines))


def documents(keyspace, kind):
    """Read the keys that the index must have."""
    found = {}
    for key in keyspace("SCAN 0 MATCH d* COUNT 1000")[1]:
        text = keyspace.run([b"JSON.GET", key])
        if kind == "JSON" and isinstance(text, bytes):
            found[key.decode()] = json.loads(text)
        values = keyspace.run([b"HMGET", key, b"t", b"n", b"w", b"v"])
        if kind == "HASH" and isinstance(values, list):
            forms = (
                lambda text: text.decode().split(" , "),
                lambda text: "bad" if text == b"bad" else float(text),
                bytes.decode,
                lambda blob: struct.unpack("<2f", blob),
            )
            found[key.decode()] = {n: form(v) for n, form, v in zip("tnwv", forms, values, strict=True) if v}
    return {key: found[key] for key in sorted(found) if found[key].get("n") != "bad"}


@pytest.mark.parametrize("kind", SCHEMAS)
@pytest.mark.parametrize(("seed", "level"), [(0, 4), (1, 4), (2, 5), (3, 5)])
@pytest.mark.slow
def test_queries_agree_with_a_filter_under_churn(keyspace, kind, seed, level, monkeypatch):
    keyspace.machine.use_level(level)
    if level == 5:  # Many documents become stale.
        keyspace.apply(REFUSE_LONG_COMMANDS)
        monkeypatch.setattr(upkeep, "FIRST_TRY_STEPS", 20)
        monkeypatch.setattr(indexes, "WORKER_STEPS", 100)
    monkeypatch.setattr(indexes, "BUILD_STEPS", 1)
    rng, matched = random.Random(seed), 0
    for _ in range(60):
        change(keyspace, rng, kind)
    assert keyspace(f"FT.CREATE i ON {kind} PREFIX 1 d SCHEMA {SCHEMAS[kind]}") == OK
    while keyspace("FT.INFO i")[b"indexing"]:
        change(keyspace, rng, kind)
        keyspace.pass_entry()
        keyspace.run_long_upkeep()
    for _ in range(60):
        for _ in range(4):
            change(keyspace, rng, kind)
        keyspace.now_ms += rng.randrange(4)
        rng.choice([keyspace.pass_entry, keyspace.restart, keyspace.run_long_upkeep, int])()
        present = documents(keyspace, kind)
        text, holds = random_query(rng, 3)
        wanted = [key for key, document in present.items() if holds(document)]
        assert (sorted if level == 5 else list)(keys(keyspace, text)) == wanted, text
        by_number = sorted(wanted, key=lambda key: present[key].get("n", 9))
        assert keys(keyspace, text, "SORTBY n") == by_number, text
        nearest = sorted([key for key in wanted if "v" in present[key]], key=lambda key: square(present[key]))
        by_distance = "SORTBY __v_score" if level == 5 else ""
        assert keys(keyspace, f"{text}=>[KNN 3 @v $o]", by_distance) == nearest[:3], text
        assert keyspace("FT.INFO i")[b"num_docs"] == len(present)
        matched += len(wanted)
    assert matched > 60
    keyspace.run([b"DEL", *keyspace("SCAN 0 COUNT 1000")[1]])
    keyspace.now_ms += 10
    keyspace.finish_upkeep()
    assert sum(row.startswith(b"e") for row in keyspace.rows()) == level - 2, (
        "only its definition, its head and its length are left"
    )


def fill(keyspace, count):
    for start in range(0, count, 100):
        lines = [f"HSET d{n} t t{n % (count // 10)} ns all n {n}" for n in range(start, start + 100)]
        assert keyspace.apply_all([line.encode().split() for line in lines]) == [3] * 100


def test_a_selective_query_has_the_same_charge_among_ten_times_the_keys():
    def charge(count):
        keyspace = Keyspace()
        keyspace.machine.use_level(4)
        keyspace("FT.CREATE i SCHEMA t TAG ns TAG n NUMERIC")
        fill(keyspace, count)
        reply = keyspace("RAFT.IF none 0 FT.SEARCH i '@ns:{all} @n:[0 inf] @t:{t1} -@t:{t2}' SORTBY n")
        assert encode(reply, RESP2).count(b"\r\nt1\r\n") == 10
        return entry_left(keyspace.machine._executor.budget)[0]

    assert charge(200) == charge(2000)


def test_an_index_is_built_over_many_entries_and_survives_restarts_meanwhile(keyspace):
    fill(keyspace, 2000)
    assert keyspace("FT.CREATE i SCHEMA t TAG") == OK
    assert isinstance(search(keyspace, "*"), Shelved)
    assert keyspace.refusal("RAFT.IF none 0 FT.SEARCH i *").startswith("TRYAGAIN the index i is being built")
    assert 0 < keyspace("FT.INFO i")[b"percent_indexed"] < 0.5
    keyspace.restart()
    assert finish_building(keyspace) > 3
    assert search(keyspace, "*", "LIMIT 0 0") == [2000]
    assert keyspace.machine.next_upkeep() is None
    keyspace("FT.CREATE j SCHEMA t TAG")
    assert (keyspace("FT.DROPINDEX j DD"), keyspace("DBSIZE"), keys(keyspace, "*")) == (OK, 0, [])


def test_large_documents_expire_over_several_entries_and_are_never_found_meanwhile(keyspace):
    keyspace("FT.CREATE i SCHEMA w TEXT")
    for number in range(6):
        keyspace.run([b"HSET", b"d%d" % number, b"w", b" ".join(b"w%d" % n for n in range(4000))])
        keyspace(f"PEXPIRE d{number} 5")
    keyspace.now_ms += 5
    keyspace.pass_entry()
    assert 0 < keyspace("DBSIZE") < 6
    assert keys(keyspace, "w1") == keys(keyspace, "*") == []


def test_the_expiry_of_fields_stops_by_its_work_also_for_documents_that_are_left_out(keyspace, monkeypatch):
    monkeypatch.setattr(indexes, "POSTINGS_MAX", 10)
    keyspace("FT.CREATE i SCHEMA w TEXT")
    for number in range(6):
        keyspace.run(
            [b"HSET", b"d%d" % number, b"x", b"1", b"w", b" ".join(b"w%d" % n for n in range(10_000))]
        )
        keyspace(f"HPEXPIRE d{number} 5 FIELDS 1 x")
    keyspace.now_ms += 5
    told = []
    for _ in range(6):
        keyspace.effects.clear()
        keyspace.pass_entry()
        told.append([effect.key for effect in keyspace.effects])
    assert len(told[0]) < 6 and sorted(key for each in told for key in each) == [b"d%d" % n for n in range(6)]


def test_long_keys_weigh_in_the_expiry(keyspace):
    keyspace("FT.CREATE i SCHEMA w TEXT")
    for number in range(3):
        key = b"%d" % number * 60_000
        keyspace.run([b"HSET", key, b"w", b" ".join(b"w%d" % n for n in range(100))])
        keyspace.run([b"PEXPIRE", key, b"5"])
    keyspace.now_ms += 5
    keyspace.pass_entry()
    assert keyspace("DBSIZE") == 2


def test_a_field_is_charged_before_it_is_read_again():
    schema, read = (
        parse_schema([b"SCHEMA", *[w for n in range(99) for w in (b"c", b"AS", b"%d" % n, b"TAG")]], int),
        [],
    )
    with pytest.raises(ReplyError, match="too large"):
        entry_of_hash(schema, lambda name: read.append(name) or bytes(9 << 20), int)
    assert read == [b"c"]


def test_long_terms_in_many_fields_and_changes_of_large_schemas_are_charged(keyspace):
    keyspace.apply([b"CONFIG", b"SET", b"long-command-timeout", b"0"])
    keyspace("FT.CREATE i SCHEMA " + " ".join(f"w{n} TEXT t{n} TAG" for n in range(500)))
    names = "|".join(f"t{n}" for n in range(500))
    for query in ("x" * 30_000 + "*", f"@{names}:{{{'é' * 30_000}}}"):
        assert "too much work" in str(search(keyspace, query))
    keyspace("FT.CREATE j ON JSON SCHEMA " + " ".join(f"${'.a' * 8000} AS f{n} TAG" for n in range(4)))
    assert len(keyspace.apply_all([[b"FT.ALIASUPDATE", b"x", b"j"]] * 50)) < 10


def test_a_failed_transaction_takes_its_indexes_and_rows_back(keyspace):
    keyspace("FT.CREATE i SCHEMA t TAG")
    keyspace("HSET d t a")
    keyspace.apply([b"CONFIG", b"SET", b"long-command-timeout", b"0"])
    before = {row: value for row, value in keyspace.rows().items() if not row.startswith(b"m")}
    lines = [
        "HSET d t b",
        "FT.CREATE j SCHEMA t TAG",
        "FT.DROPINDEX i",
        "FLUSHALL",
        "FT.CREATE k SCHEMA t TAG",
    ]
    commands = [line.encode().split() for line in lines + ["GEODIST none a b"] * 40_000]
    assert "too much work" in str(keyspace.apply(encode_transaction(commands, [0] * len(commands))))
    assert {row: value for row, value in keyspace.rows().items() if not row.startswith(b"m")} == before
    assert (keyspace("FT._LIST").items, keys(keyspace, "@t:{a}")) == ([b"i"], ["d"])


def test_indexes_belong_to_their_database_and_go_with_flushdb(keyspace):
    keyspace("FT.CREATE i SCHEMA t TAG")
    keyspace("FT.ALIASADD a i")
    keyspace("HSET d t x", database=1)
    keyspace("MOVE d 0", database=1)
    assert search(keyspace, "@t:{x}", index=b"a") == [1, b"d", {b"t": b"x"}]
    assert keyspace("FT.DROPINDEX a DD") == OK and keyspace("DBSIZE") == 0
    keyspace("FT.CREATE i SCHEMA t TAG")
    keyspace("SWAPDB 0 1")
    assert keyspace("FT._LIST").items == []
    keyspace("FLUSHDB", database=1)
    keyspace.restart()
    assert keyspace("FT._LIST", database=1).items == []


def test_what_is_returned(keyspace):
    keyspace(f"FT.CREATE i ON JSON SCHEMA {SCHEMAS['JSON']}")
    text = b'{"t":"a","n":2.0,"o":{"b":true},"v":[3,4]}'
    keyspace.run([b"JSON.SET", b"d", b"$", text])
    assert search(keyspace, "*=>[KNN 1 @v $o]") == [1, b"d", {b"__v_score": b"25", b"$": text}]
    fields = "RETURN 8 t n $.o AS o none t $.o.b"
    assert search(keyspace, "*", fields)[2] == {
        b"t": b"a",
        b"n": b"2",
        b"o": b'{"b":true}',
        b"$.o.b": b"true",
    }
    assert search(keyspace, "*", "RETURN 1 t DIALECT 3")[2] == {b"t": b'["a"]'}
    near = "@v:[VECTOR_RANGE 25 $o]=>{$YIELD_DISTANCE_AS: far; $EPSILON: 0.1}"
    assert search(keyspace, near, "RETURN 1 far SORTBY far")[2] == {b"far": b"25"}
    assert (
        encode(keyspace("FT.SEARCH i * RETURN 0"), RESP3).split()
        == (
            b"%5 $10 attributes *0 $6 format $6 STRING $7 results *1 %2 $2 id $1 d $6 values *0 "
            b"$13 total_results :1 "
            b"$7 warning *0"
        ).split()
    )


def test_a_document_that_cannot_be_indexed_is_counted_and_named(keyspace):
    keyspace("FT.CREATE i SCHEMA n NUMERIC")
    keyspace("HSET d n x")
    assert list(keyspace("FT.INFO i")[b"Index Errors"].values()) == [1, b"the field n needs a number", b"d"]
    keyspace("HSET d n 1")
    assert (keyspace("FT.INFO i")[b"hash_indexing_failures"], keys(keyspace, "*")) == (0, ["d"])


@pytest.mark.parametrize(
    ("query", "options", "found"),
    [
        (r"@w:u\.1", "", ["d1"]),
        (r'@w:("u\.1")', "", ["d1"]),
        ("the cat", "", ["d2"]),
        ("the", "", []),
        ("@w:the", "", ["d1"]),
        ("the cat", "NOSTOPWORDS", []),
        ("-cat dog", "", []),
        ("-cat dog", "DIALECT 1", ["d1"]),
        ("@w:'dog ca*'", "DIALECT 1", ["d2"]),
        ("@w:'dog cat'", "", []),
        ("@none:{a} | cat", "DIALECT 1", ["d2"]),
        (r"@t:{a\ b}", "", ["d1"]),
        ("cat | u*", "INKEYS 2 d1 none", ["d1"]),
        ("*", "SORTBY t DESC", ["d1", "d2"]),
    ],
)
def test_words_and_dialects(keyspace, query, options, found):
    keyspace("FT.CREATE i SCHEMA w TEXT t TAG")
    keyspace(r"HSET d1 w 'the u\.1' t 'A b'")
    keyspace("HSET d2 w 'cat, dog'")
    assert keys(keyspace, query, options) == found


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("FT.CREATE i SCHEMA t TAG", "Index already exists"),
        ("FT.INFO none", "Unknown index name"),
        ("FT.SEARCH none *", "ERR none: no such index"),
        ("FT.CREATE j SCHEMA g GEO", "no geographic search"),
        ("FT.CREATE j LANGUAGE german SCHEMA t TEXT", "no stemming"),
        ("FT.CREATE j SCHEMA t TAG t TEXT", "Duplicate field"),
        ("FT.CREATE j SCHEMA v VECTOR FLAT 2 DIM 2", "needs a TYPE"),
        ("FT.CREATE j ON JSON SCHEMA $[ TAG", "JSON Path error"),
        ("FT.SEARCH i * WITHSCORES", "no scores"),
        ("FT.SEARCH i 'a=>{$weight:2}'", "no scores"),
        ("FT.SEARCH i %a%", "fuzzy"),
        ("FT.SEARCH i '@n:[1 2 3 km]'", "no geographic search"),
        ("FT.SEARCH i '(a'", "Syntax error at offset 2"),
        ("FT.SEARCH i @none:a DIALECT 2", "Unknown field"),
        ("FT.SEARCH i * SORTBY none", "not loaded nor in schema"),
        ("FT.SEARCH i '*=>[KNN 1 @v $o]' PARAMS 2 o x", "expected size (8)"),
        ("FT.SEARCH i " + "(" * 100, "64 levels"),
    ],
    ids=lambda text: text[:30],
)
def test_what_is_wrong_or_lacking_is_refused_by_name(keyspace, line, error):
    keyspace(f"FT.CREATE i SCHEMA {SCHEMAS['HASH']}")
    assert error in keyspace.refusal(line)
    assert keyspace("FT._LIST").items == [b"i"]


def test_a_key_is_in_few_indexes(keyspace):
    assert [keyspace(f"FT.CREATE i{n} PREFIX 1 ab SCHEMA t TAG") for n in range(32)] == [OK] * 32
    for prefix in ("a", "abc"):
        assert "32 indexes" in keyspace.refusal(f"FT.CREATE new PREFIX 1 {prefix} SCHEMA t TAG")
    assert keyspace("FT.CREATE new PREFIX 1 ac SCHEMA t TAG") == OK


def test_a_search_among_many_vectors_goes_to_a_worker_before_it_reads_any(keyspace):
    keyspace("FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 32768 DISTANCE_METRIC L2")
    for number in range(120):
        keyspace.run([b"HSET", b"d%d" % number, b"v", bytes([number]) * 32768])
    args = [b"FT.SEARCH", b"i", b"*=>[KNN 1 @v $o]", b"NOCONTENT", b"PARAMS", b"2", b"o", b"\7" * 32768]
    [outcome] = keyspace.machine.read([(0, args)], keyspace.now_ms, keyspace.now_ms)
    assert isinstance(outcome, InWorker)
    assert outcome.run.finish()[0].resp2 == [1, b"d7"]
