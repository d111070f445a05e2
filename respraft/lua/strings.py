"""Bound the time that Lua 5.1 needs for strings which are slow by their contents.

Lua keeps each string once, in a hash table. For strings from 32 bytes on it hashes only about 32 of their
characters. Strings that differ elsewhere collide, and each new one is compared with all others: 40,000 JSON
texts of one form take 12 s. (Redis has changed this in its copy of Lua.) So each one costs more than the
last.

Shorter strings collide only if somebody has searched for such ones: 20,000 of them take 1 s, and 100,000 take
half a minute. So samples are hashed as Lua does it. If many of them collide, the script is stopped.

Arithmetic with a string reads its digits each time. In a script that has a string with thousands of digits,
all instructions cost more.

A worker has no limit for work. There the cost of colliding strings brings the next garbage collection nearer,
which frees those that the script has dropped. Those that it keeps stay slow: Lua has no string outside its
table, and no way to choose the hash.
"""

import re
from collections import Counter
from typing import Final
from zlib import crc32

LONG_BYTES: Final = 32
"""From this length on, Lua does not hash all characters."""

FREE_STRINGS: Final = 500
"""So many strings collide without harm."""

SAMPLES_MAX: Final = 256
"""Short strings of a list that are looked at."""

UNIFORM_MAX: Final = 16
UNIFORM_SHARE: Final = 20
"""So many samples, and one of so many, may have the same place in the hash table."""

TOO_MANY_UNITS: Final = 1 << 40
"""More than any script may spend."""

_PLACES: Final = 0xFFF
"""Bits of a hash that give its place in a table with 4096 places, and with less."""

_MANY_PLACES: Final = 0x3FFFF
FREE_SAMPLES: Final = 2
SAMPLE_UNITS: Final = 500
"""A sample of a bulk codec stands for about 200 strings. So many samples may have the same of many places.
Each further one costs so many units."""

NEW_SAMPLE_UNITS: Final = 100
"""Strings that Lua does not have yet take longer. A sample that is new pays for them."""

COMPARED_PER_UNIT: Final = 4
"""Colliding strings that cost as much as one instruction."""

WORKER_SAMPLE_STEP: Final = 31
"""A worker looks at one of so many strings. A prime, so that it meets all strings of a loop."""

FREE_DIGITS: Final = 250
DIGITS_PER_INSTRUCTION: Final = 250
"""An instruction that reads so many digits takes twice the time of another."""

DIGITS_PER_PRICE: Final = 80
"""The same with `Compat.charges_lua_operands`, to which the next three belong, too."""

ALIKE_PER_PRICE: Final = 200
"""So many colliding strings, as keys of a table, make a look-up take the time of one more instruction."""

ALIKE_BYTES_PER_UNIT: Final = 4096
"""Making a string compares it with those that it collides with, also if it exists. That is their price."""

PREPAID_INSTRUCTIONS: Final = 250
"""A higher price is paid at once for the instructions that can run before the next look at the limit."""

_NUMBER: Final = re.compile(
    rb"\s*[+-]?(?:0[xX][0-9a-fA-F.]*|[nN][aA][nN]\(\w*|[0-9.]*)(?:[eEpP][+-]?[0-9]*)?\s*"
)
"""What C reads to find the value of a string. It skips spaces on both sides."""


