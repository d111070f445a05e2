"""Seeded commands from templates.

In a template, `a|b` is one of these words, and `<name>` one of some parts. `<name*>` is a count and so many
parts.
"""

import random
import re
from collections.abc import Mapping, Sequence


def expand(rng: random.Random, line: str, parts: Mapping[str, Sequence[str]]) -> str:
    """Return a command that fits a template. Parts are templates, too."""

    def part(match: re.Match[str]) -> str:
        count = rng.randint(1, 3) if match[2] else 1
        words = " ".join(expand(rng, rng.choice(parts[match[1]]), parts) for _ in range(count))
        return f"{count} {words}" if match[2] else words

    return re.sub(r"<(\w+)(\*?)>", part, " ".join(rng.choice(word.split("|")) for word in line.split()))
