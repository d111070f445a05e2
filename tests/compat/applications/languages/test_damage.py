"""The judge of the drivers' notes finds each kind of damage, and nothing else."""

import pytest

from tests.compat.applications.languages.damage import damage


@pytest.mark.parametrize(
    ("notes", "elements", "expected"),
    [
        ("wrote a-1,wrote a-2", "a-2", {"lost writes": ["a-1"]}),
        ("wrote a-1,wrote a-2", "a-1 a-2 a-1", {"doubled writes": ["a-1"]}),
        ("error writes timeout", "a-1 a-1", {"doubled writes": ["a-1"]}),
        ("wrote a-9,wrote a-10", "a-10 a-9", {"reordered writes": ["a-9"]}),
        ("published 1,published 2,heard 2", "", {"lost messages": ["1"]}),
        ("published 1,heard 1,heard 1", "", {"doubled messages": ["1"]}),
        ("locked a,locked b,unlocking a,unlocking b", "", {"second holders": ["b in line 2"]}),
        ("stored 1,stored 2,cached 2", "", {"stale caches": ["1"]}),
        ("created a,created b,expired b", "", {"unheard expiries": ["a"]}),
    ],
)
def test_damage_is_found(notes, elements, expected):
    assert damage(notes.split(","), elements.split()) == expected


@pytest.mark.parametrize(
    ("notes", "elements"),
    [
        ("wrote a-1,wrote b-2", "b-2 a-1"),
        ("error writes timeout,wrote a-2", "a-2"),
        ("error writes timeout,wrote a-2", "a-2 a-1"),
        ("heard 1,published 1,error messages timeout,heard 2", ""),
        ("locked a,unlocking a,locked b", ""),
    ],
)
def test_concurrency_and_failed_commands_are_no_damage(notes, elements):
    assert not damage(notes.split(","), elements.split())
