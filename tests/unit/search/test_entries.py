"""A long text is divided in pieces. That bounds the memory, and changes no term."""

import tracemalloc
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.json.path import parse_path
from respraft.json.select import values_at
from respraft.search import words
from respraft.search.entries import entry_of_hash, terms_of
from respraft.search.schema import parse_schema

TEXTS = st.lists(st.sampled_from([b"A", b"\\", b"\\", b",", b"\0", "Ж".encode()]), max_size=20).map(b"".join)


@given(TEXTS, st.integers(1, 5))
def test_the_size_of_pieces_changes_no_term(text, size):
    with patch.object(words, "PIECE_BYTES", size):
        assert words.joined_words(text) == b"\0".join(words.words_in(text))
        assert [part for parts in words.split(text, b",") for part in parts] == text.split(b",")
        cell = b"\0%b\0" % text if text else b"\0"
        assert [term for terms in terms_of(cell) for term in terms] == cell.split(b"\0")[1:-1]


@pytest.mark.parametrize(
    ("kind", "unit"), [(b"TEXT", b"12,"), (b"TEXT", b"\\a"), (b"TEXT", b"\\\\ "), (b"TAG", b"12,")]
)
def test_a_text_of_short_terms_needs_few_times_its_size(kind, unit, monkeypatch):
    monkeypatch.setattr(words, "PIECE_BYTES", 500)
    schema, text = parse_schema([b"SCHEMA", b"t", kind], int), unit * 30_000
    tracemalloc.start()
    assert sum(map(len, terms_of(entry_of_hash(schema, lambda _name: text, int).terms[0])))
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 6 * len(text)


def test_the_values_of_a_path_need_no_places():
    root = [1] * 30_000
    tracemalloc.start()
    assert values_at(parse_path(b"$[*]", int), root, int) == root
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 24 * len(root)
