"""Finds what went wrong in the notes of one program."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

PROGRESS: Final = {
    "writes": "wrote",
    "messages": "heard",
    "locks": "locked",
    "caches": "cached",
    "sessions": "expired",
}
"""The note with which each workload completes a step."""


def noted(notes: list[str], word: str) -> list[str]:
    """Return the rest of each note that begins with this word."""
    prefix = f"{word} "
    return [line.removeprefix(prefix) for line in notes if line.startswith(prefix)]


def outstanding(notes: list[str]) -> dict[str, list[str]]:
    """Return by kind the damage that a later note could still undo."""
    kinds = {
        "lost messages": _missing(noted(notes, "published"), noted(notes, "heard")),
        "stale caches": _missing(noted(notes, "stored"), noted(notes, "cached")),
        "unheard expiries": _missing(noted(notes, "created"), noted(notes, "expired")),
    }
    return {kind: cases for kind, cases in kinds.items() if cases}


def damage(notes: list[str], elements: list[str]) -> dict[str, list[str]]:
    """Return all damage by kind. `elements` is the list of the workload `writes`.

    A write that has failed may be missing or late, but not doubled.
    """
    wrote, heard = noted(notes, "wrote"), noted(notes, "heard")
    kinds = {
        "lost writes": _missing(wrote, elements),
        "doubled writes": _doubled(elements),
        "reordered writes": list(_reordered(elements, set(wrote))),
        "doubled messages": _doubled(heard),
        "second holders": list(_second_holders(notes)),
    }
    return outstanding(notes) | {kind: cases for kind, cases in kinds.items() if cases}


def _missing(expected: list[str], found: list[str]) -> list[str]:
    return sorted(set(expected) - set(found))


def _doubled(found: list[str]) -> list[str]:
    return [each for each, count in Counter(found).items() if count > 1]


def _reordered(elements: list[str], acknowledged: set[str]) -> Iterator[str]:
    latest: dict[str, int] = {}
    for element in filter(acknowledged.__contains__, dict.fromkeys(elements)):
        thread, _, number = element.rpartition("-")
        if int(number) < latest.get(thread, 0):
            yield element
        latest[thread] = int(number)


def _second_holders(notes: list[str]) -> Iterator[str]:
    holders: set[str] = set()
    for number, line in enumerate(notes, 1):
        word, _, name = line.partition(" ")
        if word == "locked":
            if holders:
                yield f"{name} in line {number}"
            holders.add(name)
        elif word == "unlocking":
            holders.remove(name)
