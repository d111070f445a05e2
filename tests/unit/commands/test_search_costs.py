"""A search costs what its matches cost, and replies as at feature level 5, which reads row by row."""

import random
from string import ascii_lowercase

import pytest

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
    assert read[1] < 3 * read[0] < 20_000