class Strings:
    """The strings that a run has seen."""

    def __init__(self, *, are_free: bool = False, charges_operands: bool = False) -> None:
        """Begin without strings. `are_free`: the run has no limit for work, so only samples are weighed."""
        self._are_free = are_free
        self._charges_operands = charges_operands
        self._price = 1  # The highest that was prepaid.
        self.used = False
        """Whether there were strings since the last `clear`."""
        self._seen: set[int] = set()  # The hashes of long strings in Python, which differ as the strings do.
        self._alike: Counter[tuple[int, bytes]] = Counter()
        self._samples: set[bytes] = set()  # Short strings that were looked at.
        self._places: Counter[int] = Counter()  # Where Lua's hash table has them.
        self._chains: dict[int, set[bytes]] = {}  # Samples of bulk codecs, by their places.
        self._colliding: dict[tuple[int, bytes], set[int]] = {}  # A worker's samples, by what Lua hashes.
        self._skipped = 0  # Strings until its next sample.

    def clear(self) -> None:
        """Begin the next run."""
        self.used, self._price = False, 1
        for each in (self._seen, self._alike, self._samples, self._places, self._chains):
            each.clear()
        self.note_collection()

    def note_collection(self) -> None:
        """Forget the samples of a worker, because Lua has freed its garbage."""
        self._colliding.clear()
        self._skipped = 0

    def weigh(self, texts: list[bytes], seed: int) -> tuple[int, int]:
        """Return what the strings cost, in units, and how much an instruction costs with them.

        Args:
            texts: The strings.
            seed: Decides which of many short strings are looked at. It must be the same on every node.
        """
        self.used = True
        if self._are_free:
            samples = texts[self._skipped :: WORKER_SAMPLE_STEP]
            self._skipped = (self._skipped - len(texts)) % WORKER_SAMPLE_STEP
            return sum(map(self.weigh_sample, samples)), 1
        if len(texts) > FREE_STRINGS or len(texts) == 1:
            step = len(texts) // SAMPLES_MAX + 1
            first = (seed ^ seed >> 20) % step
            if self._collide(texts[first::step]):
                return TOO_MANY_UNITS, 1
        return self.weigh_long(texts)

    def weigh_sample(self, text: bytes) -> int:
        """Return what the collisions of the strings cost for which a sample of a worker stands."""
        if len(text) < LONG_BYTES:
            return 0
        self.used = True
        alike = self._colliding.setdefault(_hashed_part(text), set())
        alike.add(crc32(text))
        return (len(alike) - 1) * WORKER_SAMPLE_STEP**2 // COMPARED_PER_UNIT

    def weigh_all(self, texts: list[bytes]) -> tuple[int, int]:
        """Do the same for the strings of a bulk codec. The short ones are samples already.

        A codec makes so many strings that even a small share of colliding ones takes long. So each sample
        pays for the others that have its place in a large hash table.
        """
        units, price = self.weigh_long(texts)
        if self._are_free:
            return units, price
        for text in texts:
            if len(text) < LONG_BYTES:
                chain = self._chains.setdefault(hash_short(text) & _MANY_PLACES, set())
                if text not in chain:
                    chain.add(text)
                    units += NEW_SAMPLE_UNITS
                units += max(0, len(chain) - FREE_SAMPLES) * SAMPLE_UNITS
        return (TOO_MANY_UNITS, 1) if self._collide(texts) else (units, price)

    def weigh_long(self, texts: list[bytes]) -> tuple[int, int]:
        """Do the same for the long strings alone."""
        self.used = True
        units, price = 0, 1
        digits_per_price = DIGITS_PER_PRICE if self._charges_operands else DIGITS_PER_INSTRUCTION
        for text in () if self._are_free else texts:
            if len(text) < LONG_BYTES:
                continue
            if len(text) > FREE_DIGITS:
                price = max(price, count_digits(text) // digits_per_price)
            identity = hash(text)
            hashed = _hashed_part(text)
            if identity not in self._seen:
                self._seen.add(identity)
                self._alike[hashed] += 1
                units += 1 + self._alike[hashed] // COMPARED_PER_UNIT
            if self._charges_operands and (others := self._alike[hashed] - 1) > 0:
                units += others * len(text) // ALIKE_BYTES_PER_UNIT
                price = max(price, 1 + others // ALIKE_PER_PRICE)
        if self._charges_operands and price > self._price:
            units += (price - self._price) * PREPAID_INSTRUCTIONS
            self._price = price
        return units, price

    def _collide(self, samples: list[bytes]) -> bool:
        """Add samples. Tell whether too many of the short ones have the same place in the hash table."""
        new = {text for text in samples if len(text) < LONG_BYTES} - self._samples
        self._samples |= new
        places = self._places
        most = 0  # Other places than those of the new samples have passed before, when there were fewer.
        for text in new:
            place = hash_short(text) & _PLACES
            places[place] += 1
            most = max(most, places[place])
        return most > UNIFORM_MAX and most * UNIFORM_SHARE > len(self._samples)


def _hashed_part(text: bytes) -> tuple[int, bytes]:
    """Return all that decides Lua's hash of a long string."""
    step = len(text) // LONG_BYTES + 1
    return len(text), text[: step - 2 : -step]


def hash_short(text: bytes) -> int:
    """Hash a short string as Lua does (`luaS_newlstr` in lstring.c). The first character comes last."""
    found = len(text)
    for character in reversed(text):
        found ^= (found << 5) + (found >> 2) + character & 0xFFFFFFFF
    return found


def count_digits(text: bytes) -> int:
    """Return how many characters C reads to find the value of a string."""
    number = _NUMBER.match(text)
    return number.end() if number else 0


def has_long_number(texts: list[bytes]) -> bool:
    """Tell whether arithmetic with one of the strings is slow."""
    return any(len(text) > FREE_DIGITS and count_digits(text) > FREE_DIGITS for text in texts)
