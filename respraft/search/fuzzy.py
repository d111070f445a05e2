"""A Levenshtein automaton, which tells a walk over sorted terms where the next match can be.

Its states are made when a term reaches them. Letters are code points, and each byte that is not UTF-8 is one.
"""

from collections.abc import Callable
from typing import Final

_OTHER: Final = ""
"""Stands for each letter that the word lacks."""


class _State:
    """What the beginning of a term leads to."""

    __slots__ = ("distances", "exits", "moves")

    def __init__(self, distances: tuple[int, ...], exits: list[bytes]) -> None:
        self.distances: Final = distances
        """To each beginning of the word."""
        self.exits: Final = exits
        """The letters that need no further edit, in the order of their bytes."""
        self.moves: Final[dict[str, _State | None]] = {}
        """By the next letter. None: no match begins so."""


class Automaton:
    def __init__(self, word: bytes, edits: int, spend: Callable[[int], None]) -> None:
        assert edits > 0, "a match may begin with any letter"
        self._word: Final = word.decode("utf-8", "surrogateescape")
        self._edits: Final = edits
        self._spend: Final = spend
        self._states: Final[dict[tuple[int, ...], _State]] = {}
        self._start: Final = self._state(list(range(len(self._word) + 1)))

    def judge(self, term: bytes) -> tuple[bool, bytes]:
        """Tell whether a term matches, and the lowest later term that may."""
        text, word, state = term.decode("utf-8", "surrogateescape"), self._word, self._start
        for place, letter in enumerate(text):
            move = letter if letter in word else _OTHER
            try:
                following = state.moves[move]
            except KeyError:
                following = state.moves[move] = self._after(state, move)
            if following is None:
                self._spend(2 + place // 8)
                return False, _next_possible(term, text[:place], state.exits)
            state = following
        self._spend(2 + len(text) // 8)
        return state.distances[-1] <= self._edits, term + b"\1"

    def _after(self, state: _State, letter: str) -> _State | None:
        above, row = state.distances, [state.distances[0] + 1]
        self._spend(1 + len(above) // 2)
        for column, wanted in enumerate(self._word):
            row.append(min(above[column] + (letter != wanted), above[column + 1] + 1, row[column] + 1))
        return self._state(row) if min(row) <= self._edits else None

    def _state(self, row: list[int]) -> _State:
        self._spend(1 + len(row) // 4)
        distances = tuple([min(each, self._edits + 1) for each in row])
        if distances not in self._states:
            pairs = zip(self._word, distances, strict=False)
            exits = {_encoded(letter) for letter, distance in pairs if distance <= self._edits}
            self._states[distances] = _State(distances, sorted(exits))
        return self._states[distances]


def _next_possible(term: bytes, beginning: str, exits: list[bytes]) -> bytes:
    """The beginning of a term has used all edits, and its next letter is none of the exits."""
    if "\udc80" <= beginning[-1:] <= "\udcff":  # In a later term, this byte may be a part of a letter.
        return term + b"\1"
    start = _encoded(beginning)
    for letter in exits:
        if start + letter > term:
            return start + letter
        if term.startswith(letter, len(start)):  # The word has a stray byte, which is a part of one here.
            return term + b"\1"
    return start[:-1] + bytes([start[-1] + 1])


def _encoded(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
