"""Lets Hypothesis draw only the first of a test's examples. The stage `release` of CI draws all."""

from collections.abc import Iterable
from typing import Any, Final

import pytest
from hypothesis import is_hypothesis_test, settings

SHARE: Final = 4
"""A test draws its `max_examples` divided by this, but not fewer than `EXAMPLES_MIN` for that reason."""

EXAMPLES_MIN: Final = 20


def shorten(items: Iterable[pytest.Item]) -> None:
    """Lower `max_examples` once for each test, however many parameters it has."""
    tests = [item for item in items if isinstance(item, pytest.Function) and is_hypothesis_test(item.obj)]
    # All are read first, because a state machine inherits the settings of its base.
    present = {place: getattr(*place) for place in map(_place_of_settings, tests)}
    for place, own in present.items():
        count = min(own.max_examples, max(own.max_examples // SHARE, EXAMPLES_MIN))
        setattr(*place, settings(own, max_examples=count))


def _place_of_settings(test: pytest.Function) -> tuple[Any, str]:
    """A profile cannot change a test's own settings, and `given` has no public name for them."""
    if test.name == "runTest":
        return test.cls, "settings"
    return test.function, "_hypothesis_internal_use_settings"
