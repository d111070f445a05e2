"""An index of feature level 4 finds the same documents at the newest level."""

import random

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.resp.errors import ReplyError
from tests.unit.commands.keyspace import Keyspace

NUMBERS = r"10.5 3.11 10.0.0.1 v1.2 1,000 1e5 1.5e3 1.5x 5 11 007 +5 .5 5. 10\.5 \-5 1_0 1/2"
WORDS = [*NUMBERS.split(), "python", "Pythons", "the", "a", "it's", "a.b", r"a\-b", r"a\b", "Жук", "c++"]
WITH_MINUS = ["-5", "-10.5", "1e-5", "covid-19", "2024-01-15", "e-mail", "--5"]
TAGS = ["10.5", "-5", "a-b", r"a\-b", r"a\b", r"a\\b", "ab", "a b", r"a\ b"]
OPTIONS = [
    "",
    "",
    "INFIELDS 1 t",
    "NOSTOPWORDS",
    "VERBATIM",
    "SORTBY n DESC",
    "RETURN 2 n g",
    "FILTER n -5 1.5",
]


def indexed(created_at, level):
    keyspace, rng = Keyspace(), random.Random(0)
    keyspace.machine.use_level(created_at)
    keyspace("FT.CREATE i SCHEMA t TEXT u TEXT g TAG n NUMERIC")
    for number, word in enumerate(WORDS + WITH_MINUS):
        one, other = (" ".join(rng.sample(WORDS + WITH_MINUS, 4)) for _ in range(2))
        fields = ["t", f"{word} {one}", "u", other, "g", rng.choice(TAGS), "n", f"{number - 9}.50"]
        keyspace.run([each.encode() for each in ("HSET", word, *fields)])
    keyspace.machine.use_level(level)
    return keyspace


def search(keyspace, query, *options):
    reply = keyspace.read([each.encode() for each in ("FT.SEARCH", "i", query, "LIMIT", "0", "99", *options)])
    return str(reply) if isinstance(reply, ReplyError) else reply.resp2


def random_query(rng, depth, dialect):
    """In dialect 1, parentheses say how far `-` and a field reach, because that has changed."""
    if depth and rng.random() < 0.7:
        one, other = (random_query(rng, depth - 1, dialect) for _ in range(2))
        if dialect == 1:
            return rng.choice([f"{one} {other}", f"{one}|{other}", f"(-({one}))", f"(@u:({one}))"])
        return rng.choice([f"{one} {other}", f"{one}|{other}", f"-{one}", f"@u:({one})", f"({one}), {other}"])
    word, other, tag = rng.choice(WORDS), rng.choice(WORDS), rng.choice(TAGS)
    reaching = rng.choice([rng.choice(WITH_MINUS), f"@t:{word}", f"@t|u:{word} {other}*", f"-{word} {other}"])
    words = [word, word, f"{word}*", f"*{word}", f'"{word} {other}"', f"'{word}'", "$w"]
    fields = [f"@g:{{{tag}}}", f'@g:{{"{tag}"}}', "@g:{$g}", "@x:{a}", "@x:[1 2]", "@n:[-5.5 (2]", "@n>-1.5"]
    return rng.choice([*words, *fields, *[f"({reaching})" if dialect == 1 else reaching] * 4])


def differences(dialect, count, level=FEATURE_LEVEL):
    before, after, rng = indexed(4, 4), indexed(4, level), random.Random(dialect)
    for _ in range(count):
        query, parameters = random_query(rng, 2, dialect), ["w", rng.choice(WORDS), "g", rng.choice(TAGS)]
        args = [query, *rng.choice(OPTIONS).split(), "PARAMS", "4", *parameters, "DIALECT", str(dialect)]
        if isinstance(found := search(before, *args), list) and search(after, *args) != found:
            yield args


@pytest.mark.parametrize("dialect", [1, 2, 3, 4])
def test_generated_queries_get_the_same_replies(dialect):
    assert list(differences(dialect, 300)) == []


@pytest.mark.parametrize(("level", "finds"), [(4, True), (5, False), (6, True)])
def test_only_level_5_takes_a_decimal_for_one_word(level, finds):
    assert (b"10.5" in search(indexed(4, level), "10.5")) == finds


def test_an_old_index_keeps_the_newer_operators():
    at_5, newest = indexed(4, 5), indexed(4, FEATURE_LEVEL)
    for query in ("%pithon%", "python ~mail", "(python)=>{$weight: 2}", "@t:python|mail"):
        assert search(newest, query) == search(at_5, query)


@pytest.mark.parametrize("dialect", "12")
def test_a_new_index_finds_numbers_with_punctuation_as_phrases(dialect):
    keyspace = indexed(FEATURE_LEVEL, FEATURE_LEVEL)
    for text in ("10.5", "10.0.0.1", "covid-19", "2024-01-15"):
        assert text.encode() in search(keyspace, f'"{text}"', "DIALECT", dialect)
    assert rb"10\.5" in search(keyspace, "10.5", "DIALECT", dialect)
